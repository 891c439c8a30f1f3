//! The state that openraft's storage, its network and its callers share.

use super::status::Status;
use crate::group::RaftGroup;
use crate::group::log_store::GroupLog;
use crate::group::state_machine::GroupMachine;
use crate::ids::BrokerId;
use crate::transport::Transport;
use parking_lot::{Mutex, MutexGuard};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

pub struct Replica {
    pub me: BrokerId,
    pub log: Arc<GroupLog>,
    pub machine: Arc<GroupMachine>,
    pub transport: Arc<Transport>,
    status: Mutex<Status>,
    /// The number of [`PendingVote`] guards.
    pending_votes: AtomicUsize,
    group: OnceLock<Weak<RaftGroup>>,
}

/// Exists while the replica writes a vote, or owes a candidate the response to one.
pub struct PendingVote(Arc<Replica>);

impl Replica {
    pub fn recover(
        log: &Arc<GroupLog>,
        machine: &Arc<GroupMachine>,
        transport: &Arc<Transport>,
    ) -> Arc<Replica> {
        let me = transport.identity.broker;
        Arc::new(Replica {
            me,
            log: log.clone(),
            machine: machine.clone(),
            transport: transport.clone(),
            status: Mutex::new(Status::recover(me, log.clone(), machine)),
            pending_votes: AtomicUsize::new(0),
            group: OnceLock::new(),
        })
    }

    /// Sets the group that is told of leader changes and of responses.
    pub fn attach(&self, group: &Arc<RaftGroup>) {
        self.group.get_or_init(|| Arc::downgrade(group));
    }

    pub fn group(&self) -> Option<Arc<RaftGroup>> {
        self.group.get()?.upgrade()
    }

    /// The state machine may read the status while it applies entries, so the holder of this lock
    /// must not wait for the state machine.
    pub fn status(&self) -> MutexGuard<'_, Status> {
        self.status.lock()
    }

    pub fn begin_vote(self: &Arc<Self>) -> PendingVote {
        self.pending_votes.fetch_add(1, Ordering::AcqRel);
        PendingVote(self.clone())
    }

    pub fn has_pending_vote(&self) -> bool {
        self.pending_votes.load(Ordering::Acquire) > 0
    }
}

impl Drop for PendingVote {
    fn drop(&mut self) {
        self.0.pending_votes.fetch_sub(1, Ordering::AcqRel);
    }
}
