//! Reads a journal file through a window. One checkpoint is one batch, so a file may have gigabytes.

use super::Record;
use super::format::{BATCH_HEADER, BLOCK, DecodeError, JournalBatchHeader, RecordReader};
use crate::bad_block::read_around;
use crate::error::StorageError;
use std::fs::File;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Small in tests, so that their batches and records span several windows.
const WINDOW_BYTES: usize = if cfg!(test) { 10_000 } else { 16 << 20 };

/// Bad blocks read as zeros. After any other failed read, the file appears to end, and [`Source::finish`] returns the error.
#[derive(Default)]
pub struct Source {
    path: PathBuf,
    /// `None` if the window is all there is.
    file: Option<File>,
    file_bytes: usize,
    window: Vec<u8>,
    window_start: usize,
    error: Option<StorageError>,
}

impl Source {
    pub fn open(path: &Path) -> Result<Source, StorageError> {
        let failed = |error| StorageError::io(path, error);
        let file = File::open(path).map_err(failed)?;
        Ok(Source {
            path: path.to_owned(),
            file_bytes: file.metadata().map_err(failed)?.len() as usize,
            file: Some(file),
            ..Source::default()
        })
    }

    pub fn of_bytes(bytes: &[u8]) -> Source {
        Source {
            file_bytes: bytes.len(),
            window: bytes.to_vec(),
            ..Source::default()
        }
    }

    pub fn file_bytes(&self) -> usize {
        self.file_bytes
    }

    /// Must succeed before any earlier result is used.
    pub fn finish(self) -> Result<(), StorageError> {
        self.error.map_or(Ok(()), Err)
    }

    /// The position of the first bad block in `range`.
    pub fn bad_block_in(&mut self, range: Range<usize>) -> Option<u64> {
        let end = range.end.min(self.file_bytes);
        (range.start..end)
            .step_by(WINDOW_BYTES)
            .find_map(|at| self.load(at, WINDOW_BYTES.min(end - at)))
    }

    /// Fills the window, and returns the position of its first bad block.
    fn load(&mut self, at: usize, bytes: usize) -> Option<u64> {
        let file = self.file.as_ref()?;
        self.window.resize(bytes, 0);
        self.window_start = at;
        read_around(file, &self.path, &mut self.window, at as u64).unwrap_or_else(|error| {
            (self.error, self.file) = (Some(error), None);
            self.window.clear();
            None
        })
    }

    /// The bytes from position `at` on: at least `wanted`, unless the file ends before.
    pub fn bytes(&mut self, at: usize, wanted: usize) -> &[u8] {
        let left = self.file_bytes.saturating_sub(at);
        let is_loaded = self.window_start <= at
            && at + wanted.min(left) <= self.window_start + self.window.len();
        if !is_loaded {
            self.load(at, wanted.max(WINDOW_BYTES).min(left));
        }
        let skipped = at.checked_sub(self.window_start);
        (skipped.and_then(|skipped| self.window.get(skipped..))).unwrap_or_default()
    }

    /// The batch at `at` and the range of its payload, if it belongs to the file with `key`, is newer
    /// than `last` and has an intact payload.
    pub fn valid_batch(
        &mut self,
        at: usize,
        key: Option<u64>,
        last: u64,
    ) -> Option<(JournalBatchHeader, Range<usize>)> {
        let head = JournalBatchHeader::parse(self.bytes(at, BATCH_HEADER))?;
        if key.is_some_and(|key| key != head.key) || head.batch <= last {
            return None;
        }
        let start = at + BATCH_HEADER;
        let end = start.checked_add(usize::try_from(head.payload_bytes).ok()?)?;
        let (mut crc, mut next) = (crc32fast::Hasher::new(), start);
        while next < end {
            let bytes = Some(self.bytes(next, 1)).filter(|bytes| !bytes.is_empty())?;
            let part = &bytes[..bytes.len().min(end - next)];
            crc.update(part);
            next += part.len();
        }
        (crc.finalize() == head.crc).then_some((head, start..end))
    }

    /// The valid batches newer than `last` that start in the blocks after the one of `from`.
    pub fn batches_after(
        &mut self,
        from: usize,
        key: Option<u64>,
        last: u64,
    ) -> impl Iterator<Item = JournalBatchHeader> {
        let positions = (from / BLOCK * BLOCK + BLOCK..self.file_bytes).step_by(BLOCK);
        positions.filter_map(move |at| Some(self.valid_batch(at, key, last)?.0))
    }

    /// Takes the first record off `payload`, which must not be empty.
    pub fn next_record(&mut self, payload: &mut Range<usize>) -> Result<Record, DecodeError> {
        let mut wanted = 1;
        loop {
            let bytes = self.bytes(payload.start, wanted);
            let bytes = &bytes[..bytes.len().min(payload.len())];
            let mut reader = RecordReader::new(bytes);
            let record = reader.next_record();
            let may_continue = (wanted..payload.len()).contains(&bytes.len());
            if !(may_continue && record == Err(DecodeError::Malformed)) {
                payload.start += bytes.len() - reader.remaining();
                return record;
            }
            wanted = 2 * bytes.len();
        }
    }
}
