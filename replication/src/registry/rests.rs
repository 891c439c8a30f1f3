//! Has replicas that nothing is asked of give back the memory that they have used before, and their
//! files. Where open files are scarce, those do as well that were used a moment ago.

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

/// Pauses between two looks at all replicas,
const LOOK_INTERVAL: Duration = Duration::from_secs(15);
/// and at how many files are open.
const FILES_INTERVAL: Duration = Duration::from_secs(1);
const FILES_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// What was not used for so long gives back its files when there are few.
const IDLE_WHEN_SCARCE: Duration = Duration::from_millis(500);

/// Puts replicas to rest that were not used for `after`, until `stop`.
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
        // Everybody waits for who leads the cluster.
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
        tracing::info!("many files are open: closed those of {closed} partitions");
    }
}
