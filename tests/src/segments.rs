//! Reads the segment files of one partition from a broker's disk, batch by batch.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;

use crate::broker::Broker;

/// The bytes of a batch that its length field does not count: the base offset and the length
/// itself.
const LENGTH_END: usize = 12;

/// The directory of a partition on a broker.
#[must_use]
pub fn partition_dir(broker: &Broker, topic: &str, partition: i32) -> PathBuf {
    let partitions = broker.data_dir.join("partitions");
    partitions.join(format!("{topic}-{partition}"))
}

/// The segments' `.log` files, oldest first.
///
/// # Errors
/// Fails if the directory cannot be read.
pub fn files(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| dir.display().to_string())? {
        let path = entry?.path();
        if path.extension().is_some_and(|suffix| suffix == "log") {
            files.push(path);
        }
    }
    // Names are base offsets with leading zeros.
    files.sort();
    Ok(files)
}

/// All batches of a partition, in order, one file in memory at a time.
pub struct Batches {
    files: std::iter::Peekable<std::vec::IntoIter<PathBuf>>,
    rest: Bytes,
}

/// The base offset of a segment file.
fn base_offset_of(file: &Path) -> Option<i64> {
    file.file_stem()?.to_str()?.parse().ok()
}

impl Batches {
    /// Starts at the oldest batch in `dir`.
    ///
    /// # Errors
    /// Fails if the directory cannot be read.
    pub fn open(dir: &Path) -> Result<Self> {
        Ok(Self {
            files: files(dir)?.into_iter().peekable(),
            rest: Bytes::new(),
        })
    }

    /// Returns the base offset and the bytes of the next batch.
    ///
    /// # Errors
    /// Fails if a file cannot be read or ends inside a batch.
    pub fn next_batch(&mut self) -> Result<Option<(i64, Bytes)>> {
        loop {
            let head = self.rest.get(..LENGTH_END).unwrap_or(&[0; LENGTH_END]);
            let (offset, length) = head.split_at(8);
            let length = i32::from_be_bytes(length.try_into()?);
            // Space that has not been written yet reads as zeros, or is the padding of a direct write.
            if length > 0 && length != i32::MAX {
                let size = LENGTH_END + usize::try_from(length)?;
                ensure!(size <= self.rest.len(), "a segment ends inside a batch");
                let offset = i64::from_be_bytes(offset.try_into()?);
                // Until the next checkpoint, a segment file may end with speculatively written data
                // that is not part of the log.
                let end = self.files.peek().and_then(|next| base_offset_of(next));
                if end.is_none_or(|end| offset < end) {
                    return Ok(Some((offset, self.rest.split_to(size))));
                }
            }
            let Some(path) = self.files.next() else {
                return Ok(None);
            };
            self.rest = fs::read(&path)
                .with_context(|| path.display().to_string())?
                .into();
        }
    }
}

/// Compares two brokers' replicas of a partition from the start up to offset `end`. Returns the
/// number of identical bytes that both have.
///
/// # Errors
/// Fails if a batch differs.
pub fn compare(one: &Broker, other: &Broker, topic: &str, partition: i32, end: i64) -> Result<u64> {
    let mut left = Batches::open(&partition_dir(one, topic, partition))?;
    let mut right = Batches::open(&partition_dir(other, topic, partition))?;
    let mut bytes = 0;
    while let (Some(a), Some(b)) = (left.next_batch()?, right.next_batch()?)
        && a.0 < end
    {
        if a != b {
            bail!(
                "{topic}-{partition} differs between brokers {} and {} at offsets {} and {}",
                one.id,
                other.id,
                a.0,
                b.0
            );
        }
        bytes += a.1.len() as u64;
    }
    Ok(bytes)
}
