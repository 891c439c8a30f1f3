//! Tracks when a replica was last used, and releases the memory and files of an idle one.

use super::state_machine::Machine;
use super::{RaftGroup, State};
use std::time::Duration;
use tokio::time::Instant;

/// Whether a replica is in use.
pub enum Activity {
    /// The time of its last event.
    ActiveAt(Instant),
    Idle,
}

impl RaftGroup {
    pub(crate) fn release_if_idle(&self, after: Duration) {
        let mut state = self.state.lock();
        let is_idle = matches!(state.used, Activity::ActiveAt(at) if at.elapsed() >= after);
        if is_idle && !self.is_applying() {
            let State { raft, used, .. } = &mut *state;
            *used = Activity::Idle;
            raft.shrink();
            self.log.shrink();
            self.proposers.shrink();
            if let Machine::Partition(log) = &self.machine.machine {
                log.close_files();
            }
        }
    }

    /// Whether the replica has been unused for at least `time`.
    pub(crate) fn is_unused_for(&self, time: Duration) -> bool {
        match self.state.lock().used {
            Activity::ActiveAt(at) => at.elapsed() >= time,
            Activity::Idle => true,
        }
    }

    /// Whether the replica is idle and has released its resources.
    pub(crate) fn is_quiescent(&self) -> bool {
        matches!(self.state.lock().used, Activity::Idle)
    }
}
