//! Notices that this broker's disk is full, hangs or keeps failing. The broker then tells its peers,
//! and hands its leaderships to replicas with sound disks.

use super::Node;
use super::disk_errors::{DiskErrors, ErrorCounts, PERIOD};
use super::disk_space::DiskSpace;
use crate::group::RaftGroup;
use crate::group::workers::Workers;
use crate::host::Host;
use crate::ids::BrokerId;
use crate::partition::repairs::Repairs;
use crate::registry::NodeShared;
use crate::registry::disks::{DiskFaults, DiskReport, DiskUse};
use crate::registry::log_purge::TARGET_BYTES_MAX;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidelog_storage::bad_block::read_faults;
use tidelog_storage::ids::GroupId;
use tidelog_storage::journal::SyncDelays;
use tokio::time::{Instant, sleep_until, timeout};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a check waits for the current free space.
const REFRESH_WAIT: Duration = Duration::from_millis(100);
/// A write, read or sync hangs after this long. A follower that is as far behind leaves the
/// in-sync replicas.
const COMMIT_DELAY_MAX: Duration = Duration::from_secs(5);
const CHECKPOINT_DELAY_MAX: Duration = Duration::from_secs(30);
/// After this long a sync is overdue. It hangs if this many bytes have accumulated meanwhile.
const BUSY_DELAY_MAX: Duration = Duration::from_secs(1);
const BUSY_WAITING_BYTES: u64 = 256 << 20;
/// The fault outlasts the last hanging sync by this long, because the next one may hang too.
const RECOVERY_TIME: Duration = Duration::from_secs(10);
/// How often the log repeats that a sync hangs.
const WARN_INTERVAL: Duration = Duration::from_secs(30);

/// Whether a sync hangs, given the bytes that are kept in memory for the disk.
fn hangs(delays: SyncDelays, waiting_bytes: u64) -> bool {
    delays.commit >= COMMIT_DELAY_MAX
        || delays.checkpoint >= CHECKPOINT_DELAY_MAX
        || delays.commit.max(delays.checkpoint) >= BUSY_DELAY_MAX
            && waiting_bytes >= BUSY_WAITING_BYTES
}

#[derive(Clone)]
pub struct Monitor {
    shared: Arc<NodeShared>,
    disk: Arc<DiskSpace>,
    workers: Arc<Workers>,
    repairs: Arc<Repairs>,
    /// When a sync was last seen to hang, and when that was last logged.
    hung_at: Option<Instant>,
    warned_at: Option<Instant>,
    errors: DiskErrors,
}

impl Monitor {
    /// Makes the first report, which the first heartbeats must have.
    pub fn new(node: &Node) -> Monitor {
        let mut monitor = Monitor {
            shared: node.shared.clone(),
            disk: node.disk.clone(),
            workers: node.context.workers.clone(),
            repairs: node.repairs.clone(),
            hung_at: None,
            warned_at: None,
            errors: DiskErrors::default(),
        };
        monitor.check();
        monitor
    }

    /// Checks the disk periodically.
    pub async fn run(mut self) {
        loop {
            sleep_until(self.shared.transport.next_tick(CHECK_INTERVAL)).await;
            if let Some(refresh) = self.disk.refresh() {
                let _ = timeout(REFRESH_WAIT, refresh).await;
            }
            self.workers.release_waiting();
            self.check();
        }
    }

    fn check(&mut self) {
        let faults = DiskFaults {
            is_full: !self.disk.has_free_space(),
            hangs: self.check_syncs(),
            is_failing: self.errors.check(self.error_counts(), Instant::now()),
        };
        let (shared, transport) = (&self.shared, &self.shared.transport);
        let me = transport.identity.broker;
        log_changes(shared.disks.of(me).faults, faults);
        (shared.log_bytes.has_disk_fault).store(faults.any(), Ordering::Relaxed);
        if faults.any() {
            // A former leader learns the outcome of its proposals by applying entries, which it may be
            // unable to do. Its clients must turn to the new leader.
            let is_stuck = |group: &RaftGroup| faults.hangs || group.waits_for_disk();
            for group in shared.filter_groups(|group| !group.is_leader() && is_stuck(group)) {
                group.abandon_proposals();
            }
        }
        // The messages of a simulation must not depend on the real disk.
        let is_real = matches!(transport.host, Host::System);
        let space = self.disk.space().filter(|_| is_real);
        shared.disks.set(me, DiskReport { faults, space });
    }

    fn error_counts(&self) -> ErrorCounts {
        let of_dirs = self.disk.dirs().map(|dir| read_faults(dir, PERIOD));
        let failed_reads = of_dirs.map(|faults| faults.bad_blocks + faults.other_errors);
        [
            self.shared.journal.failed_writes(),
            failed_reads.sum::<usize>() as u64,
            self.repairs.summary().repaired,
        ]
    }

    /// Returns whether a sync hangs, or has hung recently.
    fn check_syncs(&mut self) -> bool {
        let (shared, now) = (&self.shared, Instant::now());
        let mut delays = shared.journal.sync_delays();
        if let Host::Simulated(host) = &shared.transport.host {
            delays.commit = host.sync_stall();
        }
        let is_overdue = delays.commit.max(delays.checkpoint) >= BUSY_DELAY_MAX;
        let usual_bytes = TARGET_BYTES_MAX + shared.transport.follower_memory_bytes() as u64;
        shared
            .log_bytes
            .set_overdue(is_overdue.then_some(usual_bytes));
        let waiting_bytes = shared.log_bytes.waiting(&shared.journal);
        if hangs(delays, waiting_bytes) {
            self.hung_at = Some(now);
            if self.warned_at.is_none_or(|at| now - at >= WARN_INTERVAL) {
                self.warned_at = Some(now);
                tracing::warn!(
                    "a read, a write or a sync has not returned for {} s, and {waiting_bytes} bytes \
                     are waiting for the disk, so this broker hands its leaderships to in-sync \
                     replicas that can write; check its volumes",
                    delays.commit.max(delays.checkpoint).as_secs()
                );
            }
        }
        self.hung_at.is_some_and(|at| now - at < RECOVERY_TIME)
    }
}

fn log_changes(before: DiskFaults, faults: DiskFaults) {
    if faults.is_full && !before.is_full {
        tracing::warn!(
            "the disk is full, so this broker hands its leaderships to in-sync replicas that can \
             write, and takes no more records; free disk space"
        );
    }
    if faults.is_failing && !before.is_failing {
        tracing::warn!(
            "the disk keeps failing, so this broker hands its leaderships to in-sync replicas; replace \
             the disk, as docs/runbooks/disks.md describes"
        );
    }
    if before.any() && !faults.any() {
        tracing::info!("this broker can write again");
    }
}

impl Node {
    /// The faults that `broker` has last reported.
    pub fn disk_faults(&self, broker: BrokerId) -> DiskFaults {
        self.shared().disks.of(broker).faults
    }

    /// Whether `broker` can still store votes and metadata, as it has last reported.
    pub fn can_sync(&self, broker: BrokerId) -> bool {
        self.shared().disks.of(broker).can_sync()
    }

    /// Whether records may be written to a group that this broker leads. That needs free space here,
    /// and a majority that does not depend on full disks. Otherwise those would lose their reserve, and
    /// with it the ability to commit the deletions that free space.
    pub fn has_space_for(&self, group: GroupId) -> bool {
        if !self.disk_has_free_space() {
            return false;
        }
        if !self.shared().disks.has_faults() {
            return true;
        }
        let in_sync = (self.partition(group)).map_or_else(Vec::new, |p| p.in_sync_replicas());
        // This broker's own report can be older than the check above.
        let has_space = |id: &&BrokerId| **id == self.broker() || !self.disk_faults(**id).is_full;
        let with_space = in_sync.iter().filter(has_space).count();
        with_space == in_sync.len() || Some(with_space) >= self.majority_size(group)
    }

    /// The live brokers whose disks have a fault, including this one.
    pub fn unwritable_brokers(&self) -> BTreeMap<BrokerId, DiskFaults> {
        let alive = self.alive_brokers().into_iter();
        let faults = alive.map(|id| (id, self.disk_faults(id)));
        faults.filter(|(_, faults)| faults.any()).collect()
    }

    /// The data volumes of the live brokers that report them, including this one.
    pub fn disks(&self) -> BTreeMap<BrokerId, DiskUse> {
        let alive = self.alive_brokers().into_iter();
        let disks = alive.filter_map(|id| Some((id, self.shared().disks.of(id).space?)));
        disks.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_hangs_after_a_long_delay_or_when_much_memory_waits_for_it() {
        for (commit_ms, checkpoint_ms, waiting_mib, expected) in [
            (4_999, 29_999, 255, false),
            (5_000, 0, 0, true),
            (0, 30_000, 0, true),
            (999, 999, 4_096, false),
            (1_000, 0, 256, true),
            (0, 1_000, 256, true),
        ] {
            let delays = SyncDelays {
                commit: Duration::from_millis(commit_ms),
                checkpoint: Duration::from_millis(checkpoint_ms),
            };
            assert_eq!(hangs(delays, waiting_mib << 20), expected, "{delays:?}");
        }
    }
}
