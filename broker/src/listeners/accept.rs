//! Accepts client connections.

use super::admission::Limits;
use super::listener::Bound;
use super::session::Session;
use crate::acl::Principal;
use crate::cluster::Cluster;
use crate::config::connections::caps_for;
use crate::quotas::{Admission, QuotaTracker};
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tidelog_net::Stream;
use tidelog_replication::tasks;
use tokio::sync::watch;

/// How long clients wait after startup for the broker to catch up with the metadata. Without a
/// majority it cannot catch up, and is more useful serving the metadata that it has.
const START_WAIT: Duration = Duration::from_secs(5);

/// Accepts connections until `stop` is set and passes each to `serve`, which implements the
/// protocol.
pub async fn serve<S, C>(
    listeners: Vec<Bound>,
    cluster: Arc<Cluster>,
    (limits, quotas): (Arc<Limits>, Arc<QuotaTracker>),
    mut stop: watch::Receiver<bool>,
    serve: S,
) where
    S: Fn(Stream, Session, watch::Receiver<bool>) -> C + Clone + Send + Sync + 'static,
    C: Future<Output = ()> + Send + 'static,
{
    // Metadata can be stale at startup: it may contain deleted topics, whose equally stale replicas
    // can elect a leader. Like Kafka, the broker serves no clients until it has caught up.
    tokio::select! {
        known = cluster.wait_for_metadata(START_WAIT) => if !known && !cluster.has_lost_metadata() {
            tracing::warn!(
                "no majority of brokers responded within {START_WAIT:?}; serving clients with \
                 possibly stale metadata, and only super users if ACLs are enabled; SASL \
                 listeners close new connections until a majority responds"
            );
        },
        _ = stop.wait_for(|s| *s) => return,
    }
    let accept = |listener| accept(listener, &cluster, (&limits, &quotas), stop.clone(), &serve);
    join_all(listeners.into_iter().map(accept)).await;
}

async fn accept<S, C>(
    Bound {
        listener,
        tls,
        protocols,
        socket,
    }: Bound,
    cluster: &Cluster,
    (limits, quotas): (&Arc<Limits>, &QuotaTracker),
    mut stop: watch::Receiver<bool>,
    serve: &S,
) where
    S: Fn(Stream, Session, watch::Receiver<bool>) -> C + Clone + Send + Sync + 'static,
    C: Future<Output = ()> + Send + 'static,
{
    loop {
        let accepted = tokio::select! {
            accepted = socket.accept() => accepted,
            _ = stop.wait_for(|s| *s) => return,
        };
        match accepted {
            // The client tries another broker.
            Ok(_) if cluster.has_lost_metadata() => {}
            Ok((stream, peer)) => {
                let settings = cluster.settings();
                let rate_max = settings.broker.max_connection_creation_rate;
                match quotas.admit(peer.ip(), &listener.name, rate_max) {
                    Admission::AcceptAfter(Duration::ZERO) => {}
                    Admission::AcceptAfter(delay) => tokio::select! {
                        () = tokio::time::sleep(delay) => {}
                        _ = stop.wait_for(|s| *s) => return,
                    },
                    Admission::CloseAfter(delay) => {
                        tasks::spawn(async move {
                            tokio::time::sleep(delay).await;
                            drop(stream);
                        });
                        continue;
                    }
                }
                let allowed = caps_for(&settings.broker, peer.ip());
                let Some(admitted) = limits.admit(&listener, peer.ip(), allowed) else {
                    tracing::warn!(
                        "rejected connection from {peer} on listener {}: too many connections",
                        listener.name
                    );
                    continue;
                };
                let (tls, listener) = (tls.clone(), listener.clone());
                let (serve, mut stop) = (serve.clone(), stop.clone());
                tasks::spawn(async move {
                    let opened = match tls {
                        None => Some((stream, Principal::anonymous())),
                        Some(tls) => tokio::select! {
                            // Boxed, so that the task does not keep the handshake's memory.
                            opened = Box::pin(tls.open(stream, peer, protocols)) => opened,
                            _ = stop.wait_for(|s| *s) => None,
                        },
                    };
                    if let Some((stream, principal)) = opened {
                        serve(stream, Session::new(principal, peer, listener), stop).await;
                    }
                    drop(admitted);
                });
            }
            Err(error) => {
                // The usual cause is a lack of file descriptors, so an immediate retry would only
                // spin.
                tracing::warn!("cannot accept connection: {error}");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}
