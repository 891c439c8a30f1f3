//! `tidelog log list`: the partitions in a data directory.

use super::remote::{RemotePart, range_json};
use super::{name, partition_dirs};
use anyhow::Result;
use serde_json::{Value, json};
use std::io::Write;
use std::path::Path;
use tidelog_commands::output::Table;
use tidelog_storage::error::StorageError;
use tidelog_storage::log::inspect::{SegmentPart, SegmentReader, segments};

struct PartitionSummary {
    partition: String,
    segments: usize,
    start: i64,
    end: i64,
    bytes: u64,
    remote: Option<RemotePart>,
}

impl PartitionSummary {
    fn local_start(&self, remote: &RemotePart) -> i64 {
        self.start.max(remote.local_start.unwrap_or(0))
    }
}

pub fn run(dir: &Path, json: bool) -> Result<()> {
    let mut out = std::io::stdout().lock();
    let mut table = Table::new(["PARTITION", "SEGMENTS", "START", "END", "BYTES"]);
    let mut tiered: Option<Table> = None;
    for dir in partition_dirs(dir)? {
        let Some(summary) = scan_with_retries(&dir)? else {
            continue;
        };
        if json {
            writeln!(out, "{}", as_json(&summary))?;
            continue;
        }
        if let Some(remote) = &summary.remote {
            tiered.get_or_insert_with(tiered_table).row([
                summary.partition.clone(),
                summary.local_start(remote).to_string(),
                remote.ranges.len().to_string(),
                remote.start().to_string(),
                remote.end().to_string(),
                remote.bytes().to_string(),
            ]);
        }
        table.row([
            summary.partition,
            summary.segments.to_string(),
            summary.start.to_string(),
            summary.end.to_string(),
            summary.bytes.to_string(),
        ]);
    }
    if !json {
        table.print(&mut out)?;
    }
    if let Some(tiered) = tiered {
        writeln!(out)?;
        tiered.print(&mut out)?;
    }
    Ok(())
}

fn tiered_table() -> Table {
    Table::new([
        "TIERED",
        "LOCAL START",
        "OBJECTS",
        "REMOTE START",
        "REMOTE END",
        "REMOTE BYTES",
    ])
}

fn as_json(summary: &PartitionSummary) -> Value {
    let mut line = json!({
        "partition": summary.partition, "segments": summary.segments,
        "start_offset": summary.start, "end_offset": summary.end, "bytes": summary.bytes,
    });
    if let Some(remote) = &summary.remote {
        line["local_start_offset"] = summary.local_start(remote).into();
        line["remote_bytes"] = remote.bytes().into();
        line["remote_ranges"] = remote.ranges.iter().map(range_json).collect();
    }
    line
}

/// Scans with retries, because a running broker may delete files. A partition that it deleted is
/// skipped without failing the listing.
fn scan_with_retries(dir: &Path) -> Result<Option<PartitionSummary>> {
    /// Attempts at scanning a directory whose files are being deleted one by one.
    const ATTEMPTS_MAX: usize = 5;
    for _ in 1..ATTEMPTS_MAX {
        match scan(dir) {
            Ok(summary) => return Ok(Some(summary)),
            Err(_) if !dir.exists() => return Ok(None),
            Err(_) => {}
        }
    }
    scan(dir).map(Some)
}

/// Reads the last segment to find the log end offset; for the others, names and sizes suffice.
fn scan(dir: &Path) -> Result<PartitionSummary> {
    let segments = segments(dir)?;
    let remote = RemotePart::read(dir).or_else(|error| match error.downcast_ref() {
        // The other partitions are still listed, as they are with a corrupt segment.
        Some(StorageError::Corrupt { .. }) => {
            eprintln!("tidelog: {error}; see `tidelog log verify`");
            Ok(None)
        }
        _ => Err(error),
    })?;
    let remote_end = remote.as_ref().map_or(0, RemotePart::end);
    let start = segments.first().map_or(remote_end, |(base, _)| *base);
    let mut summary = PartitionSummary {
        partition: name(dir),
        segments: segments.len(),
        start,
        end: start,
        bytes: 0,
        remote,
    };
    for (i, (base, path)) in segments.iter().enumerate() {
        let mut reader = SegmentReader::open(path)?;
        if i + 1 < segments.len() {
            summary.bytes += reader.file_bytes();
            continue;
        }
        summary.end = *base;
        while let Some(part) = reader.next_part()? {
            if let SegmentPart::Batch(batch) = part {
                summary.end = batch.header.last_offset() + 1;
                summary.bytes += batch.bytes.len() as u64;
            }
        }
    }
    Ok(summary)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deleted_directory_is_skipped_and_an_unreadable_one_is_an_error() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let gone = scan_with_retries(&dir.path().join("gone-0"));
        assert!(gone.expect("no error").is_none());
        let file = dir.path().join("file-0");
        std::fs::write(&file, "not a folder").expect("written");
        assert!(scan_with_retries(&file).is_err());
    }
}
