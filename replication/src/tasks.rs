//! Starts tokio tasks without compiling tokio's task code again for every type of future.

use std::pin::Pin;

use tokio::task::JoinHandle;

/// Like [`tokio::spawn`], with one more allocation.
#[track_caller]
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(erased(task))
}

/// Hides the type of `task`, for the other ways to start one.
pub fn erased<T>(
    task: impl Future<Output = T> + Send + 'static,
) -> Pin<Box<dyn Future<Output = T> + Send>> {
    Box::pin(task)
}
