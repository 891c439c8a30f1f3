//! Batches of entries that are not committed yet, written where they will belong, so that the
//! journal need not hold them as well.
//!
//! Where a batch will belong is a guess: behind the end of the log and all that is to be applied
//! before it. When its turn comes and the guess was right, there is nothing left to write.
//! Otherwise, as a batch before it was a repetition or was truncated, the segment ends there and
//! the batch goes to a new one: the journal may refer to what lies behind the published end, so
//! nothing is ever written over it. Once a checkpoint stands for the entries
//! ([`PartitionLog::settle`]) it is cut off ([`PartitionLog::tidy`]).

use super::append::{Accepted, fits_offsets, place};
use super::files::DirSync;
use super::presence::Presence;
use super::segment::Segment;
use super::write::Caching;
use super::{PartitionLog, Writer};
use crate::batch::BatchHeader;
use crate::blocks::SharedFile;
use crate::error::StorageError;
use crate::ids::{LeaderEpoch, Offset};
use crate::journal::Elsewhere;
use bytes::Bytes;
use std::collections::VecDeque;
use std::fs::File;
use std::io::IoSlice;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Batches that go the other way after a wrong guess: what made it wrong may happen again soon.
const PAUSE: u32 = 1000;
/// Pause while no more files can be opened.
const FILES_RETRY: Duration = Duration::from_millis(100);

/// What a batch that is not applied yet will add to the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pending {
    /// Index of its Raft entry.
    pub index: u64,
    pub bytes: u64,
    pub offsets: i64,
}

impl Pending {
    /// `None` when `batch` has no header that can be read.
    pub fn of(index: u64, batch: &[u8]) -> Option<Pending> {
        let header = BatchHeader::parse(batch).ok()?;
        Some(Pending {
            index,
            bytes: header.size_in_bytes() as u64,
            offsets: i64::from(header.last_offset_delta) + 1,
        })
    }
}

/// A batch of a new entry.
#[derive(Debug, Clone)]
pub struct AheadBatch {
    pub index: u64,
    pub leader_epoch: LeaderEpoch,
    pub bytes: Bytes,
    /// Whether it is to be written: otherwise room is left for it.
    pub write: bool,
}

/// Where batches were written, and are not durable yet.
pub struct WrittenAhead {
    pub file: Arc<dyn Elsewhere>,
    segment: Arc<Segment>,
    /// Of each new batch that was written, its position in the segment.
    pub positions: Vec<Option<u64>>,
}

impl WrittenAhead {
    pub fn path(&self) -> &Path {
        self.segment.path()
    }
}

/// A batch that was written and is not applied.
struct Placed {
    index: u64,
    leader_epoch: LeaderEpoch,
    segment: Arc<Segment>,
    position: u64,
    base_offset: Offset,
}

/// A batch that is about to be written, and where.
struct Planned<'a> {
    position: u64,
    batch: Accepted<'a>,
}

/// What was written ahead.
#[derive(Default)]
pub struct Ahead {
    /// In the order of the entries.
    placed: VecDeque<Placed>,
    /// Index of the last entry whose batch was given to the log.
    applied: u64,
    /// Batches that are not written ahead.
    pause: u32,
    /// Segments that are no part of the log any more, and which the journal may refer to.
    pub given_up: Vec<Arc<Segment>>,
}

impl Ahead {
    pub fn note_applied(&mut self, index: u64) {
        self.applied = self.applied.max(index);
    }

    /// A guess was wrong.
    fn miss(&mut self, placed: &Placed) {
        placed.segment.spoil();
        self.pause = PAUSE;
    }

    /// How many of `next` lie at the end of `segment` already.
    pub fn count_there(&mut self, segment: &Arc<Segment>, next: &[Accepted<'_>]) -> usize {
        let mut position = segment.bytes();
        let mut count = 0;
        for batch in next {
            // Of entries that added nothing.
            while let Some(over) = self.placed.pop_front_if(|p| p.index < batch.index) {
                self.miss(&over);
            }
            let Some(placed) = self.placed.pop_front_if(|p| p.index == batch.index) else {
                break;
            };
            let is_there = Arc::ptr_eq(&placed.segment, segment)
                && placed.position == position
                && placed.base_offset == batch.header.base_offset
                && placed.leader_epoch == batch.header.leader_epoch;
            if !is_there {
                self.miss(&placed);
                break;
            }
            position += batch.header.size_in_bytes() as u64;
            count += 1;
        }
        count
    }

    /// How many of `next` are to be written before the first that was written ahead.
    pub fn count_before(&self, next: &[Accepted<'_>]) -> usize {
        let first = self.placed.front().map_or(u64::MAX, |p| p.index);
        next.iter().take_while(|b| b.index < first).count()
    }

    /// Whether `bytes` at the end of `segment` go over nothing that the journal may refer to.
    pub fn leaves_room(&self, segment: &Arc<Segment>, bytes: u64) -> bool {
        let from = segment.bytes();
        if segment.written_end() <= from {
            return true;
        }
        let next = self.placed.front();
        let next = next.filter(|p| Arc::ptr_eq(&p.segment, segment) && !segment.is_spoilt());
        next.is_some_and(|p| from + bytes <= p.position)
    }

    /// Entries after this index are gone, or replaced by a copy of the log.
    pub fn truncate(&mut self, after: Option<u64>) {
        let is_gone = |p: &mut Placed| after.is_none_or(|after| p.index > after);
        while let Some(gone) = self.placed.pop_back_if(is_gone) {
            gone.segment.spoil();
        }
    }
}

impl PartitionLog {
    /// Writes `new` batches behind the end of the log, where they will belong once those of
    /// `pending` entries and they themselves are applied. Nothing of it can be read before.
    /// `None` when that is not to be had now: they are written when they are applied.
    pub fn write_ahead(&self, pending: &[Pending], new: &[AheadBatch]) -> Option<WrittenAhead> {
        let _there = self.presence.hold().ok()?;
        let (segment, planned) = self.plan_ahead(pending, new)?;
        let written = segment.file().and_then(|file| {
            // One write for what follows each other without a gap.
            let mut rest = &planned[..];
            while let Some(first) = rest.first() {
                let mut end = first.position;
                let follows = |next: &&Planned<'_>| {
                    let follows = next.position == end;
                    end += next.batch.header.size_in_bytes() as u64;
                    follows
                };
                let count = rest.iter().take_while(follows).count();
                let (run, others) = rest.split_at(count);
                let slices: Vec<IoSlice<'_>> = run.iter().flat_map(|p| p.batch.slices()).collect();
                segment.write_at(&slices, first.position)?;
                rest = others;
            }
            Ok(file)
        });
        let file = match written {
            Ok(file) => file,
            Err(error) => {
                tracing::debug!("not written ahead: {error}");
                let before = planned.first().map(|first| first.batch.index - 1);
                self.writer.lock().ahead.truncate(before);
                return None;
            }
        };
        let mut positions = planned
            .iter()
            .map(|p| (p.position, p.batch.index))
            .peekable();
        let position_of = |batch: &AheadBatch| {
            let found = positions.next_if(|(_, index)| *index == batch.index);
            found.map(|(position, _)| position)
        };
        Some(WrittenAhead {
            positions: new.iter().map(position_of).collect(),
            file: Arc::new(SegmentFile {
                file,
                segment: segment.clone(),
                presence: self.presence.clone(),
                dir_sync: self.dir_sync.clone(),
                caching: self.caching(),
            }),
            segment,
        })
    }

    /// Decides where batches go, and keeps everything else away from there.
    fn plan_ahead<'a>(
        &self,
        pending: &[Pending],
        new: &'a [AheadBatch],
    ) -> Option<(Arc<Segment>, Vec<Planned<'a>>)> {
        let segment_bytes = {
            let config = self.config.read();
            // Compaction replaces segments.
            (!config.compact).then_some(config.segment_bytes)?
        };
        let mut writer = self.writer.lock();
        if writer.ahead.pause > 0 {
            let batches = u32::try_from(new.len()).unwrap_or(u32::MAX);
            writer.ahead.pause = writer.ahead.pause.saturating_sub(batches);
            return None;
        }
        let segment = self.segments.read().last().cloned()?;
        // One without a file may be replaced by another of the same name.
        if writer.before_copy.is_some() || !segment.is_on_disk() || segment.is_spoilt() {
            return None;
        }
        let applied = writer.ahead.applied;
        let pending = pending.iter().filter(|p| p.index > applied);
        let (mut position, mut offset) = (segment.bytes(), self.log_end_offset());
        for batch in pending {
            position += batch.bytes;
            offset += batch.offsets;
        }
        if position < segment.written_end() {
            // Something before was a repetition.
            segment.spoil();
            return None;
        }
        let end_max = segment.capacity().min(segment_bytes);
        let mut planned = Vec::with_capacity(new.len());
        for batch in new {
            let header = BatchHeader::parse(&batch.bytes).ok()?;
            let accepted = place(
                &header,
                &batch.bytes,
                batch.index,
                offset,
                batch.leader_epoch,
            );
            let at = position;
            position += header.size_in_bytes() as u64;
            offset = accepted.header.last_offset() + 1;
            if position > end_max || !fits_offsets(&segment, at, &accepted.header) {
                break;
            }
            if batch.write {
                planned.push(Planned {
                    position: at,
                    batch: accepted,
                });
            }
        }
        let last = planned.last()?;
        let end = last.position + last.batch.header.size_in_bytes() as u64;
        segment.write_behind_end(end, last.batch.index);
        let placed = planned.iter().map(|Planned { position, batch }| Placed {
            index: batch.index,
            leader_epoch: batch.header.leader_epoch,
            segment: segment.clone(),
            position: *position,
            base_offset: batch.header.base_offset,
        });
        writer.ahead.placed.extend(placed);
        Some((segment, planned))
    }

    /// What becomes of the pages that are written.
    pub(super) fn caching(&self) -> Caching {
        // Every replica reads its own log to compact it.
        if self.is_read() || self.config.read().compact {
            Caching::Keep
        } else {
            Caching::Drop
        }
    }

    /// The same for a sync of all that is published, of which readers have to know.
    pub(super) fn caching_of_all(&self) -> Caching {
        let caching = self.caching();
        if caching == Caching::Drop {
            self.dropped_below
                .fetch_max(self.log_end_offset(), Ordering::Relaxed);
        }
        caching
    }

    /// Entries with a greater index are truncated: others come in their place.
    pub fn truncate_ahead(&self, after: Option<u64>) {
        self.writer.lock().ahead.truncate(after);
    }

    /// A checkpoint is durable that stands for the entries up to `applied`: the journal refers to
    /// none of them any more.
    pub fn settle(&self, applied: u64) {
        self.settled.fetch_max(applied + 1, Ordering::AcqRel);
    }

    /// Whether the journal does not refer to `segment`.
    pub(super) fn is_settled(&self, segment: &Segment) -> bool {
        segment.referred_until() <= self.settled.load(Ordering::Acquire)
    }

    /// Whether a closed segment may get another file: neither the journal nor a checkpoint tells
    /// where something is in it.
    pub(super) fn may_be_replaced(&self, segment: &Segment) -> bool {
        self.is_settled(segment) && !segment.is_spoilt()
    }

    /// Whether the journal may refer to anything here.
    pub fn is_referred_to(&self) -> bool {
        let writer = self.writer.lock();
        let segments = self.segments.read();
        let mut all = segments.iter().chain(&writer.ahead.given_up);
        all.any(|segment| !self.is_settled(segment))
    }

    /// Whether segments that were given up could be removed after a checkpoint that covers the
    /// entries up to `applied`.
    pub fn wants_tidying(&self, applied: u64) -> bool {
        let writer = self.writer.lock();
        let mut given_up = writer.ahead.given_up.iter();
        given_up.any(|segment| segment.referred_until() <= applied.saturating_add(1))
    }

    /// Removes what was given up while the journal referred to it, and cuts closed segments to what
    /// was published.
    ///
    /// # Errors
    /// I/O errors, after which it is tried again the next time.
    pub fn tidy(&self) -> Result<(), StorageError> {
        if self.settled.load(Ordering::Acquire) == 0 {
            return Ok(());
        }
        let _there = self.presence.hold()?;
        let (to_cut, given_up) = {
            let mut writer = self.writer.lock();
            let segments = self.segments.read();
            let closed = segments.iter().rev().skip(1);
            let to_cut = closed.filter(|s| s.written_end() > s.bytes() && self.is_settled(s));
            let given_up = &mut writer.ahead.given_up;
            let given_up = given_up.extract_if(.., |segment| self.is_settled(segment));
            (
                to_cut.cloned().collect::<Vec<_>>(),
                given_up.collect::<Vec<_>>(),
            )
        };
        for segment in to_cut {
            segment.cut()?;
            segment.close_file();
        }
        given_up.into_iter().try_for_each(remove)
    }

    /// Removes the files of a segment that is no part of the log any more, at once or when the
    /// journal allows it.
    pub(super) fn give_up(
        &self,
        writer: &mut Writer,
        segment: Arc<Segment>,
    ) -> Result<(), StorageError> {
        if self.is_settled(&segment) {
            return remove(segment);
        }
        writer.ahead.given_up.push(segment);
        Ok(())
    }
}

/// Removes a segment's files. Their blocks are given back when the last handle is closed, which may
/// take a second where the file system tells the disk of them (`discard`): for a large segment that
/// is left to a thread of its own.
fn remove(segment: Arc<Segment>) -> Result<(), StorageError> {
    const LARGE_BYTES: u64 = 16 << 20;
    let is_large = segment.bytes() >= LARGE_BYTES;
    let indexes = ["index", "timeindex", "txnindex"].iter();
    let indexes = indexes.filter(|_| is_large);
    let indexes = indexes.map(|suffix| File::open(segment.path().with_extension(suffix)));
    let indexes: Vec<File> = indexes.filter_map(Result::ok).collect();
    let removed = segment.remove();
    removed.map_err(|e| StorageError::io(segment.path(), e))?;
    if is_large {
        let thread = std::thread::Builder::new().name("segment-end".to_owned());
        // Without a thread they are closed here.
        let _ = thread.spawn(move || drop((segment, indexes)));
    }
    Ok(())
}

/// The file of a segment, as the journal sees it.
struct SegmentFile {
    file: Arc<SharedFile>,
    segment: Arc<Segment>,
    presence: Arc<Presence>,
    dir_sync: Arc<DirSync>,
    caching: Caching,
}

impl Elsewhere for SegmentFile {
    fn id(&self) -> usize {
        Arc::as_ptr(&self.segment) as usize
    }

    fn sync(&self, range: Range<u64>) -> Result<(), StorageError> {
        self.segment.sync_ahead(&self.file, range, self.caching)?;
        loop {
            match self.presence.hold().and_then(|_there| self.dir_sync.sync()) {
                // Deleted: nobody wants to find it.
                Err(StorageError::Closed { .. }) => return Ok(()),
                // The folder is one more file to open.
                Err(StorageError::DiskFull { .. }) => std::thread::sleep(FILES_RETRY),
                synced => return synced,
            }
        }
    }
}
