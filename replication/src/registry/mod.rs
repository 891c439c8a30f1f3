//! State shared by a node's tasks and its message handler.

pub(crate) mod checkpoints;
pub(crate) mod load;
pub mod log_keeper;
pub(crate) mod rebuild_marker;
pub mod rests;

use crate::group::Group;
use crate::group::leaders::LeaderTable;
use crate::group::log_bytes::LogBytes;
use crate::group::log_store::{GroupLog, WriteAhead};
use crate::group::state_machine::GroupMachine;
use crate::ids::BrokerId;
use crate::partition::Partition;
use crate::transport::Calls;
use crate::transport::Transport;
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
    pub(super) groups: RwLock<HashMap<GroupId, Arc<Group>>>,
    /// Logs and state machines that checkpoints cover; a group is here before its Raft starts.
    pub(super) logs: RwLock<HashMap<GroupId, LogAndMachine>>,
    pub(super) partitions: RwLock<HashMap<GroupId, Arc<Partition>>>,
    /// Groups in the journal that are not open yet; checkpoints carry them over.
    pub(super) recovered: Mutex<BTreeMap<GroupId, RecoveredGroup>>,
    pub log_bytes: Arc<LogBytes>,
    pub write_ahead: Arc<WriteAhead>,
    pub journal_load: JournalLoad,
    /// Number of elections started on this broker.
    pub elections: AtomicU64,
    /// Woken when elections may be due.
    pub unsettled: Notify,
    unsettled_flag: AtomicBool,
    pub(super) stopping: AtomicBool,
    /// Leader transfers in progress, with their epoch and start time. Raft accepts no more writes
    /// in that epoch.
    pub handed: Mutex<HashMap<GroupId, (i32, Instant)>>,
    /// Brokers that the metadata marks as in maintenance.
    pub maintenance: watch::Sender<BTreeSet<BrokerId>>,
    pub rebuild: Rebuild,
    /// The RPC handler, set once the broker is constructed.
    pub calls: OnceLock<Arc<dyn Calls>>,
}

impl NodeShared {
    pub fn new(
        transport: &Arc<Transport>,
        leaders: &Arc<LeaderTable>,
        journal: &Journal,
        recovered: BTreeMap<GroupId, RecoveredGroup>,
        rebuild: Rebuild,
        write_ahead: WriteAhead,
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
            write_ahead: Arc::new(write_ahead),
            journal_load: JournalLoad::default(),
            elections: AtomicU64::new(0),
            unsettled: Notify::new(),
            unsettled_flag: AtomicBool::new(true),
            stopping: AtomicBool::new(false),
            handed: Mutex::default(),
            maintenance: watch::Sender::default(),
            rebuild,
            calls: OnceLock::new(),
        })
    }

    pub fn group(&self, id: GroupId) -> Option<Arc<Group>> {
        self.groups.read().get(&id).cloned()
    }

    pub fn groups(&self) -> Vec<Arc<Group>> {
        self.groups.read().values().cloned().collect()
    }

    /// The groups that match `predicate`, which runs under the lock.
    pub fn groups_that(&self, wanted: impl Fn(&Group) -> bool) -> Vec<Arc<Group>> {
        let groups = self.groups.read();
        let wanted = groups.values().filter(|group| wanted(group));
        wanted.cloned().collect()
    }

    pub fn partition(&self, id: GroupId) -> Option<Arc<Partition>> {
        self.partitions.read().get(&id).cloned()
    }

    /// Number of partitions with a local replica.
    pub fn replicas(&self) -> usize {
        self.partitions.read().len()
    }

    pub fn partitions(&self) -> Vec<Arc<Partition>> {
        self.partitions.read().values().cloned().collect()
    }

    pub fn peer_suspected(&self, peer: BrokerId) {
        tracing::debug!("starting elections for Raft groups led by broker {peer}");
        self.leaders.in_sync_checks.add_all();
        self.unsettle();
    }

    pub fn unsettle(&self) {
        self.unsettled_flag.store(true, Ordering::Release);
        self.unsettled.notify_one();
    }

    /// Whether elections may be due since the last call.
    pub fn take_unsettled(&self) -> bool {
        self.unsettled_flag.swap(false, Ordering::AcqRel)
    }

    /// Whether the broker is in maintenance, and so leads only partitions that no other broker can.
    pub fn is_in_maintenance(&self, broker: BrokerId) -> bool {
        self.maintenance.borrow().contains(&broker)
    }

    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }
}
