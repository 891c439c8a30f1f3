//! The named background tasks of one owner: the broker, or its replication node (decision 0054).

use super::{TaskPanics, erased};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// A task that is stuck in the file system cannot be cancelled, and must not prevent a shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// A handle to the set. A stop cancels each task at its next `await`.
#[derive(Clone, Default)]
pub struct Tasks(Arc<Shared>);

#[derive(Default)]
struct Shared {
    stop: watch::Sender<bool>,
    /// Each task that a stop waits for has a receiver.
    running: watch::Sender<()>,
    failure: watch::Sender<Option<String>>,
    panics: Mutex<BTreeMap<&'static str, TaskPanics>>,
    injected_panic: Notify,
}

/// Cancels the tasks with their owner, for example after a start that has failed halfway.
pub struct CancelOnDrop(pub Tasks);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

impl Tasks {
    /// Starts a task that derives its work from the current state. After a panic, it starts again.
    pub fn periodic<C, F>(
        &self,
        name: &'static str,
        context: &C,
        run: impl Fn(C) -> F + Send + 'static,
    ) where
        C: Clone + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let (shared, context) = (self.0.clone(), context.clone());
        let attempt = move || or_injected_panic(shared.clone(), erased(run(context.clone())));
        self.essential(name, self.repeat(name, attempt));
    }

    /// Starts a task that cannot be repeated, and without which the broker must not run. Its panic stops
    /// the broker.
    pub fn essential(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.graceful(name, self.until_stopped(erased(task)));
    }

    /// Like [`Tasks::essential`], for a task that watches [`Tasks::stop_signal`] and ends by itself.
    pub fn graceful(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let (tasks, task) = (self.clone(), erased(task));
        super::spawn(async move {
            if tasks.catch(name, task).await.is_err() {
                tasks.fail(format!(
                    "the task {name} has panicked, and cannot be repeated: start the broker again, \
                     and report the panic in its log as a bug"
                ));
            }
        });
    }

    /// Starts the task of one queue, consumer or job. Its panic is reported, and ends only that task.
    pub fn on_demand(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let (tasks, task) = (self.clone(), self.until_stopped(erased(task)));
        super::spawn(async move { tasks.catch(name, task).await.ok() });
    }

    fn until_stopped(&self, task: BoxFuture<'static, ()>) -> impl Future<Output = ()> + use<> {
        let (mut stop, running) = (self.stop_signal(), self.0.running.subscribe());
        async move {
            tokio::select! {
                biased;
                _ = stop.wait_for(|is_stopped| *is_stopped) => {}
                () = task => {}
            }
            drop(running);
        }
    }

    /// Repeats `attempt` until it ends without a panic, for a task that has another owner.
    pub fn repeat<F: Future<Output = ()> + Send>(
        &self,
        name: &'static str,
        mut attempt: impl FnMut() -> F + Send + 'static,
    ) -> BoxFuture<'static, ()> {
        let tasks = self.clone();
        Box::pin(async move {
            while let Err(delay) = tasks.catch(name, attempt()).await {
                tokio::time::sleep(delay).await;
            }
        })
    }

    /// # Errors
    /// If `work` panics, reports that, and returns the delay before the next attempt.
    pub async fn catch<T>(
        &self,
        name: &'static str,
        work: impl Future<Output = T>,
    ) -> Result<T, Duration> {
        let ended = AssertUnwindSafe(work).catch_unwind().await;
        ended.map_err(|_| self.record_panic(name))
    }

    /// Reports a panic that the caller has caught, and returns the delay before the next attempt.
    pub fn record_panic(&self, name: &'static str) -> Duration {
        tracing::error!("the task {name} has panicked");
        let mut panics = self.0.panics.lock();
        panics.entry(name).or_insert(TaskPanics::new(name)).record()
    }

    /// The tasks that have panicked, by name.
    pub fn panics(&self) -> Vec<TaskPanics> {
        self.0.panics.lock().values().copied().collect()
    }

    /// For tests: makes every periodic task panic where it is waiting.
    #[doc(hidden)]
    pub fn inject_panics(&self) {
        self.0.injected_panic.notify_waiters();
    }

    /// Makes the broker exit with this error, unless it has one already.
    pub fn fail(&self, reason: String) {
        self.0
            .failure
            .send_modify(|failure| _ = failure.get_or_insert(reason));
    }

    /// The channel with the error for which the broker must exit.
    pub fn failure(&self) -> &watch::Sender<Option<String>> {
        &self.0.failure
    }

    /// Waits for the error for which the broker must exit.
    pub async fn failed(&self) -> String {
        let _ = self.0.failure.subscribe().wait_for(Option::is_some).await;
        self.0.failure.borrow().clone().unwrap_or_default()
    }

    /// Becomes true when the owner stops.
    pub fn stop_signal(&self) -> watch::Receiver<bool> {
        self.0.stop.subscribe()
    }

    pub fn cancel(&self) {
        self.0.stop.send_replace(true);
    }

    /// Cancels the tasks, and waits until all but the graceful ones have ended.
    pub async fn stop(&self) {
        self.cancel();
        let _ = tokio::time::timeout(STOP_TIMEOUT, self.0.running.closed()).await;
    }
}

async fn or_injected_panic(shared: Arc<Shared>, task: BoxFuture<'static, ()>) {
    tokio::select! {
        biased;
        () = task => {}
        () = shared.injected_panic.notified() => resume_unwind(Box::new(())),
    }
}
