//! Releases the memory and files of idle replicas. When file descriptors are scarce, recently used
//! replicas close their files too.

use super::NodeShared;
use crate::group::checkpoint::end_after_failed_sync;
use crate::ids::METADATA_GROUP;
use crate::open_files;
use std::sync::Arc;
use std::time::Duration;
use tidelog_storage::error::StorageError;
use tidelog_storage::log::in_turn_to_sync;
use tokio::sync::watch;
use tokio::time::Instant;

/// Interval between scans of all replicas.
const LOOK_INTERVAL: Duration = Duration::from_secs(15);
/// Interval between checks of the number of open files.
const FILES_INTERVAL: Duration = Duration::from_secs(1);
const FILES_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// When file descriptors are scarce, replicas unused for this long close their files.
const IDLE_WHEN_SCARCE: Duration = Duration::from_millis(500);

/// Releases the resources of replicas that have been unused for `after`, until `stop`.
pub async fn put_to_rest(
    shared: Arc<NodeShared>,
    after: Duration,
    mut stop: watch::Receiver<bool>,
) {
    let pause = after.clamp(FILES_INTERVAL_MIN, FILES_INTERVAL);
    let mut looked = Instant::now();
    loop {
        tokio::select! {
            () = tokio::time::sleep_until(shared.transport.next_beat(pause)) => {}
            _ = stop.wait_for(|s| *s) => return,
        }
        if open_files::are_scarce() {
            let work = {
                let shared = shared.clone();
                move || close_files(&shared)
            };
            let _ = shared.transport.host.disk_work(work).await;
        }
        if looked.elapsed() < after.min(LOOK_INTERVAL) {
            continue;
        }
        looked = Instant::now();
        // The whole cluster depends on the metadata group, so it never goes idle.
        for group in shared.groups_that(|group| group.id != METADATA_GROUP) {
            group.rest(after);
            tokio::task::consume_budget().await;
        }
    }
}

/// Closes the files of replicas that are not being written to. Blocks on the disk.
fn close_files(shared: &NodeShared) {
    let idle = shared.groups_that(|group| group.is_idle(IDLE_WHEN_SCARCE));
    let mut closed = 0;
    let in_turn = in_turn_to_sync(&idle, |group| group.machine.log());
    for log in in_turn.filter_map(|group| group.machine.log()) {
        match log.sync_and_close_files() {
            Ok(was_open) => closed += usize::from(was_open),
            Err(StorageError::DiskFull { .. }) => {}
            Err(error) => end_after_failed_sync(&error),
        }
    }
    if closed > 0 {
        tracing::info!(
            "file descriptors are running low: closed the files of {closed} idle partitions"
        );
    }
}
