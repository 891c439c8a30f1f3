//! Checkpoints of one group, and of all for the journal, which gives up its older files then.

use super::NodeShared;
use crate::group::checkpoint::checkpoint_group;
use tidelog_storage::journal::{Checkpointer, Journal};
use tidelog_storage::log::in_turn_to_sync;

/// What should be written a group between two checkpoints, each of which syncs a file a group.
const BYTES_APART: u64 = 128 * 1024;

impl Checkpointer for NodeShared {
    fn bytes_apart(&self) -> u64 {
        BYTES_APART * self.logs.read().len() as u64
    }

    fn checkpoint(&self, journal: &Journal) -> bool {
        // Groups not open yet are carried over as they are. The lock keeps a group from moving from
        // one kind to the other in between, which would leave it out.
        let mut logs: Vec<_> = {
            let recovered = self.recovered.lock();
            for (group, state) in recovered.iter() {
                journal.submit(state.records(*group), None);
            }
            let logs = self.logs.read();
            logs.iter().map(|(id, open)| (*id, open.clone())).collect()
        };
        // What was made together lies together in the file system's tables.
        logs.sort_unstable_by_key(|(id, _)| *id);
        let mut complete = true;
        for (_, (log, machine)) in in_turn_to_sync(&logs, |(_, (_, machine))| machine.log()) {
            complete &= checkpoint_group(log, machine).is_ok();
        }
        complete
    }
}
