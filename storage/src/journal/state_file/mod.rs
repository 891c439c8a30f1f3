//! Keeps a group's large state in a file in the data directory, which its checkpoints reference.
//!
//! A checkpoint appends only what has changed (`frame`), and starts another file once the first has
//! grown to twice the state. The journal references a frame only after it is durable, and a file is
//! deleted only after a durable record has superseded the last reference to it.

mod frame;

use super::recovery::Recovered;
use super::references::FailedRead;
use super::{Completion, Journal};
use crate::bad_block;
use crate::defect::Defect;
use crate::error::StorageError;
use crate::ids::GroupId;
use crate::log::files::{DirSync, sync_dir};
use crate::volume::Volume;
use frame::Version;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The directory, in the data directory, of the files that the journal keeps there.
pub const CHECKPOINTS_DIR: &str = "checkpoints";
const SUFFIX: &str = "state";
/// A file may grow this much beyond twice its state, so that small states need few new files.
const SLACK_BYTES: usize = 32 * 1024;
/// The largest state that stays in a journal with files of the default size. A state that has just
/// changed may be larger, because it costs less there than the sync of a file.
const INLINE_BYTES_MAX: u64 = 2 * 1024;
const INLINE_CHANGED_BYTES_MAX: u64 = 16 * 1024;
/// Smaller journal files lower both limits in proportion, down to this.
const INLINE_BYTES_MIN: u64 = 256;

/// One version of a group's state in a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateReference {
    /// The number of the file, which no other file of the broker has.
    pub file: u64,
    /// The end of the version's frame.
    pub end: u64,
    /// CRC-32 of the state.
    pub crc: u32,
}

impl StateReference {
    /// The path of the file, relative to the data directory.
    pub fn path(&self, group: GroupId) -> PathBuf {
        Path::new(CHECKPOINTS_DIR).join(format!("{}-{}.{SUFFIX}", group.0, self.file))
    }

    fn read(&self, path: &Path) -> io::Result<Version> {
        let bytes = bad_block::checked(path, 0, || {
            let mut bytes = Vec::new();
            File::open(path)?.take(self.end).read_to_end(&mut bytes)?;
            Ok(bytes)
        })?;
        let version = (bytes.len() as u64 == self.end).then(|| Version::parse(bytes, self.crc));
        version.flatten().ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                "the file is truncated or fails its checksum",
            )
        })
    }
}

/// Loads the states that the last checkpoints reference.
pub fn read_all(data_dir: &Path, recovered: &mut Recovered) -> Result<(), FailedRead> {
    for (id, group) in &mut recovered.groups {
        if let Some(reference) = group.state_file {
            let file = data_dir.join(reference.path(*id));
            let version = reference.read(&file).map_err(|error| FailedRead {
                file,
                position: reference.end,
                what: format!("the state of group {}", id.0),
                error,
            })?;
            group.state = Some(version.state().into());
        }
    }
    Ok(())
}

/// The state files of one journal.
pub struct StateFiles {
    is_allowed: AtomicBool,
    next_file: AtomicU64,
    /// Makes the entry of [`CHECKPOINTS_DIR`] durable.
    data_dir_sync: DirSync,
}

impl StateFiles {
    /// Also returns the files that no checkpoint references, which a crash has left.
    pub fn open(
        data_dir: &Path,
        recovered: &Recovered,
    ) -> Result<(StateFiles, Vec<PathBuf>), StorageError> {
        let dir = data_dir.join(CHECKPOINTS_DIR);
        let (mut unused, mut last) = (BTreeSet::new(), 0);
        let number = |path: &Path| {
            path.file_stem()?
                .to_str()?
                .split_once('-')?
                .1
                .parse::<u64>()
                .ok()
        };
        for path in
            super::files::with_extension(&dir, SUFFIX).map_err(|e| StorageError::io(&dir, e))?
        {
            if let Some(number) = number(&path) {
                last = last.max(number);
                unused.insert(path);
            }
        }
        for (id, group) in &recovered.groups {
            if let Some(reference) = group.state_file {
                unused.remove(&data_dir.join(reference.path(*id)));
            }
        }
        let files = StateFiles {
            is_allowed: AtomicBool::new(false),
            next_file: AtomicU64::new(last + 1),
            data_dir_sync: DirSync::needed(data_dir),
        };
        Ok((files, Vec::from_iter(unused)))
    }
}

impl Journal {
    /// Lets checkpoints use state files. Every build that may be started on this data must read them.
    pub fn allow_state_files(&self) {
        self.shared
            .state_files
            .is_allowed
            .store(true, Ordering::Relaxed);
    }

    /// Whether a state of `bytes` belongs in a file. `is_volatile` means that it has changed since the
    /// last checkpoint, and has no file yet.
    pub fn prefers_state_file(&self, bytes: usize, is_volatile: bool) -> bool {
        let usual = if is_volatile {
            INLINE_CHANGED_BYTES_MAX
        } else {
            INLINE_BYTES_MAX
        };
        let scaled = usual * self.shared.files.file_bytes() / super::FILE_BYTES_DEFAULT;
        self.shared.state_files.is_allowed.load(Ordering::Relaxed)
            && bytes as u64 > scaled.clamp(INLINE_BYTES_MIN, usual)
    }

    /// Whether the file of `reference` still exists in its full length. Blocks on the disk.
    pub fn has_state(&self, group: GroupId, reference: StateReference) -> bool {
        let metadata = self.data_dir().join(reference.path(group)).metadata();
        metadata.is_ok_and(|file| file.len() >= reference.end)
    }

    /// Makes `state` durable in a file. `previous` is the reference in the group's last submitted
    /// checkpoint; anything after it in its file is overwritten. Blocks on the disk.
    ///
    /// # Errors
    /// Fails if the file cannot be written. `previous` remains valid.
    pub fn write_state(
        &self,
        group: GroupId,
        previous: Option<StateReference>,
        state: &[u8],
    ) -> Result<StateReference, StorageError> {
        let volume = self.shared.volumes.data;
        let _pending = volume.checkpoints.begin();
        let crc = crc32fast::hash(state);
        if let Some(previous) = previous {
            let path = self.data_dir().join(previous.path(group));
            match previous.read(&path) {
                Ok(version) if previous.crc == crc && version.state() == state => {
                    return Ok(previous);
                }
                Ok(version) => {
                    let (position, frame) = (version.next_position(), version.next_frame(state));
                    let end = position + frame.len();
                    if end <= 2 * state.len() + SLACK_BYTES {
                        write_frame(volume, &path, position as u64, &frame)?;
                        return Ok(StateReference {
                            end: end as u64,
                            crc,
                            ..previous
                        });
                    }
                }
                Err(error) => {
                    tracing::warn!("replacing the state file {}: {error}", path.display())
                }
            }
        }
        let frame = Version::default().next_frame(state);
        let file = self
            .shared
            .state_files
            .next_file
            .fetch_add(1, Ordering::Relaxed);
        let reference = StateReference {
            file,
            end: frame.len() as u64,
            crc,
        };
        let path = self.data_dir().join(reference.path(group));
        self.create_state_file(&path, &frame)
            .inspect_err(|_| _ = std::fs::remove_file(&path))?;
        Ok(reference)
    }

    fn create_state_file(&self, path: &Path, frame: &[u8]) -> Result<(), StorageError> {
        let (dir, data_dir_sync) = (
            self.data_dir().join(CHECKPOINTS_DIR),
            &self.shared.state_files.data_dir_sync,
        );
        if !dir.is_dir() {
            std::fs::create_dir_all(&dir).map_err(|e| StorageError::write(&dir, e))?;
            data_dir_sync.mark_dirty();
        }
        write_frame(self.shared.volumes.data, path, 0, frame)?;
        data_dir_sync.sync()?;
        sync_dir(&dir)
    }

    /// A completion that has the file of `reference` deleted. It belongs to the record that supersedes
    /// the last reference to that file.
    pub fn discarding(&self, group: GroupId, reference: StateReference) -> Completion {
        let path = self.data_dir().join(reference.path(group));
        // The journal's queue holds the completion.
        let shared = std::sync::Arc::downgrade(&self.shared);
        Box::new(move || {
            if let Some(shared) = shared.upgrade() {
                shared.request(|requests| requests.obsolete.push(path));
            }
        })
    }
}

fn write_frame(
    volume: &Volume,
    path: &Path,
    position: u64,
    frame: &[u8],
) -> Result<(), StorageError> {
    let write = || {
        let file = File::options()
            .write(true)
            .create_new(position == 0)
            .open(path)?;
        file.write_all_at(frame, position)?;
        volume.count_written(frame.len() as u64);
        Ok(file)
    };
    let file = write().map_err(|e| StorageError::write(path, e))?;
    let sync = || {
        if Defect::StateWithoutFlush.is_on() {
            return Ok(());
        }
        #[cfg(test)]
        {
            crate::test_disk::before_sync()?;
            crate::test_disk::record_sync(
                &File::open(path)?,
                position..position + frame.len() as u64,
            );
        }
        volume.count_sync(|| file.sync_data())
    };
    sync().map_err(|e| StorageError::io(path, e))
}
