//! Serves the REST API.

use super::push;
use axum::Router;
use futures_util::FutureExt as _;
use std::sync::Arc;
use tidelog_broker::frontend::FrontEnd;
use tidelog_rest::Server;

/// Starts the REST API and the webhooks if they are enabled, and returns the routes.
pub fn routes(broker: &FrontEnd) -> Router {
    let config = broker.config();
    let Some(core) = broker.messaging().filter(|_| config.fixed.rest_enable) else {
        return Router::new();
    };
    let sender = push::sender_of(broker).expect("the settings were checked before the start");
    // Event streams must leave connections for health checks and other requests.
    let streams_max = config.fixed.http_max_connections.div_ceil(2);
    let server = Server::new(Arc::new(broker.clone()), core, sender, streams_max);
    broker.set_rest_api(server.clone());
    let expiring = server.clone();
    broker.spawn("rest-expiry", move || expiring.clone().expire());
    let broker = broker.clone();
    let shedding = move || {
        let broker = broker.clone();
        async move { broker.wait_for_shedding().await }.boxed()
    };
    tidelog_rest::reject_while_shedding(server.routes(), Arc::new(shedding))
}
