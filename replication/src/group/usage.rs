//! Tracks when a replica was last used, and releases the memory and files of an idle one. The whole
//! cluster depends on the metadata group, so it never goes idle.

use super::RaftGroup;
use super::events::CoreState;
use super::state_machine::Machine;
use parking_lot::Mutex;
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
        let Some(mut state) = self.engine.core().map(Mutex::lock) else {
            return;
        };
        let is_idle = matches!(state.used, Activity::ActiveAt(at) if at.elapsed() >= after);
        if is_idle && !self.is_applying() {
            let CoreState { raft, used, .. } = &mut *state;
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
        self.engine
            .core()
            .is_some_and(|state| match state.lock().used {
                Activity::ActiveAt(at) => at.elapsed() >= time,
                Activity::Idle => true,
            })
    }

    /// Whether the replica is idle and has released its resources.
    pub(crate) fn is_quiescent(&self) -> bool {
        let state = self.engine.core();
        state.is_some_and(|state| matches!(state.lock().used, Activity::Idle))
    }
}
