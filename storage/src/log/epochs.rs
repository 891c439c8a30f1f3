//! The start offset of each leader epoch (KIP-101, KIP-320).

use crate::error::StorageError;
use crate::ids::{LeaderEpoch, Offset};
use std::fmt::Write as _;
use std::ops::Range;
use std::path::Path;

const FILE: &str = "leader-epoch-checkpoint";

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
