//! The part of a log in a cluster link: which batches it accepts, and how far it has copied.
//!
//! Apply enforces the mode, so a broker with stale metadata cannot write to a mirror.

use super::append::AppendOutcome;
use super::producers::{BatchOrigin, ProducerCheck, ProducerRejection};
use super::{PartitionLog, Writer};
use crate::batch::BatchHeader;
use crate::error::StorageError;
use crate::ids::Offset;
use bytes::Bytes;
use prost::Message;
use std::sync::atomic::Ordering;

/// The batches that a log accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum LogMode {
    Writable = 0,
    /// Only markers that end an open transaction. Without one, the log end is final.
    Sealed = 1,
    /// Only the source's batches.
    Mirror = 2,
    /// Copying has ended, and the leader aborts the source's open transactions.
    Aborting = 3,
}

/// The replicated state. A log that was never linked has the default.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct MirrorStatus {
    #[prost(enumeration = "LogMode", tag = "1")]
    pub mode: i32,
    /// The metadata version that asked for the mode.
    #[prost(uint64, tag = "2")]
    pub version: u64,
    /// One past the last copied batch. Placeholders for gaps count only once copying has ended.
    #[prost(int64, tag = "3")]
    pub copied_end: Offset,
    /// Offsets that the source deleted before they were copied.
    #[prost(int64, tag = "4")]
    pub skipped_offsets: i64,
    /// The log holds no record that the source had removed before this time, without the tombstone or
    /// marker that removes it. 0 if unknown.
    #[prost(int64, tag = "5")]
    pub synced_ms: i64,
    /// Set while the mirror is behind its source.
    #[prost(message, optional, tag = "6")]
    pub lag: Option<MirrorLag>,
}

/// A lag that has lasted, for the next leader.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct MirrorLag {
    #[prost(int64, optional, tag = "1")]
    pub source_end: Option<Offset>,
    /// The log has all that the source had at this time. 0 means that there is no lag.
    #[prost(int64, tag = "2")]
    pub since_ms: i64,
}

/// A request for a mode. An older version than the log's is ignored.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ModeChange {
    #[prost(enumeration = "LogMode", tag = "1")]
    pub mode: i32,
    #[prost(uint64, tag = "2")]
    pub version: u64,
}

/// The content of a Raft entry.
#[derive(Clone, Copy, PartialEq, Eq, prost::Oneof)]
pub enum MirrorChange {
    /// A mirror with open transactions enters [`LogMode::Aborting`] instead, and a log with open
    /// transactions does not become a mirror. The leader then repeats the change.
    #[prost(message, tag = "1")]
    Mode(ModeChange),
    /// Drops all records of a mirror and continues at this offset, if it is beyond the end.
    #[prost(int64, tag = "2")]
    Restart(Offset),
    /// Sets [`MirrorStatus::synced_ms`].
    #[prost(int64, tag = "3")]
    Synced(i64),
    /// Sets [`MirrorStatus::lag`].
    #[prost(message, tag = "4")]
    Lag(MirrorLag),
    /// Sets [`MirrorStatus::skipped_offsets`].
    #[prost(int64, tag = "5")]
    Skipped(i64),
}

#[derive(Message)]
struct ChangeRecord {
    #[prost(oneof = "MirrorChange", tags = "1, 2, 3, 4, 5")]
    change: Option<MirrorChange>,
}

impl MirrorChange {
    pub fn to_bytes(self) -> Bytes {
        ChangeRecord { change: Some(self) }.encode_to_vec().into()
    }

    /// # Errors
    /// Fails if the bytes are malformed, or come from a newer build.
    pub fn from_bytes(bytes: &[u8]) -> Result<MirrorChange, String> {
        let record = ChangeRecord::decode(bytes).map_err(|e| format!("mirror change: {e}"))?;
        record
            .change
            .ok_or_else(|| "unknown mirror change".to_owned())
    }
}

impl MirrorStatus {
    /// The reason why the log is not writable.
    pub fn rejection(&self) -> Option<ProducerRejection> {
        match self.mode() {
            LogMode::Writable => None,
            LogMode::Sealed => Some(ProducerRejection::Sealed),
            LogMode::Mirror | LogMode::Aborting => Some(ProducerRejection::Mirror),
        }
    }

    /// The form in checkpoints, which is absent unless the log was linked.
    pub(super) fn stored(self) -> Option<MirrorStatus> {
        (self != MirrorStatus::default()).then_some(self)
    }
}

impl Writer {
    /// The outcome of a batch that the mode does not admit. `end` is the offset that it would get.
    pub(super) fn refusal_by_mode(
        &self,
        header: &BatchHeader,
        origin: BatchOrigin,
        check: ProducerCheck,
        end: Offset,
    ) -> Option<AppendOutcome> {
        let is_open = || {
            let producer = self.producers.get(header.producer_id);
            producer.is_some_and(|state| state.txn_first_offset.is_some())
        };
        match (self.mirror.mode(), origin) {
            (LogMode::Mirror, BatchOrigin::Mirrored) => None,
            (_, BatchOrigin::Mirrored) => Some(AppendOutcome::Fenced),
            (LogMode::Writable, _) => None,
            (LogMode::Aborting, BatchOrigin::Fenced) if header.is_control() => None,
            (LogMode::Sealed, BatchOrigin::Coordinator { .. }) if is_open() => None,
            // The marker ends nothing here, and its coordinator would retry a rejection forever.
            (_, BatchOrigin::Coordinator { .. }) => Some(AppendOutcome::Duplicate {
                base_offset: end,
                last_offset: end,
            }),
            // After an error, the producer would write the batch to the other cluster again.
            (LogMode::Sealed, _) if matches!(check, ProducerCheck::Duplicate(_)) => None,
            _ => self.mirror.rejection().map(AppendOutcome::Rejected),
        }
    }

    fn change_mode(&mut self, change: ModeChange, end: Offset) {
        let (from, to) = (self.mirror.mode(), change.mode());
        if change.version <= self.mirror.version {
            return;
        }
        let was_mirror = matches!(from, LogMode::Mirror | LogMode::Aborting);
        if was_mirror != (to == LogMode::Mirror) {
            if from == LogMode::Mirror {
                self.mirror.copied_end = end;
                self.mirror.set_mode(LogMode::Aborting);
            }
            if self.open.first_offset().is_some() {
                return;
            }
            // The two clusters assign the same producer ids to different producers.
            self.producers.replace(Default::default());
            if to == LogMode::Mirror {
                self.mirror.copied_end = end;
                (self.mirror.synced_ms, self.mirror.lag) = (0, None);
            }
        }
        self.mirror.set_mode(to);
        self.mirror.version = change.version;
    }
}

impl PartitionLog {
    /// Makes the log a mirror unless its mode was ever set. Call it before the first append, and on
    /// all replicas alike.
    pub fn begin_as_mirror(&self) {
        let mirror = &mut self.writer.lock().mirror;
        if mirror.stored().is_none() {
            mirror.set_mode(LogMode::Mirror);
        }
    }

    pub fn mirror_status(&self) -> MirrorStatus {
        self.writer.read().mirror
    }

    /// Applies a change that the leader proposed.
    ///
    /// # Errors
    /// The call may be retried after [`StorageError::DiskFull`]. Any other error is fatal for this
    /// replica.
    pub fn apply_mirror(&self, change: MirrorChange) -> Result<(), StorageError> {
        match change {
            MirrorChange::Mode(change) => self
                .writer
                .lock()
                .change_mode(change, self.log_end_offset()),
            MirrorChange::Synced(ms) => self.writer.lock().mirror.synced_ms = ms,
            MirrorChange::Skipped(count) => self.writer.lock().mirror.skipped_offsets = count,
            MirrorChange::Lag(lag) => {
                self.writer.lock().mirror.lag = Some(lag).filter(|lag| lag.since_ms != 0);
            }
            MirrorChange::Restart(offset) => self.restart_mirror(offset)?,
        }
        Ok(())
    }

    /// The leader first moves the log start to the end, so that this rarely waits for the disk.
    fn restart_mirror(&self, offset: Offset) -> Result<(), StorageError> {
        let _guard = self.dir_guard.hold()?;
        let _swap = self.swap_lock.lock();
        let mut writer = self.writer.lock();
        let end = self.log_end_offset();
        if writer.mirror.mode() != LogMode::Mirror || offset <= end {
            return Ok(());
        }
        writer.on_disk(|| self.mark_start(end))?;
        writer.speculative.truncate(None);
        self.discard_all(&mut writer, offset)?;
        writer.epochs.entries.clear();
        writer.epochs_dirty.store(true, Ordering::Release);
        self.start.store(offset, Ordering::Release);
        writer.mirror.copied_end = offset;
        writer.mirror.skipped_offsets += offset - end;
        Ok(())
    }
}
