//! Sends a consumer's own commits one at a time, and starts its auto-commits.
//!
//! Each commit is a task, so that a cancelled call neither loses it nor lets a later commit overtake
//! it. Offsets count as committed only once the coordinator has accepted them, so those of a failed
//! commit are part of the next one.

use super::Committer;
use super::fetcher::Fetcher;
use crate::error::{Error, Result};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::sleep;

#[derive(Debug)]
pub(super) struct CommitQueue {
    pub committer: Committer,
    /// `None` without auto-commit.
    timer: Option<Arc<Timer>>,
    _timer_task: Option<Task<()>>,
    in_flight: Option<Task<Result<()>>>,
}

/// A task that ends when it is dropped.
#[derive(Debug)]
struct Task<T>(JoinHandle<T>);

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// A periodic timer that is polled by reading a flag.
#[derive(Debug, Default)]
struct Timer {
    is_due: AtomicBool,
    fired: Notify,
}

impl Timer {
    async fn run(self: Arc<Self>, every: Duration) {
        loop {
            sleep(every.max(Duration::from_millis(1))).await;
            self.is_due.store(true, Ordering::Relaxed);
            self.fired.notify_one();
        }
    }

    fn take(&self) -> bool {
        self.is_due.load(Ordering::Relaxed) && self.is_due.swap(false, Ordering::Relaxed)
    }
}

impl CommitQueue {
    pub(super) fn new(committer: Committer, auto_commit: Option<Duration>) -> CommitQueue {
        let timer = auto_commit.map(|_| Arc::<Timer>::default());
        let running = timer.clone().zip(auto_commit);
        CommitQueue {
            committer,
            timer,
            _timer_task: running.map(|(timer, every)| Task(crate::tasks::spawn(timer.run(every)))),
            in_flight: None,
        }
    }

    pub(super) fn is_automatic(&self) -> bool {
        self.timer.is_some()
    }

    /// Waits until an auto-commit may be due.
    pub(super) async fn due(&self) {
        match &self.timer {
            Some(timer) => timer.fired.notified().await,
            None => std::future::pending().await,
        }
    }

    /// Starts an auto-commit if one is due and no commit is in flight.
    pub(super) fn start_if_due(&mut self, fetcher: &mut Fetcher) {
        if self.timer.as_ref().is_some_and(|timer| timer.take())
            && self
                .in_flight
                .as_ref()
                .is_none_or(|task| task.0.is_finished())
        {
            self.start(fetcher, Some("auto-commit"));
        }
    }

    /// Starts committing the processed records. No commit may be in flight. If no caller will
    /// receive the result, `operation` names the commit in a warning.
    pub(super) fn start(&mut self, fetcher: &mut Fetcher, operation: Option<&'static str>) {
        let processed = fetcher.processed();
        let commits = fetcher.history.new_commits(&processed);
        self.in_flight = (!commits.is_empty()).then(|| {
            let committer = self.committer.clone();
            Task(crate::tasks::spawn(async move {
                let result = committer.commit_all(commits).await;
                if let (Err(error), Some(operation)) = (&result, operation) {
                    tracing::warn!("{operation} failed: {error}");
                }
                result
            }))
        });
    }

    /// Waits for the commit in flight, if any, and returns its result. Cancel safe.
    pub(super) async fn finish(&mut self) -> Result<()> {
        let Some(task) = &mut self.in_flight else {
            return Ok(());
        };
        let result = (&mut task.0).await;
        self.in_flight = None;
        result.unwrap_or(Err(Error::Closed))
    }

    /// Stops retrying the commit in flight.
    pub(super) fn cancel(&mut self) {
        self.in_flight = None;
    }
}
