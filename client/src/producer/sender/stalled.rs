//! Detects stalled brokers, which keep their connections open without responding while another
//! broker has become the leader. Waiting for the request timeout would block the producer for 30
//! seconds.

use super::Sender;
use std::time::Duration;
use tokio::time::Instant;

/// The in-flight requests to one broker.
#[derive(Debug, Default)]
pub(super) struct InFlightRequests {
    count: usize,
    /// When to check whether the broker still leads the partitions sent to it. `Some` while
    /// `count` > 0.
    overdue_at: Option<Instant>,
    /// Whether the broker has not responded since it became overdue.
    is_stalled: bool,
}

impl InFlightRequests {
    pub(super) fn count(&self) -> usize {
        self.count
    }

    pub(super) fn overdue_at(&self) -> Option<Instant> {
        self.overdue_at
    }

    pub(super) fn sent(&mut self, overdue_at: Instant) {
        self.count += 1;
        self.overdue_at.get_or_insert(overdue_at);
    }

    pub(super) fn on_response(&mut self, overdue_at: Instant) {
        self.count = self.count.saturating_sub(1);
        self.overdue_at = (self.count > 0).then_some(overdue_at);
        self.is_stalled = false;
    }

    /// Whether the broker is overdue. If so, schedules the next check for `again_at`.
    fn check(&mut self, now: Instant, again_at: Instant) -> bool {
        let overdue = self.overdue_at.is_some_and(|at| at <= now);
        if overdue {
            self.overdue_at = Some(again_at);
            self.is_stalled = true;
        }
        overdue
    }
}

impl Sender {
    /// How long a response may take before the leader is rechecked.
    pub(super) fn response_grace(&self) -> Duration {
        self.cluster.config().metadata_timeout / 2
    }

    /// Schedules a metadata refresh if a broker is overdue.
    pub(super) fn check_overdue(&mut self, now: Instant) {
        let again_at = now + self.response_grace();
        let mut overdue = false;
        for requests in self.in_flight.values_mut() {
            overdue |= requests.check(now, again_at);
        }
        if overdue && !self.refreshing {
            self.refresh_at = Some(now);
        }
    }

    /// Closes connections to stalled brokers that no longer lead the partitions sent to them. The
    /// batches are then resent to the new leader, which detects duplicates by sequence number.
    pub(super) fn disconnect_stalled_leaders(&mut self) {
        for slot in self.slots.iter().filter(|slot| !slot.in_flight.is_empty()) {
            let leader = self.cluster.leader(&slot.topic, slot.partition);
            let (Ok((_, _, leader)), Some(to)) = (leader, slot.in_flight_to) else {
                continue;
            };
            let is_stalled = self
                .in_flight
                .get(&to)
                .is_some_and(|requests| requests.is_stalled);
            if let Some(connection) = self.connections.get(&to)
                && is_stalled
                && leader != to
            {
                connection.close("the broker is not responding and no longer leads the partition");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_is_overdue_from_its_oldest_request_until_it_responds() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut requests = InFlightRequests::default();
        assert!(!requests.check(at(1_000), at(2_000)));
        requests.sent(at(100));
        requests.sent(at(150));
        assert_eq!(
            (requests.count(), requests.overdue_at()),
            (2, Some(at(100)))
        );
        assert!(!requests.check(at(99), at(199)));
        assert!(requests.check(at(100), at(200)) && requests.is_stalled);
        assert_eq!(requests.overdue_at(), Some(at(200)));
        requests.on_response(at(300));
        assert_eq!(
            (requests.count(), requests.overdue_at()),
            (1, Some(at(300)))
        );
        assert!(!requests.is_stalled);
        requests.on_response(at(400));
        assert_eq!((requests.count(), requests.overdue_at()), (0, None));
    }
}
