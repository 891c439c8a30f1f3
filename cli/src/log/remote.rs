//! What the directory of a tiered partition says about its records in remote storage.

use anyhow::Result;
use serde_json::{Value, json};
use std::path::Path;
use tidelog_storage::log::{RemoteRange, inspect};

/// The remote part of a replica's log, as of its last checkpoint.
pub struct RemotePart {
    /// The offset below which the replica has dropped its segments, if it has dropped any.
    pub local_start: Option<i64>,
    pub ranges: Vec<RemoteRange>,
}

impl RemotePart {
    /// `None` if the partition has no records in remote storage.
    pub fn read(dir: &Path) -> Result<Option<RemotePart>> {
        let part = RemotePart {
            local_start: inspect::local_start(dir)?,
            ranges: inspect::remote_ranges(dir)?,
        };
        Ok((!part.ranges.is_empty()).then_some(part))
    }

    pub fn start(&self) -> i64 {
        self.ranges.first().map_or(0, |range| range.base)
    }

    pub fn end(&self) -> i64 {
        self.ranges.last().map_or(0, |range| range.end)
    }

    pub fn bytes(&self) -> u64 {
        self.ranges.iter().map(|range| range.bytes).sum()
    }
}

pub fn range_text(range: &RemoteRange) -> String {
    let (first, last, bytes) = (range.base, range.end - 1, range.bytes);
    let object = range.object_name();
    format!("offsets {first}..{last}  bytes {bytes}  object {object}")
}

pub fn range_json(range: &RemoteRange) -> Value {
    json!({
        "start_offset": range.base, "end_offset": range.end, "bytes": range.bytes,
        "object": range.object_name(),
    })
}
