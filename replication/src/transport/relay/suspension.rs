//! Keeps appends from waiting for a store that has failed.
//!
//! During a suspension the broker replicates directly. From time to time it also sends a copy of one
//! append's bodies through the store, as a *trial* for which nothing waits. A store that hangs
//! therefore pauses the writes once, and not at every attempt.

use crate::ids::BrokerId;
use std::time::Duration;
use tidelog_values::backoff::Backoff;
use tokio::time::Instant;

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// A failure is reported for this long. It exceeds the longest backoff, so a lasting fault is reported
/// as long as there are writes. The backoff also keeps growing until no failure is that recent, because
/// a slow store can pass every trial and fail under load.
const REPORT_TIME: Duration = Duration::from_secs(60);

pub struct Suspension {
    /// `Some` during a suspension.
    next_trial: Option<Instant>,
    last_failure: Option<(Instant, String)>,
    backoff: Backoff,
}

impl Default for Suspension {
    fn default() -> Suspension {
        Suspension {
            next_trial: None,
            last_failure: None,
            backoff: BACKOFF,
        }
    }
}

impl Suspension {
    pub fn is_active(&self) -> bool {
        self.next_trial.is_some()
    }

    /// Returns whether a trial is due. It schedules the next one, because a trial that loses its
    /// connection has no result.
    pub fn begin_trial(&mut self, now: Instant) -> bool {
        let is_due = self.next_trial.is_some_and(|due| due <= now);
        if is_due {
            self.next_trial = Some(now + self.backoff.peek());
        }
        is_due
    }

    pub fn on_failure(&mut self, peer: BrokerId, reason: String, now: Instant) {
        if !self.is_active() {
            tracing::warn!(
                "cannot replicate to broker {peer} through remote storage, so this broker sends it \
                 the batches directly: {reason}"
            );
        }
        self.next_trial = Some(now + self.backoff.next_delay());
        self.last_failure = Some((now, reason));
    }

    pub fn on_success(&mut self, peer: BrokerId, now: Instant) {
        if self.next_trial.take().is_some() {
            tracing::info!("this broker replicates to broker {peer} through remote storage again");
        }
        let old_failure = (self.last_failure).take_if(|(at, _)| now - *at >= REPORT_TIME);
        if old_failure.is_some() {
            self.backoff.reset();
        }
    }

    pub fn recent_reason(&self, now: Instant) -> Option<&str> {
        let (at, reason) = self.last_failure.as_ref()?;
        (self.is_active() && now - *at < REPORT_TIME).then_some(reason)
    }
}
