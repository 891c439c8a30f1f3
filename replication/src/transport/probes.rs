//! Supervises one connection between brokers: its opener sends probes, and the other side receipts.
//!
//! Any received byte shows that the connection works, and receipts also flow while a large message is
//! still arriving. A slow line or a long queue is therefore never taken for a stall.

use super::outbox::Outbox;
use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tidelog_proto_peer::peer::{Message, Probe, Receipt, message::Body};
use tokio::time::Instant;

/// A connection is probed after it has received nothing for this long.
const PROBE_AFTER: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT_MIN: Duration = Duration::from_secs(3);
const PROBE_OVERDUE: Duration = Duration::from_millis(750);
const RECEIPT_INTERVAL: Duration = Duration::from_secs(1);
/// More than a jumbo frame, and less than TCP's initial window.
static PADDING: [u8; 10_000] = [0; _];

/// A probe that passes only if full-sized packets do, in both directions.
pub fn large_probe() -> Body {
    let padding = Bytes::from_static(&PADDING);
    Body::Probe(Probe { padding })
}

/// A message that belongs to no group, and expects no reply of its own.
pub fn notice(body: Body) -> Message {
    Message {
        group: 0,
        request: 0,
        body: Some(body),
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Wait,
    Probe,
    Stalled,
}

/// Decides when to probe a connection, and when to give it up.
#[derive(Debug, Default)]
pub struct Watchdog {
    is_probing: bool,
    was_overdue: bool,
    /// The time since the last received byte, or since the probe.
    waited: Duration,
}

impl Watchdog {
    /// `counted` is the time since the last check during which this process was running.
    pub fn check(&mut self, has_received: bool, counted: Duration, suspicion: Duration) -> Verdict {
        self.waited += counted;
        if has_received {
            *self = Watchdog::default();
        } else if !self.is_probing && self.waited >= PROBE_AFTER {
            (self.is_probing, self.waited) = (true, Duration::ZERO);
            return Verdict::Probe;
        } else if self.is_probing && self.waited >= PROBE_TIMEOUT_MIN.max(suspicion * 3 / 2) {
            return Verdict::Stalled;
        }
        Verdict::Wait
    }

    /// True once for each probe whose receipt is late.
    pub fn take_overdue(&mut self) -> bool {
        self.is_probing
            && self.waited >= PROBE_OVERDUE
            && !std::mem::replace(&mut self.was_overdue, true)
    }

    /// Counts a probe that was sent out of turn. It is not reported as overdue, so that the probes of
    /// slow paths do not cause each other.
    pub fn hurry(&mut self) {
        if !self.is_probing {
            *self = Watchdog {
                is_probing: true,
                was_overdue: true,
                waited: Duration::ZERO,
            };
        }
    }
}

/// Sends the receipts of an incoming connection.
pub struct Receipts {
    outbox: Arc<Outbox>,
    /// `None` before the first probe.
    last_sent: Mutex<Option<Instant>>,
}

impl Receipts {
    pub fn new(outbox: &Arc<Outbox>) -> Arc<Receipts> {
        Arc::new(Receipts {
            outbox: outbox.clone(),
            last_sent: Mutex::default(),
        })
    }

    pub fn on_probe(&self, Probe { mut padding }: Probe) {
        padding.truncate(PADDING.len());
        *self.last_sent.lock() = Some(Instant::now());
        self.outbox.push(notice(Body::Receipt(Receipt { padding })));
    }

    pub fn on_bytes(&self) {
        let last_sent = *self.last_sent.lock();
        if last_sent.is_some_and(|at| at.elapsed() >= RECEIPT_INTERVAL) {
            self.on_probe(Probe::default());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Probe, Stalled, Wait};
    use super::*;
    use futures_util::FutureExt as _;

    #[test]
    fn a_connection_stalls_only_after_a_probe_has_had_its_time() {
        let seconds = Duration::from_secs;
        let mut watchdog = Watchdog::default();
        let mut check =
            |has_received, counted| watchdog.check(has_received, seconds(counted), seconds(2));
        assert_eq!(
            [check(false, 60), check(false, 2), check(true, 60)],
            [Probe, Wait, Wait]
        );
        assert_eq!(
            [(); 5].map(|()| check(false, 1)),
            [Wait, Probe, Wait, Wait, Stalled]
        );
    }

    #[test]
    fn a_late_receipt_is_reported_once_unless_the_probe_was_out_of_turn() {
        let second = Duration::from_secs(1);
        let step = |watchdog: &mut Watchdog| {
            (
                watchdog.check(false, second, second),
                watchdog.take_overdue(),
            )
        };
        let (mut busy, mut quiet) = (Watchdog::default(), Watchdog::default());
        assert_eq!(
            [(); 4].map(|()| step(&mut busy).1),
            [false, false, true, false]
        );
        quiet.hurry();
        assert_eq!(
            [(); 3].map(|()| step(&mut quiet)),
            [(Wait, false), (Wait, false), (Stalled, false)]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn receipts_continue_while_a_message_arrives_slowly() {
        let outbox = Outbox::new();
        let receipts = Receipts::new(&outbox);
        for expected in [None, Some(4)] {
            for _ in 0..30 {
                tokio::time::advance(RECEIPT_INTERVAL / 10).await;
                receipts.on_bytes();
            }
            let sent = outbox.next().now_or_never().flatten();
            assert_eq!(sent.map(|envelope| envelope.messages.len()), expected);
            receipts.on_probe(Default::default());
        }
    }
}
