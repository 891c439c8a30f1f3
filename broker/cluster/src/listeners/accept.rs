//! Accepts client connections.

use super::admission::Limits;
use super::listener::Bound;
use super::session::{Session, log_close};
use super::tls::Tls;
use crate::budget::{TLS_BYTES, owner_of};
use crate::cluster::Cluster;
use crate::quotas::{Admission, QuotaTracker};
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_metadata::acl::Principal;
use tidelog_broker_metadata::config::connections::caps_for;
use tidelog_budget::{Account, Budget, Charge, Owner, Terms};
use tidelog_net::Stream;
use tidelog_replication::BrokerAction;
use tidelog_replication::tasks;
use tokio::sync::watch;

/// How long clients wait after startup for the broker to catch up with the metadata. Without a
/// majority it cannot catch up, and is more useful serving the metadata that it has.
const START_WAIT: Duration = Duration::from_secs(5);

/// The accepted connections of a listener that may wait for room to authenticate.
const WAITING_MAX: usize = 8192;

/// How long a listener with optional TLS waits for a client's first byte.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(10);
/// The content type with which a TLS handshake begins (RFC 8446, section 5.1).
const TLS_HANDSHAKE: u8 = 22;

/// The limits that a new connection must pass.
pub struct Admitter {
    pub limits: Arc<Limits>,
    pub quotas: Arc<QuotaTracker>,
    pub budget: Budget,
    pub terms: Terms,
}

/// Accepts connections until `stop` is set and passes each to `serve`, which implements the
/// protocol.
pub async fn serve<S, C>(
    listeners: Vec<Bound>,
    cluster: Arc<Cluster>,
    admitter: Admitter,
    mut stop: watch::Receiver<bool>,
    serve: S,
) where
    S: Fn(Stream, Session, watch::Receiver<bool>) -> C + Clone + Send + Sync + 'static,
    C: Future<Output = ()> + Send + 'static,
{
    // Metadata can be stale at startup: it may contain deleted topics, whose equally stale replicas
    // can elect a leader. Like Kafka, the broker serves no clients until it has caught up.
    tokio::select! {
        known = cluster.wait_for_metadata(START_WAIT) => if !known && cluster.permits(BrokerAction::AcceptClients) {
            tracing::warn!(
                "no majority of brokers responded within {START_WAIT:?}; serving clients with \
                 possibly stale metadata, and only super users if ACLs are enabled; SASL \
                 listeners close new connections until a majority responds"
            );
        },
        _ = stop.wait_for(|s| *s) => return,
    }
    let (close, closed) = watch::channel(false);
    let accept = |listener| {
        let signals = (stop.clone(), closed.clone());
        accept(listener, &cluster, &admitter, signals, &serve)
    };
    let accepting = join_all(listeners.into_iter().map(accept));
    let mut stopped = stop.clone();
    let closing = async {
        tokio::select! {
            _ = stopped.wait_for(|s| *s) => {}
            () = cluster.node.halted() => {}
        }
        close.send_replace(true);
    };
    tokio::join!(accepting, closing);
    // The sender of `stop` waits for its receivers, so this one must outlive the connections.
    drop(closed);
    close.closed().await;
}

/// Performs a TLS handshake if the client begins one, and charges its memory. A certificate of the
/// client is ignored, because the listener serves the same clients without one.
async fn detect_tls(
    tls: &Tls,
    (mut stream, peer): (Stream, SocketAddr),
    (account, listener): (&Account, &str),
) -> Option<(Stream, Option<Box<Charge>>)> {
    let first = tokio::time::timeout(FIRST_BYTE_TIMEOUT, stream.peek()).await;
    let log = |reason: &str| log_close(account, (peer, listener), reason);
    let first = first.inspect_err(|_| log("the client has sent nothing in time"));
    if first.ok()?.ok()?? != TLS_HANDSHAKE {
        return Some((stream, None));
    }
    let memory = account.reserve(TLS_BYTES);
    let memory = Box::new(memory.inspect_err(|error| log(&error.to_string())).ok()?);
    let (stream, _) = tls.open(stream, peer, &[]).await?;
    Some((stream, Some(memory)))
}

/// Accepts connections until `stop`. They end when `closed` is set.
async fn accept<S, C>(
    Bound {
        listener,
        tls,
        optional_tls,
        protocols,
        socket,
    }: Bound,
    cluster: &Cluster,
    Admitter {
        limits,
        quotas,
        budget,
        terms,
    }: &Admitter,
    (mut stop, closed): (watch::Receiver<bool>, watch::Receiver<bool>),
    serve: &S,
) where
    S: Fn(Stream, Session, watch::Receiver<bool>) -> C + Clone + Send + Sync + 'static,
    C: Future<Output = ()> + Send + 'static,
{
    let terms = Terms {
        idle_bytes: terms.idle_bytes + tls.as_ref().map_or(0, |_| TLS_BYTES),
        ..*terms
    };
    let has_handshake = tls.is_some() || listener.sasl.is_some();
    let start = |(stream, peer, admitted): (Stream, SocketAddr, _), account: Account| {
        let (tls, optional_tls, listener) = (tls.clone(), optional_tls.clone(), listener.clone());
        let (serve, mut stop) = (serve.clone(), closed.clone());
        tasks::spawn(async move {
            let supervision = stream.close_when_vanished();
            let mut _tls_memory = None;
            let opened = match (tls, optional_tls) {
                (None, None) => Some((stream, Principal::anonymous())),
                (None, Some(tls)) => tokio::select! {
                    opened = Box::pin(detect_tls(&tls, (stream, peer), (&account, &listener.name))) => {
                        opened.map(|(stream, memory)| {
                            _tls_memory = memory;
                            (stream, Principal::anonymous())
                        })
                    }
                    _ = account.closed() => None,
                    _ = stop.wait_for(|s| *s) => None,
                },
                (Some(tls), _) => tokio::select! {
                    // Boxed, so that the task does not keep the handshake's memory.
                    opened = Box::pin(tls.open(stream, peer, protocols)) => opened,
                    _ = account.closed() => None,
                    _ = stop.wait_for(|s| *s) => None,
                },
            };
            if let Some((stream, principal)) = opened {
                if listener.sasl.is_none() {
                    account.set_owner(owner_of(&principal, peer.ip()));
                }
                let session = Session {
                    account,
                    ..Session::new(principal, peer, listener)
                };
                tokio::select! {
                    biased;
                    () = serve(stream, session, stop) => {}
                    never = supervision => match never {},
                }
            } else if let Some(reason) = account.close_reason() {
                log_close(&account, (peer, &listener.name), &reason.to_string());
            }
            drop(admitted);
        });
    };
    let log_refusal = |peer, reason| log_close(&Account::default(), (peer, &listener.name), reason);
    let mut waiting = FuturesUnordered::new();
    loop {
        let accepted = tokio::select! {
            biased;
            _ = stop.wait_for(|s| *s) => return,
            Some((connection, account)) = waiting.next() => {
                start(connection, account);
                continue;
            }
            accepted = socket.accept(), if waiting.len() < WAITING_MAX => accepted,
        };
        match accepted {
            // The client tries another broker.
            Ok((_, peer)) if !cluster.permits(BrokerAction::AcceptClients) => {
                log_refusal(peer, "the broker does not serve clients at present")
            }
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
                        log_refusal(peer, "the address exceeds its connection_creation_rate");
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
                let (connection, address) = ((stream, peer, admitted), peer.ip().to_canonical());
                if has_handshake {
                    let account = budget.open_unauthenticated(address, terms);
                    waiting.push(account.map(|account| (connection, account)));
                } else {
                    start(connection, budget.open(Owner::Address(address), terms));
                }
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
