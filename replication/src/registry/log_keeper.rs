//! Keeps memory small: purges Raft log entries that are applied, and unmaps segments nobody reads.

use super::NodeShared;
use crate::group::Group;
use crate::group::checkpoint::checkpoint_durably;
use crate::group::log_bytes::TARGET_BYTES;
use crate::group::state_machine::Machine;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tidelog_storage::ids::GroupId;
use tokio::sync::watch;
use tokio::task::{JoinHandle, consume_budget};
use tokio::time::Instant;

/// or this for each group that has any,
const TARGET_GROUP_BYTES: u64 = 64 * 1024;
/// but no more than this. A purge costs a group as much as some batches do, whatever it frees:
/// thousands of groups that share too little would do nothing else.
const TARGET_BYTES_MAX: u64 = 96 * 1024 * 1024;
/// For a living follower that lags behind, a group keeps up to this much before it has to catch up
/// from the partition log.
const LAGGARD_BYTES: usize = 16 * 1024 * 1024;
/// Pause between looks while groups hold more than [`TARGET_BYTES`],
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// and while they do not: a broker at rest should wake up seldom.
const IDLE_LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// A group that did not change for this long keeps nothing.
const IDLE: Duration = Duration::from_secs(5);

/// A mapped window of a segment is given back after one to two of these without a read,
const UNMAP_INTERVAL: Duration = Duration::from_secs(5);
/// and the later the more replicas there are than this: most of them have none.
const REPLICAS_A_LOOK: usize = 2_000;

/// Purges and unmaps until `stop`.
pub async fn keep_small(shared: Arc<NodeShared>, mut stop: watch::Receiver<bool>) {
    let mut seen: HashMap<GroupId, (u64, Instant)> = HashMap::new();
    // As of the last look.
    let mut target = TARGET_BYTES;
    let mut idle_look = Instant::now();
    let mut unmapped = Instant::now();
    // It waits for the disk, and purging must not.
    let mut tidying: Option<JoinHandle<()>> = None;
    loop {
        let pause = if shared.log_bytes.get() > TARGET_BYTES {
            LOOK_INTERVAL
        } else {
            IDLE_LOOK_INTERVAL
        };
        tokio::select! {
            () = tokio::time::sleep_until(shared.transport.next_beat(pause)) => {}
            () = shared.log_bytes.much.notified() => {}
            _ = stop.wait_for(|s| *s) => return,
        }
        let times = 1 + (shared.replicas() / REPLICAS_A_LOOK) as u32;
        if unmapped.elapsed() >= UNMAP_INTERVAL * times {
            unmapped = Instant::now();
            for partition in shared.partitions() {
                partition.log().release_idle();
                consume_budget().await;
            }
            if tidying.as_ref().is_none_or(JoinHandle::is_finished) {
                tidying = Some(tokio::spawn(tidy(shared.clone())));
            }
        }
        let total = shared.log_bytes.get();
        let idle_due = total > 0 && idle_look.elapsed() >= IDLE;
        if total <= target && !idle_due {
            continue;
        }
        if idle_due {
            idle_look = Instant::now();
        }
        let groups: Vec<Arc<Group>> = shared
            .groups()
            .into_iter()
            .filter(|g| g.log.bytes() > 0)
            .collect();
        target = target_bytes(groups.len());
        let over = total > target;
        let share = target as usize / 2 / groups.len().max(1);
        for group in &groups {
            let applied = group.machine.applied_index();
            let idle = match seen.get(&group.id) {
                Some((index, since)) if *index == applied => since.elapsed() >= IDLE,
                _ => {
                    seen.insert(group.id, (applied, Instant::now()));
                    false
                }
            };
            let keep = if idle { 0 } else { share };
            if idle || over {
                purge(group, applied, keep);
            }
            consume_budget().await;
        }
        let kept: HashSet<GroupId> = groups.iter().map(|group| group.id).collect();
        seen.retain(|id, _| kept.contains(id));
    }
}

/// Has the files go that partitions have given up while the journal needed them, which it does
/// until a checkpoint.
async fn tidy(shared: Arc<NodeShared>) {
    for partition in shared.partitions() {
        let group = partition.group.clone();
        let applied = group.machine.applied_index();
        if partition.log().wants_tidying(applied) {
            tidy_group(&shared, group).await;
        }
        consume_budget().await;
    }
}

async fn tidy_group(shared: &NodeShared, group: Arc<Group>) {
    let work = move || {
        let Ok(()) = checkpoint_durably(&group.log, &group.machine) else {
            return;
        };
        if let Machine::Partition(log) = &group.machine.machine
            && let Err(error) = log.tidy()
        {
            tracing::warn!("cannot remove segments that are not needed any more: {error}");
        }
    };
    let _ = shared.transport.host.disk_work(work).await;
}

/// What `groups` with entries in memory keep together.
fn target_bytes(groups: usize) -> u64 {
    let shared = TARGET_GROUP_BYTES.saturating_mul(groups as u64);
    shared.clamp(TARGET_BYTES, TARGET_BYTES_MAX)
}

/// Has the group forget what it has applied, if it holds more than `keep_bytes`.
fn purge(group: &Group, applied: u64, keep_bytes: usize) {
    if group.log.holds_applied(keep_bytes, applied) {
        // One that lags behind gets the entries from memory while that is bounded.
        let keep_unsent = !group.log.holds_applied(LAGGARD_BYTES, applied);
        group.purge(keep_unsent);
    }
}
