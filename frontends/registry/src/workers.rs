//! Runs long synchronous work, such as parsing schemas, without delaying other requests.

use std::thread::available_parallelism;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;

/// Limits how many schemas are parsed at once, and therefore their memory.
pub struct Workers(Semaphore);

impl Default for Workers {
    fn default() -> Workers {
        Workers(Semaphore::new(
            2 * available_parallelism().map_or(1, usize::from),
        ))
    }
}

impl Workers {
    /// Waits for a free worker, and runs `work`.
    pub async fn run<T>(&self, work: impl FnOnce() -> T) -> T {
        let _permit = self.0.acquire().await;
        blocking(work)
    }
}

/// Runs `work` on this thread after moving its other tasks to another one, if the runtime has any.
pub fn blocking<T>(work: impl FnOnce() -> T) -> T {
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::MultiThread => tokio::task::block_in_place(work),
        _ => work(),
    }
}
