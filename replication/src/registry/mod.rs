//! The registry of this broker's replicas: the state shared by a node's tasks and its message
//! handler.
//!
//! `checkpoints` makes applied state durable, `log_purge` purges applied Raft log entries, and
//! `idle` releases the memory and files of idle replicas. `load` measures journal utilization, and
//! `rebuild_marker` records that a rebuild is in progress. `disks` has the state of every broker's disk.

pub(crate) mod checkpoints;
pub(crate) mod disks;
pub mod idle;
pub(crate) mod load;
pub mod log_purge;
pub(crate) mod rebuild_marker;

use crate::catch_up::Scheduler;
use crate::connectivity::{Condition, Fitness};
use crate::group::RaftGroup;
use crate::group::leaders::LeaderTable;
use crate::group::log_bytes::LogBytes;
use crate::group::log_store::GroupLog;
use crate::group::speculative_writes::SpeculativeWrites;
use crate::group::state_machine::GroupMachine;
use crate::ids::BrokerId;
use crate::partition::Partition;
use crate::transport::RpcHandler;
use crate::transport::Transport;
use arc_swap::ArcSwap;
use disks::Disks;
use load::JournalLoad;
use parking_lot::{Mutex, RwLock};
use rebuild_marker::Rebuild;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tidelog_storage::ids::GroupId;
use tidelog_storage::journal::{Journal, RecoveredGroup};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

type LogAndMachine = (Arc<GroupLog>, Arc<GroupMachine>);

/// State shared by a node's tasks and its message handler.
pub struct NodeShared {
    pub transport: Arc<Transport>,
    pub leaders: Arc<LeaderTable>,
    pub journal: Journal,
    pub(super) groups: RwLock<HashMap<GroupId, Arc<RaftGroup>>>,
    /// Logs and state machines that checkpoints cover; a group is here before its Raft starts.
    pub(super) logs: RwLock<HashMap<GroupId, LogAndMachine>>,
    pub(super) partitions: RwLock<HashMap<GroupId, Arc<Partition>>>,
    /// Groups in the journal that are not open yet; checkpoints carry them over.
    pub(super) recovered: Mutex<BTreeMap<GroupId, RecoveredGroup>>,
    pub log_bytes: Arc<LogBytes>,
    pub speculative_writes: Arc<SpeculativeWrites>,
    pub journal_load: JournalLoad,
    /// Number of elections started on this broker.
    pub elections: AtomicU64,
    /// Woken when elections may be due.
    pub election_wakeup: Notify,
    election_check_requested: AtomicBool,
    pub(super) stopping: AtomicBool,
    /// Leader transfers in progress, with their epoch and start time. Raft accepts no more writes
    /// in that epoch.
    pub transfers: Mutex<HashMap<GroupId, (i32, Instant)>>,
    /// The leaders that the local replicas are taking over from.
    pub replaced_leaders: ArcSwap<BTreeMap<GroupId, BrokerId>>,
    /// Brokers that the metadata marks as in maintenance.
    pub maintenance: watch::Sender<BTreeSet<BrokerId>>,
    /// Locked before `partitions`.
    pub erasures: Mutex<BTreeMap<GroupId, Arc<tidelog_storage::log::Erasure>>>,
    pub disks: Disks,
    pub copy_scheduler: Arc<Scheduler>,
    pub rebuild: Rebuild,
    /// The RPC handler, set once the broker is constructed.
    pub rpc_handler: OnceLock<Arc<dyn RpcHandler>>,
}

impl NodeShared {
    pub fn new(
        transport: &Arc<Transport>,
        leaders: &Arc<LeaderTable>,
        journal: &Journal,
        recovered: BTreeMap<GroupId, RecoveredGroup>,
        rebuild: Rebuild,
        speculative_writes: SpeculativeWrites,
    ) -> Arc<NodeShared> {
        Arc::new(NodeShared {
            transport: transport.clone(),
            leaders: leaders.clone(),
            journal: journal.clone(),
            groups: RwLock::default(),
            logs: RwLock::default(),
            partitions: RwLock::default(),
            recovered: Mutex::new(recovered),
            log_bytes: Arc::default(),
            copy_scheduler: Scheduler::new(transport.follower_memory_bytes() / 2),
            speculative_writes: Arc::new(speculative_writes),
            journal_load: JournalLoad::default(),
            elections: AtomicU64::new(0),
            election_wakeup: Notify::new(),
            election_check_requested: AtomicBool::new(true),
            stopping: AtomicBool::new(false),
            transfers: Mutex::default(),
            replaced_leaders: ArcSwap::default(),
            maintenance: watch::Sender::default(),
            erasures: Mutex::default(),
            disks: Disks::default(),
            rebuild,
            rpc_handler: OnceLock::new(),
        })
    }

    pub fn group(&self, id: GroupId) -> Option<Arc<RaftGroup>> {
        self.groups.read().get(&id).cloned()
    }

    /// Whether the group is open, or was recovered from the journal.
    pub fn has_group(&self, id: GroupId) -> bool {
        // A group moves between the two maps only under this lock.
        let recovered = self.recovered.lock();
        recovered.contains_key(&id) || self.logs.read().contains_key(&id)
    }

    pub fn groups(&self) -> Vec<Arc<RaftGroup>> {
        self.groups.read().values().cloned().collect()
    }

    /// The groups that match `predicate`, which runs under the lock.
    pub fn filter_groups(&self, predicate: impl Fn(&RaftGroup) -> bool) -> Vec<Arc<RaftGroup>> {
        let groups = self.groups.read();
        let predicate = groups.values().filter(|group| predicate(group));
        predicate.cloned().collect()
    }

    pub fn partition(&self, id: GroupId) -> Option<Arc<Partition>> {
        self.partitions.read().get(&id).cloned()
    }

    /// Number of partitions with a local replica.
    pub fn replica_count(&self) -> usize {
        self.partitions.read().len()
    }

    pub fn partitions(&self) -> Vec<Arc<Partition>> {
        self.partitions.read().values().cloned().collect()
    }

    pub fn peer_suspected(&self, peer: BrokerId) {
        tracing::debug!("starting elections for Raft groups led by broker {peer}");
        self.transport.paths.lost_peer.notify_one();
        self.leaders.in_sync_checks.add_all();
        self.request_election_check();
    }

    pub fn request_election_check(&self) {
        self.election_check_requested.store(true, Ordering::Release);
        self.election_wakeup.notify_one();
    }

    /// Whether elections may be due since the last call.
    pub fn take_election_check(&self) -> bool {
        self.election_check_requested.swap(false, Ordering::AcqRel)
    }

    /// How suitable `broker` is as the leader of `group`. Takes the group's lock.
    pub fn fitness(&self, broker: BrokerId, group: &RaftGroup) -> Fitness {
        let condition = Condition {
            has_write_fault: self.disks.of(broker).faults.any(),
            is_in_maintenance: self.maintenance.borrow().contains(&broker),
        };
        let connectivity = self.transport.connectivity();
        let voters = match connectivity.affected().contains(&broker) {
            true => group.inspect(|raft| {
                Vec::from_iter(raft.members().configs.last().into_iter().flatten().copied())
            }),
            false => Vec::new(),
        };
        connectivity.fitness(broker, condition, &voters)
    }

    /// Whether the local replica of `group` refuses the appends of `leader`, so as to elect another.
    pub fn is_replacing(&self, group: GroupId, leader: BrokerId) -> bool {
        self.replaced_leaders.load().get(&group) == Some(&leader)
    }

    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }
}
