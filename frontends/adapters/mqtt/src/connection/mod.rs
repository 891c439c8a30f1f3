//! Serves a connection from its handshake until its session is released.

mod catch_up;
mod catch_up_reads;
mod handshake;
mod inbound;
mod intents;
mod link;
mod outbound;
mod resumption;
mod room;
mod shared;
mod socket;
mod subscriptions;
mod system_updates;
mod task;
mod window;

use crate::server::Server;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use tidelog_messaging::Accepted;
use tidelog_websocket::Endpoint;

/// The WebSocket endpoint. It includes the root path, because some clients use that path unless
/// they are given another.
const ENDPOINT: Endpoint = Endpoint {
    paths: &["/mqtt", "/"],
    subprotocols: &["mqtt", "mqttv3.1"],
    has_text: false,
};

/// Serves a connection until it has ended and its session is released.
pub fn serve(server: Arc<Server>, accepted: Accepted) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let transport = accepted.session.clone();
        // Each phase is boxed, so that an idle connection only holds the memory of its current
        // phase.
        if let Some(mut task) = handshake::open(server, accepted).boxed().await {
            let ending = task.run(&*transport).boxed().await;
            task.finish(ending, &*transport).boxed().await;
        }
    })
}

/// Performs the WebSocket handshake, and then serves the connection like [`serve`].
pub fn serve_websocket(server: Arc<Server>, accepted: Accepted) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let origins = accepted.session.web_origins();
        let upgrade =
            tidelog_websocket::accept(accepted.reader, accepted.writer, &ENDPOINT, origins);
        let upgraded = accepted
            .session
            .read_in_time(handshake::CONNECT_TIMEOUT, upgrade)
            .boxed()
            .await;
        if let Some(upgraded) = upgraded {
            let accepted = Accepted {
                reader: Box::new(upgraded.reader),
                writer: Box::new(upgraded.writer),
                session: accepted.session,
            };
            serve(server, accepted).await;
        }
    })
}
