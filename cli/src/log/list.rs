//! `tidelog log list`: the partitions in a data directory.

use super::{name, partition_dirs};
use anyhow::Result;
use serde_json::json;
use std::io::Write;
use std::path::Path;
use tidelog_commands::output::Table;
use tidelog_storage::log::inspect::{SegmentPart, SegmentReader, segments};

struct PartitionSummary {
    partition: String,
    segments: usize,
    start: i64,
    end: i64,
    bytes: u64,
}

pub fn run(dir: &Path, json: bool) -> Result<()> {
    let mut out = std::io::stdout().lock();
    let mut table = Table::new(["PARTITION", "SEGMENTS", "START", "END", "BYTES"]);
    for dir in partition_dirs(dir)? {
        let Some(summary) = scan_with_retries(&dir)? else {
            continue;
        };
        if json {
            let line = json!({
                "partition": summary.partition, "segments": summary.segments,
                "start_offset": summary.start, "end_offset": summary.end, "bytes": summary.bytes,
            });
            writeln!(out, "{line}")?;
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
    Ok(())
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
    let start = segments.first().map_or(0, |(base, _)| *base);
    let mut summary = PartitionSummary {
        partition: name(dir),
        segments: segments.len(),
        start,
        end: start,
        bytes: 0,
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
