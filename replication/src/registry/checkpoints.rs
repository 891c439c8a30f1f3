//! Checkpoints of one group, and of all groups so that the journal can release its older files.

use super::NodeShared;
use crate::group::checkpoint::checkpoint_group;
use crate::host::Host;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::Builder;
use tidelog_storage::journal::{Checkpointer, Journal};
use tidelog_storage::log::with_batched_writeback;

/// Target journal bytes per group between two checkpoints, since each checkpoint syncs one file per
/// group.
const CHECKPOINT_BYTES_PER_GROUP: u64 = 128 * 1024;
/// Concurrent syncs share commits of the file system, but the journal's writes queue behind them. They
/// are used only for so many groups that one thread would not keep up.
const GROUPS_PER_THREAD: usize = 256;
const THREADS_MAX: usize = 4;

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
        let remaining = Mutex::new(with_batched_writeback(&logs, |(_, (_, machine))| {
            machine.log()
        }));
        let is_complete = AtomicBool::new(true);
        let work = || {
            for (_, (log, machine)) in std::iter::from_fn(|| remaining.lock().next()) {
                is_complete.fetch_and(checkpoint_group(log, machine).is_ok(), Ordering::Relaxed);
            }
        };
        let threads = match self.transport.host {
            Host::System => (logs.len() / GROUPS_PER_THREAD).min(THREADS_MAX),
            Host::Simulated(_) => 1,
        };
        std::thread::scope(|scope| {
            for _ in 1..threads {
                // If a thread cannot be started, the others do its share.
                let _ = Builder::new()
                    .name("checkpoint".to_owned())
                    .spawn_scoped(scope, work);
            }
            work();
        });
        is_complete.into_inner()
    }
}
