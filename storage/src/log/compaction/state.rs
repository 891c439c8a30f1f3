//! Persistent compaction state, stored in one small file in the partition directory.

use crate::error::StorageError;
use crate::ids::Offset;
use crate::log::files;
use prost::Message;
use std::ops::Range;
use std::path::Path;

const NAME: &str = "compaction";
const VERSION: u32 = 1;
const CRC_BYTES: usize = 4;

/// Compaction progress of a log.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct CompactionState {
    #[prost(uint32, tag = "1")]
    version: u32,
    /// Segments that start below this offset may have gaps between their batches.
    #[prost(int64, tag = "2")]
    pub gaps_below: Offset,
    /// The log is compacted below this offset: no key occurs twice.
    #[prost(int64, tag = "3")]
    pub clean_until: Offset,
    /// The earliest delete horizon of the remaining tombstones and markers.
    #[prost(int64, optional, tag = "4")]
    pub horizon_ms: Option<i64>,
    /// Tombstones and markers below this offset may have been dropped. A replica with older records
    /// must not simply continue from this log, because it would miss their deletion.
    #[prost(int64, tag = "5")]
    pub gone_below: Offset,
    /// See [`CompactionState::changed_below`].
    #[prost(int64, optional, tag = "6")]
    last_change: Option<Offset>,
}

impl CompactionState {
    /// No batch at or after this offset has been changed or removed. It is lower than `gaps_below` if
    /// a segment has only lost its first batches.
    pub fn changed_below(&self) -> Offset {
        self.last_change.unwrap_or(self.gaps_below)
    }

    /// Notes that the segment that ends at `end` has gaps below `changed_below`.
    pub fn add_gaps(&mut self, end: Offset, changed_below: Offset) {
        self.last_change = Some(self.changed_below().max(changed_below.min(end)));
        self.gaps_below = self.gaps_below.max(end);
    }

    /// # Errors
    /// Returns [`StorageError::Corrupt`] if the file is invalid. Without it, compaction gaps cannot
    /// be distinguished from corruption.
    pub fn read(dir: &Path) -> Result<CompactionState, StorageError> {
        let path = dir.join(NAME);
        let bytes = match crate::bad_block::read(&path) {
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => {
                return Ok(CompactionState::default());
            }
            other => other.map_err(|e| StorageError::io(&path, e))?,
        };
        let corrupt = |reason: &str| StorageError::corrupt(&path, reason);
        let (crc, message) = bytes
            .split_first_chunk::<CRC_BYTES>()
            .ok_or_else(|| corrupt("truncated file"))?;
        if u32::from_be_bytes(*crc) != crc32fast::hash(message) {
            return Err(corrupt("checksum mismatch"));
        }
        let state = CompactionState::decode(message).map_err(|e| corrupt(&e.to_string()))?;
        if state.version == 0 {
            return Err(corrupt("missing version"));
        }
        if state.version != VERSION {
            let what = format!("compaction version {}", state.version);
            return Err(StorageError::newer(&path, what));
        }
        Ok(state)
    }

    /// Like [`CompactionState::read`], but replaces a corrupt file with a state that is safe for any
    /// history of a log whose active segment holds the offsets `active`.
    pub fn read_or_replace(
        dir: &Path,
        active: Range<Offset>,
    ) -> Result<CompactionState, StorageError> {
        let error = match CompactionState::read(dir) {
            Err(error @ StorageError::Corrupt { .. }) => error,
            read => return read,
        };
        tracing::warn!("the log will be compacted again from its start: {error}");
        let state = CompactionState {
            gaps_below: active.start,
            gone_below: active.end,
            ..CompactionState::default()
        };
        state.write(dir).map(|()| state)
    }

    /// Writes the state and makes it durable.
    pub fn write(&self, dir: &Path) -> Result<(), StorageError> {
        let message = CompactionState {
            version: VERSION,
            ..*self
        }
        .encode_to_vec();
        let mut bytes = crc32fast::hash(&message).to_be_bytes().to_vec();
        bytes.extend_from_slice(&message);
        files::replace(&dir.join(NAME), &bytes)?;
        files::sync_dir(dir)
    }

    /// Removes the state that an earlier log left in the directory.
    pub fn clear(dir: &Path) -> Result<(), StorageError> {
        let path = dir.join(NAME);
        match std::fs::remove_file(&path) {
            Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(StorageError::io(&path, e)),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_and_detects_corruption() {
        let dir = crate::test_disk::scratch();
        let read = || CompactionState::read(dir.path());
        assert_eq!(
            read().expect("read a missing file"),
            CompactionState::default()
        );
        let state = CompactionState {
            gaps_below: 70,
            clean_until: 60,
            horizon_ms: Some(5),
            gone_below: 40,
            last_change: Some(50),
            version: VERSION,
        };
        state.write(dir.path()).expect("write the state");
        assert_eq!(read().expect("read"), state);
        let path = dir.path().join(NAME);
        let bytes = std::fs::read(&path).expect("read the file");
        for at in 0..bytes.len() {
            let mut corrupted = bytes.clone();
            corrupted[at] ^= 4;
            std::fs::write(&path, corrupted).expect("corrupt the file");
            assert!(
                matches!(read(), Err(StorageError::Corrupt { .. })),
                "byte {at}"
            );
        }
        let newer = CompactionState {
            version: VERSION + 1,
            ..state
        };
        let message = newer.encode_to_vec();
        let mut bytes = crc32fast::hash(&message).to_be_bytes().to_vec();
        bytes.extend_from_slice(&message);
        std::fs::write(&path, bytes).expect("write the file");
        assert!(matches!(read(), Err(StorageError::Newer { .. })));
        CompactionState::clear(dir.path()).expect("clear the state");
        assert_eq!(
            read().expect("read after clearing"),
            CompactionState::default()
        );
    }
}
