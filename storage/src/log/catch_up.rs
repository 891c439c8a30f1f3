//! Copies a log from another replica: first its manifest, then the missing batches.

use super::checkpoint::LogState;
use super::remote::{RemoteChange, RemoteList};
use super::transactions::OpenTransactions;
use super::write_back::write_back_in_background;
use super::{PartitionLog, WriterGuard};
use crate::batch::{BatchHeader, batch_crc, rebuild};
use crate::error::StorageError;
use crate::ids::{LeaderEpoch, Offset};
use prost::Message as _;
use std::borrow::Cow;
use std::sync::atomic::Ordering;

impl PartitionLog {
    /// Encodes the state that another replica needs in addition to the batches. The caller must
    /// exclude appends.
    pub fn manifest(&self) -> Vec<u8> {
        let gone_below = self.gone_below();
        let writer = self.writer.read();
        let remote = self.remote.read().list.clone();
        LogState {
            gone_below,
            local_start: self.local_start.load(Ordering::Acquire),
            remote: (remote != RemoteList::default()).then_some(remote),
            mirror: writer.mirror.stored(),
            ..LogState::new(
                self.log_start_offset(),
                self.log_end_offset(),
                (0, 0),
                &writer.epochs,
                &writer.producers,
                &writer.shares,
            )
        }
        .encode_to_vec()
    }

    /// Compaction may have dropped tombstones and markers below this offset. A replica that holds
    /// older records would not learn from this log that they were deleted.
    pub fn gone_below(&self) -> Offset {
        self.compaction.lock().gone_below
    }

    /// The first offset at which this log is known not to be a prefix of the one that `manifest`
    /// describes: the two records have different leader epochs, or the other log has ended. Offsets
    /// that either log has deleted are not compared.
    ///
    /// # Errors
    /// Returns [`StorageError::Corrupt`] if the manifest cannot be decoded.
    pub fn divergence_from(&self, manifest: &[u8]) -> Result<Option<Offset>, StorageError> {
        let state = LogState::read(manifest, &self.dir)?;
        let writer = self.writer.read();
        let (start, end) = (self.log_start_offset(), self.log_end_offset());
        let shared = start.max(state.start_offset)..end.min(state.end_offset);
        let differing = writer.epochs.first_difference(&state.epochs(), shared);
        Ok(differing.or((end > state.end_offset).then_some(state.end_offset)))
    }

    /// Prepares to copy the batches that `manifest` describes, and returns the missing range
    /// `[first, end)`. The local data is committed and therefore a prefix of the source log. The
    /// records that the source has deleted or left to remote storage are freed first, and are not
    /// copied. If the source starts after the local end, the local log restarts there. If [`PartitionLog::needs_refresh`] is true, refresh the
    /// log first.
    ///
    /// Until [`PartitionLog::end_catch_up`], checkpoints record the log as it was before the
    /// catch-up. The batches of an incomplete copy correspond to no applied index and would
    /// otherwise be applied twice.
    pub fn begin_catch_up(&self, manifest: &[u8]) -> Result<(Offset, Offset), StorageError> {
        let state = LogState::read(manifest, &self.dir)?;
        self.delete_below(state.start_offset)?;
        self.drop_uploaded(state.local_start)?;
        let _guard = self.dir_guard.hold()?;
        self.advance_gone_below(state.gone_below)?;
        let _swap = self.swap_lock.lock();
        let mut writer = self.writer.lock();
        if writer.before_catch_up.is_none() {
            let active = self.segments.read().last().cloned();
            writer.before_catch_up = Some(self.state(&writer, active.as_deref()));
        }
        if self.log_end_offset() < state.start_offset {
            self.restart_at(&mut writer, state.start_offset)?;
        }
        let is_empty = self.local_start_offset() == self.log_end_offset();
        let skips_uploaded = is_empty && self.config.read().copies_from_last_tiered_offset;
        let skipped = state
            .remote
            .filter(|list| skips_uploaded && !list.is_disabled);
        let first = state.local_start.max(skipped.map_or(0, |list| list.end));
        if self.log_end_offset() < first {
            self.restart_local_at(&mut writer, first)?;
        }
        Ok((self.log_end_offset(), state.end_offset))
    }

    /// Handles records below `offset` that the source left to remote storage during a catch-up.
    /// Restarts at `offset` if the log ends before it. Returns the log end offset.
    ///
    /// # Errors
    /// Returns an I/O error, or [`StorageError::DiskFull`], after which the call may be retried.
    pub fn skip_uploaded(&self, offset: Offset) -> Result<Offset, StorageError> {
        let _guard = self.dir_guard.hold()?;
        let _swap = self.swap_lock.lock();
        if offset > self.log_end_offset() {
            self.restart_local_at(&mut self.writer.lock(), offset)?;
        }
        Ok(self.log_end_offset())
    }

    /// Handles records below `offset` that retention deleted on the source during a catch-up.
    /// Deletes them locally too, and restarts at `offset` if the log ends before it. Returns the
    /// log end offset.
    ///
    /// # Errors
    /// Returns an I/O error, or [`StorageError::DiskFull`], after which the call may be retried.
    pub fn skip_deleted(&self, offset: Offset) -> Result<Offset, StorageError> {
        if offset <= self.log_end_offset() {
            self.set_log_start_offset(offset)?;
        } else {
            let _guard = self.dir_guard.hold()?;
            let _swap = self.swap_lock.lock();
            self.restart_at(&mut self.writer.lock(), offset)?;
        }
        Ok(self.log_end_offset())
    }

    /// Whether the source may have dropped tombstones or markers that this log has not seen, for
    /// records that this log still holds. If so, its segments must be refreshed first
    /// ([`PartitionLog::refresh`]).
    ///
    /// # Errors
    /// Returns [`StorageError::Corrupt`] if the manifest cannot be decoded.
    pub fn needs_refresh(&self, manifest: &[u8]) -> Result<bool, StorageError> {
        let state = LogState::read(manifest, &self.dir)?;
        let (start, end) = (self.log_start_offset(), self.log_end_offset());
        Ok(start.max(state.start_offset) < end && end < state.gone_below)
    }

    /// Whether the active segment should be rolled before a catch-up, so that all local data can be
    /// refreshed.
    ///
    /// # Errors
    /// Returns [`StorageError::Corrupt`] if the manifest cannot be decoded.
    pub fn may_need_refresh(&self, manifest: &[u8]) -> Result<bool, StorageError> {
        let state = LogState::read(manifest, &self.dir)?;
        let compacted = self.config.read().compact || state.gone_below > 0;
        Ok(compacted && self.log_start_offset() < self.log_end_offset())
    }

    /// Drops all data and restarts the log at `offset`.
    fn restart_at(&self, writer: &mut WriterGuard<'_>, offset: Offset) -> Result<(), StorageError> {
        writer.on_disk(|| self.mark_start(offset))?;
        if let Some(before) = &mut writer.before_catch_up {
            before.clear_segments();
        }
        self.discard_all(writer, offset)?;
        writer.epochs.entries.clear();
        self.start.store(offset, Ordering::Release);
        Ok(())
    }

    /// Removes all segments, and moves the log end to `offset`.
    pub(super) fn discard_all(
        &self,
        writer: &mut WriterGuard<'_>,
        offset: Offset,
    ) -> Result<(), StorageError> {
        self.dir_sync.mark_dirty();
        writer.on_disk(|| super::compaction::remove_temp_files(&self.dir))?;
        let old = std::mem::take(&mut *self.segments.write());
        for segment in old {
            self.retire_segment(writer, segment)?;
        }
        // Transactions that began earlier are restored from the manifest when the catch-up
        // finishes.
        writer.producers.replace(Default::default());
        writer.open = Default::default();
        self.publish_open(&writer.open);
        self.end.store(offset, Ordering::Release);
        Ok(())
    }

    /// Appends batches copied from another replica. Leading batches that the log already has are
    /// skipped.
    ///
    /// # Errors
    /// Returns [`StorageError::Corrupt`] on a checksum mismatch or an offset gap. The call may be
    /// retried after [`StorageError::DiskFull`].
    pub fn append_copied(&self, bytes: &[u8]) -> Result<(), StorageError> {
        self.append_copy(bytes, None)
    }

    /// Like [`PartitionLog::append_copied`], for a compacted source. `bytes` holds all of its
    /// batches up to the offset `until`, and `gone_below` is its [`PartitionLog::gone_below`].
    /// Offset gaps are filled with empty batches, so that the log stays contiguous until it is
    /// compacted locally.
    ///
    /// # Errors
    /// See [`PartitionLog::append_copied`].
    pub fn append_copied_sparse(
        &self,
        bytes: &[u8],
        until: Offset,
        gone_below: Offset,
    ) -> Result<(), StorageError> {
        // Replicas that copy from this log will miss those tombstones too.
        {
            let _guard = self.dir_guard.hold()?;
            self.advance_gone_below(gone_below)?;
        }
        self.append_copy(bytes, Some(until))
    }

    /// Lets the copies use nearly all of the volume for a moment, at the cost of the latency of commits. A
    /// voter calls it before each write, because its broker leads little until it has caught up.
    pub fn prioritize_copies(&self) {
        self.volume.record_copy();
    }

    fn append_copy(&self, bytes: &[u8], sparse_until: Option<Offset>) -> Result<(), StorageError> {
        self.check_open()?;
        let mut rest = bytes;
        let mut batches: Vec<(BatchHeader, Cow<'_, [u8]>)> = Vec::new();
        let mut next = self.log_end_offset();
        let mut epoch = 0;
        while !rest.is_empty() {
            let header = BatchHeader::parse(rest)?;
            let size = header.size_in_bytes();
            let Some((batch, tail)) = rest.split_at_checked(size) else {
                return Err(StorageError::corrupt(
                    &self.dir,
                    "a copied batch is truncated",
                ));
            };
            if batch_crc(batch) != header.crc {
                return Err(StorageError::corrupt(
                    &self.dir,
                    format!(
                        "checksum mismatch in the copied batch at offset {}",
                        header.base_offset
                    ),
                ));
            }
            rest = tail;
            // The source's filler batches may extend beyond the requested range.
            let filler = sparse_until.is_some() && header.is_filler();
            if header.last_offset() < next || filler {
                continue;
            }
            if sparse_until.is_some() && header.base_offset > next {
                fill(next, header.base_offset, header.leader_epoch, &mut batches)?;
                next = header.base_offset;
            }
            // An empty log starts at its first batch, even if that is below the log start offset.
            let is_first = batches.is_empty() && self.segments.read().is_empty();
            if header.base_offset != next && !is_first {
                return Err(StorageError::corrupt(
                    &self.dir,
                    format!(
                        "a copied batch starts at offset {}, expected {next}",
                        header.base_offset
                    ),
                ));
            }
            next = header.last_offset() + 1;
            epoch = header.leader_epoch;
            batches.push((header, Cow::Borrowed(batch)));
        }
        if let Some(until) = sparse_until.filter(|until| *until > next) {
            fill(next, until, epoch, &mut batches)?;
        }
        if let Some((first, _)) = batches.first()
            && self.segments.read().is_empty()
        {
            self.end.store(first.base_offset, Ordering::Release);
        }
        let pending = self.track_write();
        self.prepare_copy(bytes.len())?;
        self.append_with_offsets(&batches)?;
        drop(pending);
        let active = self.segments.read().last().cloned();
        let due = active.and_then(|s| s.due_write_back(self.volume, bytes.len() as u64));
        if let Some((file, dirty)) = due {
            write_back_in_background(self.volume, &file, dirty);
        }
        Ok(())
    }

    /// Adopts the manifest's producer and epoch state once all batches are copied.
    ///
    /// # Errors
    /// Returns [`StorageError::Corrupt`] if the log end offset differs from the manifest's.
    pub fn finish_catch_up(&self, manifest: &[u8]) -> Result<(), StorageError> {
        let state = LogState::read(manifest, &self.dir)?;
        let shares = state.shares(&self.dir)?;
        {
            let mut writer = self.writer.lock();
            let end = self.log_end_offset();
            if end != state.end_offset {
                return Err(StorageError::corrupt(
                    &self.dir,
                    format!(
                        "catch-up ended at offset {end}, expected {}",
                        state.end_offset
                    ),
                ));
            }
            writer.producers.replace(state.producers());
            writer.open = OpenTransactions::of(&writer.producers);
            let markers_end = super::transactions::markers_end(&writer.producers);
            self.markers_end.store(markers_end, Ordering::Release);
            self.publish_open(&writer.open);
            writer.epochs = state.epochs();
            // The log may start after the manifest's start: see `skip_deleted`.
            writer.epochs.trim_front(self.log_start_offset());
            writer.shares = shares;
            writer.mirror = state.mirror.unwrap_or_default();
            let list = state.remote.clone().unwrap_or_default();
            let mut remote = self.remote.write();
            if remote.list != list {
                remote.record(&RemoteChange::Restored(list));
            }
            writer.epochs_dirty.store(true, Ordering::Release);
        }
        self.set_log_start_offset(state.start_offset)
    }

    /// Resumes checkpointing the current state, now that the applied index of the copy is known.
    pub fn end_catch_up(&self) {
        self.writer.lock().before_catch_up = None;
    }
}

/// Adds empty batches for the offsets `[from, until)`.
fn fill(
    from: Offset,
    until: Offset,
    epoch: LeaderEpoch,
    batches: &mut Vec<(BatchHeader, Cow<'_, [u8]>)>,
) -> Result<(), StorageError> {
    /// A batch's last offset delta is limited to 31 bits.
    const OFFSETS_MAX: i64 = 1 << 30;
    let mut next = from;
    while next < until {
        let end = until.min(next + OFFSETS_MAX);
        let filler = rebuild::filler(next, end - 1, epoch);
        batches.push((BatchHeader::parse(&filler)?, Cow::Owned(filler)));
        next = end;
    }
    Ok(())
}
