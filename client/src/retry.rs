//! Retry policies and backoff.
//!
//! [`RetryPolicy`] defines how often and for how long to retry; [`Error::is_transient`] defines
//! which errors are retried.

use crate::config::ClientConfig;
use crate::durations::capped;
use crate::error::{Error, Result};
use crate::waits::{FailureHistory, WaitReporter};
use std::future::Future;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// When to retry after a failure, and when to stop.
///
/// Delays follow one of four strategies. Jitter shortens them at random, so that clients that
/// failed together do not retry together. Retrying stops at the attempt limit or the time limit,
/// whichever comes first; without either, it never stops.
///
/// ```
/// use std::time::Duration;
/// use tidelog_client::RetryPolicy;
///
/// let policy = RetryPolicy::exponential(Duration::from_millis(50), Duration::from_secs(1))
///     .with_tries(10)
///     .with_time(Duration::from_secs(30));
/// assert!(policy.pauses().count() == 9, "ten attempts have nine delays between them");
/// ```
#[derive(Debug, Clone, PartialEq)]
pub struct RetryPolicy {
    strategy: Strategy,
    jitter: f64,
    attempts_max: Option<u32>,
    time_max: Option<Duration>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Strategy {
    Fixed(Duration),
    Incremental {
        first: Duration,
        step: Duration,
        max: Duration,
    },
    Exponential {
        first: Duration,
        factor: f64,
        max: Duration,
    },
}

/// The default fraction by which jitter may shorten a delay.
const DEFAULT_JITTER: f64 = 0.5;

impl RetryPolicy {
    fn new(strategy: Strategy, jitter: f64) -> RetryPolicy {
        RetryPolicy {
            strategy,
            jitter,
            attempts_max: None,
            time_max: None,
        }
    }

    /// Makes a single attempt.
    pub fn never() -> RetryPolicy {
        RetryPolicy::immediate().with_tries(1)
    }

    /// Retries without delay.
    pub fn immediate() -> RetryPolicy {
        RetryPolicy::new(Strategy::Fixed(Duration::ZERO), 0.0)
    }

    /// Retries with a constant delay.
    pub fn fixed(delay: Duration) -> RetryPolicy {
        RetryPolicy::new(Strategy::Fixed(delay), DEFAULT_JITTER)
    }

    /// Retries with delays of `first`, `first + step`, `first + 2 * step` and so on, up to `max`.
    pub fn incremental(first: Duration, step: Duration, max: Duration) -> RetryPolicy {
        RetryPolicy::new(Strategy::Incremental { first, step, max }, DEFAULT_JITTER)
    }

    /// Retries with delays that start at `first` and double, up to `max`.
    pub fn exponential(first: Duration, max: Duration) -> RetryPolicy {
        let factor = 2.0;
        RetryPolicy::new(Strategy::Exponential { first, factor, max }, DEFAULT_JITTER)
    }

    /// Sets the growth factor of an exponential policy, at least 1. Has no effect on other
    /// strategies.
    #[must_use]
    pub fn with_factor(mut self, by: f64) -> RetryPolicy {
        if let Strategy::Exponential { factor, .. } = &mut self.strategy {
            *factor = by.max(1.0);
        }
        self
    }

    /// Sets the fraction, from 0 to 1, by which jitter may shorten each delay.
    #[must_use]
    pub fn with_jitter(mut self, part: f64) -> RetryPolicy {
        self.jitter = part.clamp(0.0, 1.0);
        self
    }

    /// Limits the number of attempts, including the first; at least 1.
    #[must_use]
    pub fn with_tries(mut self, attempts: u32) -> RetryPolicy {
        self.attempts_max = Some(attempts.max(1));
        self
    }

    /// Limits the total time. No attempt starts later than this after the first, and
    /// [`RetryPolicy::run`] cancels a running one.
    #[must_use]
    pub fn with_time(mut self, time: Duration) -> RetryPolicy {
        self.time_max = Some(time);
        self
    }

    /// Returns the time limit, if any.
    pub fn time(&self) -> Option<Duration> {
        self.time_max
    }

    /// Returns the delays between attempts. The iterator ends at the attempt limit; the caller must
    /// enforce the time limit.
    pub fn pauses(&self) -> Pauses {
        Pauses {
            policy: self.clone(),
            failures: 0,
            random: random_seed(),
        }
    }

    /// Calls `attempt` until it succeeds, fails with a non-retriable error, or a limit is reached.
    ///
    /// # Errors
    /// The last error if it is not transient or no attempts remain; [`Error::Timeout`] when the
    /// time limit is reached, even during an attempt.
    ///
    /// # Cancel safety
    /// Cancelling the call drops the running attempt, so it is as cancel safe as that attempt.
    pub async fn run<T, F: Future<Output = Result<T>>>(
        &self,
        operation: &str,
        attempt: impl FnMut() -> F,
    ) -> Result<T> {
        self.run_if(operation, Error::is_transient, attempt).await
    }

    /// Like [`RetryPolicy::run`], with a custom predicate for retriable errors.
    ///
    /// # Errors
    /// As [`RetryPolicy::run`].
    ///
    /// # Cancel safety
    /// Cancelling the call drops the running attempt, so it is as cancel safe as that attempt.
    pub async fn run_if<T, F: Future<Output = Result<T>>>(
        &self,
        operation: &str,
        mut should_retry: impl FnMut(&Error) -> bool,
        mut attempt: impl FnMut() -> F,
    ) -> Result<T> {
        let started = Instant::now();
        let deadline = self.time_max.and_then(|time| started.checked_add(time));
        let mut pauses = self.pauses();
        let mut causes = FailureHistory::default();
        loop {
            let result = match deadline {
                Some(deadline) => match timeout_at(deadline, attempt()).await {
                    Ok(result) => result,
                    Err(_) => return Err(timed_out(operation, started, &causes)),
                },
                None => attempt().await,
            };
            let error = match result {
                Ok(done) => return Ok(done),
                Err(error) => error,
            };
            let Some(delay) = pauses.next().filter(|_| should_retry(&error)) else {
                return Err(error);
            };
            causes.record(&error, &WaitReporter::default());
            let until = Instant::now() + delay;
            if deadline.is_some_and(|deadline| until > deadline) {
                return Err(timed_out(operation, started, &causes));
            }
            tracing::debug!("{operation}: retrying after error: {error}");
            sleep_until(until).await;
        }
    }
}

fn timed_out(operation: &str, started: Instant, causes: &FailureHistory) -> Error {
    Error::Timeout {
        what: operation.to_owned(),
        waited_ms: started.elapsed().as_millis() as u64,
        last: causes.to_string(),
    }
}

/// The delays of a [`RetryPolicy`], one per failure.
#[derive(Debug, Clone)]
pub struct Pauses {
    policy: RetryPolicy,
    failures: u32,
    random: u64,
}

impl Pauses {
    /// Restarts from the first delay, as after a success.
    pub fn reset(&mut self) {
        self.failures = 0;
    }

    fn base_delay(&self) -> Duration {
        match self.policy.strategy {
            Strategy::Fixed(delay) => delay,
            Strategy::Incremental { first, step, max } => {
                let grown = step.checked_mul(self.failures);
                let sum = grown.and_then(|grown| first.checked_add(grown));
                sum.map_or(max, |sum| sum.min(max))
            }
            Strategy::Exponential { first, factor, max } => {
                let seconds = first.as_secs_f64() * factor.powi(self.failures.min(1_000) as i32);
                let delay = Duration::try_from_secs_f64(seconds);
                delay.map_or(max, |delay| delay.min(max))
            }
        }
    }
}

impl Iterator for Pauses {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        if let Some(attempts) = self.policy.attempts_max
            && self.failures + 1 >= attempts
        {
            return None;
        }
        let base = capped(self.base_delay());
        self.failures = self.failures.saturating_add(1);
        let random_fraction = next_random(&mut self.random) as f64 / f64::from(u32::MAX);
        Some(base.mul_f64(1.0 - self.policy.jitter * random_fraction.min(1.0)))
    }
}

/// Backoff for background work that runs until it is stopped. Ignores the limits of the client's
/// policy.
#[derive(Debug, Clone)]
pub(crate) struct Backoff {
    pauses: Pauses,
    causes: FailureHistory,
    waits: WaitReporter,
}

impl Backoff {
    pub(crate) fn new(config: &ClientConfig) -> Backoff {
        let endless = RetryPolicy {
            attempts_max: None,
            time_max: None,
            ..config.retry.clone()
        };
        Backoff {
            pauses: endless.pauses(),
            causes: FailureHistory::default(),
            waits: WaitReporter::new(config),
        }
    }

    /// Returns the delay after a failure, and notifies the wait hook if failures persist.
    pub(crate) fn after(&mut self, error: &Error) -> Duration {
        self.causes.record(error, &self.waits);
        self.next()
    }

    pub(crate) fn next(&mut self) -> Duration {
        self.pauses.next().unwrap_or_default()
    }

    pub(crate) fn reset(&mut self) {
        self.pauses.reset();
        self.causes = FailureHistory::default();
    }
}

/// The retry state and deadline of one call, consulted after each failed attempt.
#[derive(Debug)]
pub(crate) struct Retry {
    operation: &'static str,
    started: Instant,
    deadline: Instant,
    unknown_topic_deadline: Instant,
    pauses: Pauses,
    causes: FailureHistory,
    waits: WaitReporter,
}

impl Retry {
    /// The deadline is the client's call timeout, or the policy's time limit if that is shorter.
    pub(crate) fn new(operation: &'static str, config: &ClientConfig) -> Retry {
        let started = Instant::now();
        let time = config.retry.time_max.unwrap_or(config.call_timeout);
        Retry {
            operation,
            started,
            deadline: started + time.min(config.call_timeout),
            unknown_topic_deadline: started + config.unknown_topic_timeout,
            pauses: config.retry.pauses(),
            causes: FailureHistory::default(),
            waits: WaitReporter::new(config),
        }
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Backs off before the next attempt.
    ///
    /// # Errors
    /// `error` itself if it is not transient or no attempts remain; [`Error::Timeout`] if the
    /// deadline comes first.
    pub(crate) async fn pause(&mut self, error: Error) -> Result<()> {
        let Some(delay) = self.pauses.next() else {
            return Err(error);
        };
        let until = Instant::now() + delay;
        if error.is_unknown_topic() {
            if until > self.unknown_topic_deadline {
                return Err(error);
            }
        } else if !error.is_transient() {
            return Err(error);
        }
        self.causes.record(&error, &self.waits);
        if until > self.deadline {
            return Err(timed_out(self.operation, self.started, &self.causes));
        }
        tracing::debug!("{}: retrying after error: {error}", self.operation);
        sleep_until(until).await;
        Ok(())
    }
}

/// A seed from the standard library's per-process random keys: jitter needs no better source.
pub(crate) fn random_seed() -> u64 {
    use std::hash::{BuildHasher, Hasher, RandomState};
    RandomState::new().build_hasher().finish() | 1
}

/// xorshift64*: the state must not be 0.
pub(crate) fn next_random(state: &mut u64) -> u64 {
    *state ^= *state >> 12;
    *state ^= *state << 25;
    *state ^= *state >> 27;
    state.wrapping_mul(0x2545_F491_4F6C_DD1D) >> 32
}

#[cfg(test)]
#[path = "retry_tests.rs"]
mod tests;
