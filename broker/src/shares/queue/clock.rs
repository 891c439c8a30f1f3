//! The timer task of a share partition. It reacts to new records, expires locks and backoffs, and
//! evicts the share partition when idle.

use super::Queue;
use super::state::{Moment, State};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tidelog_storage::log::ShareStep;
use tokio::sync::Notify;

/// Maximum interval between checks that the share partition is still active.
const LOOK_MS: u64 = 10_000;
/// A share partition that is unused for this long and has no locks or pending dead letters is
/// evicted. It is rebuilt on demand.
const IDLE_MS: u64 = 5 * 60_000;

/// Spawns the timer task, which ends with the share partition.
pub fn start(queue: &Arc<Queue>) {
    tokio::spawn(run(Arc::downgrade(queue), queue.alarm.clone()));
}

async fn run(queue: Weak<Queue>, alarm: Arc<Notify>) {
    let news = Arc::new(Notify::new());
    let mut is_told = false;
    loop {
        let pause = {
            let Some(queue) = queue.upgrade() else { return };
            // Register before checking, and again after each notification.
            if !std::mem::replace(&mut is_told, true) {
                queue.place.partition.notify_on_change(&news);
            }
            let Some(pause) = queue.look_at_clock() else {
                return;
            };
            queue.offer();
            pause
        };
        tokio::select! {
            () = alarm.notified() => {}
            () = news.notified() => is_told = false,
            () = tokio::time::sleep(pause) => {}
        }
    }
}

impl Queue {
    /// Handles everything that is due. Returns the time until the next run, or `None` if the share
    /// partition has been discarded.
    fn look_at_clock(self: &Arc<Self>) -> Option<Duration> {
        if !self.is_deciding() || self.is_idle() {
            self.end();
            if let Some(shares) = self.place.shares.upgrade() {
                shares.forget_queue(self);
            }
            return None;
        }
        let rules = self.rules();
        let mut state = self.state.lock();
        self.follow_log(&mut state);
        let now = self.now();
        let given_back = state.end_locks(&rules, now);
        if !given_back.is_empty() {
            drop(self.decide(&mut state, given_back, &rules));
        }
        if self.aside.until() <= now.run_ms {
            drop(self.decide(&mut state, ShareStep::default(), &rules));
        }
        if state.end_pauses(now) {
            self.waiters.wake();
        }
        let pause = self.wakes_in(&state, now).clamp(1, LOOK_MS);
        self.wakes_ms.store(now.run_ms + pause, Ordering::Relaxed);
        Some(Duration::from_millis(pause))
    }

    /// Wakes the timer task if something is due before its next scheduled run.
    pub(super) fn mind_the_time(&self, state: &State, now: Moment) {
        if now.run_ms + self.wakes_in(state, now) < self.wakes_ms.load(Ordering::Relaxed) {
            self.alarm.notify_one();
        }
    }

    /// Milliseconds until the next deadline.
    fn wakes_in(&self, state: &State, now: Moment) -> u64 {
        let aside = self.aside.until().saturating_sub(now.run_ms);
        aside.min(state.wakes_in(now))
    }

    fn is_idle(&self) -> bool {
        let is_unused = is_unused(self.now().run_ms, self.used_ms.load(Ordering::Relaxed));
        let state = self.state.lock();
        let counts = state.progress().counts();
        is_unused && counts.held == 0 && counts.dead == 0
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
    fn a_queue_that_was_used_since_the_clock_was_read_is_in_use() {
        assert!(!is_unused(1_000, 1_001));
        assert!(!is_unused(IDLE_MS, 1));
        assert!(is_unused(IDLE_MS + 1, 1));
    }
}
