//! The log of one partition: committed record batches in Kafka's file formats.
//!
//! The log is the state machine of the partition's Raft group, so it exposes only committed batches
//! and is never truncated at the end. [`PartitionLog`] is the entry point.
//!
//! - Files: `segment` and `index` hold the data, `seek` finds batches and `window` maps them.
//!   `segment_file` limits the open files, and `release` closes those of one log. `lazy_index`
//!   loads indexes on demand.
//! - Writes: `append` applies committed batches and `speculative` writes uncommitted ones early.
//!   `references` protects those. `caching` decides what stays in the page cache, and `direct` bypasses it.
//!   `flush` makes one log durable and `batch_flush` many. `writer_lock` orders the writes.
//! - Reads: `read` reads up to one of the `watermarks`, and `recent` serves the end of the log from
//!   the broker's `recent_cache`. `cold_read` loads what has left the page cache.
//! - State: `producers` detects duplicate batches, `transactions` tracks open transactions,
//!   `txn_index` aborted ones, `epochs` leader epochs and `shares` the progress of share groups.
//! - Replication: `catch_up` copies the log from another replica.
//! - Corruption: `scan` finds it, `corruption` reports it, and `repair` replaces it, using `overwrite`, `merge`
//!   and `suspects`.
//!   `opening` and `length_check` look for it at a start. `former` keeps the records of an unfinished copy.
//! - Cluster linking: `mirror` restricts the batches that the log accepts.
//! - Cleanup: `start` deletes old records and `compaction` removes superseded ones. `ages` measures
//!   their age where timestamps cannot. `erasure` hides the records that are being erased.
//! - Tiered storage: `remote` lists the uploaded ranges and defines their format, and `local_start`
//!   drops the local copies.

mod ages;
mod append;
mod batch_flush;
mod caching;
mod catch_up;
mod checkpoint;
mod cold_read;
mod compaction;
mod config;
mod copy_buffer;
mod corruption;
mod dir_guard;
mod direct;
mod epochs;
mod erasure;
pub(crate) mod files;
mod flush;
pub mod former;
mod idle_producers;
mod index;
pub mod inspect;
mod invariants;
mod largest_time;
mod last_copy;
mod lazy_index;
mod length_check;
mod local_start;
mod lookup;
mod merge;
mod mirror;
mod opening;
mod overwrite;
mod producers;
mod read;
mod read_activity;
mod recent;
mod recent_cache;
mod references;
mod release;
mod remote;
mod repair;
mod roll;
mod scan;
pub mod scrub;
mod seek;
mod segment;
mod segment_file;
mod shares;
mod slice;
mod speculative;
mod split_sync;
mod start;
mod suspects;
mod synced;
mod transactions;
mod txn_index;
mod watermarks;
mod window;
mod write;
mod write_back;
mod writer_lock;

pub use ages::{CLOCK_SKEW_MAX_MS, doubt_ms};
pub use append::{AppendBatch, AppendOutcome};
pub use batch_flush::with_batched_writeback;
pub use cold_read::Residency;
pub use compaction::{
    CompactionNeed, CompactionReport, CompactionRun, EraseError, OffsetSet, SegmentRefresh,
    Throttle,
};
pub use config::LogConfig;
pub use epochs::EpochCheck;
pub use erasure::{Erasure, KeyRule};
pub use flush::{FlushTicket, LogOutline};
pub use index::INDEX_STEP_MAX;
pub use local_start::LocalSegment;
pub use lookup::TimestampedOffset;
pub use merge::merge_copies;
pub use mirror::{LogMode, MirrorChange, MirrorLag, MirrorStatus, ModeChange};
pub use producers::{BatchOrigin, ProducedBatch, ProducerExpiry, ProducerRejection};
pub use read::LogRead;
pub use recent_cache::{RecentCache, RequestBuffer};
pub use remote::{
    Adoption, CHUNK_BYTES, ChunkInfo, CutSearch, CutTransaction, Footer, FooterTransactions,
    ObjectError, ObjectWriter, RemoteChange, RemoteChunk, RemoteRange, RemoteSummary,
    TRAILER_BYTES, TransactionTrace,
};
pub use repair::{RemoteBatches, Repair};
pub use shares::{
    ArchiveReason, ConsumerRecord, DISCARD_REASONS_MAX, DeadReason, DeletedRange, DeletedRecords,
    Deletion, LastDeleted, NamedRecord, QueueInfo, QueuedPhase, QueuedState, RemovalCall, Removals,
    SessionRecord, ShareChange, ShareProgress, ShareState, ShareStep, ShareTotals, ShareVersion,
    Span, Spans, StateBatch, StateCounts,
};
pub use slice::{Mapped, Outgoing, ReadForm, Slice};
pub use speculative::{PendingBatch, SpeculativeBatch, SpeculativeWrite};
pub use start::DeletedPrefix;
pub use suspects::Suspects;
pub use transactions::TxnStatus;
pub use txn_index::AbortedTransaction;
pub use watermarks::Watermarks;

use crate::deferred_delete;
use crate::error::StorageError;
use crate::ids::{LeaderEpoch, Offset, ProducerId};
use crate::volume::Volume;
use ages::Ages;
use caching::CachePolicy;
use checkpoint::LogState;
use compaction::CompactionState;
use corruption::Reports;
use dir_guard::DirGuard;
use epochs::LeaderEpochs;
use files::{DirSync, Mark};
use parking_lot::{Mutex, RwLock};
use producers::Producers;
use read_activity::ReadActivity;
use recent::RecentBatches;
use remote::{RangeFile, Remote};
use segment::Segment;
use shares::Shares;
use speculative::SpeculativeState;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use transactions::{NONE_OPEN, OpenTransactions};
use writer_lock::{WriterGuard, WriterLock};

/// Mutable state of the single writer.
struct Writer {
    producers: Producers,
    /// The open transactions in `producers`, limited to published batches.
    open: OpenTransactions,
    epochs: LeaderEpochs,
    shares: Shares,
    mirror: MirrorStatus,
    /// Set when `epochs` differs from the `leader-epoch-checkpoint` file.
    epochs_dirty: Arc<AtomicBool>,
    /// The state before the catch-up in progress. Checkpoints taken during the catch-up record this
    /// state.
    before_catch_up: Option<LogState>,
    /// Set while compaction replaces segments. No files may be removed meanwhile.
    swapping: bool,
    /// The new segment and the old ones, with their ends, of a swap that a failed write has interrupted.
    interrupted_swap: Option<(Arc<Segment>, Vec<compaction::ClosedSegment>)>,
    speculative: SpeculativeState,
}

/// The log of one partition. Allows one writer at a time and any number of readers.
pub struct PartitionLog {
    dir: PathBuf,
    volume: &'static Volume,
    topic_id: [u8; 16],
    config: RwLock<LogConfig>,
    writer: WriterLock,
    dir_sync: Arc<DirSync>,
    /// Sorted by base offset. The last segment is the active one.
    segments: RwLock<Vec<Arc<Segment>>>,
    start: AtomicI64,
    /// The last log start offset that this process persisted in the directory. Lock it after
    /// `writer`, or alone.
    marked_start: Mutex<Offset>,
    /// Records below this offset are not on this replica's disk. 0 unless the log is tiered.
    local_start: AtomicI64,
    /// Held while local segments are dropped. Lock it after `swap_lock` and before `writer`.
    marked_local: Mutex<()>,
    /// Changed under `writer`. Never locked together with `segments`.
    remote: RwLock<Remote>,
    end: AtomicI64,
    /// First offset of the earliest open transaction, or [`NONE_OPEN`].
    first_open: AtomicI64,
    /// One past the last transaction marker of a producer that the log remembers, or 0.
    markers_end: AtomicI64,
    dir_guard: Arc<DirGuard>,
    /// Tracks whether consumers read this replica.
    read_activity: ReadActivity,
    /// Its lock comes after `writer`, and no other is taken while it is held.
    recent: RecentBatches,
    cache_policy: CachePolicy,
    /// Data below this offset may have been dropped from the page cache.
    dropped_below: AtomicI64,
    /// One past the last Raft entry that the journal no longer references.
    settled: AtomicU64,
    /// Held during a speculative write. Lock it after `swap_lock` and before `writer`.
    speculating: Mutex<()>,
    /// No other lock is taken while it is held.
    ages: Mutex<Ages>,
    /// Compaction keeps expired tombstones and markers until then.
    tombstones_held_until: Mutex<Option<std::time::Instant>>,
    /// No other lock is taken while its lock is held.
    erasure: erasure::ErasureSlot,
    /// Compaction progress.
    compaction: Mutex<CompactionState>,
    /// Held while `compaction` is changed and saved, so that its readers do not wait for the disk.
    saving_compaction: Mutex<()>,
    /// Held for the duration of a compaction.
    compacting: Mutex<()>,
    /// Held while segments are replaced or all are removed. Lock it before `writer`.
    swap_lock: Mutex<()>,
    /// No lock of the log is taken while it is held.
    reports: Mutex<Reports>,
    /// The first batches of those [`Suspects`] that readers may have.
    trusted: Mutex<Vec<suspects::Identity>>,
}

/// Producer state, as shown by admin tools.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducerInfo {
    pub producer_id: ProducerId,
    pub epoch: i16,
    /// −1 if the producer has written nothing in this epoch.
    pub last_sequence: i32,
    pub last_timestamp: i64,
    /// Coordinator epoch of the last transaction marker.
    pub coordinator_epoch: Option<i32>,
    /// First offset of the open transaction.
    pub txn_first_offset: Option<Offset>,
}

/// A segment, as shown by admin tools.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentInfo {
    pub base_offset: Offset,
    pub bytes: u64,
    pub path: PathBuf,
}

impl PartitionLog {
    /// Opens the log in `dir`. `checkpoint` is the last result of [`FlushTicket::finish`]. Data
    /// beyond the checkpoint may be incomplete and is truncated. Without a checkpoint the log
    /// starts empty.
    ///
    /// # Errors
    /// Returns [`StorageError::Corrupt`] if the files belong to another checkpoint, or an I/O error.
    /// Corrupt and missing batches are [reported](PartitionLog::on_corruption) instead.
    pub fn open(
        dir: &Path,
        topic_id: [u8; 16],
        config: LogConfig,
        checkpoint: Option<&[u8]>,
    ) -> Result<PartitionLog, StorageError> {
        let is_new = {
            let volume = dir.parent().and_then(|parent| Volume::of(parent).ok());
            let _pending = volume.map(|volume| volume.commits.begin());
            files::create_dir(dir)?
        };
        if !is_new {
            if let Some(checkpoint) = checkpoint {
                opening::check_owner(dir, topic_id, checkpoint)?;
            }
            files::correct_partition_metadata(dir, topic_id)?;
        }
        let mut state = checkpoint
            .map(|bytes| LogState::read(bytes, dir))
            .transpose()?;
        let ((segments, corrupt_offsets), compaction) = match &mut state {
            Some(state) => {
                compaction::recover(dir)?;
                former::keep_before_opening(dir, state.end_offset)?;
                apply_marked_log_start(dir, state)?;
                local_start::apply_marked_local_start(dir, state)?;
                let active = state.segment_base..state.end_offset;
                let compaction = CompactionState::read_or_replace(dir, active)?;
                (
                    opening::open_segments(dir, &config, state, &compaction)?,
                    compaction,
                )
            }
            None => {
                if !is_new {
                    former::keep_before_opening(dir, 0)?;
                    clear(dir)?;
                }
                Default::default()
            }
        };
        let (start, end) = state
            .as_ref()
            .map_or((0, 0), |s| (s.start_offset, s.end_offset));
        let mut epochs = state.as_ref().map(LogState::epochs).unwrap_or_default();
        // The log start offset may have advanced since the checkpoint.
        epochs.trim_front(start);
        let producers = state.as_ref().map(LogState::producers).unwrap_or_default();
        let open = OpenTransactions::of(&producers);
        let shares = state.as_ref().map(|state| state.shares(dir)).transpose()?;
        let remote = Remote::load(dir, state.as_ref().and_then(|s| s.remote_file))?;
        let log = PartitionLog {
            dir: dir.to_owned(),
            volume: Volume::of(dir)?,
            topic_id,
            first_open: AtomicI64::new(open.first_offset().unwrap_or(NONE_OPEN)),
            markers_end: AtomicI64::new(transactions::markers_end(&producers)),
            writer: WriterLock::new(Writer {
                producers,
                open,
                epochs,
                shares: shares.unwrap_or_default(),
                mirror: state.as_ref().and_then(|s| s.mirror).unwrap_or_default(),
                // The previously written file may have been lost in a power failure.
                epochs_dirty: Arc::new(AtomicBool::new(state.is_some())),
                before_catch_up: None,
                swapping: false,
                interrupted_swap: None,
                speculative: SpeculativeState::default(),
            }),
            dir_sync: Arc::new(DirSync::needed(dir)),
            segments: RwLock::new(segments),
            start: AtomicI64::new(start),
            marked_start: Mutex::new(0),
            local_start: AtomicI64::new(state.as_ref().map_or(0, |s| s.local_start)),
            marked_local: Mutex::new(()),
            remote: RwLock::new(remote),
            end: AtomicI64::new(end),
            config: RwLock::new(config),
            dir_guard: Arc::new(DirGuard::new(dir)),
            read_activity: ReadActivity::default(),
            recent: RecentBatches::default(),
            cache_policy: CachePolicy::default(),
            dropped_below: AtomicI64::new(0),
            speculating: Mutex::default(),
            settled: AtomicU64::new(0),
            tombstones_held_until: Mutex::default(),
            ages: Mutex::new(Ages::read(dir)),
            erasure: Default::default(),
            compaction: Mutex::new(compaction),
            saving_compaction: Mutex::new(()),
            compacting: Mutex::new(()),
            swap_lock: Mutex::new(()),
            reports: Mutex::new(Reports::Kept(corrupt_offsets)),
            trusted: Mutex::default(),
        };
        log.restore_lost_indexes()?;
        Ok(log)
    }

    pub fn log_start_offset(&self) -> Offset {
        self.start.load(Ordering::Acquire)
    }

    /// Equals the high watermark, because the log holds only committed batches.
    pub fn log_end_offset(&self) -> Offset {
        self.end.load(Ordering::Acquire)
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn update_config(&self, config: LogConfig) {
        *self.config.write() = config;
    }

    pub fn size_bytes(&self) -> u64 {
        self.segments.read().iter().map(|s| s.bytes()).sum()
    }

    pub fn segments(&self) -> Vec<SegmentInfo> {
        self.segments
            .read()
            .iter()
            .map(|s| SegmentInfo {
                base_offset: s.base_offset,
                bytes: s.bytes(),
                path: s.path().to_owned(),
            })
            .collect()
    }

    pub fn producers(&self) -> Vec<ProducerInfo> {
        let writer = self.writer.read();
        writer
            .producers
            .sorted()
            .into_iter()
            .map(|(producer_id, state)| ProducerInfo {
                producer_id,
                epoch: state.epoch,
                last_sequence: state.batches.last().map_or(-1, |b| b.last_sequence),
                last_timestamp: state.last_timestamp,
                coordinator_epoch: state.coordinator_epoch,
                txn_first_offset: state.txn_first_offset,
            })
            .collect()
    }

    /// Number of producers whose state is retained.
    pub fn producer_count(&self) -> usize {
        self.writer.read().producers.len()
    }

    /// Whether the log has this batch of an idempotent producer, and would not append it again.
    pub fn is_duplicate(&self, header: &crate::batch::BatchHeader) -> bool {
        let check = (self.writer.read().producers).check(header, BatchOrigin::Client, None);
        matches!(check, producers::ProducerCheck::Duplicate(_))
    }

    /// Whether the state of this producer is retained.
    pub fn has_producer(&self, id: ProducerId) -> bool {
        self.writer.read().producers.get(id).is_some()
    }

    /// Times in milliseconds, each with the number of producers without an open transaction that
    /// became idle then.
    pub fn evictable_producers(&self) -> Vec<(i64, u64)> {
        let writer = self.writer.read();
        let counts = writer.producers.evictable().iter();
        counts.map(|(ms, count)| (*ms, *count)).collect()
    }

    /// Whether the leader should propose `expiry` now.
    pub fn needs_expiry(&self, expiry: &ProducerExpiry) -> bool {
        self.writer.read().producers.needs_expiry(expiry)
    }

    /// Requires a producer that has never written to this log to start at sequence 0; by default
    /// any sequence is accepted. Call it before the first append, and on all replicas alike.
    pub fn require_first_sequences(&self) {
        self.writer.lock().producers.require_first_sequences();
    }

    /// Applies a producer expiry that the leader proposed.
    pub fn expire_producers(&self, expiry: &ProducerExpiry) {
        self.writer.lock().producers.expire(expiry);
    }

    /// Applies a change to a share group's progress from the Raft entry `index`. Returns the index
    /// of the group's last takeover, 0 if the group was deleted, or `None` if the change was based
    /// on another version.
    pub fn apply_share(&self, index: u64, change: &ShareChange) -> Option<u64> {
        let mut writer = self.writer.lock();
        // A copy that arrives after a failover must not undo the deletions of clients.
        let is_copy = matches!(change, ShareChange::DeleteRecords(deletion) if deletion.is_copy);
        if is_copy && writer.mirror.mode() != LogMode::Mirror {
            return None;
        }
        writer.shares.apply(index, change)
    }

    /// The version of a share group's progress, or `None` if the group has not started on this
    /// partition.
    pub fn share_version(&self, group: &str) -> Option<ShareVersion> {
        let writer = self.writer.read();
        writer.shares.get(group).map(|progress| progress.version)
    }

    /// The progress of a share group, or `None` if the group has not started on this partition.
    pub fn share_progress(&self, group: &str) -> Option<ShareProgress> {
        self.writer.read().shares.get(group).cloned()
    }

    /// The offset below which all share groups have finished every record, or `None` if none has
    /// started on this partition.
    pub fn finished_offset(&self) -> Option<Offset> {
        let shares = &self.writer.read().shares;
        let all = shares.groups().filter_map(|group| shares.get(group));
        all.map(|progress| progress.start).min()
    }

    /// Calls `read` with the records that clients have deleted singly. Appends wait meanwhile.
    pub fn with_deleted<T>(&self, read: impl FnOnce(&DeletedRecords) -> T) -> T {
        read(self.writer.read().shares.deleted())
    }

    /// Reads the results of the recent deletions and trims.
    pub fn with_removals<T>(&self, read: impl FnOnce(&Removals) -> T) -> T {
        read(&self.writer.read().shares.removals)
    }

    /// The share groups that have started on this partition.
    pub fn share_groups(&self) -> Vec<String> {
        let writer = self.writer.read();
        writer.shares.groups().map(str::to_owned).collect()
    }

    /// Ends all use of the log and keeps its files, so that they can be opened again from the last
    /// checkpoint.
    pub fn close(&self) {
        self.dir_guard.mark_deleted();
        // This waits for a write in progress.
        drop(self.writer.lock());
        let segments = self.segments.read().clone();
        segments.iter().for_each(|s| s.detach_index());
    }

    /// Removes the log's directory. Reads in flight keep their data.
    pub fn delete(&self) -> Result<(), StorageError> {
        // A running compaction notices this and stops.
        self.dir_guard.mark_deleted();
        self.writer.lock().on_disk(|| self.remove_dir())
    }

    fn remove_dir(&self) -> Result<(), StorageError> {
        let segments = std::mem::take(&mut *self.segments.write());
        segments.iter().for_each(|s| s.detach_index());
        let large = segments.iter().filter(|s| !s.is_small());
        for segment in large.take(deferred_delete::FILES_MAX) {
            // Keeping the file open lets its blocks be freed gradually.
            let _ = segment.pin();
        }
        match std::fs::remove_dir_all(&self.dir) {
            Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
                Err(StorageError::io(&self.dir, e))
            }
            _ => Ok(()),
        }
    }

    fn check_open(&self) -> Result<(), StorageError> {
        self.dir_guard.check()
    }

    /// Leader epoch of the record at `offset`.
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.writer.read().epochs.at(offset)
    }

    /// Returns the largest epoch not above `requested`, and its end offset (KIP-320).
    pub fn epoch_end_offset(
        &self,
        requested: LeaderEpoch,
        current: LeaderEpoch,
    ) -> Option<(LeaderEpoch, Offset)> {
        let writer = self.writer.read();
        writer
            .epochs
            .end_offset(requested, current, self.log_end_offset())
    }
}

/// Base offsets of the segments in `dir`.
fn list_segments(dir: &Path) -> Result<Vec<Offset>, StorageError> {
    let files = files::named_by_offset(dir, "log")?;
    let mut bases: Vec<Offset> = files.into_iter().map(|f| f.0).collect();
    bases.sort_unstable();
    Ok(bases)
}

/// Removes the files that an earlier log left in the directory. That log belonged to a topic of the
/// same name, or to this partition before it had any journal entries.
fn clear(dir: &Path) -> Result<(), StorageError> {
    compaction::remove_temp_files(dir)?;
    CompactionState::clear(dir)?;
    Ages::clear(dir)?;
    remove_segments(dir, |_| true)?;
    RangeFile::clear(dir)?;
    files::clear_marks(dir)
}

fn remove_segments(dir: &Path, which: impl Fn(Offset) -> bool) -> Result<(), StorageError> {
    for base in list_segments(dir)?.into_iter().filter(|b| which(*b)) {
        Segment::create(dir, base, 0)
            .remove()
            .map_err(|e| StorageError::io(dir, e))?;
    }
    Ok(())
}

/// Advances `state` to the persisted log start offset. All data that `state` describes may have
/// been deleted since. The log is then empty at its end offset, and replay continues from there.
fn apply_marked_log_start(dir: &Path, state: &mut LogState) -> Result<(), StorageError> {
    let Some(marked) = files::marked(dir, Mark::LogStart)? else {
        return Ok(());
    };
    state.start_offset = state.start_offset.max(marked.min(state.end_offset));
    let active = dir.join(segment::file_name(state.segment_base, "log"));
    if marked >= state.end_offset && state.segment_bytes > 0 && !active.exists() {
        remove_segments(dir, |_| true)?;
        state.segment_bytes = 0;
    }
    if marked > state.end_offset {
        // A catch-up that was to start at the mark was interrupted. New appends lie below the mark
        // and must not be treated as deleted at the next startup.
        files::lower_mark(dir, Mark::LogStart, state.end_offset)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
