//! Applies committed batches.

use super::mirror::LogMode;
use super::producers::{BatchOrigin, ProducerCheck, ProducerRejection, ProducerState};
use super::segment::Segment;
use super::transactions::{TxnStep, track_batch};
use super::write_back::queue_write_back;
use super::{PartitionLog, Writer, WriterGuard};
use crate::batch::{BatchHeader, EndTxnMarker, HEADER_BYTES};
use crate::error::StorageError;
use crate::ids::{LeaderEpoch, Offset, ProducerId};
use crate::volume::PendingOperation;
use bytes::Bytes;
use std::borrow::Cow;
use std::io::IoSlice;
use std::sync::atomic::Ordering;

/// A committed batch, as the producer sent it.
#[derive(Debug, Clone)]
pub struct AppendBatch {
    pub bytes: Bytes,
    /// Index and term of the Raft entry.
    pub index: u64,
    pub leader_epoch: LeaderEpoch,
    pub origin: BatchOrigin,
}

/// The outcome of applying a batch. It is the same on every replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AppendOutcome {
    Appended {
        base_offset: Offset,
        last_offset: Offset,
    },
    /// The producer resent a batch. Holds the offsets of the original.
    Duplicate {
        base_offset: Offset,
        last_offset: Offset,
    },
    Rejected(ProducerRejection),
    /// A fenced batch was applied at a different offset or leader epoch than it was built for.
    Fenced,
}

/// A batch to be written: its header with the offset and epoch set, and its remaining bytes.
pub(super) struct Accepted<'a> {
    /// Index of the Raft entry, or 0 if the batch was copied from another replica.
    pub index: u64,
    pub header: BatchHeader,
    pub patched: [u8; HEADER_BYTES],
    pub rest: &'a [u8],
    step: TxnStep,
}

impl Accepted<'_> {
    pub fn slices(&self) -> [IoSlice<'_>; 2] {
        [IoSlice::new(&self.patched), IoSlice::new(self.rest)]
    }
}

impl PartitionLog {
    /// Applies batches in order: validates producer state, assigns offsets, writes the batches and
    /// makes them readable. The result depends only on the arguments and on previously applied
    /// batches. If the disk fills up midway, outcomes are returned only for the applied prefix, and
    /// the rest may be passed again.
    ///
    /// # Errors
    /// After [`StorageError::DiskFull`] nothing was applied and the call may be retried. Any other
    /// error is fatal for this replica.
    pub fn append(&self, batches: &[AppendBatch]) -> Result<Vec<AppendOutcome>, StorageError> {
        let _guard = self.dir_guard.hold()?;
        let mut writer = self.writer.lock();
        let mut undo = Vec::new();
        let mut outcomes = Vec::with_capacity(batches.len());
        let mut accepted = Vec::with_capacity(batches.len());
        // For each entry of `accepted`, its index in `batches`.
        let mut positions = Vec::with_capacity(batches.len());
        let mut next_offset = self.log_end_offset();
        let headers = batches.iter().map(|b| {
            let header = BatchHeader::parse(&b.bytes)?;
            Ok((header, marker_of(&header, &b.bytes)?))
        });
        let headers = headers.collect::<Result<Vec<_>, StorageError>>()?;
        for (position, (batch, (header, marker))) in batches.iter().zip(headers).enumerate() {
            let is_next = header.base_offset == next_offset;
            let misplaced = match batch.origin {
                BatchOrigin::Fenced => !is_next || header.leader_epoch != batch.leader_epoch,
                BatchOrigin::Mirrored => !is_next || header.leader_epoch >= batch.leader_epoch,
                _ => false,
            };
            let check = writer.producers.check(&header, batch.origin, marker);
            if let Some(refusal) = writer.refusal_by_mode(&header, batch.origin, check, next_offset)
            {
                outcomes.push(refusal);
                continue;
            }
            let leader_epoch = match batch.origin {
                BatchOrigin::Mirrored => header.leader_epoch,
                _ => batch.leader_epoch,
            };
            let outcome = match check {
                _ if misplaced => AppendOutcome::Fenced,
                ProducerCheck::Append => {
                    if header.is_idempotent() {
                        let before = writer.producers.get(header.producer_id).cloned();
                        undo.push((position, header.producer_id, before));
                    }
                    let mut placed = assign_offset(
                        &header,
                        &batch.bytes,
                        batch.index,
                        next_offset,
                        leader_epoch,
                    );
                    placed.step = track_batch(&mut writer.producers, &placed.header, marker);
                    let base_offset = next_offset;
                    next_offset = placed.header.last_offset() + 1;
                    accepted.push(placed);
                    positions.push(position);
                    AppendOutcome::Appended {
                        base_offset,
                        last_offset: next_offset - 1,
                    }
                }
                ProducerCheck::Duplicate(first) => AppendOutcome::Duplicate {
                    base_offset: first.base_offset,
                    last_offset: first.last_offset,
                },
                ProducerCheck::DuplicateMarker(offset) => AppendOutcome::Duplicate {
                    base_offset: offset,
                    last_offset: offset,
                },
                ProducerCheck::Reject(rejection) => AppendOutcome::Rejected(rejection),
            };
            outcomes.push(outcome);
        }
        match self.write_accepted(&mut writer, &accepted) {
            Ok(()) => {
                let last = batches.last().map_or(0, |batch| batch.index);
                writer.speculative.note_applied(last);
                Ok(outcomes)
            }
            // Batches written to an earlier segment are already visible and count as applied.
            Err((written, error)) => {
                let applied = positions[written];
                revert_producers(&mut writer, undo, applied);
                outcomes.truncate(applied);
                let last = batches[..applied].last().map_or(0, |batch| batch.index);
                writer.speculative.note_applied(last);
                match error {
                    StorageError::DiskFull { .. } if written > 0 => Ok(outcomes),
                    error => Err(error),
                }
            }
        }
    }

    /// Counts as a disk operation that acknowledgements wait for, until the result is dropped.
    pub fn track_write(&self) -> PendingOperation<'static> {
        self.volume.commits.begin()
    }

    /// Whether a client's batch would be appended if it were applied now. Returns `None` while a
    /// write is in progress.
    pub fn would_append(&self, header: &BatchHeader) -> Option<bool> {
        let writer = self.writer.try_lock()?;
        let check = writer.producers.check(header, BatchOrigin::Client, None);
        Some(check == ProducerCheck::Append && writer.mirror.mode() == LogMode::Writable)
    }

    /// Writes batches segment by segment. An error includes the number of batches that are already
    /// readable.
    fn write_accepted(
        &self,
        writer: &mut WriterGuard<'_>,
        accepted: &[Accepted<'_>],
    ) -> Result<(), (usize, StorageError)> {
        let (interval, segment_ms) = {
            let config = self.config.read();
            (config.index_interval_bytes, config.segment_ms)
        };
        let caching = self.caching();
        let mut done = 0;
        while done < accepted.len() {
            let segment = writer.on_disk(|| self.segment_for(&accepted[done].header));
            let in_place = writer
                .speculative
                .count_in_place(&segment, &accepted[done..]);
            let (start, mut written_bytes) = (segment.bytes(), 0);
            let count = if in_place > 0 {
                in_place
            } else {
                let next = &accepted[done..];
                let next = &next[..writer.speculative.count_before(next).max(1)];
                let free_bytes = segment.capacity() - segment.bytes();
                let (mut bytes, mut first_ms) = (0, segment.first_timestamp());
                let run = next.iter().take_while(|a| {
                    let position = segment.bytes() + bytes;
                    bytes += a.header.size_in_bytes() as u64;
                    first_ms = first_ms.or(Some(a.header.max_timestamp).filter(|ms| *ms >= 0));
                    bytes <= free_bytes
                        && fits_offsets(&segment, position, &a.header)
                        && super::roll::fits_span(first_ms, &a.header, segment_ms)
                });
                // The segment was chosen for the first batch.
                let run = &next[..run.count().max(1)];
                let bytes = run.iter().map(|a| a.header.size_in_bytes() as u64).sum();
                if !writer.speculative.can_append(&segment, bytes) {
                    writer.on_disk(|| self.roll(accepted[done].header.size_in_bytes() as u64));
                    continue;
                }
                let slices: Vec<IoSlice<'_>> = run.iter().flat_map(Accepted::slices).collect();
                writer
                    .on_disk(|| segment.write(&slices))
                    .map_err(|e| (done, e))?;
                self.volume.count_written(bytes);
                written_bytes = bytes;
                run.len()
            };
            let run = &accepted[done..done + count];
            self.recording(
                caching,
                run.last().map_or(0, |a| a.header.last_offset() + 1),
            );
            self.recent.record_applied(run);
            for batch in run {
                assert_eq!(
                    batch.header.base_offset,
                    self.log_end_offset(),
                    "each batch begins at the end of the log"
                );
                // A checkpoint may be writing the index.
                writer.on_disk(|| segment.publish(&batch.header, interval));
                let (epoch, base_offset) = (batch.header.leader_epoch, batch.header.base_offset);
                if writer.epochs.assign(epoch, base_offset) {
                    writer.epochs_dirty.store(true, Ordering::Release);
                }
                self.publish_batch(writer, &segment, &batch.header, batch.step);
            }
            self.volume.count_appended(segment.bytes() - start);
            // A copy from another replica does its own writeback, without the writer's lock.
            if writer.before_catch_up.is_none()
                && let Some((file, dirty)) = segment.due_write_back(self.volume, written_bytes)
            {
                queue_write_back(self.volume, &file, dirty);
            }
            done += count;
        }
        Ok(())
    }

    /// Advances the log end offset. A new transaction pins the last stable offset before the end
    /// moves past it. An aborted transaction is indexed before the last stable offset advances.
    fn publish_batch(
        &self,
        writer: &mut Writer,
        segment: &Segment,
        header: &BatchHeader,
        step: TxnStep,
    ) {
        let end = header.last_offset() + 1;
        if writer.mirror.mode() == LogMode::Mirror && !header.is_filler() {
            writer.mirror.copied_end = end;
        }
        if header.is_control() {
            self.markers_end.store(end, Ordering::Release);
        }
        if step == TxnStep::Nothing {
            self.end.store(end, Ordering::Release);
            return;
        }
        if let Some(aborted) = writer.open.step(header, step) {
            self.index_aborted(segment, aborted);
        }
        if step == TxnStep::Begins {
            self.publish_open(&writer.open);
            self.end.store(end, Ordering::Release);
        } else {
            self.end.store(end, Ordering::Release);
            self.publish_open(&writer.open);
        }
    }

    /// Writes batches from another replica that already carry offsets and epochs. Batches written
    /// before an error are readable.
    pub(super) fn append_with_offsets(
        &self,
        batches: &[(BatchHeader, Cow<'_, [u8]>)],
    ) -> Result<(), StorageError> {
        let _guard = self.dir_guard.hold()?;
        let mut writer = self.writer.lock();
        let mut undo = Vec::new();
        let mut accepted = Vec::with_capacity(batches.len());
        let markers = batches
            .iter()
            .map(|(header, bytes)| marker_of(header, bytes));
        let markers = markers.collect::<Result<Vec<_>, _>>()?;
        for (position, ((header, bytes), marker)) in batches.iter().zip(markers).enumerate() {
            let mut patched = [0; HEADER_BYTES];
            patched.copy_from_slice(&bytes[..HEADER_BYTES]);
            if header.is_idempotent() {
                let before = writer.producers.get(header.producer_id).cloned();
                undo.push((position, header.producer_id, before));
            }
            accepted.push(Accepted {
                index: 0,
                header: *header,
                patched,
                rest: &bytes[HEADER_BYTES..],
                step: track_batch(&mut writer.producers, header, marker),
            });
        }
        self.write_accepted(&mut writer, &accepted)
            .map_err(|(written, error)| {
                revert_producers(&mut writer, undo, written);
                error
            })
    }
}

/// Sets the batch's base offset and leader epoch, which the checksum does not cover.
pub(super) fn assign_offset<'a>(
    header: &BatchHeader,
    bytes: &'a Bytes,
    index: u64,
    base_offset: Offset,
    leader_epoch: LeaderEpoch,
) -> Accepted<'a> {
    let mut patched = [0; HEADER_BYTES];
    patched.copy_from_slice(&bytes[..HEADER_BYTES]);
    patched[0..8].copy_from_slice(&base_offset.to_be_bytes());
    patched[12..16].copy_from_slice(&leader_epoch.to_be_bytes());
    Accepted {
        index,
        header: BatchHeader {
            base_offset,
            leader_epoch,
            ..*header
        },
        patched,
        rest: &bytes[HEADER_BYTES..],
        step: TxnStep::Nothing,
    }
}

/// The transaction marker of a control batch, or `None` for a data batch.
fn marker_of(header: &BatchHeader, bytes: &[u8]) -> Result<Option<EndTxnMarker>, StorageError> {
    if header.is_control() {
        Ok(EndTxnMarker::parse(bytes)?)
    } else {
        Ok(None)
    }
}

/// Whether the batch can be indexed: an index entry has 31 bits each for the relative offset and
/// the position.
pub(super) fn fits_offsets(segment: &Segment, position: u64, header: &BatchHeader) -> bool {
    header.last_offset() - segment.base_offset <= i64::from(i32::MAX) && position <= i32::MAX as u64
}

/// Reverts the producer state changes of the batches from index `from` on.
fn revert_producers(
    writer: &mut Writer,
    undo: Vec<(usize, ProducerId, Option<ProducerState>)>,
    from: usize,
) {
    let undone = undo.into_iter().rev();
    for (_, id, state) in undone.take_while(|(position, ..)| *position >= from) {
        writer.producers.restore(id, state);
    }
}
