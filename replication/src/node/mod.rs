//! All replicas of one broker. This file has the getters and setters that the broker uses.
//!
//! `start` opens the journal and starts and stops the background tasks, whose shared state is in
//! [`crate::registry`]. `replicas` opens and removes replicas, and `disk_space` reports free space.
//! `write_faults` notices the faults of the disk, of which `disk_errors` counts one. `intake` decides
//! whether a follower takes records, and `deletions` frees the space of one that lags.
//! `directory` checks the data directory at the start. A new one helps to form a cluster
//! (`formation`) or is admitted to one (`admission`). `journal_progress` tracks a journal volume.
//! `relocation` notices that the broker has another address.
//! `conflicts` acts on copies of data directories, and `recovery` closes replicas for a forced
//! recovery.
//! `incoming` handles messages from peers, and `rpc` carries the broker's own requests.
//! `membership` changes a group's replicas, `leader_transfer` transfers its leadership, and
//! `confirm` confirms leadership. `metadata_group` runs group 0. `status`, `in_sync`, `quorum` and
//! `metrics` report on the broker, and `network` on its peers.
//! `relay` sets up the replication through remote storage.

pub mod admission;
mod confirm;
mod conflicts;
mod deletions;
mod directory;
mod disk_errors;
pub mod disk_space;
mod erasures;
mod formation;
pub mod in_sync;
pub mod incoming;
mod intake;
mod journal_progress;
pub mod leader_transfer;
pub mod membership;
pub mod metadata_group;
mod metrics;
mod network;
pub mod quorum;
mod recovery;
mod relay;
mod relocation;
mod replicas;
pub mod rpc;
mod start;
mod status;
mod write_faults;

use crate::catch_up::{CopyOutlook, CopyProgress, SpaceCheck};
use crate::config::{NodeConfig, PeerAddress};
use crate::group::leaders::LeaderInfo;
use crate::registry::NodeShared;
use crate::tasks::{CancelOnDrop, Tasks};
pub use metrics::{NodeMetrics, RebuildProgress};
pub(crate) use replicas::{malformed, start_group, take_recovered};

use crate::group::{GroupContext, RaftGroup};
use crate::host::Host;
use crate::ids::BrokerId;
use crate::partition::Partition;
use crate::partition::repairs::{RepairSummary, Repairs};
use crate::remote_reader::RemoteReader;
use crate::transport::Handler;
use disk_space::DiskSpace;
use parking_lot::Mutex;
use quorum::QuorumTimes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tidelog_storage::ids::GroupId;
use tokio::sync::watch;

/// The replication layer of one broker.
pub struct Node {
    config: NodeConfig,
    shared: Arc<NodeShared>,
    pub(crate) context: GroupContext,
    handler: Arc<dyn Handler>,
    metadata: Arc<RaftGroup>,
    quorum: Arc<Mutex<QuorumTimes>>,
    tasks: CancelOnDrop,
    /// Whether metadata committed during this process's lifetime has been applied locally.
    pub(crate) metadata_seen: AtomicBool,
    disk: Arc<DiskSpace>,
    repairs: Arc<Repairs>,
}

impl Node {
    /// The next tick of a task that runs every `period`, aligned with other periodic tasks so that
    /// they share a wake-up.
    pub fn next_tick(&self, period: std::time::Duration) -> tokio::time::Instant {
        self.shared.transport.next_tick(period)
    }

    /// The background tasks of the node. They also fail if the cluster rejects this broker for good.
    pub fn tasks(&self) -> &Tasks {
        &self.tasks.0
    }

    /// The host that this broker runs on.
    pub fn host(&self) -> &Host {
        &self.shared.transport.host
    }

    pub fn broker(&self) -> BrokerId {
        self.config.broker
    }

    /// The local replica, when this broker has one.
    pub fn partition(&self, group: GroupId) -> Option<Arc<Partition>> {
        self.shared.partition(group)
    }

    pub(crate) fn shared(&self) -> &Arc<NodeShared> {
        &self.shared
    }

    pub(crate) fn metadata_group(&self) -> &Arc<RaftGroup> {
        &self.metadata
    }

    pub(crate) fn quorum_times(&self) -> &Mutex<QuorumTimes> {
        &self.quorum
    }

    /// All local replicas.
    pub fn partitions(&self) -> Vec<Arc<Partition>> {
        self.shared.partitions()
    }

    /// The announced leader of any group in the cluster; `None` if it is unknown, or if neither
    /// this broker nor a peer reaches it.
    pub fn leader_of(&self, group: GroupId) -> Option<LeaderInfo> {
        self.shared
            .leaders
            .get(group)
            .filter(|info| self.shared.transport.is_up(info.leader))
    }

    /// A receiver that is notified whenever any group's leader changes.
    pub fn watch_leaders(&self) -> watch::Receiver<u64> {
        self.shared.leaders.watch()
    }

    /// Sets the id of the cluster that this broker's data belongs to.
    pub fn set_cluster(&self, cluster: &str) {
        self.shared.transport.set_cluster(cluster);
    }

    /// Sets the address of a peer, from the metadata image.
    pub fn set_peer_address(&self, peer: PeerAddress) {
        self.shared
            .transport
            .set_peer(peer.broker, &peer.address, &self.handler);
    }

    /// Sets the hosts from which brokers may join over TLS. `*.DOMAIN` matches the hosts of a
    /// domain.
    pub fn set_joining_hosts(&self, hosts: Vec<String>) {
        self.shared.transport.set_joining_hosts(hosts);
    }

    /// Sets the brokers in maintenance. They give up leadership and are the last choice as leaders.
    pub fn set_maintenance(&self, brokers: BTreeSet<BrokerId>) {
        self.shared.maintenance.send_if_modified(|current| {
            let changed = *current != brokers;
            *current = brokers;
            changed
        });
    }

    /// Limits the bytes per second that this broker sends and copies for reassignments; `None`
    /// means unlimited.
    pub fn set_reassignment_rate(&self, bytes_per_second: Option<u64>) {
        let scheduler = &self.context.copy_scheduler;
        scheduler.send_throttle.set_rate(bytes_per_second);
        scheduler.receive_throttle.set_rate(bytes_per_second);
    }

    /// The repairs of corrupt records on this broker.
    pub fn repairs(&self) -> RepairSummary {
        self.repairs.summary()
    }

    /// The state of the copies to this broker.
    pub fn copy_progress(&self) -> CopyProgress {
        let mut progress = self
            .context
            .copy_scheduler
            .backlogs
            .lock()
            .progress(tokio::time::Instant::now());
        // The sources are not to blame, and the disk is reported by itself.
        if self.disk_faults(self.broker()).hangs {
            progress.outlook = CopyOutlook::Unknown;
        }
        progress
    }

    /// Sets the check that precedes each read of a copy. Only the first call has an effect.
    pub fn set_space_check(&self, fits: SpaceCheck) {
        let _ = self.context.copy_scheduler.space_check.set(fits);
    }

    /// Sets the source of repairs for records that the other replicas have dropped. Only the first
    /// call has an effect.
    pub fn set_remote_reader(&self, reader: Arc<dyn RemoteReader>) {
        let _ = self.shared.transport.remote_reader.set(reader);
    }

    /// Sets the unregistered brokers, each with its last generation. Their connections are rejected
    /// up to that generation.
    pub fn set_unregistered(&self, unregistered: BTreeMap<BrokerId, u64>) {
        self.shared.transport.set_unregistered(unregistered);
    }

    /// Sets the number of brokers, a majority of which can reject this one for good.
    pub fn set_cluster_size(&self, brokers: usize) {
        self.shared.transport.set_cluster_size(brokers);
    }

    /// Sets the active `metadata.version`. Brokers that do not support it are rejected.
    pub fn require_metadata_version(&self, version: u32) {
        self.shared.transport.require_metadata_version(version);
    }

    /// Lets checkpoints keep large state in files. Every build that may be started on this data must
    /// support them.
    pub fn allow_state_files(&self) {
        self.shared.journal.allow_state_files();
    }

    /// The fraction of recent time spent writing the journal, from 0 to 1.
    pub fn journal_load(&self) -> f64 {
        let written_us = self.shared.journal.metrics().sync_total_us;
        self.shared.journal_load.sample(written_us)
    }

    /// The newest `metadata.version` that a live broker supports.
    pub fn supported_metadata_version(&self, broker: BrokerId) -> Option<u32> {
        let transport = &self.shared.transport;
        if broker == self.config.broker {
            return Some(transport.identity.metadata_version);
        }
        let peer = transport.peer(broker).filter(|p| p.is_alive())?;
        peer.supported_metadata_version()
    }

    /// Whether a cluster already exists that this broker, with a new data directory, did not
    /// bootstrap.
    pub fn cluster_exists(&self) -> bool {
        self.shared.transport.formation.has_met_cluster()
    }

    /// Whether the data disk and the journal's volume have enough free space. If not, producers get
    /// a retriable storage error.
    pub fn disk_has_free_space(&self) -> bool {
        self.disk.has_free_space()
    }

    /// Whether the journal is waiting for free space on a volume of its own.
    pub fn is_journal_volume_full(&self) -> bool {
        self.disk.is_journal_volume_full()
    }

    /// Free bytes on the data disk, cached briefly.
    pub fn disk_free_bytes(&self) -> u64 {
        self.disk.free_bytes()
    }
}
