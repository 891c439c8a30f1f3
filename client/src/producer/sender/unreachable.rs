//! Reconnect backoff for unreachable brokers.
//!
//! The metadata refresh that follows a failure can take long if no broker responds. Without this
//! separate backoff, connection attempts that fail immediately would spin in the meantime.

use std::collections::HashMap;
use tokio::time::Instant;

/// When each broker may be tried again.
#[derive(Debug, Default)]
pub(super) struct Unreachable(HashMap<i32, Instant>);

impl Unreachable {
    /// The key for requests that can go to any broker.
    pub(super) const ANY: i32 = -1;

    /// Blocks attempts to reach the broker before `until`.
    pub(super) fn back_off(&mut self, broker: i32, until: Instant) {
        self.0.insert(broker, until);
    }

    /// Clears the broker's backoff.
    pub(super) fn reached(&mut self, broker: i32) {
        self.0.remove(&broker);
    }

    /// Whether the broker may be tried now.
    pub(super) fn may_try(&self, broker: i32, now: Instant) -> bool {
        self.0.get(&broker).is_none_or(|until| *until <= now)
    }

    /// When the next backoff expires.
    pub(super) fn next_due(&self, now: Instant) -> Option<Instant> {
        self.0.values().copied().filter(|until| *until > now).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn an_unreachable_broker_is_retried_only_after_its_backoff() {
        let now = Instant::now();
        let later = now + Duration::from_millis(50);
        let mut unreachable = Unreachable::default();
        assert!(unreachable.may_try(3, now));
        unreachable.back_off(3, later);
        assert!(!unreachable.may_try(3, now));
        assert!(unreachable.may_try(2, now), "other brokers are unaffected");
        assert_eq!(unreachable.next_due(now), Some(later));
        assert!(unreachable.may_try(3, later));
        assert_eq!(
            unreachable.next_due(later),
            None,
            "an expired backoff sets no timer"
        );
        unreachable.reached(3);
        assert!(unreachable.may_try(3, now));
    }
}
