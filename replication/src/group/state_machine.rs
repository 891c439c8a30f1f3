//! Applies committed entries to a partition log or to the metadata.

use super::log_store::{GroupLog, StoredState};
use crate::config::MetadataMachine;
use crate::raft::SnapshotMeta;
use crate::raft::configuration::GroupMembership;
use crate::raft::types::*;
use crate::waiters::Waiters;
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tidelog_proto_peer::peer;
use tidelog_storage::error::StorageError;
use tidelog_storage::log::{
    AppendBatch, AppendOutcome, LogOutline, PartitionLog, RemoteChange, ShareChange,
};
use tokio::sync::Notify;

const GROUP_STATE_VERSION: u32 = 1;
/// How long the Raft core waits for an apply step, which normally ends much sooner.
const MANIFEST_WAIT: Duration = Duration::from_millis(10);

/// An error is a [`StorageError::DiskFull`], after which the call must be repeated.
type Retriable<T> = Result<T, StorageError>;

/// Separates the errors that are worth a retry from those that stop the replica.
fn retriable<T>(result: Result<T, StorageError>) -> io::Result<Retriable<T>> {
    match result {
        Ok(_) | Err(StorageError::DiskFull { .. }) => Ok(result),
        Err(error) => Err(io::Error::other(error)),
    }
}

/// The state machine is in the middle of a change.
pub struct Busy;

/// The content of a snapshot. For a partition it holds all state except the batches, which the
/// receiver reads from other replicas. For the metadata group it holds the full state.
#[derive(Debug, Clone)]
pub struct Manifest {
    pub last: LogId,
    pub membership: GroupMembership,
    pub bytes: Bytes,
}

impl Manifest {
    pub fn meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last: self.last,
            members: self.membership.clone(),
        }
    }
}

/// The state machine that entries are applied to.
pub enum Machine {
    Partition(Arc<PartitionLog>),
    Metadata(Mutex<Box<dyn MetadataMachine>>),
}

struct Applied {
    last: Option<LogId>,
    membership: GroupMembership,
}

/// Two checkpoints with the same key have the same state.
#[derive(PartialEq)]
struct StateKey {
    applied: Option<LogId>,
    /// `None` for the metadata, and for a partition during a copy.
    outline: Option<LogOutline>,
}

/// A group's applied state, shared by the state machine, the checkpointer and readers.
pub struct GroupMachine {
    pub machine: Machine,
    /// Held while `machine` and `applied` change or are captured together, which may wait for the disk.
    changing: Mutex<()>,
    /// Never held during a disk operation.
    applied: Mutex<Applied>,
    applied_index: AtomicU64,
    /// Term of the last applied entry: a leader of that term has applied all earlier terms.
    applied_term: AtomicU64,
    pub waiters: Waiters,
    /// Serializes checkpoints. The journal's threads, the log cleaners and snapshot installation
    /// can all start one, and they write the same files. It holds the key of the last one.
    checkpointing: Mutex<Option<StateKey>>,
    stopping: AtomicBool,
    stopped: Notify,
}

impl GroupMachine {
    /// `state` and `applied` come from the last journal checkpoint.
    pub fn new(
        machine: Machine,
        applied: Option<LogId>,
        membership: GroupMembership,
    ) -> Arc<GroupMachine> {
        Arc::new(GroupMachine {
            machine,
            applied_index: AtomicU64::new(applied.map_or(0, |id| id.index)),
            applied_term: AtomicU64::new(0),
            applied: Mutex::new(Applied {
                last: applied,
                membership,
            }),
            changing: Mutex::new(()),
            waiters: Waiters::default(),
            checkpointing: Mutex::new(None),
            stopping: AtomicBool::new(false),
            stopped: Notify::new(),
        })
    }

    /// The log of a partition.
    pub fn log(&self) -> Option<&PartitionLog> {
        match &self.machine {
            Machine::Partition(log) => Some(log),
            Machine::Metadata(_) => None,
        }
    }

    pub fn applied_index(&self) -> u64 {
        self.applied_index.load(Ordering::Acquire)
    }

    pub fn applied_log_id(&self) -> Option<LogId> {
        self.applied.lock().last
    }

    /// Like [`GroupMachine::applied_log_id`], but includes the entries of all records that the log has
    /// published. Blocks on the disk.
    pub fn settled_log_id(&self) -> Option<LogId> {
        let _changing = self.changing.lock();
        self.applied_log_id()
    }

    /// The configuration as of the last applied entry.
    pub fn membership(&self) -> GroupMembership {
        self.applied.lock().membership.clone()
    }

    pub fn applied_term(&self) -> u64 {
        self.applied_term.load(Ordering::Acquire)
    }

    /// One past the index of the last applied entry.
    pub fn applied_end(&self) -> u64 {
        end_of(self.applied_log_id())
    }

    /// Cancels all current and future waits for disk space or for a snapshot transfer.
    pub fn stop(&self) {
        self.stopping.store(true, Ordering::SeqCst);
        self.stopped.notify_waiters();
    }

    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::SeqCst)
    }

    /// Runs `work`, but fails if the group is stopped first.
    pub(crate) async fn unless_stopped<T>(
        &self,
        work: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        // Register for the notification before checking the flag.
        let is_stopped = self.stopped.notified();
        if self.is_stopping() {
            return Err(stopped());
        }
        tokio::select! {
            biased;
            () = is_stopped => Err(stopped()),
            done = work => done,
        }
    }

    /// Makes the applied state durable and journals it as the group's checkpoint. Blocks on the
    /// disk.
    pub fn checkpoint(&self, log: &GroupLog) -> Result<(), StorageError> {
        let mut last = self.checkpointing.lock();
        if let Machine::Partition(partition) = &self.machine {
            partition.remove_unreferenced()?;
            if self.is_stopping() {
                // Otherwise the next start cuts the padding off.
                let _ = partition.end_direct_writes();
            }
        }
        loop {
            // A stop is the last chance to replace a corrupt file, which only `store` detects.
            let file = log.state_file().filter(|_| !self.is_stopping());
            let (key, state) = self.flush(log, file.and(last.as_ref()))?;
            assert!(
                last.as_ref()
                    .is_none_or(|last| end_of(last.applied) <= end_of(key.applied)),
                "a checkpoint never precedes the previous one"
            );
            let state = match file.filter(|_| state.is_empty()) {
                Some(unchanged) => StoredState::File(unchanged),
                None => log.store(state, last.as_ref() != Some(&key))?,
            };
            if log.checkpoint(key.applied, state) {
                *last = Some(key);
                return Ok(());
            }
        }
    }

    /// Like [`GroupMachine::checkpoint`] for a stopped partition, whose files are not touched
    /// afterwards. `journal` must journal the state and close `log`.
    pub(crate) fn checkpoint_finally(
        &self,
        log: &GroupLog,
        journal: impl FnOnce(Option<LogId>, Bytes),
    ) -> Result<(), StorageError> {
        let _guard = self.checkpointing.lock();
        let (key, state) = self.flush(log, None)?;
        journal(key.applied, state);
        if let Machine::Partition(partition) = &self.machine {
            partition.close();
        }
        Ok(())
    }

    /// Makes the applied state durable, and returns its key and its form in a checkpoint. That form is
    /// empty if the state is the `stored` one.
    fn flush(
        &self,
        log: &GroupLog,
        stored: Option<&StateKey>,
    ) -> Result<(StateKey, Bytes), StorageError> {
        let (key, membership, ticket) = {
            let _changing = self.changing.lock();
            let applied = self.applied_log_id();
            let stored = stored.filter(|stored| stored.applied == applied);
            let (ticket, outline) = match &self.machine {
                Machine::Partition(partition) => {
                    let (ticket, outline) =
                        partition.begin_flush_since(stored.and_then(|key| key.outline.as_ref()))?;
                    (Ok(ticket), outline)
                }
                Machine::Metadata(_) if stored.is_some() => (Err(Bytes::new()), None),
                Machine::Metadata(machine) => (Err(machine.lock().snapshot()), None),
            };
            log.pin(applied.map(|id| id.index));
            (StateKey { applied, outline }, self.membership(), ticket)
        };
        let machine = match ticket {
            Ok(ticket) => Bytes::from(ticket.finish()?),
            Err(metadata) => metadata,
        };
        if machine.is_empty() && stored == Some(&key) {
            return Ok((key, machine));
        }
        let state = peer::GroupState {
            version: GROUP_STATE_VERSION,
            membership: Some(stored_membership_to_proto(&membership)),
            machine,
        };
        Ok((key, Bytes::from(state.encode_to_vec())))
    }

    /// A snapshot of the applied state, for a replica that needs purged entries; `None` if nothing
    /// is applied yet.
    pub fn manifest(&self) -> Option<Manifest> {
        let _changing = self.changing.lock();
        self.capture_manifest()
    }

    /// Like [`GroupMachine::manifest`], but does not wait for a disk that hangs.
    pub fn try_manifest(&self) -> Result<Option<Manifest>, Busy> {
        let _changing = self.changing.try_lock_for(MANIFEST_WAIT).ok_or(Busy)?;
        Ok(self.capture_manifest())
    }

    fn capture_manifest(&self) -> Option<Manifest> {
        let applied = self.applied.lock();
        let bytes = match &self.machine {
            Machine::Partition(log) => Bytes::from(log.manifest()),
            Machine::Metadata(machine) => machine.lock().snapshot(),
        };
        Some(Manifest {
            last: applied.last?,
            membership: applied.membership.clone(),
            bytes,
        })
    }

    /// Records that the snapshot described by `manifest` is installed. A partition must have copied
    /// its batches. The metadata is restored here, under the same lock as the applied index, so that
    /// no checkpoint pairs the new state with the old index.
    ///
    /// # Errors
    /// Fails if the metadata cannot be decoded.
    pub(crate) fn install(&self, manifest: &Manifest) -> io::Result<()> {
        {
            let _changing = self.changing.lock();
            match &self.machine {
                Machine::Partition(log) => log.end_catch_up(),
                Machine::Metadata(machine) => {
                    let restored = machine.lock().restore(&manifest.bytes);
                    restored.map_err(io::Error::other)?;
                }
            }
            let mut applied = self.applied.lock();
            applied.last = Some(manifest.last);
            applied.membership = manifest.membership.clone();
        }
        let (index, term) = position(&manifest.last);
        self.applied_index.store(index, Ordering::Release);
        self.applied_term.store(term, Ordering::Release);
        Ok(())
    }

    /// Applies a run of entries, or as many of the first as the disk takes, and returns their replies.
    pub(crate) fn apply_run(&self, run: &[RaftEntry]) -> io::Result<Retriable<Vec<Reply>>> {
        let _changing = self.changing.lock();
        match self.log() {
            Some(log) => log.advancing(|| self.apply_entries(run)),
            None => self.apply_entries(run),
        }
    }

    fn apply_entries(&self, run: &[RaftEntry]) -> io::Result<Retriable<Vec<Reply>>> {
        let mut replies = Vec::with_capacity(run.len());
        let mut next = 0;
        while next < run.len() {
            let entry = &run[next];
            let reply = match &entry.payload {
                Payload::Normal(
                    Command::Produce(_)
                    | Command::ProduceFenced(_)
                    | Command::ProduceVerified { .. }
                    | Command::Mirrored(_)
                    | Command::Marker { .. },
                ) => {
                    let count = produce_run(&run[next..]);
                    let more = match self.append(&run[next..next + count])? {
                        Ok(more) => more,
                        Err(error) if next == 0 => return Ok(Err(error)),
                        // The earlier entries are applied; only the rest is retried.
                        Err(_) => break,
                    };
                    let applied_now = more.len();
                    replies.extend(more);
                    next += applied_now;
                    self.advance(&run[next - 1]);
                    if applied_now < count {
                        break;
                    }
                    continue;
                }
                Payload::Normal(Command::LogStart(offset)) => {
                    match retriable(self.log_start(*offset))? {
                        Ok(reply) => reply,
                        Err(error) if next == 0 => return Ok(Err(error)),
                        Err(_) => break,
                    }
                }
                Payload::Normal(Command::MirrorState(change)) => {
                    match retriable(self.log().map(|log| log.apply_mirror(*change)).transpose())? {
                        Ok(_) => Reply::None,
                        Err(error) if next == 0 => return Ok(Err(error)),
                        Err(_) => break,
                    }
                }
                Payload::Normal(Command::ExpireProducers(expiry)) => {
                    if let Machine::Partition(log) = &self.machine {
                        log.expire_producers(expiry);
                    }
                    Reply::None
                }
                Payload::Normal(Command::Share(change)) => {
                    self.apply_share(entry.log_id.index, change)?
                }
                Payload::Normal(Command::Remote(change)) => self.apply_remote(change)?,
                Payload::Normal(Command::Metadata { command, versioned }) => {
                    self.apply_metadata(entry.log_id.index, command, *versioned)?
                }
                Payload::Blank => Reply::None,
                Payload::Membership(members) => {
                    self.applied.lock().membership = GroupMembership {
                        log_id: Some(entry.log_id),
                        members: members.clone(),
                    };
                    Reply::None
                }
            };
            replies.push(reply);
            next += 1;
            if let Machine::Partition(_) = self.machine {
                self.advance(entry);
            }
        }
        // Publish before advancing: a task that waits for an index reads the metadata once it is
        // reached.
        if let (Machine::Metadata(machine), Some(last)) = (&self.machine, run.last()) {
            if replies.iter().any(|r| matches!(r, Reply::Metadata { .. })) {
                machine.lock().publish();
            }
            self.advance(last);
        }
        Ok(Ok(replies))
    }

    fn advance(&self, entry: &RaftEntry) {
        let previous = self.applied.lock().last.replace(entry.log_id);
        assert!(
            previous.is_none_or(|it| it.index < entry.log_id.index),
            "no entry is applied twice"
        );
        debug_assert!(
            previous.is_none_or(|it| it.term <= entry.log_id.term),
            "the terms of applied entries never decrease"
        );
        self.applied_index
            .store(entry.log_id.index, Ordering::Release);
        self.applied_term
            .store(entry.log_id.term, Ordering::Release);
    }

    fn apply_share(&self, index: u64, change: &[u8]) -> io::Result<Reply> {
        let Machine::Partition(log) = &self.machine else {
            return Ok(Reply::None);
        };
        let change = ShareChange::from_bytes(change).map_err(io::Error::other)?;
        Ok(Reply::Share(log.apply_share(index, &change)))
    }

    fn apply_remote(&self, change: &[u8]) -> io::Result<Reply> {
        let Machine::Partition(log) = &self.machine else {
            return Ok(Reply::None);
        };
        let change = RemoteChange::from_bytes(change).map_err(io::Error::other)?;
        Ok(Reply::Remote(log.apply_remote(&change)))
    }

    fn apply_metadata(&self, index: u64, command: &[u8], versioned: bool) -> io::Result<Reply> {
        let Machine::Metadata(machine) = &self.machine else {
            return Ok(Reply::None);
        };
        let reply = machine.lock().apply(index, command, versioned);
        let reply = reply.map_err(io::Error::other)?;
        Ok(Reply::Metadata { index, reply })
    }

    fn append(&self, run: &[RaftEntry]) -> io::Result<Retriable<Vec<Reply>>> {
        let Machine::Partition(log) = &self.machine else {
            return Ok(Ok(vec![Reply::None; run.len()]));
        };
        let batches: Vec<AppendBatch> = run
            .iter()
            .filter_map(|entry| match &entry.payload {
                Payload::Normal(command) => {
                    let (bytes, origin) = command.batch()?;
                    Some(AppendBatch {
                        bytes: bytes.clone(),
                        index: entry.log_id.index,
                        leader_epoch: leader_epoch(entry.log_id.term),
                        origin,
                    })
                }
                _ => None,
            })
            .collect();
        let outcomes = match retriable(log.append(&batches))? {
            Ok(outcomes) => outcomes,
            Err(error) => return Ok(Err(error)),
        };
        let log_start_offset = log.log_start_offset();
        Ok(Ok(outcomes
            .into_iter()
            .map(|outcome| match outcome {
                AppendOutcome::Appended { base_offset, .. }
                | AppendOutcome::Duplicate { base_offset, .. } => Reply::Appended {
                    base_offset,
                    log_start_offset,
                },
                AppendOutcome::Rejected(rejection) => Reply::Rejected(rejection),
                AppendOutcome::Fenced => Reply::Fenced,
            })
            .collect()))
    }

    fn log_start(&self, offset: i64) -> Result<Reply, StorageError> {
        let Machine::Partition(log) = &self.machine else {
            return Ok(Reply::None);
        };
        log.delete_below(offset)?;
        Ok(Reply::Appended {
            base_offset: -1,
            log_start_offset: log.log_start_offset(),
        })
    }
}

/// The error returned for work on a stopped group.
pub fn stopped() -> io::Error {
    io::Error::other("the replica is stopped")
}

/// Converts a Raft term to a Kafka leader epoch. Terms count elections, so they never reach 2³¹.
pub fn leader_epoch(term: u64) -> i32 {
    i32::try_from(term).unwrap_or(i32::MAX)
}

fn produce_run(entries: &[RaftEntry]) -> usize {
    entries
        .iter()
        .take_while(|e| matches!(&e.payload, Payload::Normal(c) if c.batch().is_some()))
        .count()
}

/// Whether the entry must wake tasks that wait for records or for the log's offsets.
pub(crate) fn wakes_readers(entry: &RaftEntry) -> bool {
    !matches!(entry.payload, Payload::Normal(Command::Share(_)))
}

/// State decoded from a journal checkpoint: membership and the machine's own bytes.
pub fn decode_group_state(bytes: &[u8]) -> Result<(GroupMembership, Bytes), Malformed> {
    let state =
        peer::GroupState::decode(bytes).map_err(|e| Malformed(format!("checkpoint: {e}")))?;
    if state.version != GROUP_STATE_VERSION {
        return Err(Malformed(format!(
            "checkpoint version {} is not supported by this build: start the broker with the \
             build that wrote it",
            state.version
        )));
    }
    Ok((
        stored_membership_from_proto(state.membership.as_ref()),
        state.machine,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_of_an_unknown_version_is_rejected() {
        let mut state = peer::GroupState {
            version: GROUP_STATE_VERSION,
            membership: None,
            machine: Bytes::from_static(b"machine"),
        };
        let (_, machine) = decode_group_state(&state.encode_to_vec()).expect("own state");
        assert_eq!(machine, state.machine);
        state.version += 1;
        let result = decode_group_state(&state.encode_to_vec());
        let message = result.expect_err("an unknown version").to_string();
        assert!(message.contains("version 2 is not supported"), "{message}");
    }
}
