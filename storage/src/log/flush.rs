//! Makes the log durable up to a point.

use super::checkpoint::{AbortedChecksum, LogState, SegmentLength};
use super::dir_guard::DirGuard;
use super::epochs::LeaderEpochs;
use super::files::{self, DirSync};
use super::invariants::assert_checkpoint;
use super::producers::Producers;
use super::remote::Unwritten;
use super::segment::Segment;
use super::shares::Shares;
use super::write::Caching;
use super::{PartitionLog, Writer};
use crate::error::StorageError;
use crate::volume::Volume;
use prost::Message as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The state of a log without its producers and share groups, which are large, and which only applied
/// entries change.
#[derive(PartialEq)]
pub struct LogOutline(Vec<u8>);

/// A point in the log that [`FlushTicket::finish`] makes durable. Taking a ticket is cheap enough
/// to do under the lock that orders applies. Finishing it waits for the disk.
#[must_use]
pub struct FlushTicket {
    state: Option<LogState>,
    segments: Vec<Arc<Segment>>,
    active: Option<Arc<Segment>>,
    caching: Caching,
    /// A small log skips the files that only external tools read. With thousands of small logs,
    /// those files would dominate the cost of a checkpoint.
    is_small: bool,
    /// The leader epochs and their dirty flag, if they changed since they were last written.
    epochs: Option<(LeaderEpochs, Arc<AtomicBool>)>,
    remote_changes: Option<Unwritten>,
    dir: PathBuf,
    volume: &'static Volume,
    topic_id: [u8; 16],
    dir_guard: Arc<DirGuard>,
    dir_sync: Arc<DirSync>,
}

impl PartitionLog {
    /// Captures the current end of the log and the segments that must be synced for it.
    ///
    /// # Errors
    /// Returns [`StorageError::Closed`] if the log is deleted.
    pub fn begin_flush(&self) -> Result<FlushTicket, StorageError> {
        Ok(self.begin_flush_since(None)?.0)
    }

    /// Like [`PartitionLog::begin_flush`], and also returns the outline, except during a catch-up. If
    /// it equals `stored`, the ticket's state is empty. The caller must have applied no entry since it
    /// got `stored`.
    ///
    /// # Errors
    /// Returns [`StorageError::Closed`] if the log is deleted.
    pub fn begin_flush_since(
        &self,
        stored: Option<&LogOutline>,
    ) -> Result<(FlushTicket, Option<LogOutline>), StorageError> {
        self.check_open()?;
        let writer = self.writer.lock();
        let caching = self.caching_for_full_sync();
        let remote_changes = self.remote.read().file.unwritten(&self.dir);
        let active = self.segments.read().last().cloned();
        // A partial catch-up has no applied index, so a checkpoint records the state from before
        // it.
        let (state, outline) = match &writer.before_catch_up {
            Some(before) => (Some(before.clone()), None),
            None => {
                let outline = self.state_with(
                    &writer,
                    active.as_deref(),
                    &Producers::default(),
                    &Shares::default(),
                );
                let outline = LogOutline(outline.encode_to_vec());
                let is_new = stored != Some(&outline);
                let state = is_new.then(|| self.state(&writer, active.as_deref()));
                if let Some(state) = &state {
                    assert_checkpoint(state, &writer);
                }
                (state, Some(outline))
            }
        };
        let segments = self.segments.read();
        let ticket = FlushTicket {
            state,
            segments: segments
                .iter()
                .filter(|s| s.needs_sync())
                .cloned()
                .collect(),
            is_small: segments.len() == 1 && active.as_ref().is_some_and(|a| a.is_small()),
            active,
            caching,
            epochs: writer
                .epochs_dirty
                .swap(false, Ordering::AcqRel)
                .then(|| (writer.epochs.clone(), writer.epochs_dirty.clone())),
            remote_changes,
            dir: self.dir.clone(),
            volume: self.volume,
            topic_id: self.topic_id,
            dir_guard: self.dir_guard.clone(),
            dir_sync: self.dir_sync.clone(),
        };
        Ok((ticket, outline))
    }
}

impl PartitionLog {
    /// The state that a checkpoint would record now, which lacks the batches of an unfinished copy.
    pub fn checkpoint_preview(&self) -> Vec<u8> {
        let writer = self.writer.lock();
        let active = self.segments.read().last().cloned();
        let current = || self.state(&writer, active.as_deref());
        (writer.before_catch_up.clone().unwrap_or_else(current)).encode_to_vec()
    }

    /// The current state of the log, whose last segment is `active`.
    pub(super) fn state(&self, writer: &Writer, active: Option<&Segment>) -> LogState {
        self.state_with(writer, active, &writer.producers, &writer.shares)
    }

    fn state_with(
        &self,
        writer: &Writer,
        active: Option<&Segment>,
        producers: &Producers,
        shares: &Shares,
    ) -> LogState {
        let end = self.log_end_offset();
        let remote_file = self.remote.read().file.position();
        let segments = self.segments.read();
        let closed = segments.iter().rev().skip(1);
        let longer = closed.filter(|s| s.written_end() > s.bytes());
        let segment_lengths = longer.map(|s| SegmentLength {
            segment_base: s.base_offset,
            segment_bytes: s.bytes(),
        });
        let segment_lengths = segment_lengths.collect();
        let aborted_checksums = segments.iter().filter_map(|s| {
            Some(AbortedChecksum {
                segment_base: s.base_offset,
                segment_bytes: s.bytes(),
                checksum: s.txn_index.read().checksum()?,
            })
        });
        let state = LogState::new(
            self.log_start_offset(),
            end,
            active.map_or((end, 0), |s| (s.base_offset, s.bytes())),
            &writer.epochs,
            producers,
            shares,
        );
        LogState {
            segment_lengths,
            aborted_checksums: aborted_checksums.collect(),
            local_start: self.local_start.load(Ordering::Acquire),
            remote_file,
            mirror: writer.mirror.stored(),
            ..state
        }
    }
}

impl FlushTicket {
    /// Syncs the log and returns the state to journal. Opening the log with that state restores
    /// exactly this point.
    ///
    /// # Errors
    /// Returns [`StorageError::Closed`] if the log was deleted in the meantime, or an I/O error.
    pub fn finish(self) -> Result<Vec<u8>, StorageError> {
        let finished = self.sync();
        if finished.is_err()
            && let Some((_, dirty)) = &self.epochs
        {
            dirty.store(true, Ordering::Release);
        }
        finished?;
        Ok(self
            .state
            .map(|state| state.encode_to_vec())
            .unwrap_or_default())
    }

    fn sync(&self) -> Result<(), StorageError> {
        let _guard = self.dir_guard.hold()?;
        for segment in &self.segments {
            self.volume.count_sync(|| segment.sync(self.caching))?;
            let is_active = self
                .active
                .as_ref()
                .is_some_and(|a| Arc::ptr_eq(a, segment));
            if !is_active {
                segment.close_file();
            }
        }
        let _pending = self.volume.checkpoints.begin();
        if let Some((epochs, dirty)) = &self.epochs {
            let write = || {
                epochs.write(&self.dir)?;
                files::write_partition_metadata(&self.dir, self.topic_id)
            };
            // Only external tools read these files, and on a full disk the checkpoint frees the space.
            if self.is_small && !LeaderEpochs::is_written(&self.dir) || write().is_err() {
                dirty.store(true, Ordering::Release);
            }
        }
        if let Some(changes) = &self.remote_changes {
            changes.write(&self.dir_sync)?;
        }
        self.dir_sync.sync()
    }
}
