//! The outboxes of all bulk connections to one peer, and the decision to open and close extra ones.

use super::append_window::AppendId;
use super::outbox::Outbox;
use super::placement::Placement;
use crate::host::Host;
use crate::raft::SendResult;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tidelog_proto_peer::peer::Message;
use tokio::sync::Notify;

/// Below this rate the line is the limit, and more flows would only lengthen its queue.
const LIMITED_BYTES_PER_SECOND_MIN: f64 = 4e6;

#[derive(Clone, Copy)]
pub struct Thresholds {
    /// At this rate, the load is spread over several tasks even if one still keeps up.
    fast_bytes_per_second: f64,
    /// See [`Placement`].
    spill_bytes: usize,
    /// The extra connections close after they have carried no request for this long.
    idle: Duration,
}

impl Thresholds {
    pub fn of(host: &Host) -> Thresholds {
        match host {
            Host::System => Thresholds {
                fast_bytes_per_second: 100e6,
                spill_bytes: 256 << 10,
                idle: Duration::from_secs(30),
            },
            // The simulation's small loads must reach them.
            Host::Simulated(_) => Thresholds {
                fast_bytes_per_second: 4e3,
                spill_bytes: 0,
                idle: Duration::from_secs(2),
            },
        }
    }
}

struct State {
    extra: Vec<Arc<Outbox>>,
    placement: Placement,
    /// The time since an extra connection was last used.
    idle: Duration,
}

pub struct BulkPool {
    /// Its window counts the appends of all connections.
    pub first: Arc<Outbox>,
    /// Notified at each sample in which the only connection was a limit.
    pub limited: Notify,
    thresholds: Thresholds,
    state: Mutex<State>,
}

impl BulkPool {
    pub fn new(first: Arc<Outbox>, thresholds: Thresholds) -> Arc<BulkPool> {
        Arc::new(BulkPool {
            first,
            limited: Notify::new(),
            thresholds,
            state: Mutex::new(State {
                extra: Vec::new(),
                placement: Placement::new(thresholds.spill_bytes),
                idle: Duration::ZERO,
            }),
        })
    }

    /// Like [`Outbox::try_push`], on the connection of the message's group.
    pub fn try_push(&self, message: Message, bytes: usize) -> SendResult {
        let Message { group, request, .. } = message;
        let id = AppendId { group, request };
        let mut state = self.state.lock();
        let Some(connection) = state.placement.choose(group, bytes, 1 + state.extra.len()) else {
            return SendResult::QueueFull;
        };
        let sent = if connection == 0 {
            self.first.try_push(message, bytes)
        } else if self.first.admit(id, bytes) {
            state.idle = Duration::ZERO;
            state.extra[connection - 1].try_push(message, 0)
        } else {
            SendResult::QueueFull
        };
        if sent == SendResult::Sent {
            state.placement.record(id, connection, bytes);
        }
        sent
    }

    /// Like [`Outbox::on_response`], for a response on any connection.
    pub fn on_response(&self, id: AppendId, resume: impl Fn(u64)) {
        let has_drained = self.state.lock().placement.complete(id);
        self.first.on_response(id, &resume);
        if has_drained {
            resume(id.group);
        }
    }

    /// See [`Placement::pin`].
    pub fn pin(&self, group: u64) -> bool {
        self.state.lock().placement.pin(group)
    }

    /// Begins to use the extra connections, of which the pool must have none.
    pub fn grow(&self, extra: Vec<Arc<Outbox>>) {
        let mut state = self.state.lock();
        (state.extra, state.idle) = (extra, Duration::ZERO);
        state.placement.rebalance();
    }

    pub fn has_extra(&self) -> bool {
        !self.state.lock().extra.is_empty()
    }

    /// Adapts to the load of the last `period`. The caller closes the connections that the pool drops.
    pub fn sample(&self, period: Duration) {
        let written = self.first.take_written();
        let mut state = self.state.lock();
        state.idle += period;
        if state.extra.is_empty() {
            let rate = written.bytes as f64 / period.as_secs_f64();
            let is_full = written.took >= period / 2 && rate >= LIMITED_BYTES_PER_SECOND_MIN;
            if is_full || rate >= self.thresholds.fast_bytes_per_second {
                self.limited.notify_waiters();
            }
        } else if state.idle >= self.thresholds.idle && state.placement.uses_only_first() {
            state.extra = Vec::new();
        } else {
            state.placement.rebalance();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    fn pool() -> Arc<BulkPool> {
        let first = Outbox::new();
        first.carry_appends(3 << 20);
        BulkPool::new(first, Thresholds::of(&Host::System))
    }

    #[test]
    fn only_a_full_or_fast_connection_asks_for_more() {
        let pool = pool();
        for (megabytes, writing_ms, expected) in [
            (10, 900, true),
            (0, 0, false),
            (10, 20, false),
            (1, 900, false),
            (200, 100, true),
        ] {
            let limited = pool.limited.notified();
            pool.first
                .record_frame(megabytes * 1_000_000, Duration::from_millis(writing_ms));
            pool.sample(Duration::from_secs(1));
            assert_eq!(limited.now_or_never().is_some(), expected);
        }
    }

    #[test]
    fn extra_connections_share_one_window_and_close_after_their_responses() {
        let (pool, request) = (pool(), 3);
        let extra = [(); 3].map(|()| Outbox::new());
        pool.grow(extra.to_vec());
        let push = |group| {
            pool.try_push(
                Message {
                    group,
                    request,
                    body: None,
                },
                1 << 20,
            )
        };
        assert!((1..=4).all(|group| push(group) == SendResult::Sent));
        assert!(extra.iter().all(|outbox| outbox.queued_bytes() > 0));
        assert!(push(5) == SendResult::QueueFull);
        let resumed = Mutex::new(Vec::new());
        for group in 1..=4 {
            assert!(pool.has_extra());
            pool.on_response(AppendId { group, request }, |next| {
                resumed.lock().push(next)
            });
            pool.sample(Duration::from_secs(60));
        }
        assert!(!pool.has_extra());
        assert_eq!(resumed.into_inner(), [5]);
    }
}
