//! Tracks when a replica was last used, and releases the memory and files of an idle one.

use super::state_machine::Machine;
use super::{Group, State};
use std::time::Duration;
use tokio::time::Instant;

/// Whether a replica is in use.
pub enum Use {
    /// The time of its last event.
    Last(Instant),
    Rests,
}

impl Group {
    pub(crate) fn rest(&self, after: Duration) {
        let mut state = self.state.lock();
        let is_idle = matches!(state.used, Use::Last(at) if at.elapsed() >= after);
        if is_idle && !self.is_applying() {
            let State { raft, used, .. } = &mut *state;
            *used = Use::Rests;
            raft.shrink();
            self.log.shrink();
            self.proposers.shrink();
            if let Machine::Partition(log) = &self.machine.machine {
                log.close_files();
            }
        }
    }

    /// Whether the replica has been unused for at least `time`.
    pub(crate) fn is_idle(&self, time: Duration) -> bool {
        match self.state.lock().used {
            Use::Last(at) => at.elapsed() >= time,
            Use::Rests => true,
        }
    }

    /// Whether the replica is idle and has released its resources.
    pub(crate) fn rests(&self) -> bool {
        matches!(self.state.lock().used, Use::Rests)
    }
}
