//! Runs long synchronous work on the calling thread.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs `work` on this thread after moving the worker's other tasks to another thread. A
/// single-threaded runtime, such as a test's, has no other thread, so `work` is called directly.
pub fn blocking<T>(work: impl FnOnce() -> T) -> T {
    let threads = Handle::try_current().map(|h| h.runtime_flavor());
    match threads {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}
