//! A journal outside the data directory (`journal.dir`).
//!
//! The journal's files are then in `VOLUME/journal/`. `VOLUME/owner` and `DATA/journal` are two
//! copies of one `stamp`, which names both directories and says how far the journal has come.
//! `layout` compares them at a start, `relocate` moves the journal, and `order` gives a lost one up.
//! `set_aside` makes room for the successor of an older copy. `files` has their durable steps. This
//! file keeps the stamps current while the broker runs.

mod error;
mod files;
mod layout;
mod order;
mod relocate;
mod set_aside;
mod stamp;

pub use error::{JournalDirError, JournalId};
pub(crate) use files::damaged_path;
pub use layout::{DataDirIdentity, Layout, locate};
pub use order::Ordered;
pub use relocate::Moved;
pub use set_aside::set_aside;

use crate::file_lock::FileLock;
use parking_lot::Mutex;
use stamp::{Stamp, StampFile};
use std::path::{Path, PathBuf};
use tidelog_storage::journal::{Journal, Progress};

/// The name of the journal's directory, in the data directory or on the volume. In a data directory
/// whose journal is on a volume, it is the name of the stamp: builds without `journal.dir` fail on
/// that file, whereas they would rebuild a missing directory.
pub const JOURNAL: &str = crate::state_files::JOURNAL;
/// The name of the stamp on the volume.
pub const OWNER: &str = "owner";
/// How many journal files a volume must have space for: four full ones before a checkpoint, two that
/// fill up during it, the active one and the next.
pub const FILES_NEEDED: u64 = 8;

/// A locked `journal.dir` that belongs to this broker's data directory.
#[derive(Debug)]
pub struct JournalVolume {
    dir: PathBuf,
    file_bytes: u64,
    stamps: Mutex<Stamps>,
    _lock: FileLock,
}

#[derive(Debug)]
struct Stamps {
    /// The latest stamp of the data directory.
    current: Stamp,
    in_data_dir: StampFile,
    on_volume: StampFile,
}

/// The space of a journal volume, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct VolumeSpace {
    pub total: u64,
    /// The free space and the journal's own files, which it reuses.
    pub usable: u64,
    /// The journal may have to wait for space if less is usable.
    pub needed: u64,
}

impl Stamps {
    /// Writes the data directory first, so that the volume's stamp is never the later one.
    fn write(&mut self, change: impl FnOnce(&mut Stamp)) -> Result<(), JournalDirError> {
        let mut next = self.current.clone();
        next.sequence += 1;
        next.volume_sequence = self.on_volume.sequence();
        change(&mut next);
        self.in_data_dir.write(&next)?;
        self.current = next;
        self.on_volume.write(&self.current)
    }
}

impl JournalVolume {
    /// The value of `journal.dir`, as an absolute path.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The directory of the journal's files.
    pub fn files_dir(&self) -> PathBuf {
        self.dir.join(JOURNAL)
    }

    /// Whether [`JournalVolume::record`] has anything to write. It does not wait for a write that is
    /// in flight.
    pub(crate) fn is_behind(&self, journal: &Journal) -> bool {
        let stamps = self.stamps.try_lock();
        stamps.is_some_and(|stamps| stamps.current.progress() != journal.progress())
    }

    /// Records a journal that has just been opened, before it acknowledges anything. Every copy of
    /// either directory from an earlier run is refused from then on. Blocks on both disks.
    pub(crate) fn begin_run(&self, journal: &Journal) -> Result<(), JournalDirError> {
        // The journal may have created its directory.
        files::sync_dir(&self.dir)?;
        self.record(journal, "")
    }

    /// Records how far the journal is durable, and `cluster_id` unless it is empty. Blocks on one
    /// write to each disk, if the journal has advanced.
    pub(crate) fn record(
        &self,
        journal: &Journal,
        cluster_id: &str,
    ) -> Result<(), JournalDirError> {
        let mut stamps = self.stamps.lock();
        let progress = journal.progress();
        if stamps.current.progress() == progress {
            return Ok(());
        }
        stamps.write(|stamp| {
            stamp.set_progress(progress);
            if !cluster_id.is_empty() {
                cluster_id.clone_into(&mut stamp.cluster_id);
            }
        })
    }

    /// Prepares for setting a corrupt journal aside, after which an empty one is expected.
    pub(crate) fn reset_progress(&self) -> Result<(), JournalDirError> {
        files::remove_spares(&self.files_dir())?;
        let mut stamps = self.stamps.lock();
        stamps.write(|stamp| stamp.set_progress(Progress::default()))
    }

    /// The volume's current space; `None` if its file system does not report a size.
    pub fn space(&self) -> Option<VolumeSpace> {
        let (total, free) = files::space(&self.dir)?;
        let entries = std::fs::read_dir(self.files_dir()).into_iter().flatten();
        let sizes = entries.filter_map(|entry| Some(entry.ok()?.metadata().ok()?.len()));
        // A volume of exactly the needed size also holds the stamp.
        let sizes = sizes.chain(self.dir.join(OWNER).metadata().map(|stamp| stamp.len()));
        Some(VolumeSpace {
            total,
            usable: free.saturating_add(sizes.sum()),
            needed: FILES_NEEDED * self.file_bytes,
        })
    }

    /// Whether the volume lacks the space for another journal file.
    pub(crate) fn is_full(&self) -> bool {
        files::space(&self.dir).is_some_and(|(_, free)| free < 2 * self.file_bytes)
    }
}

#[cfg(test)]
mod tests;
