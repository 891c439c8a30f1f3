//! Finds a broker's files by their kind, and the bytes in them that are in use.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Buf;
use serde::Serialize;
use tidelog_faulty_disk::BLOCK_BYTES;

const BLOCK: usize = BLOCK_BYTES as usize;
/// The first bytes of a record batch, up to its last offset delta.
const BATCH_PREFIX_BYTES: usize = 27;
/// A crash may tear the journal's last batch, after which the one before it is the last.
const JOURNAL_BATCHES_SPARED: usize = 2;

/// What a file is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Kind {
    Segment,
    OffsetIndex,
    TimeIndex,
    TransactionIndex,
    Journal,
    State,
    /// Any other file in a partition's directory.
    PartitionFile,
    /// Any other file of the broker, such as `broker.json`.
    BrokerFile,
}

impl Kind {
    /// The kinds that may be damaged on every broker, and that scrubbing must repair.
    pub const OF_LOGS: [Self; 4] = [
        Self::Segment,
        Self::OffsetIndex,
        Self::TimeIndex,
        Self::TransactionIndex,
    ];
    /// The kinds that may be damaged on only a minority.
    pub const OF_BROKERS: [Self; 4] = [
        Self::Journal,
        Self::State,
        Self::PartitionFile,
        Self::BrokerFile,
    ];

    /// `path` is relative to `data.dir` or `journal.dir`. Files that were set aside have no kind.
    pub(super) fn of(path: &Path) -> Option<Self> {
        let extension = path.extension().and_then(|text| text.to_str());
        let folder = path.parent()?.iter().next().and_then(|text| text.to_str());
        Some(match (folder, extension.unwrap_or_default()) {
            (Some("partitions"), "log") => Self::Segment,
            (Some("partitions"), "index") => Self::OffsetIndex,
            (Some("partitions"), "timeindex") => Self::TimeIndex,
            (Some("partitions"), "txnindex") => Self::TransactionIndex,
            (Some("partitions"), _) => Self::PartitionFile,
            (Some("journal"), "journal") => Self::Journal,
            (Some("checkpoints"), "state") => Self::State,
            (None, extension) if extension != "pid" => Self::BrokerFile,
            _ => return None,
        })
    }
}

/// The regular files below `root` that are not empty, relative to it and sorted.
pub(super) fn list(root: &Path) -> Vec<PathBuf> {
    let (mut found, mut pending) = (Vec::new(), vec![PathBuf::new()]);
    while let Some(dir) = pending.pop() {
        for entry in fs::read_dir(root.join(&dir))
            .into_iter()
            .flatten()
            .flatten()
        {
            match entry.metadata() {
                Ok(status) if status.is_dir() => pending.push(dir.join(entry.file_name())),
                Ok(status) if status.is_file() && status.len() > 0 => {
                    found.push(dir.join(entry.file_name()))
                }
                _ => {}
            }
        }
    }
    found.sort();
    found
}

/// The positions and the offsets of a segment's complete batches.
pub(super) fn batches(segment: &[u8]) -> Vec<(Range<usize>, Range<i64>)> {
    let (mut found, mut start) = (Vec::new(), 0);
    while let Some(mut header) = segment.get(start..start + BATCH_PREFIX_BYTES) {
        let (base, length) = (header.get_i64(), header.get_u32() as usize);
        let end = start + 12 + length;
        if length == 0 || end > segment.len() {
            break;
        }
        let last_delta = (&header[11..]).get_i32();
        found.push((
            start..end,
            base..base.saturating_add(i64::from(last_delta) + 1),
        ));
        start = end;
    }
    found
}

/// The length of the part of a journal file that later batches follow. Damage to the very last
/// batch cannot be told from a torn write (invariant 9).
pub(super) fn followed_journal_bytes(journal: &[u8]) -> usize {
    // Every batch starts a block, and repeats the key in the file's header.
    let starts_batch = |start: &usize| journal.get(start + 4..start + 12) == journal.get(16..24);
    let starts = (BLOCK..journal.len()).step_by(BLOCK).filter(starts_batch);
    Vec::from_iter(starts)
        .into_iter()
        .nth_back(JOURNAL_BATCHES_SPARED - 1)
        .unwrap_or(0)
}
