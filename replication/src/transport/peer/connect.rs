//! Keeps a peer connected: at one of its addresses, or else through a tunnel.

use super::Peer;
use super::open::{Attempt, Dialer, Opened};
use crate::transport::{Handler, Transport};
use std::io::ErrorKind;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tidelog_values::backoff::Backoff;
use tokio::time::{Instant, sleep};

const RECONNECT_MIN: Duration = Duration::from_millis(20);
const RECONNECT_MAX: Duration = Duration::from_millis(250);
/// The pause after a peer below the floor has responded. It takes each hello for a sign of life, and would
/// go on counting on this broker. Once it runs another binary, its own hello ends the pause.
const BELOW_FLOOR_PAUSE: Duration = Duration::from_secs(120);
/// The first connect timeout. It is short because a new attempt notices a recovered network sooner, and
/// doubles each time that it expires.
const CONNECT_TIMEOUT_MIN: Duration = Duration::from_millis(500);
/// The pause between attempts to leave a tunnel. It doubles with each tunnel, because a direct path that
/// fails again costs another stall.
const RETURN_PAUSE_MIN: Duration = Duration::from_secs(2);
const RETURN_PAUSE_MAX: Duration = Duration::from_secs(120);

/// Maintains the connections to the peer until the transport is closed or dropped.
pub(super) async fn keep_connected(
    peer: Arc<Peer>,
    transport: Weak<Transport>,
    handler: Arc<dyn Handler>,
) {
    // An attempt that has panicked leaves its connection behind.
    peer.disconnect();
    let mut backoff = Backoff::new(RECONNECT_MIN, RECONNECT_MAX);
    let mut router = Router {
        connect_timeout: CONNECT_TIMEOUT_MIN,
        return_pause: RETURN_PAUSE_MIN,
        tunnel_attempts: 0,
        is_below_floor: false,
    };
    while !peer.closed.load(Ordering::Acquire) {
        let Some(transport) = transport.upgrade() else {
            return;
        };
        if peer.addresses().is_empty() {
            sleep(backoff.next_delay()).await;
            continue;
        }
        let dialer = Dialer {
            peer: peer.clone(),
            transport,
            handler: handler.clone(),
        };
        let error = match Box::pin(router.open(&dialer)).await {
            Ok(opened) => {
                backoff.reset();
                Box::pin(router.serve(&dialer, opened)).await
            }
            Err(reasons) => reasons,
        };
        peer.has_been_tried.store(true, Ordering::Release);
        peer.disconnect();
        drop(dialer);
        let is_new_error = *peer.last_error.lock() != error;
        if is_new_error {
            tracing::info!(peer = peer.id.0, "peer stream: {error}");
            *peer.last_error.lock() = error;
        }
        let pause = match std::mem::take(&mut router.is_below_floor) {
            true => BELOW_FLOOR_PAUSE,
            false => backoff.next_delay(),
        };
        tokio::select! {
            () = sleep(pause) => {}
            () = peer.interrupt.notified() => sleep(RECONNECT_MIN).await,
        }
    }
}

/// Why no address of a peer has worked.
#[derive(Default)]
struct Failure {
    reasons: Vec<String>,
    /// The peer's most likely address refuses connections.
    is_refusing: bool,
    /// A handshake has failed, so another route would not help.
    is_rejected: bool,
}

/// Chooses the route to one peer.
struct Router {
    connect_timeout: Duration,
    return_pause: Duration,
    /// Successive attempts ask different brokers for the tunnel.
    tunnel_attempts: usize,
    /// What the last attempt has found.
    is_below_floor: bool,
}

impl Router {
    async fn open(&mut self, dialer: &Dialer) -> Result<Opened, String> {
        let Dialer {
            peer, transport, ..
        } = dialer;
        let intermediaries = transport.intermediaries(peer.id);
        let direct = self.open_direct(dialer).await;
        let is_refusing = direct.as_ref().is_err_and(|failure| failure.is_refusing);
        peer.is_refusing.store(is_refusing, Ordering::Release);
        let failure = match direct {
            Ok(opened) => return Ok(opened),
            Err(failure) => failure,
        };
        let reasons = failure.reasons.join("; ");
        // A peer that others have reached only since the attempt began may simply have started.
        let mut candidates = transport.intermediaries(peer.id);
        candidates.retain(|id| intermediaries.contains(id));
        if failure.is_rejected || candidates.is_empty() {
            return Err(reasons);
        }
        self.tunnel_attempts += 1;
        let turn = self.tunnel_attempts + peer.id.0 as usize + transport.identity.broker.0 as usize;
        let (via, address) = (candidates[turn % candidates.len()], peer.address());
        let mut attempt = Attempt::new(dialer, &address, self.connect_timeout);
        attempt.via = transport.peer(via);
        match attempt.open().await {
            Ok(opened) => {
                tracing::warn!(
                    "cannot reach broker {} directly ({reasons}), so the connections to it go through \
                     broker {via}; see docs/runbooks/network-faults.md",
                    peer.id
                );
                Ok(opened)
            }
            Err(error) => {
                tracing::debug!(peer = peer.id.0, "tunnel through broker {via}: {error}");
                Err(reasons)
            }
        }
    }

    /// Tries the peer's addresses until the peer is found. Every attempt resolves the host name again.
    async fn open_direct(&mut self, dialer: &Dialer) -> Result<Opened, Failure> {
        let (peer, limit) = (&dialer.peer, self.connect_timeout);
        let mut failure = Failure::default();
        self.connect_timeout = CONNECT_TIMEOUT_MIN;
        for (position, address) in peer.addresses().iter().enumerate() {
            let mut attempt = Attempt::new(dialer, address, limit);
            match attempt.open().await {
                Ok(opened) => return Ok(opened),
                Err(reason) if attempt.has_found_peer => failure.reasons = vec![reason],
                Err(reason) => failure.reasons.push(reason),
            }
            failure.is_rejected |= attempt.is_rejected;
            self.is_below_floor |= attempt.is_below_floor;
            match attempt.connect_error {
                Some(ErrorKind::TimedOut) => {
                    self.connect_timeout = dialer.transport.connect_timeout_max().min(limit * 2);
                }
                // The process is gone, so do not wait for the suspicion timeout.
                Some(ErrorKind::ConnectionRefused) if position == 0 && !peer.is_connected() => {
                    failure.is_refusing = true;
                    if peer.liveness.record_exit() {
                        dialer.handler.suspected(peer.id);
                    }
                }
                _ => {}
            }
            if attempt.has_found_peer {
                return Err(failure);
            }
        }
        *peer.id_in_use.lock() = None;
        Err(failure)
    }

    /// Serves the connections until they end, and returns the reason. A tunnel is left as soon as direct
    /// connections have passed their probe.
    async fn serve(&mut self, dialer: &Dialer, mut opened: Opened) -> String {
        if opened.via.is_some() {
            opened = tokio::select! {
                biased;
                reason = dialer.serve(opened) => return reason,
                direct = self.await_direct(dialer) => direct,
            };
            self.return_pause = RETURN_PAUSE_MAX.min(self.return_pause * 2);
            tracing::info!("broker {} is reached directly again", dialer.peer.id);
        }
        let began = Instant::now();
        let reason = dialer.serve(opened).await;
        if began.elapsed() >= RETURN_PAUSE_MAX {
            self.return_pause = RETURN_PAUSE_MIN;
        }
        reason
    }

    async fn await_direct(&mut self, dialer: &Dialer) -> Opened {
        loop {
            sleep(self.return_pause).await;
            if let Ok(opened) = self.open_direct(dialer).await {
                return opened;
            }
        }
    }
}
