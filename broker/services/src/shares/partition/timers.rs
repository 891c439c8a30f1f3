//! The timer task of a share partition. It reacts to new records, expires locks and backoffs, and
//! evicts the share partition when idle.

use super::SharePartition;
use super::state::{Moment, State};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tidelog_storage::log::ShareStep;
use tokio::sync::Notify;

/// Maximum interval between checks that the share partition is still active.
const CHECK_INTERVAL_MS: u64 = 10_000;
/// A share partition that is unused for this long and has no locks or pending dead letters is
/// evicted. It is rebuilt on demand.
const IDLE_MS: u64 = 5 * 60_000;

/// Spawns the timer task, which ends with the share partition.
pub fn start(queue: &Arc<SharePartition>) {
    let (tasks, wakeup) = (&queue.context.cluster.tasks, queue.timer_wakeup.clone());
    let timers = move |queue| run(queue, wakeup.clone());
    tasks.periodic("share-timers", &Arc::downgrade(queue), timers);
}

async fn run(queue: Weak<SharePartition>, wakeup: Arc<Notify>) {
    let log_changed = Arc::new(Notify::new());
    let mut is_registered = false;
    loop {
        let delay = {
            let Some(queue) = queue.upgrade() else { return };
            // Register before checking, and again after each notification.
            if !std::mem::replace(&mut is_registered, true) {
                queue.context.partition.notify_on_change(&log_changed);
            }
            let Some(delay) = queue.run_timers() else {
                return;
            };
            queue.wake_if_available();
            delay
        };
        tokio::select! {
            () = wakeup.notified() => {}
            () = log_changed.notified() => is_registered = false,
            () = tokio::time::sleep(delay) => {}
        }
    }
}

impl SharePartition {
    /// Handles everything that is due. Returns the time until the next run, or `None` if the share
    /// partition has been discarded.
    fn run_timers(self: &Arc<Self>) -> Option<Duration> {
        if !self.is_active() || self.is_idle() {
            self.discard();
            if let Some(shares) = self.context.shares.upgrade() {
                shares.evict(self);
            }
            return None;
        }
        let config = self.config();
        let mut state = self.state.lock();
        self.sync_log_start(&mut state);
        let now = self.now();
        let released = state.expire_locks(&config, now);
        if !released.is_empty() {
            drop(self.propose(&mut state, released, &config));
        }
        if self.deferred_acks.deadline_ms() <= now.monotonic_ms {
            drop(self.propose(&mut state, ShareStep::default(), &config));
        }
        if state.expire_backoffs(now) {
            self.waiters.wake();
        }
        let delay = self
            .next_deadline_in(&state, now)
            .clamp(1, CHECK_INTERVAL_MS);
        self.next_timer_ms
            .store(now.monotonic_ms + delay, Ordering::Relaxed);
        Some(Duration::from_millis(delay))
    }

    /// Wakes the timer task if something is due before its next scheduled run.
    pub(super) fn reschedule_timer(&self, state: &State, now: Moment) {
        if now.monotonic_ms + self.next_deadline_in(state, now)
            < self.next_timer_ms.load(Ordering::Relaxed)
        {
            self.timer_wakeup.notify_one();
        }
    }

    /// Milliseconds until the next deadline.
    fn next_deadline_in(&self, state: &State, now: Moment) -> u64 {
        let deferred = self
            .deferred_acks
            .deadline_ms()
            .saturating_sub(now.monotonic_ms);
        deferred.min(state.next_deadline_in(now))
    }

    fn is_idle(&self) -> bool {
        let is_unused = is_unused(
            self.now().monotonic_ms,
            self.last_used_ms.load(Ordering::Relaxed),
        );
        let state = self.state.lock();
        let counts = state.progress().counts();
        is_unused && counts.acquired == 0 && counts.dead == 0
    }
}

/// `used_ms` may be later than `now_ms` if a request arrived after the clock was read.
fn is_unused(now_ms: u64, used_ms: u64) -> bool {
    now_ms.saturating_sub(used_ms) >= IDLE_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_used_after_the_clock_was_read_is_not_idle() {
        assert!(!is_unused(1_000, 1_001));
        assert!(!is_unused(IDLE_MS, 1));
        assert!(is_unused(IDLE_MS + 1, 1));
    }
}
