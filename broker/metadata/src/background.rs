//! Low-priority work: TLS handshakes and authentication of new connections, and requests to the
//! HTTP port.
//!
//! Thousands of clients may reconnect at once, and a search may read gigabytes. Producers and
//! consumers must not wait behind that work, so it runs on its own threads, which the scheduler
//! deprioritizes when CPU is scarce. These threads still get a tenth of the CPU share of a request
//! thread, so that a busy broker keeps accepting clients.

use crate::platform;
use std::sync::LazyLock;
use std::thread::available_parallelism;
use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};
use tokio::task::JoinSet;

/// A thread whose nice value is higher by this much gets a tenth of the CPU time of a competing
/// thread.
const NICENESS: i32 = 10;

/// Shared by all brokers in this process, for the lifetime of the process.
static THREADS: LazyLock<Option<Runtime>> = LazyLock::new(|| {
    let runtime = Builder::new_multi_thread()
        .worker_threads(available_parallelism().map_or(1, usize::from))
        .thread_name("background")
        .on_thread_start(lower_priority)
        .enable_all()
        .build();
    runtime
        .inspect_err(|error| tracing::warn!("cannot start background threads: {error}"))
        .ok()
});

fn lower_priority() {
    if let Err(error) = platform::lower_thread_priority(NICENESS) {
        tracing::debug!("cannot lower the priority of a background thread: {error}");
    }
}

/// The runtime for background work. A single-threaded runtime, such as a test's or a simulation's,
/// runs the work itself.
pub fn threads() -> Handle {
    let here = Handle::current();
    match (here.runtime_flavor(), &*THREADS) {
        (RuntimeFlavor::MultiThread, Some(runtime)) => runtime.handle().clone(),
        _ => here,
    }
}

/// Runs `work` on the background runtime. Dropping the returned future cancels the work.
///
/// # Panics
/// Panics if `work` panics.
pub async fn in_background<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> T {
    // A `JoinSet` aborts its tasks when it is dropped.
    let mut tasks = JoinSet::new();
    tasks.spawn_on(work, &threads());
    match tasks.join_next().await {
        Some(Ok(done)) => done,
        Some(Err(error)) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The process is shutting down.
            Err(_) => std::future::pending().await,
        },
        None => unreachable!("there is one task"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::process::getpriority_process;
    use std::sync::Arc;
    use std::time::Duration;
    use tokio::time::timeout;

    fn niceness() -> i32 {
        getpriority_process(None).expect("of this thread")
    }

    #[tokio::test(flavor = "multi_thread")]
    #[cfg_attr(
        any(not(target_os = "linux"), feature = "portable"),
        ignore = "needs a priority for each thread"
    )]
    async fn only_background_threads_have_lower_priority() {
        let usual = niceness();
        let here = tokio::spawn(async { niceness() });
        assert_eq!(here.await.expect("it runs"), usual);
        let background = in_background(async {
            let work = tokio::task::spawn_blocking(niceness);
            (niceness(), work.await.expect("it runs"))
        });
        let least = (usual + NICENESS).min(19);
        assert_eq!(background.await, (least, least));
    }

    #[test]
    #[cfg_attr(
        any(not(target_os = "linux"), feature = "portable"),
        ignore = "needs a priority for each thread"
    )]
    fn the_priority_is_relative_to_that_of_the_process() {
        let output = std::process::Command::new("nice")
            .args(["-n", "3"])
            .arg(std::env::current_exe().unwrap())
            .arg("only_background_threads_have_lower_priority")
            .output()
            .unwrap();
        let report = String::from_utf8_lossy(&output.stdout);
        assert!(report.contains("ok. 1 passed"), "{report}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn dropping_the_future_cancels_the_work() {
        let held = Arc::new(());
        let lent = held.clone();
        let work = in_background(async move {
            let _lent = lent;
            std::future::pending::<()>().await;
        });
        let waited = timeout(Duration::from_millis(20), work).await;
        assert!(waited.is_err());
        while Arc::strong_count(&held) > 1 {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn a_single_threaded_runtime_runs_the_work_itself() {
        let here = std::thread::current().id();
        let there = in_background(async { std::thread::current().id() });
        assert_eq!(there.await, here);
    }
}
