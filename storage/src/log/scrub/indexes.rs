//! Compares the index files of a segment with its batches.

use super::uncached::UncachedFile;
use crate::batch::BatchHeader;
use crate::error::StorageError;
use crate::log::index::{OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES, be_u32};
use crate::log::segment::Segment;

/// The files as they were when a walk began. The entries of later batches are left to the next pass.
pub struct Indexes {
    files: [Vec<u8>; 2],
    /// The bytes of each file that the walk has passed.
    passed: [usize; 2],
    /// A file was unreadable or wrong, so no entry is compared. That stays damage even if a reader has the
    /// file rebuilt meanwhile, because another file may be wrong too.
    is_suspect: bool,
    /// The position and the relative offset after the last batch that was passed.
    reached: (u64, u32),
}

/// The first `bytes` of a segment's file. `None` if they cannot be read.
fn read(segment: &Segment, suffix: &str, bytes: usize) -> Result<Option<Vec<u8>>, StorageError> {
    if bytes == 0 {
        return Ok(Some(Vec::new()));
    }
    let file = UncachedFile::open(&segment.path().with_extension(suffix));
    match file.and_then(|file| file.read(0, bytes as u64)) {
        Ok(chunk) => Ok((!chunk.is_short).then(|| chunk.to_vec())),
        Err(StorageError::Corrupt { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// `None` if one of the three files is unreadable, or the aborted transactions are wrong.
fn read_all(segment: &Segment) -> Result<Option<[Vec<u8>; 2]>, StorageError> {
    let [offset_bytes, time_bytes] = segment.index.read().file_bytes();
    let aborted_bytes = segment.txn_index.read().file_bytes();
    let aborted = read(segment, "txnindex", aborted_bytes)?;
    let aborted = aborted.filter(|bytes| segment.txn_index.read().begins_with(bytes));
    let offsets = read(segment, "index", offset_bytes)?;
    let times = read(segment, "timeindex", time_bytes)?;
    Ok(aborted.and(offsets.zip(times)).map(Into::into))
}

impl Indexes {
    /// For a walk that begins with the batch at `position`, whose first record has the `relative` offset.
    pub fn read(segment: &Segment, position: u64, relative: u32) -> Result<Indexes, StorageError> {
        let files = read_all(segment)?;
        let is_suspect = files.is_none();
        let files = files.unwrap_or_default();
        let offsets = files[0].as_chunks::<OFFSET_ENTRY_BYTES>().0.iter();
        let offsets = offsets.take_while(|entry| u64::from(be_u32(&entry[4..])) < position);
        let times = files[1].as_chunks::<TIME_ENTRY_BYTES>().0.iter();
        let times = times.take_while(|entry| be_u32(&entry[8..]) < relative);
        Ok(Indexes {
            passed: [offsets.flatten().count(), times.flatten().count()],
            files,
            is_suspect,
            reached: (0, 0),
        })
    }

    /// Passes the entries of the next batch. A wrong entry matches no batch, and is left at the end.
    pub fn pass(&mut self, header: &BatchHeader, position: u64, relative: u32) {
        self.reached = (position + header.size_in_bytes() as u64, relative + 1);
        let relative = relative.to_be_bytes();
        let mut take = |which: usize, parts: [&[u8]; 2]| {
            let rest = &self.files[which][self.passed[which]..];
            let rest = rest.strip_prefix(parts[0]);
            if rest.is_some_and(|rest| rest.starts_with(parts[1])) {
                self.passed[which] += parts[0].len() + parts[1].len();
            }
        };
        take(0, [&relative, &(position as u32).to_be_bytes()]);
        // The first entry stands for records without a timestamp.
        take(1, [&(-1_i64).to_be_bytes(), &relative]);
        take(1, [&header.max_timestamp.to_be_bytes(), &relative]);
    }

    /// Whether a file is suspect, or has an entry left that a passed batch should have matched.
    pub fn are_wrong_so_far(&self) -> bool {
        let rest = |which: usize| &self.files[which][self.passed[which]..];
        let (offsets, times) = (
            rest(0).get(..OFFSET_ENTRY_BYTES),
            rest(1).get(..TIME_ENTRY_BYTES),
        );
        self.is_suspect
            || offsets.is_some_and(|entry| u64::from(be_u32(&entry[4..])) < self.reached.0)
            || times.is_some_and(|entry| be_u32(&entry[8..]) < self.reached.1)
    }

    /// Call at the end of the segment. Blocks on the disk.
    pub fn are_corrupt(&self, segment: &Segment) -> Result<bool, StorageError> {
        let is_passed = |which: usize| self.passed[which] == self.files[which].len();
        if self.is_suspect || is_passed(0) && is_passed(1) {
            return Ok(self.is_suspect);
        }
        // A reader may have had the files rebuilt meanwhile.
        Ok(read_all(segment)?
            .is_none_or(|now| (0..2).all(|which| now[which].starts_with(&self.files[which]))))
    }
}
