//! Runs handlers concurrently, renewing each job's lock until its handler finishes.

use super::acks::AcknowledgeType;
use super::in_flight::LockPolicy;
use super::job::Job;
use super::{ShareConsumer, config::ErrorHook};
use crate::durations::capped;
use crate::error::{Error, Result};
use std::fmt::Display;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, timeout_at};

/// A handler's decision on its [`Job`]. `Ok(())` and `Ok(verdict)` convert to a verdict, and an
/// error converts to [`Verdict::Retry`], so that handlers can use `?`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// As [`Job::ack`].
    Done,
    /// As [`Job::retry`].
    Retry,
    /// As [`Job::retry_after`].
    RetryAfter(Duration),
    /// As [`Job::reject`].
    Reject,
}

impl From<()> for Verdict {
    fn from((): ()) -> Verdict {
        Verdict::Done
    }
}

impl<T: Into<Verdict>, E: Display> From<Result<T, E>> for Verdict {
    fn from(handled: Result<T, E>) -> Verdict {
        match handled {
            Ok(verdict) => verdict.into(),
            Err(error) => {
                tracing::warn!("a job failed and will be retried: {error}");
                Verdict::Retry
            }
        }
    }
}

/// Runs a handler on jobs concurrently, each in its own task.
///
/// Locks are renewed while a handler runs. If a handler fails, panics or is cancelled, its job is
/// released. The worker acquires only as many jobs as it can handle, plus a few prefetched ones if
/// handlers are fast.
///
/// ```no_run
/// # async fn example() -> tidelog_client::Result<()> {
/// use tidelog_client::{ClientConfig, ShareConfig, ShareConsumer, Worker};
///
/// let cluster = ClientConfig::new("localhost:9092");
/// let consumer = ShareConsumer::new(cluster, ShareConfig::new("mailers"), ["emails"]).await?;
/// let worker = Worker::new(consumer, 16, |job| async move { send(&job).await });
/// worker.run_until(tokio::signal::ctrl_c()).await
/// # }
/// # async fn send(_: &tidelog_client::ConsumerRecord) -> Result<(), String> { Ok(()) }
/// ```
#[derive(Debug)]
pub struct Worker<H> {
    consumer: ShareConsumer,
    concurrency: usize,
    handler: H,
    grace: Duration,
}

impl<H, F> Worker<H>
where
    H: Fn(Arc<Job>) -> F,
    F: Future<Output: Into<Verdict>> + Send + 'static,
{
    /// Creates a worker that handles up to `concurrency` jobs at a time, at least 1.
    pub fn new(consumer: ShareConsumer, concurrency: usize, handler: H) -> Worker<H> {
        Worker {
            consumer,
            concurrency: concurrency.max(1),
            handler,
            grace: Duration::from_secs(30),
        }
    }

    /// Sets how long handlers may keep running after a stop request. They are then cancelled and
    /// their jobs released. The default is 30 seconds.
    #[must_use]
    pub fn with_grace(mut self, grace: Duration) -> Worker<H> {
        self.grace = capped(grace);
        self
    }

    /// Runs until `stop` completes, then stops taking jobs, lets the handlers finish and leaves the
    /// group.
    ///
    /// # Errors
    /// Fails on a non-retriable error, such as a group authorization failure, after shutting down
    /// in the same way. Retriable errors and undecodable records go to the hook of
    /// [`ShareConfig::with_error_hook`](crate::ShareConfig::with_error_hook).
    ///
    /// # Cancel safety
    /// Cancelling the call cancels the handlers and releases their jobs, which are delivered again.
    /// The consumer sends the verdicts of finished handlers and leaves the group in the background.
    pub async fn run_until(self, stop: impl Future) -> Result<()> {
        let mut running = JoinSet::new();
        let ended = tokio::select! {
            _ = stop => Ok(()),
            ended = self.take_jobs(&mut running) => ended,
        };
        let deadline = Instant::now() + self.grace;
        while let Ok(Some(joined)) = timeout_at(deadline, running.join_next()).await {
            log_join_error(joined);
        }
        // Cancelling a handler releases its job.
        running.shutdown().await;
        self.consumer.close().await;
        ended
    }

    async fn take_jobs(&self, running: &mut JoinSet<()>) -> Result<()> {
        loop {
            while let Some(joined) = running.try_join_next() {
                log_join_error(joined);
            }
            let free = self.concurrency - running.len();
            if free == 0 {
                if let Some(joined) = running.join_next().await {
                    log_join_error(joined);
                }
                continue;
            }
            match self.consumer.next_with_capacity(free).await {
                Ok(job) => self.start(job, running),
                Err(error) if is_recoverable(&error) => self.hook().report([error]),
                Err(error) => return Err(error),
            }
        }
    }

    fn start(&self, job: Job, running: &mut JoinSet<()>) {
        job.set_lock_policy(LockPolicy::AutoRenew);
        let job = Arc::new(job);
        // The part of the handler that creates its future runs outside the job's task.
        let Ok(handling) = catch_unwind(AssertUnwindSafe(|| (self.handler)(job.clone()))) else {
            return tracing::warn!("a handler panicked; its job is released");
        };
        running.spawn(async move {
            match handling.await.into() {
                Verdict::Done => drop(job.acknowledge(AcknowledgeType::Accept)),
                Verdict::Retry => drop(job.acknowledge(AcknowledgeType::Release)),
                Verdict::RetryAfter(pause) => job.release_after(pause),
                Verdict::Reject => drop(job.acknowledge(AcknowledgeType::Reject)),
            }
        });
    }

    fn hook(&self) -> &ErrorHook {
        &self.consumer.hook
    }
}

/// Whether the worker continues after this error.
fn is_recoverable(error: &Error) -> bool {
    error.is_transient() || matches!(error, Error::Timeout { .. } | Error::DamagedBatch { .. })
}

fn log_join_error(joined: Result<(), JoinError>) {
    if let Err(error) = joined {
        tracing::warn!("a handler panicked or was cancelled; its job is released: {error}");
    }
}
