//! Checkpoints one group, so that the journal no longer needs its entries.

use super::RaftGroup;
use super::log_store::GroupLog;
use super::state_machine::{GroupMachine, stopped};
use std::io;
use std::time::Duration;
use tidelog_storage::error::StorageError;
use tidelog_storage::log::PartitionLog;

/// Checkpoints a group and waits until the checkpoint is durable. Blocks on the disk.
///
/// # Errors
/// Fails only if the group is stopped or removed, in which case no checkpoint was taken.
pub(crate) fn checkpoint_durably(log: &GroupLog, machine: &GroupMachine) -> io::Result<()> {
    checkpoint_group(log, machine)?;
    if log.sync() { Ok(()) } else { Err(stopped()) }
}

/// The checkpoint that [`PartitionLog::release_closed_segments`] needs. Blocks on the disk.
///
/// # Errors
/// See [`checkpoint_durably`].
pub(crate) fn checkpoint_for_rewrite(
    group: &RaftGroup,
    partition: &PartitionLog,
) -> Result<(), StorageError> {
    group.log.forget_references();
    checkpoint_durably(&group.log, &group.machine)
        .map_err(|error| StorageError::from_io(partition.dir(), error))
}

/// Checkpoints a group. Blocks on the disk, and waits until it takes the writes.
///
/// # Errors
/// Fails if the group was stopped in the meantime; the journal must then keep its records.
pub(crate) fn checkpoint_group(log: &GroupLog, machine: &GroupMachine) -> io::Result<()> {
    loop {
        match machine.checkpoint(log) {
            Ok(()) => return Ok(()),
            Err(_) if log.is_closed() => return Ok(()),
            Err(StorageError::DiskFull { .. }) if machine.is_stopping() => return Err(stopped()),
            // The journal keeps its files until then.
            Err(error @ StorageError::DiskFull { .. }) => {
                log.journal().record_error(&error);
                std::thread::sleep(Duration::from_millis(500));
            }
            Err(error) => abort_after_failed_sync(&error),
        }
    }
}

/// Aborts the process. After a failed sync the segment cannot be trusted, and retrying is unsafe.
pub(crate) fn abort_after_failed_sync(error: &StorageError) -> ! {
    tracing::error!("checkpoint failed: {error}");
    std::process::abort();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::MetadataMachine;
    use crate::group::state_machine::{Machine, decode_group_state};
    use crate::raft::types::{Payload, RaftEntry, log_id};
    use bytes::Bytes;
    use parking_lot::Mutex;
    use std::sync::Arc;
    use tidelog_storage::ids::GroupId;
    use tidelog_storage::journal::{CHECKPOINTS_DIR, Journal, JournalConfig};

    const STATE_BYTES: usize = 50_000;

    /// Each snapshot consists of its own number.
    struct Counter(Arc<Mutex<u8>>);

    impl MetadataMachine for Counter {
        fn apply(&mut self, _: u64, _: &[u8], _: bool) -> Result<Bytes, String> {
            Ok(Bytes::new())
        }

        fn snapshot(&self) -> Bytes {
            let mut count = self.0.lock();
            *count += 1;
            vec![*count; STATE_BYTES].into()
        }

        fn restore(&mut self, _: &[u8]) -> Result<(), String> {
            Ok(())
        }
    }

    #[test]
    fn a_state_is_encoded_again_only_after_a_change_or_the_loss_of_its_file() {
        let dir = tempfile::tempdir().expect("a temp dir");
        let config = JournalConfig {
            dir: dir.path().join("journal"),
            file_bytes: 1 << 20,
            ..JournalConfig::default()
        };
        let (journal, _) = Journal::open(config.clone()).expect("a journal");
        journal.allow_state_files();
        let log = GroupLog::new(
            GroupId(0),
            journal.clone(),
            Arc::default(),
            None,
            None,
            Arc::default(),
        )
        .expect("a log");
        let snapshots = Arc::new(Mutex::new(0));
        let counter = Machine::Metadata(Mutex::new(Box::new(Counter(snapshots.clone()))));
        let machine = GroupMachine::new(counter, None, Default::default());
        let checkpoint = || {
            checkpoint_durably(&log, &machine).expect("a checkpoint");
            *snapshots.lock()
        };
        assert_eq!([checkpoint(), checkpoint()], [1, 1]);
        let entry = RaftEntry {
            log_id: log_id(1, 0),
            payload: Payload::Blank,
        };
        let applied = machine.apply_run(&[entry]).expect("no failure");
        applied.expect("applied");
        assert_eq!([checkpoint(), checkpoint()], [2, 2]);
        std::fs::remove_dir_all(dir.path().join(CHECKPOINTS_DIR)).expect("removed");
        assert_eq!([checkpoint(), checkpoint()], [3, 3]);
        assert!(journal.metrics().bytes < STATE_BYTES as u64);
        journal.close();

        let (journal, recovered) = Journal::open(config).expect("the journal");
        journal.close();
        let state = recovered.groups[&GroupId(0)]
            .state
            .as_ref()
            .expect("a state");
        assert_eq!(
            decode_group_state(state).expect("decoded").1,
            vec![3; STATE_BYTES]
        );
    }
}
