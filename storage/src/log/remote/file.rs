//! Persists the list of remote ranges as an append-only file of its changes, so that a checkpoint
//! writes only the new ones.
//!
//! A record is its length and its CRC-32, as little-endian `u32`, and an encoded change. The
//! checkpoint holds the file's generation and valid length. Opening a log whose file is mostly
//! obsolete starts the next generation with a copy of the list.
//!
//! No other replica can supply the list as of this replica's checkpoint, so the file has a copy.

use super::ranges::{RemoteChange, RemoteList};
use crate::bad_block;
use crate::error::StorageError;
use crate::log::files::{self, DirSync};
use crate::log::segment::file_name;
use prost::Message;
use std::fs::OpenOptions;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const SUFFIX: &str = "remote";
const COPY_SUFFIX: &str = "remotecopy";
const HEADER_BYTES: usize = 8;
/// A file is rewritten if it exceeds twice the size of its list by this much.
const SLACK_BYTES: usize = 16 << 10;

/// The part of a file that a checkpoint covers.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct FilePosition {
    #[prost(int64, tag = "1")]
    pub generation: i64,
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
}

#[derive(Default)]
pub struct RangeFile {
    generation: i64,
    /// The records that may not be durable, and their position in the file.
    tail: Vec<u8>,
    tail_position: u64,
    /// The durable length. `None` until the list has changed.
    synced: Option<Arc<AtomicU64>>,
}

/// Records that a checkpoint must make durable.
pub struct Unwritten {
    path: PathBuf,
    position: u64,
    bytes: Vec<u8>,
    synced: Arc<AtomicU64>,
}

impl RangeFile {
    /// Reads the list as of `position`, and removes the files of other generations.
    ///
    /// # Errors
    /// Returns [`StorageError::Corrupt`] if a record below `position` is missing or invalid in
    /// both files.
    pub fn load(
        dir: &Path,
        position: FilePosition,
    ) -> Result<(RangeFile, RemoteList), StorageError> {
        let path = dir.join(file_name(position.generation, SUFFIX));
        let paths = [path.with_extension(COPY_SUFFIX), path];
        let [copy, main] = paths
            .each_ref()
            .map(|path| read_valid(path, position.bytes));
        let (intact, list) = match (&main, &copy) {
            (Ok(read), _) | (Err(StorageError::Corrupt { .. }), Ok(read)) => read.clone(),
            _ => return main.map(|(_, list)| (RangeFile::default(), list)),
        };
        let intact = &intact[..position.bytes as usize];
        if let Err(error) = &main {
            tracing::warn!("restoring the list of remote ranges from its copy: {error}");
        }
        remove_all_except(dir, Some(position.generation))?;
        for (path, read) in paths.iter().zip([copy, main]) {
            match read {
                Ok((bytes, _)) if bytes == intact => {}
                Ok((bytes, _)) if bytes.starts_with(intact) => {
                    let file = OpenOptions::new().write(true).open(path);
                    let truncated = file.and_then(|file| file.set_len(position.bytes));
                    truncated.map_err(|e| StorageError::io(path, e))?;
                }
                _ => match files::replace(path, intact) {
                    // The next start tries again.
                    Err(StorageError::DiskFull { .. }) => {}
                    replaced => replaced?,
                },
            }
        }
        let mut file = RangeFile::default();
        if position.bytes as usize > 2 * list.encoded_len() + SLACK_BYTES {
            file.generation = position.generation + 1;
            file.push(&RemoteChange::Restored(list.clone()));
        } else {
            file.generation = position.generation;
            file.tail_position = position.bytes;
            file.synced = Some(Arc::new(AtomicU64::new(position.bytes)));
        }
        Ok((file, list))
    }

    /// Reads the newest file without a checkpoint. Ignores an incomplete last record, which a crash
    /// or a running broker may leave.
    pub fn inspect(dir: &Path) -> Result<RemoteList, StorageError> {
        let Some((_, path)) = files::named_by_offset(dir, SUFFIX)?.into_iter().max() else {
            return Ok(RemoteList::default());
        };
        let bytes = bad_block::read(&path).map_err(|e| StorageError::io(&path, e))?;
        let mut rest = &bytes[..];
        while let Some(&length) = rest.first_chunk()
            && let length @ 1.. = u32::from_le_bytes(length) as usize
            && let Some(next) = rest.get(HEADER_BYTES + length..)
        {
            rest = next;
        }
        replay(&bytes[..bytes.len() - rest.len()]).map_err(|e| StorageError::corrupt(&path, e))
    }

    /// Removes the files that an earlier log left in the directory.
    pub fn clear(dir: &Path) -> Result<(), StorageError> {
        remove_all_except(dir, None)
    }

    pub fn push(&mut self, change: &RemoteChange) {
        let synced = self.synced.get_or_insert_default().load(Ordering::Acquire);
        self.tail.drain(..(synced - self.tail_position) as usize);
        self.tail.shrink_to(SLACK_BYTES);
        self.tail_position = synced;
        let body = change.to_bytes();
        self.tail.extend((body.len() as u32).to_le_bytes());
        self.tail.extend(crc32fast::hash(&body).to_le_bytes());
        self.tail.extend_from_slice(&body);
    }

    /// The end of the records so far, or `None` if there are none.
    pub fn position(&self) -> Option<FilePosition> {
        self.synced.as_ref().map(|_| FilePosition {
            generation: self.generation,
            bytes: self.tail_position + self.tail.len() as u64,
        })
    }

    pub fn unwritten(&self, dir: &Path) -> Option<Unwritten> {
        let synced = self.synced.clone()?;
        let position = synced.load(Ordering::Acquire);
        let bytes = &self.tail[(position - self.tail_position) as usize..];
        (!bytes.is_empty()).then(|| Unwritten {
            path: dir.join(file_name(self.generation, SUFFIX)),
            position,
            bytes: bytes.to_vec(),
            synced,
        })
    }
}

impl Unwritten {
    /// Writes and syncs the records. The caller syncs the directory afterwards.
    pub fn write(&self, dir_sync: &DirSync) -> Result<(), StorageError> {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(false);
        for path in [&self.path, &self.path.with_extension(COPY_SUFFIX)] {
            let written = options.open(path).and_then(|file| {
                file.write_all_at(&self.bytes, self.position)?;
                Ok(file)
            });
            let file = written.map_err(|e| StorageError::write(path, e))?;
            files::sync_data(&file).map_err(|e| StorageError::io(path, e))?;
        }
        if self.position == 0 {
            dir_sync.mark_dirty();
        }
        let end = self.position + self.bytes.len() as u64;
        self.synced.fetch_max(end, Ordering::AcqRel);
        Ok(())
    }
}

/// A whole file, and the list in its first `length` bytes.
fn read_valid(path: &Path, length: u64) -> Result<(Vec<u8>, RemoteList), StorageError> {
    let bytes = match bad_block::read(path) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Vec::new(),
        read => read.map_err(|e| StorageError::io(path, e))?,
    };
    let valid = bytes.get(..length as usize);
    let list = valid
        .ok_or_else(|| "the file is truncated".to_owned())
        .and_then(replay);
    let list = list.map_err(|reason| StorageError::corrupt(path, reason))?;
    Ok((bytes, list))
}

fn replay(mut bytes: &[u8]) -> Result<RemoteList, String> {
    let mut list = RemoteList::default();
    while !bytes.is_empty() {
        let (body, rest) = split_record(bytes).ok_or("a record is invalid")?;
        list.apply(&RemoteChange::from_bytes(body)?);
        bytes = rest;
    }
    Ok(list)
}

fn split_record(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (header, rest) = bytes.split_first_chunk::<HEADER_BYTES>()?;
    let length = u32::from_le_bytes(*header.first_chunk()?);
    let crc = u32::from_le_bytes(*header.last_chunk()?);
    let (body, rest) = rest.split_at_checked(length as usize)?;
    (crc32fast::hash(body) == crc).then_some((body, rest))
}

fn remove_all_except(dir: &Path, kept: Option<i64>) -> Result<(), StorageError> {
    let copies = files::named_by_offset(dir, COPY_SUFFIX)?;
    for (generation, path) in files::named_by_offset(dir, SUFFIX)?
        .into_iter()
        .chain(copies)
    {
        if Some(generation) != kept {
            std::fs::remove_file(&path).map_err(|e| StorageError::io(&path, e))?;
        }
    }
    Ok(())
}
