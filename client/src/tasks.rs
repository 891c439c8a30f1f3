//! Starts the client's long-lived tasks.

use futures_util::FutureExt as _;
use tokio::task::JoinHandle;

/// Like [`tokio::spawn`], without compiling tokio's task code again for every type of future.
#[track_caller]
pub(crate) fn spawn<T: Send + 'static>(
    task: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    tokio::spawn(task.boxed())
}
