//! Accepts clients.

use super::admission::Limits;
use super::listener::Bound;
use super::session::Session;
use crate::acl::Principal;
use crate::cluster::Cluster;
use crate::config::connections::allowed;
use crate::quotas::{Arrival, Ledger};
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tidelog_net::Stream;
use tokio::sync::watch;

/// How long clients of a broker that has just started wait for it to learn what it missed. As long
/// as there is no majority it cannot, and is of more use with what it knows.
const START_WAIT: Duration = Duration::from_secs(5);

/// Serves until `stop`: each connection by `serve`, which speaks the listeners' protocol.
pub async fn serve<S, C>(
    listeners: Vec<Bound>,
    cluster: Arc<Cluster>,
    (limits, quotas): (Arc<Limits>, Arc<Ledger>),
    mut stop: watch::Receiver<bool>,
    serve: S,
) where
    S: Fn(Stream, Session, watch::Receiver<bool>) -> C + Clone + Send + Sync + 'static,
    C: Future<Output = ()> + Send + 'static,
{
    // What a broker knows when it starts may be old: topics that are gone, with replicas that have
    // not heard of it either and elect a leader. As a broker of Kafka does, it serves nobody before
    // it knows better.
    tokio::select! {
        known = cluster.knows_the_metadata(START_WAIT) => if !known {
            tracing::warn!(
                "no majority of brokers answered within {START_WAIT:?}; clients are served with \
                 the metadata of before, and only super users where there are rules; SASL listeners \
                 close new connections until a majority answers"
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
        socket,
    }: Bound,
    cluster: &Cluster,
    (limits, quotas): (&Arc<Limits>, &Ledger),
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
            Ok((stream, peer)) => {
                let settings = cluster.settings();
                let rate_max = settings.broker.max_connection_creation_rate;
                match quotas.arrival(peer.ip(), &listener.name, rate_max) {
                    Arrival::After(Duration::ZERO) => {}
                    Arrival::After(pause) => tokio::select! {
                        () = tokio::time::sleep(pause) => {}
                        _ = stop.wait_for(|s| *s) => return,
                    },
                    Arrival::ClosedAfter(pause) => {
                        tokio::spawn(async move {
                            tokio::time::sleep(pause).await;
                            drop(stream);
                        });
                        continue;
                    }
                }
                let allowed = allowed(&settings.broker, peer.ip());
                let Some(admitted) = limits.admit(&listener, peer.ip(), allowed) else {
                    tracing::warn!(
                        "refused a connection from {peer} by {}: too many connections",
                        listener.name
                    );
                    continue;
                };
                let (tls, listener) = (tls.clone(), listener.clone());
                let (serve, mut stop) = (serve.clone(), stop.clone());
                tokio::spawn(async move {
                    let opened = match tls {
                        None => Some((stream, Principal::anonymous())),
                        Some(tls) => tokio::select! {
                            opened = tls.open(stream, peer) => opened,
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
                // Out of descriptors, most likely: trying again at once would only burn the core.
                tracing::warn!("accept: {error}");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}
