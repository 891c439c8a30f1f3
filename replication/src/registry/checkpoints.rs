//! Checkpoints of one group, and of all groups so that the journal can release its older files.

use super::NodeShared;
use crate::group::checkpoint::checkpoint_group;
use tidelog_storage::journal::{Checkpointer, Journal};
use tidelog_storage::log::with_batched_writeback;

/// Target journal bytes per group between two checkpoints, since each checkpoint syncs one file per
/// group.
const CHECKPOINT_BYTES_PER_GROUP: u64 = 128 * 1024;

impl Checkpointer for NodeShared {
    fn checkpoint_interval_bytes(&self) -> u64 {
        CHECKPOINT_BYTES_PER_GROUP * self.logs.read().len() as u64
    }

    fn checkpoint(&self, journal: &Journal) -> bool {
        // Groups that are not open yet are carried over unchanged. The lock prevents a group from
        // being opened between the two steps, which would leave it out.
        let mut logs: Vec<_> = {
            let recovered = self.recovered.lock();
            for (group, state) in recovered.iter() {
                journal.submit(state.records(*group), None);
            }
            let logs = self.logs.read();
            logs.iter().map(|(id, open)| (*id, open.clone())).collect()
        };
        // Files created together are adjacent in the file system's tables, so sync them in that
        // order.
        logs.sort_unstable_by_key(|(id, _)| *id);
        let mut complete = true;
        for (_, (log, machine)) in with_batched_writeback(&logs, |(_, (_, machine))| machine.log())
        {
            complete &= checkpoint_group(log, machine).is_ok();
        }
        complete
    }
}
