//! Releases the memory and files of idle replicas. When file descriptors are scarce, recently used
//! replicas close their files too, and so do replicas that roll segments quickly.

use super::NodeShared;
use crate::group::RaftGroup;
use crate::group::checkpoint::abort_after_failed_sync;
use crate::open_files;
use std::sync::Arc;
use std::time::Duration;
use tidelog_storage::error::StorageError;
use tidelog_storage::log::with_batched_writeback;
use tokio::time::Instant;

/// Interval between scans of all replicas.
const SCAN_INTERVAL: Duration = Duration::from_secs(15);
/// Interval between checks of the number of open files.
const FILES_INTERVAL: Duration = Duration::from_secs(1);
const FILES_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// When file descriptors are scarce, replicas unused for this long close their files.
const IDLE_WHEN_SCARCE: Duration = Duration::from_millis(500);

/// Releases the resources of replicas that have been unused for `after`.
pub async fn release_idle_replicas(shared: Arc<NodeShared>, after: Duration) {
    let pause = after.clamp(FILES_INTERVAL_MIN, FILES_INTERVAL);
    let mut last_scan = Instant::now();
    loop {
        tokio::time::sleep_until(shared.transport.next_tick(pause)).await;
        if open_files::are_scarce() {
            let work = {
                let shared = shared.clone();
                move || close_files(&shared)
            };
            let _ = shared.transport.host.spawn_blocking(work).await;
        }
        if last_scan.elapsed() < after.min(SCAN_INTERVAL) {
            continue;
        }
        last_scan = Instant::now();
        for group in shared.groups() {
            group.release_if_idle(after);
            if has_many_unsynced_segments(&group) {
                let work = move || close_old_files(&group);
                let _ = shared.transport.host.spawn_blocking(work).await;
            }
            tokio::task::consume_budget().await;
        }
    }
}

fn has_many_unsynced_segments(group: &RaftGroup) -> bool {
    let log = group.machine.log();
    log.is_some_and(|log| log.has_many_unsynced_segments())
}

/// Closes the files of a replica's closed segments. Blocks on disk I/O.
fn close_old_files(group: &RaftGroup) {
    match group
        .machine
        .log()
        .map(|log| log.sync_and_close_old_files())
    {
        None | Some(Ok(_) | Err(StorageError::DiskFull { .. })) => {}
        Some(Err(error)) => abort_after_failed_sync(&error),
    }
}

/// Closes the files that are not being written to. Blocks on disk I/O.
fn close_files(shared: &NodeShared) {
    for group in shared.filter_groups(has_many_unsynced_segments) {
        close_old_files(&group);
    }
    let idle = shared.filter_groups(|group| group.is_unused_for(IDLE_WHEN_SCARCE));
    let mut closed = 0;
    let staged = with_batched_writeback(&idle, |group| group.machine.log());
    for log in staged.filter_map(|group| group.machine.log()) {
        match log.sync_and_close_files() {
            Ok(was_open) => closed += usize::from(was_open),
            Err(StorageError::DiskFull { .. }) => {}
            Err(error) => abort_after_failed_sync(&error),
        }
    }
    if closed > 0 {
        tracing::info!(
            "file descriptors are running low: closed the files of {closed} idle partitions"
        );
    }
}
