//! Whether a peer is alive, which needs working connections in both directions.
//!
//! Both brokers of a pair therefore reach the same conclusion, also if only one direction fails.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// Something that must recur.
#[derive(Default)]
struct Signal {
    is_on: AtomicBool,
    /// The signal has occurred since the last check.
    has_occurred: AtomicBool,
    missing_ms: AtomicU64,
}

impl Signal {
    fn record(&self) {
        self.has_occurred.store(true, Ordering::Release);
        self.is_on.store(true, Ordering::Release);
    }

    fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Acquire)
    }

    fn check(&self, counted: Duration, limit: Duration) {
        let missing_ms = match self.has_occurred.swap(false, Ordering::AcqRel) {
            true => 0,
            false => self.missing_ms.load(Ordering::Acquire) + counted.as_millis() as u64,
        };
        self.missing_ms.store(missing_ms, Ordering::Release);
        if u128::from(missing_ms) > limit.as_millis() {
            self.is_on.store(false, Ordering::Release);
        }
    }
}

#[derive(Default)]
pub struct Liveness {
    /// Any message from the peer, including hellos and replies.
    contact: Signal,
    /// A message on the peer's own connections, which it sends only once it has probed them.
    request: Signal,
    /// This broker's connections to the peer are open.
    connection: Signal,
}

impl Liveness {
    pub fn record_contact(&self) {
        self.contact.record();
    }

    pub fn record_request(&self) {
        self.request.record();
    }

    pub fn record_connection(&self) {
        self.connection.record();
    }

    /// Whether the peer's process is running, even if this broker cannot work with it.
    pub fn is_heard(&self) -> bool {
        self.contact.is_on()
    }

    pub fn is_alive(&self) -> bool {
        self.is_heard() && self.request.is_on() && self.connection.is_on()
    }

    /// `counted` is the time since the last check during which this process was running. Returns true
    /// if the peer has ceased to be alive.
    pub fn check(&self, counted: Duration, suspicion: Duration) -> bool {
        let was_alive = self.is_alive();
        self.contact.check(counted, suspicion);
        // This leaves either broker the time to replace its connections.
        let one_way = suspicion * 3 / 2;
        self.request.check(counted, one_way);
        self.connection.check(counted, one_way);
        was_alive && !self.is_alive()
    }

    /// Records that the peer's process is gone. Returns true if the peer was alive.
    pub fn record_exit(&self) -> bool {
        let was_alive = self.is_alive();
        for signal in [&self.contact, &self.request, &self.connection] {
            signal.is_on.store(false, Ordering::Release);
        }
        was_alive
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: [fn(&Liveness); 3] = [
        Liveness::record_contact,
        Liveness::record_request,
        Liveness::record_connection,
    ];

    /// The number of checks after which a live peer is suspected, if only these signals continue.
    fn checks_until_suspected(continuing: &[usize]) -> Option<usize> {
        let liveness = Liveness::default();
        ALL.iter().for_each(|record| record(&liveness));
        let mut suspicions = (0..100).filter(|_| {
            continuing.iter().for_each(|at| ALL[*at](&liveness));
            liveness.check(Duration::from_millis(100), Duration::from_secs(1))
        });
        let first = suspicions.next();
        assert_eq!(suspicions.next(), None);
        assert_eq!(liveness.is_alive(), first.is_none());
        first
    }

    #[test]
    fn a_peer_is_alive_only_while_both_directions_work() {
        assert_eq!(checks_until_suspected(&[0, 1, 2]), None);
        assert_eq!(checks_until_suspected(&[2]), Some(11));
        assert_eq!(checks_until_suspected(&[0, 1]), Some(16));
        assert_eq!(checks_until_suspected(&[0, 2]), Some(16));
    }
}
