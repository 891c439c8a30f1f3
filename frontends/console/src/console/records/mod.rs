//! Reads and formats a topic's records for display.
//!
//! [`spans`] resolves offset ranges, [`cursor`] reads one partition in either direction, [`merge`]
//! merges partitions into pages, and [`search`] scans them with a [`filter`]. [`render`] renders
//! keys and values as text, [`decode`] applies their schemas, and [`row`] builds list rows.

mod condition;
pub mod cursor;
pub mod decode;
pub mod filter;
pub mod indent;
pub mod merge;
#[cfg(test)]
mod model;
mod path;
pub mod render;
pub mod row;
pub mod search;
pub mod spans;

use tidelog_client::{Compression, ConsumerRecord};

/// A record with metadata from its batch.
#[derive(Debug, Clone)]
pub struct RecordEntry {
    pub record: ConsumerRecord,
    /// `None` if unknown.
    pub compression: Option<Compression>,
    /// Whether its timestamp is the log append time.
    pub has_append_time: bool,
}
