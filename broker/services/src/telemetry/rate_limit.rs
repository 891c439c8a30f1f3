//! Rate limits on a client's subscription requests and pushes.
//!
//! As in Kafka (`ClientMetricsInstance`), a client may send one request per interval. After
//! receiving its subscription it may push early once, because clients jitter their first push
//! between 0.5 and 1.5 intervals. A terminating client may always push, but not again after that.

use kafka_protocol::error::ResponseError;
use std::time::Duration;
use tokio::time::Instant;

/// The rate limit state of one client.
#[derive(Debug, Default)]
pub struct RateLimit {
    /// When the last request was accepted.
    last: Option<Instant>,
    /// The client has received its subscription and has not pushed since.
    may_push: bool,
    /// The last push failed with an error that makes the client request its subscription at once.
    may_subscribe: bool,
    /// The client has sent its terminating push.
    terminated: bool,
}

impl RateLimit {
    /// Resets the limit after a subscription change. A terminated client stays terminated.
    pub fn reset(&mut self) {
        let terminated = self.terminated;
        *self = RateLimit {
            terminated,
            ..RateLimit::default()
        };
    }

    pub fn has_terminated(&self) -> bool {
        self.terminated
    }

    fn is_early(&self, interval: Duration, now: Instant) -> bool {
        let last = self.last;
        last.is_some_and(|last| now.duration_since(last) < interval)
    }

    /// Admits a subscription request.
    ///
    /// # Errors
    /// Fails if the request is too early.
    pub fn subscribe(&mut self, interval: Duration, now: Instant) -> Result<(), ResponseError> {
        if self.is_early(interval, now) && !self.may_subscribe {
            return Err(ResponseError::ThrottlingQuotaExceeded);
        }
        (self.last, self.may_subscribe, self.may_push) = (Some(now), false, true);
        Ok(())
    }

    /// Admits a push, which is the client's last if `terminating` is set. `check` performs the
    /// remaining validation.
    ///
    /// # Errors
    /// Fails if the push is too early, follows a terminating push, or does not pass `check`.
    pub fn push(
        &mut self,
        terminating: bool,
        interval: Duration,
        now: Instant,
        check: impl FnOnce() -> Result<(), ResponseError>,
    ) -> Result<(), ResponseError> {
        if self.terminated {
            return Err(ResponseError::InvalidRequest);
        }
        if self.is_early(interval, now) && !self.may_push && !terminating {
            return Err(ResponseError::ThrottlingQuotaExceeded);
        }
        (self.last, self.may_push) = (Some(now), false);
        let checked = check();
        self.may_subscribe = matches!(
            checked,
            Err(ResponseError::UnknownSubscriptionId | ResponseError::UnsupportedCompressionType)
        );
        self.terminated = terminating && checked.is_ok();
        checked
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const INTERVAL: Duration = Duration::from_millis(100);

    /// A client action: wait, request the subscription, or push. A push may be terminating or name
    /// an outdated subscription.
    #[derive(Debug, Clone, Copy)]
    enum Step {
        Wait(u64),
        Subscribe,
        Push { terminating: bool, is_known: bool },
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            3 => (1_u64..150).prop_map(Step::Wait),
            3 => Just(Step::Subscribe),
            4 => (prop::bool::weighted(0.1), prop::bool::weighted(0.8))
                .prop_map(|(terminating, is_known)| Step::Push { terminating, is_known }),
        ]
    }

    /// A reference implementation that uses the whole history instead of flags.
    fn expected(
        step: Step,
        is_early: bool,
        accepted: &[(Instant, Step)],
    ) -> Result<(), ResponseError> {
        let is_unknown = |step: Step| {
            matches!(
                step,
                Step::Push {
                    is_known: false,
                    ..
                }
            )
        };
        let is_last = |step: Step| {
            matches!(
                step,
                Step::Push {
                    terminating: true,
                    ..
                }
            ) && !is_unknown(step)
        };
        let before = accepted.last().map(|(_, step)| *step);
        let is_push = matches!(step, Step::Push { .. });
        if is_push && accepted.iter().any(|(_, s)| is_last(*s)) {
            return Err(ResponseError::InvalidRequest);
        }
        let may_be_early = match step {
            Step::Subscribe => before.is_some_and(is_unknown),
            Step::Push { terminating, .. } => {
                terminating || matches!(before, Some(Step::Subscribe))
            }
            Step::Wait(_) => true,
        };
        if is_early && !may_be_early {
            return Err(ResponseError::ThrottlingQuotaExceeded);
        }
        if is_unknown(step) {
            return Err(ResponseError::UnknownSubscriptionId);
        }
        Ok(())
    }

    proptest! {
        #[test]
        fn allows_one_request_per_interval_with_kafkas_exceptions(
            steps in prop::collection::vec(step(), 0..40),
        ) {
            let mut rate_limit = RateLimit::default();
            let mut now = Instant::now();
            let mut accepted: Vec<(Instant, Step)> = Vec::new();
            for step in steps {
                let result = match step {
                    Step::Wait(ms) => {
                        now += Duration::from_millis(ms);
                        continue;
                    }
                    Step::Subscribe => rate_limit.subscribe(INTERVAL, now),
                    Step::Push { terminating, is_known } => rate_limit.push(terminating, INTERVAL, now, || {
                        let known = is_known.then_some(());
                        known.ok_or(ResponseError::UnknownSubscriptionId)
                    }),
                };
                let is_early = accepted.last().is_some_and(|(at, _)| now - *at < INTERVAL);
                prop_assert_eq!(result, expected(step, is_early, &accepted), "{:?}", step);
                // A push for an outdated subscription still counts as a request.
                if matches!(result, Ok(()) | Err(ResponseError::UnknownSubscriptionId)) {
                    accepted.push((now, step));
                }
            }
        }
    }
}
