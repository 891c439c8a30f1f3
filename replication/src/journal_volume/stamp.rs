//! The record that a data directory and its journal volume both keep, and its file.
//!
//! The file has two slots of one block each. A slot is a line with a CRC-32 and a JSON object, padded
//! with spaces. An update overwrites the older slot, so it costs one write, needs no free space, and
//! leaves the newer slot intact if it is torn.

use super::error::{JournalDirError, JournalId, at};
use super::files;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use tidelog_storage::bad_block;
use tidelog_storage::journal::Progress;

pub const SLOT_BYTES: usize = 4096;

/// Which journal belongs to which data directory, and how far both have come.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// Changes when the journal is moved or given up.
    pub journal_id: JournalId,
    pub broker_id: i32,
    /// The incarnation of the data directory, in hexadecimal.
    pub incarnation: String,
    /// Empty until the broker has joined a cluster.
    pub cluster_id: String,
    /// Where the two directories were last seen. The ids decide whether they belong together.
    pub data_dir: PathBuf,
    pub journal_dir: PathBuf,
    /// Counts the updates. While the data directory has 0, the volume may not have a stamp yet.
    pub sequence: u64,
    /// The `sequence` that was durable on the volume before this update.
    pub volume_sequence: u64,
    /// See [`Progress`].
    pub file: u64,
    pub batch: u64,
}

impl Stamp {
    pub fn progress(&self) -> Progress {
        Progress {
            file: self.file,
            batch: self.batch,
        }
    }

    pub fn set_progress(&mut self, progress: Progress) {
        (self.file, self.batch) = (progress.file, progress.batch);
    }

    fn encode(&self) -> io::Result<Vec<u8>> {
        let json = serde_json::to_string(self)?;
        let mut slot = format!("{:08x} {json}", crc32fast::hash(json.as_bytes())).into_bytes();
        if slot.len() >= SLOT_BYTES {
            let message = "the paths of data.dir and journal.dir are too long";
            return Err(io::Error::other(message));
        }
        slot.resize(SLOT_BYTES - 1, b' ');
        slot.push(b'\n');
        Ok(slot)
    }

    fn decode(slot: &[u8]) -> Option<Stamp> {
        let (crc, json) = str::from_utf8(slot).ok()?.trim_end().split_once(' ')?;
        let is_intact = u32::from_str_radix(crc, 16) == Ok(crc32fast::hash(json.as_bytes()));
        serde_json::from_str(json).ok().filter(|_| is_intact)
    }
}

/// The intact stamps, with their slots.
fn intact(file: &File, path: &Path) -> io::Result<Vec<(usize, Stamp)>> {
    let mut bytes = vec![0; 2 * SLOT_BYTES];
    bad_block::read_around(file, path, &mut bytes, 0).map_err(io::Error::other)?;
    let slots = bytes.chunks(SLOT_BYTES).enumerate();
    Ok(Vec::from_iter(slots.filter_map(|(slot, bytes)| {
        Some((slot, Stamp::decode(bytes)?))
    })))
}

/// The latest intact stamp and its slot.
fn latest(file: &File, path: &Path) -> io::Result<Option<(usize, Stamp)>> {
    Ok(intact(file, path)?
        .into_iter()
        .max_by_key(|(_, stamp)| stamp.sequence))
}

/// Whether a slot is corrupt, or repeats the other one after an update. It may have had the latest stamp.
pub fn has_lost_slot(path: &Path) -> Result<bool, JournalDirError> {
    let found = File::open(path).and_then(|file| intact(&file, path));
    Ok(match &found.map_err(at(path))?[..] {
        [(_, first), (_, second)] => first == second && first.sequence > 0,
        _ => true,
    })
}

/// Reads a file's stamp; `None` if both slots are corrupt.
pub fn read(path: &Path) -> Result<Option<Stamp>, JournalDirError> {
    let found = File::open(path).and_then(|file| latest(&file, path));
    Ok(found.map_err(at(path))?.map(|(_, stamp)| stamp))
}

/// Creates or replaces a file atomically and durably.
pub fn create(path: &Path, stamp: &Stamp) -> Result<(), JournalDirError> {
    let bytes = stamp.encode().map_err(at(path))?.repeat(2);
    files::write_atomically(path, &bytes, &stamp.data_dir)
}

/// A stamp's file that is open for updates.
#[derive(Debug)]
pub struct StampFile {
    file: File,
    path: PathBuf,
    /// The slot and the sequence of the latest durable stamp.
    slot: usize,
    sequence: u64,
}

impl StampFile {
    pub fn open(path: &Path) -> Result<StampFile, JournalDirError> {
        let open = || {
            let file = File::options().read(true).write(true).open(path)?;
            // A killed process may have left its last update, or the file's name, in the page cache.
            file.sync_data()?;
            File::open(files::parent(path))?.sync_all()?;
            let (slot, stamp) = latest(&file, path)?.ok_or(io::ErrorKind::InvalidData)?;
            Ok(StampFile {
                file,
                path: path.to_owned(),
                slot,
                sequence: stamp.sequence,
            })
        };
        open().map_err(at(path))
    }

    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Durably stores a stamp with a higher sequence.
    pub fn write(&mut self, stamp: &Stamp) -> Result<(), JournalDirError> {
        let slot = 1 - self.slot;
        files::step(&self.path, || {
            let position = (slot * SLOT_BYTES) as u64;
            self.file.write_all_at(&stamp.encode()?, position)?;
            self.file.sync_data()
        })?;
        (self.slot, self.sequence) = (slot, stamp.sequence);
        Ok(())
    }
}
