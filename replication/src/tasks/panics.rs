//! Counts the panics of a task, and spaces its restarts.

use std::time::Duration;
use tidelog_values::backoff::Backoff;
use tokio::time::Instant;

const RESTART_DELAY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// A task that has not panicked for this long has recovered.
const RECOVERY_TIME: Duration = Duration::from_secs(600);

/// The panics of the tasks with one name.
#[derive(Debug, Clone, Copy)]
pub struct TaskPanics {
    pub task: &'static str,
    /// Since the start of the broker.
    pub count: u64,
    last: Instant,
    backoff: Backoff,
}

impl TaskPanics {
    pub(super) fn new(task: &'static str) -> TaskPanics {
        TaskPanics {
            task,
            count: 0,
            last: Instant::now(),
            backoff: RESTART_DELAY,
        }
    }

    /// Returns the delay before the task starts again.
    pub(super) fn record(&mut self) -> Duration {
        if !self.is_recent() {
            self.backoff.reset();
        }
        (self.count, self.last) = (self.count + 1, Instant::now());
        self.backoff.next_delay()
    }

    /// Whether the task has panicked within the last ten minutes.
    pub fn is_recent(&self) -> bool {
        self.last.elapsed() < RECOVERY_TIME
    }
}
