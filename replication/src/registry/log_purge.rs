//! Bounds memory use: purges applied Raft log entries and unmaps segments that are not being read.

use super::NodeShared;
use crate::group::RaftGroup;
use crate::group::checkpoint::checkpoint_durably;
use crate::group::log_bytes::TARGET_BYTES;
use crate::group::state_machine::Machine;
use crate::tasks;
use std::collections::{BinaryHeap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tidelog_storage::ids::GroupId;
use tokio::task::{JoinHandle, consume_budget};
use tokio::time::Instant;

/// Budget per group that holds entries, if the sum exceeds the minimum.
const TARGET_GROUP_BYTES: u64 = 64 * 1024;
/// Maximum broker-wide budget. A purge costs as much as a few batches, however little it frees, so
/// thousands of groups sharing too small a budget would do nothing but purge.
pub const TARGET_BYTES_MAX: u64 = 96 * 1024 * 1024;
/// Interval between scans while groups hold more than [`TARGET_BYTES`].
const SCAN_INTERVAL: Duration = Duration::from_millis(100);
/// Interval between scans otherwise, so that an idle broker rarely wakes up.
const IDLE_SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// A group that has been unchanged for this long keeps no entries.
const IDLE: Duration = Duration::from_secs(5);

/// A mapped segment window is unmapped after one to two of these intervals without a read.
const UNMAP_INTERVAL: Duration = Duration::from_secs(5);
/// The unmap interval is extended once per this many replicas, since most of them have no mapping.
const REPLICAS_PER_UNMAP_INTERVAL: usize = 2_000;

/// Purges and unmaps.
pub async fn run_purger(shared: Arc<NodeShared>) {
    let mut seen: HashMap<GroupId, (u64, Instant)> = HashMap::new();
    // As of the last scan.
    let mut target = TARGET_BYTES;
    let mut last_idle_scan = Instant::now();
    let mut unmapped = Instant::now();
    // Runs as a separate task because it waits for the disk, and purging must not.
    let mut cleanup: Option<JoinHandle<()>> = None;
    loop {
        let pause = if shared.log_bytes.get() > TARGET_BYTES {
            SCAN_INTERVAL
        } else {
            IDLE_SCAN_INTERVAL
        };
        tokio::select! {
            () = tokio::time::sleep_until(shared.transport.next_tick(pause)) => {}
            () = shared.log_bytes.over_target.notified() => {}
        }
        let factor = 1 + (shared.replica_count() / REPLICAS_PER_UNMAP_INTERVAL) as u32;
        if unmapped.elapsed() >= UNMAP_INTERVAL * factor {
            unmapped = Instant::now();
            for partition in shared.partitions() {
                partition.log().release_idle();
                consume_budget().await;
            }
            if cleanup.as_ref().is_none_or(JoinHandle::is_finished) {
                cleanup = Some(tasks::spawn(remove_obsolete_segments(shared.clone())));
            }
        }
        let total = shared.log_bytes.get();
        let idle_due = total > 0 && last_idle_scan.elapsed() >= IDLE;
        if total <= target && !idle_due {
            continue;
        }
        if idle_due {
            last_idle_scan = Instant::now();
        }
        let groups: Vec<Arc<RaftGroup>> = shared
            .groups()
            .into_iter()
            .filter(|g| g.log.bytes() > 0)
            .collect();
        target = target_bytes(groups.len());
        let over = total > target;
        let share = target as usize / 2 / groups.len().max(1);
        let budget = shared.transport.follower_memory_bytes();
        let mut lags = BinaryHeap::new();
        for (at, group) in groups.iter().enumerate() {
            let applied = group.machine.applied_index();
            let idle = match seen.get(&group.id) {
                Some((index, since)) if *index == applied => since.elapsed() >= IDLE,
                _ => {
                    seen.insert(group.id, (applied, Instant::now()));
                    false
                }
            };
            let keep = if idle { 0 } else { share };
            if (idle || over) && group.log.holds_applied(keep, applied) {
                lags.push((group.purge(budget), at));
            }
            consume_budget().await;
        }
        fit_budget(lags, budget, |at, lag_bytes_max| {
            groups[at].purge(lag_bytes_max)
        });
        let kept: HashSet<GroupId> = groups.iter().map(|group| group.id).collect();
        seen.retain(|id, _| kept.contains(id));
    }
}

/// Removes the files that partitions have deleted but that the journal references until the next
/// checkpoint, and the padding of segments that are no longer busy.
async fn remove_obsolete_segments(shared: Arc<NodeShared>) {
    for partition in shared.partitions() {
        let group = partition.group.clone();
        let applied = group.machine.applied_index();
        if partition.log().check_direct_writes() {
            let log = partition.log().clone();
            let end = move || log.end_direct_writes();
            // The next check repeats it after an error.
            let _ = shared.transport.host.spawn_blocking(end).await;
        }
        if partition.log().has_removable_segments(applied) {
            remove_obsolete_segments_of(&shared, group).await;
        }
        consume_budget().await;
    }
}

async fn remove_obsolete_segments_of(shared: &NodeShared, group: Arc<RaftGroup>) {
    let work = move || {
        let Ok(()) = checkpoint_durably(&group.log, &group.machine) else {
            return;
        };
        if let Machine::Partition(log) = &group.machine.machine
            && let Err(error) = log.remove_unreferenced()
        {
            tracing::warn!("cannot remove obsolete segments: {error}");
        }
    };
    let _ = shared.transport.host.spawn_blocking(work).await;
}

/// The total budget when `groups` groups hold entries in memory.
fn target_bytes(groups: usize) -> u64 {
    let shared = TARGET_GROUP_BYTES.saturating_mul(groups as u64);
    shared.clamp(TARGET_BYTES, TARGET_BYTES_MAX)
}

/// Drops the entries for the followers that lag most, which then copy from the segments. `lags` has the
/// bytes that each group keeps, and its position. `purge` applies a limit to one, and returns the rest.
fn fit_budget(
    mut lags: BinaryHeap<(usize, usize)>,
    budget: usize,
    mut purge: impl FnMut(usize, usize) -> usize,
) {
    let mut total: usize = lags.iter().map(|(bytes, _)| bytes).sum();
    while total > budget
        && let Some((bytes, at)) = lags.pop()
    {
        let kept = purge(at, bytes / 2);
        total -= bytes - kept;
        lags.push((kept, at));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_followers_that_lag_most_lose_their_entries_until_the_rest_fits() {
        let mut groups = [vec![5], vec![90, 10], vec![30], vec![20]];
        let lags = groups.iter().map(|lags| lags[0]).zip(0..).collect();
        fit_budget(lags, 40, |at, limit| {
            groups[at].retain(|lag| *lag <= limit);
            groups[at].first().copied().unwrap_or(0)
        });
        assert_eq!(groups.concat(), [5, 10, 20]);
    }
}
