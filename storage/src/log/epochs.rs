//! The start offset of each leader epoch (KIP-101, KIP-320).

use super::PartitionLog;
use crate::batch::BatchHeader;
use crate::error::StorageError;
use crate::ids::{LeaderEpoch, Offset};
use std::fmt::Write as _;
use std::ops::Range;
use std::path::Path;

const FILE: &str = "leader-epoch-checkpoint";
/// Where the leader epoch lies in a batch. The batch's checksum does not cover it.
pub const EPOCH_FIELD: Range<usize> = 12..16;

/// Compares the leader epochs in batches with those of the log, which the journal protects.
pub struct EpochCheck<'a> {
    log: &'a PartitionLog,
    /// The offsets that are known to have `epoch`.
    offsets: Range<Offset>,
    epoch: LeaderEpoch,
    /// Batches below this offset may come from another cluster, whose epochs can decrease.
    mirrored_end: Offset,
}

impl PartitionLog {
    pub fn epoch_check(&self) -> EpochCheck<'_> {
        EpochCheck {
            log: self,
            offsets: 0..0,
            epoch: 0,
            mirrored_end: 0,
        }
    }
}

impl EpochCheck<'_> {
    /// `header` must belong to a batch with a valid checksum and offset.
    pub fn is_wrong(&mut self, header: &BatchHeader) -> bool {
        let offset = header.last_offset();
        if !self.offsets.contains(&offset) {
            self.look_up(offset);
        }
        let is_exempt = header.is_filler()
            || header.base_offset < self.mirrored_end && header.leader_epoch < self.epoch;
        self.offsets.contains(&offset) && header.leader_epoch != self.epoch && !is_exempt
    }

    /// Gives `batch` and its `header` the right epoch. Returns whether they had another.
    pub(super) fn correct(&mut self, header: &mut BatchHeader, batch: &mut [u8]) -> bool {
        let is_wrong = self.is_wrong(header);
        if is_wrong {
            header.leader_epoch = self.epoch;
            batch[EPOCH_FIELD].copy_from_slice(&self.epoch.to_be_bytes());
        }
        is_wrong
    }

    fn look_up(&mut self, offset: Offset) {
        let end = self.log.log_end_offset();
        let writer = self.log.writer.read();
        let entries = &writer.epochs.entries;
        let after = entries.partition_point(|(_, start)| *start <= offset);
        // A catch-up gets its epochs only at its end.
        if let Some(at) = after
            .checked_sub(1)
            .filter(|_| writer.before_catch_up.is_none())
        {
            let next = entries.get(after).map_or(end, |(_, start)| *start);
            (self.epoch, self.offsets) = (entries[at].0, entries[at].1..next);
            self.mirrored_end = writer.mirror.copied_end;
        }
    }
}

/// Epochs with their start offsets, both ascending.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LeaderEpochs {
    pub entries: Vec<(LeaderEpoch, Offset)>,
}

impl LeaderEpochs {
    /// Records that a batch of `epoch` starts at `offset`. Replaces an epoch that has no records
    /// left because the log start offset reached the end. Returns true if the entries changed.
    pub fn assign(&mut self, epoch: LeaderEpoch, offset: Offset) -> bool {
        if self
            .entries
            .last()
            .is_some_and(|(last, start)| *last < epoch && *start == offset)
        {
            self.entries.pop();
        }
        let new = self.entries.last().is_none_or(|(last, _)| *last < epoch);
        if new {
            self.entries.push((epoch, offset));
        }
        new
    }

    /// Returns the largest epoch not above `requested` and its end offset: the start of the next
    /// epoch, or `end`. As in Kafka's `LeaderEpochFileCache`, an epoch older than all known ones
    /// ends where they start. Returns `None` if `requested` is newer than `current`, the leader's
    /// epoch, which may have no records yet.
    pub fn end_offset(
        &self,
        requested: LeaderEpoch,
        current: LeaderEpoch,
        end: Offset,
    ) -> Option<(LeaderEpoch, Offset)> {
        if requested == current {
            return Some((requested, end));
        }
        if requested > current {
            return None;
        }
        let next = self
            .entries
            .partition_point(|(epoch, _)| *epoch <= requested);
        let epoch = match next.checked_sub(1) {
            Some(known) => self.entries[known].0,
            None => requested,
        };
        let end = self.entries.get(next).map_or(end, |(_, start)| *start);
        Some((epoch, end))
    }

    /// Leader epoch of the record at `offset`.
    pub fn at(&self, offset: Offset) -> Option<LeaderEpoch> {
        let after = self.entries.partition_point(|(_, start)| *start <= offset);
        Some(self.entries.get(after.checked_sub(1)?)?.0)
    }

    /// The first of `offsets` for which both know an epoch, and not the same one.
    pub fn first_difference(&self, other: &LeaderEpochs, offsets: Range<Offset>) -> Option<Offset> {
        let differs = |offset: &Offset| {
            let epochs = self.at(*offset).zip(other.at(*offset));
            offsets.contains(offset) && epochs.is_some_and(|(own, theirs)| own != theirs)
        };
        let starts = self.entries.iter().chain(&other.entries);
        let starts = starts.map(|(_, start)| offsets.start.max(*start));
        starts.filter(differs).min()
    }

    /// Removes the epochs that ended at or before `offset`.
    pub fn trim_front(&mut self, offset: Offset) {
        while self
            .entries
            .get(1)
            .is_some_and(|(_, start)| *start <= offset)
        {
            self.entries.remove(0);
        }
        if let Some(first) = self.entries.first_mut() {
            first.1 = first.1.max(offset);
        }
    }

    /// Writes Kafka's `leader-epoch-checkpoint` for operators and external tools. The broker reads
    /// the epochs from the journal.
    pub fn write(&self, dir: &Path) -> Result<(), StorageError> {
        let mut text = format!("0\n{}\n", self.entries.len());
        for (epoch, start) in &self.entries {
            let _ = writeln!(text, "{epoch} {start}");
        }
        super::files::replace_unsynced(&dir.join(FILE), text.as_bytes())
    }

    /// Whether the file exists in the directory, however stale it is.
    pub fn is_written(dir: &Path) -> bool {
        dir.join(FILE).exists()
    }
}
