//! Decides whether a data directory and the configured `journal.dir` belong together.

use super::error::{JournalDirError, JournalId, at};
use super::stamp::{self, Stamp, StampFile};
use super::{FILES_NEEDED, JOURNAL, JournalVolume, OWNER, Stamps, files};
use crate::file_lock::FileLock;
use crate::ids::BrokerId;
use crate::state_files;
use parking_lot::Mutex;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use tidelog_storage::journal::{Progress, inspect};

/// A broker's directories as they are configured. All methods block on the disks.
#[derive(Debug, Clone)]
pub struct Layout {
    pub broker: BrokerId,
    /// An absolute path.
    pub data_dir: PathBuf,
    /// `journal.dir` as an absolute path, if it is set.
    pub journal_dir: Option<PathBuf>,
    /// `journal.file.bytes`.
    pub file_bytes: u64,
    /// `None` if no broker has used the data directory.
    pub identity: Option<DataDirIdentity>,
}

/// What a data directory says about itself.
#[derive(Debug, Clone)]
pub struct DataDirIdentity {
    pub incarnation: u128,
    /// Empty until the broker has joined a cluster.
    pub cluster_id: String,
}

/// What a data directory has under the name of its journal.
pub(super) enum Entry {
    Missing,
    /// The journal itself, or a symbolic link to it.
    Directory,
    Stamp(Stamp),
    Corrupt,
}

/// What a journal volume holds.
pub(super) enum Contents {
    Empty,
    Stamped(Stamp),
    /// The files of some broker, without a readable stamp.
    Unstamped,
}

/// The state of a volume that a broker may use.
enum Accepted {
    /// Neither directory has a stamp yet.
    New,
    /// A crash has left only the data directory with its first stamp.
    Unstamped(Stamp),
    Current(Stamp),
}

impl Entry {
    pub(super) fn read(path: &Path) -> Result<Entry, JournalDirError> {
        match path.symlink_metadata() {
            Err(e) if matches!(e.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                Ok(Entry::Missing)
            }
            Err(error) => Err(at(path)(error)),
            Ok(found) if !found.is_file() => Ok(Entry::Directory),
            Ok(_) => Ok(stamp::read(path)?.map_or(Entry::Corrupt, Entry::Stamp)),
        }
    }
}

impl Contents {
    /// Unrelated files, such as `lost+found`, do not count.
    pub(super) fn read(dir: &Path) -> Result<Contents, JournalDirError> {
        let owner = dir.join(OWNER);
        if owner.try_exists().map_err(at(dir))? {
            return Ok(stamp::read(&owner)?.map_or(Contents::Unstamped, Contents::Stamped));
        }
        let is_used = dir.join(state_files::IDENTITY).exists()
            || !journal_files(dir)?.is_empty()
            || !journal_files(&dir.join(JOURNAL))?.is_empty();
        Ok(match is_used {
            true => Contents::Unstamped,
            false => Contents::Empty,
        })
    }
}

/// The journal files in a directory that may not exist.
pub(super) fn journal_files(dir: &Path) -> Result<Vec<PathBuf>, JournalDirError> {
    match dir.try_exists().map_err(at(dir))? {
        true => Ok(inspect::files(dir)?),
        false => Ok(Vec::new()),
    }
}

/// The directory of the journal files of `data_dir`, for tools that have no configuration. `None`
/// if the directory has no journal. `journal_dir` replaces the path at which the volume was last
/// seen.
///
/// # Errors
/// Fails for a volume that the broker would refuse.
pub fn locate(
    data_dir: &Path,
    journal_dir: Option<&Path>,
) -> Result<Option<PathBuf>, JournalDirError> {
    let path = data_dir.join(JOURNAL);
    match (Entry::read(&path)?, journal_dir) {
        (Entry::Stamp(recorded), _) => {
            let dir = journal_dir.unwrap_or(&recorded.journal_dir);
            check_volume(data_dir, dir).map(|_| Some(dir.join(JOURNAL)))
        }
        (Entry::Corrupt, _) => Err(JournalDirError::Rejected(format!(
            "{} is corrupt; see docs/runbooks/damaged-files.md",
            path.display()
        ))),
        (_, Some(_)) => Err(JournalDirError::Rejected(format!(
            "{} is not the data directory of a broker with a journal.dir",
            data_dir.display()
        ))),
        (_, None) => Ok(path.is_dir().then_some(path)),
    }
}

/// Checks the volume `dir` against the stamp of `data_dir`.
fn check_volume(data_dir: &Path, dir: &Path) -> Result<Accepted, JournalDirError> {
    // A running broker writes the journal, the data directory's stamp and the volume's stamp, in
    // that order. Each is compared with a reading that was taken before its own.
    let before = Contents::read(dir)?;
    let path = data_dir.join(JOURNAL);
    let mut recorded =
        stamp::read(&path)?.ok_or_else(|| at(&path)(ErrorKind::InvalidData.into()))?;
    let (dir, id) = (dir.to_owned(), recorded.journal_id);
    let found = match Contents::read(&dir)? {
        Contents::Stamped(found) if found.journal_id == id => found,
        Contents::Empty if recorded.sequence == 0 => return Ok(Accepted::Unstamped(recorded)),
        Contents::Empty if dir == recorded.journal_dir => {
            return Err(JournalDirError::Empty { dir, id });
        }
        Contents::Empty => {
            let last = recorded.journal_dir;
            return Err(JournalDirError::Elsewhere { dir, last, id });
        }
        other => return Err(foreign(&dir, &other, &recorded.incarnation)),
    };
    if let Contents::Stamped(before) = before
        && before.sequence > recorded.sequence
    {
        if before.sequence > recorded.sequence + 1 || !stamp::has_lost_slot(&path)? {
            let data_dir = data_dir.to_owned();
            return Err(JournalDirError::OlderDataDir { data_dir, dir });
        }
        // The volume has the stamp that the lost slot had.
        recorded = Stamp::clone(&before);
    }
    let (progress, reached) = (progress_of(&dir.join(JOURNAL))?, recorded.progress());
    // The numbers of files and batches begin again after a corruption, but the sequence does not.
    if !progress.includes(reached) || found.sequence < recorded.volume_sequence {
        return Err(JournalDirError::Older {
            dir,
            found: progress,
            reached,
            id,
        });
    }
    Ok(Accepted::Current(recorded))
}

pub(super) fn progress_of(files_dir: &Path) -> Result<Progress, JournalDirError> {
    match files_dir.try_exists().map_err(at(files_dir))? {
        true => Ok(inspect::progress(files_dir)?),
        false => Ok(Progress::default()),
    }
}

/// The refusal of a volume that the data directory with this incarnation does not name.
pub(super) fn foreign(dir: &Path, contents: &Contents, incarnation: &str) -> JournalDirError {
    let contents = match contents {
        Contents::Stamped(found) if found.incarnation == incarnation => {
            "another journal of this broker, from before or after a move or a rebuild".to_owned()
        }
        Contents::Stamped(found) => {
            let cluster = match found.cluster_id.as_str() {
                "" => String::new(),
                id => format!(" in cluster {id}"),
            };
            format!(
                "the journal of another data directory, that of broker {}{cluster}, which was last \
                 at {}",
                found.broker_id,
                found.data_dir.display()
            )
        }
        _ => format!("a broker's files, but no readable file `{OWNER}` that says whose they are"),
    };
    let dir = dir.to_owned();
    JournalDirError::Foreign { dir, contents }
}

impl Layout {
    /// Returns the directory of the journal's files. It changes and locks nothing, so the broker may
    /// be running.
    ///
    /// # Errors
    /// Says why the broker would refuse its journal.
    pub fn check(&self) -> Result<PathBuf, JournalDirError> {
        let Some(dir) = &self.journal_dir else {
            return match Entry::read(&self.entry_path())? {
                Entry::Missing | Entry::Directory => Ok(self.entry_path()),
                Entry::Corrupt => Err(self.no_stamp()),
                Entry::Stamp(recorded) => Err(JournalDirError::NotConfigured {
                    last: recorded.journal_dir,
                    id: recorded.journal_id,
                }),
            };
        };
        self.accept(dir).map(|_| dir.join(JOURNAL))
    }

    /// Makes the checks of [`Layout::open`] without changing anything, for a data directory that is
    /// about to be created.
    ///
    /// # Errors
    /// Says why the broker would refuse its journal.
    pub fn check_before_creation(&self) -> Result<(), JournalDirError> {
        match &self.journal_dir {
            Some(dir) => self.lock_and_accept(dir).map(drop),
            None => Ok(()),
        }
    }

    /// Locks the volume, and stamps both directories at their first start. `None` if the journal is
    /// in the data directory. The data directory must exist and be locked.
    ///
    /// # Errors
    /// Says why the journal is refused. Nothing has been changed then.
    pub fn open(&self) -> Result<Option<JournalVolume>, JournalDirError> {
        let volume = match &self.journal_dir {
            Some(dir) => Some(self.open_volume(dir)?),
            None => self.check().map(|_| None)?,
        };
        if let Err(error) = self.discard_unused_copy() {
            tracing::warn!("cannot delete what an interrupted move of the journal left: {error}");
        }
        Ok(volume)
    }

    pub(super) fn open_volume(&self, dir: &Path) -> Result<JournalVolume, JournalDirError> {
        let (lock, accepted) = match self.lock_and_accept(dir)? {
            (Some(lock), accepted) => (lock, accepted),
            // Another broker may create the directory at the same time.
            (None, _) => (
                files::create_locked(dir, &self.data_dir)?,
                self.accept(dir)?,
            ),
        };
        if !matches!(accepted, Accepted::Current(_)) {
            // A power loss must not take one directory away and leave the other's stamp.
            files::sync_ancestors(&self.data_dir);
            files::sync_ancestors(dir);
        }
        let (entry, owner) = (self.entry_path(), dir.join(OWNER));
        let mut current = match accepted {
            Accepted::New => {
                let first = self.new_stamp(dir)?;
                stamp::create(&entry, &first)?;
                stamp::create(&owner, &first).map(|()| first)?
            }
            Accepted::Unstamped(first) => {
                files::sync_dir(&self.data_dir)?;
                stamp::create(&owner, &first).map(|()| first)?
            }
            Accepted::Current(recorded) => recorded,
        };
        (current.data_dir, current.journal_dir) = (self.data_dir.clone(), dir.to_owned());
        let mut stamps = Stamps {
            current,
            in_data_dir: StampFile::open(&entry)?,
            on_volume: StampFile::open(&owner)?,
        };
        if stamps.current.sequence == 0 {
            // From here on, an empty volume is refused.
            stamps.write(|_| {})?;
        }
        Ok(JournalVolume {
            dir: dir.to_owned(),
            file_bytes: self.file_bytes,
            stamps: Mutex::new(stamps),
            _lock: lock,
        })
    }

    fn lock_and_accept(&self, dir: &Path) -> Result<(Option<FileLock>, Accepted), JournalDirError> {
        let lock = files::lock(dir)?;
        let accepted = self.accept(dir)?;
        self.check_size(dir)?;
        Ok((lock, accepted))
    }

    fn accept(&self, dir: &Path) -> Result<Accepted, JournalDirError> {
        self.check_overlap(dir)?;
        let has_stamp_file = match Entry::read(&self.entry_path())? {
            Entry::Directory => {
                let (dir, found) = (dir.to_owned(), self.entry_path());
                return Err(JournalDirError::NotMoved { dir, found });
            }
            Entry::Stamp(recorded) if recorded.incarnation == self.incarnation() => {
                return check_volume(&self.data_dir, dir);
            }
            Entry::Stamp(_) | Entry::Corrupt => true,
            Entry::Missing => false,
        };
        let identity = self.identity.as_ref();
        let has_joined = identity.is_some_and(|identity| !identity.cluster_id.is_empty());
        match Contents::read(dir)? {
            Contents::Empty if has_joined || has_stamp_file => Err(self.no_stamp()),
            Contents::Empty => Ok(Accepted::New),
            Contents::Stamped(found) if found.incarnation == self.incarnation() => {
                Err(self.no_stamp())
            }
            Contents::Stamped(found) if identity.is_none() && found.broker_id == self.broker.0 => {
                Err(JournalDirError::EmptyDataDir {
                    data_dir: self.data_dir.clone(),
                    dir: dir.to_owned(),
                    id: found.journal_id,
                })
            }
            other => Err(foreign(dir, &other, &self.incarnation())),
        }
    }

    pub(super) fn check_overlap(&self, dir: &Path) -> Result<(), JournalDirError> {
        let (journal, data) = (files::resolve(dir), files::resolve(&self.data_dir));
        if journal.starts_with(&data) || data.starts_with(&journal) {
            let (dir, data_dir) = (dir.to_owned(), self.data_dir.clone());
            return Err(JournalDirError::Overlap { dir, data_dir });
        }
        Ok(())
    }

    pub(super) fn check_size(&self, dir: &Path) -> Result<(), JournalDirError> {
        let needed = FILES_NEEDED * self.file_bytes;
        match files::space(dir) {
            Some((bytes, _)) if bytes < needed => Err(JournalDirError::TooSmall {
                dir: dir.to_owned(),
                bytes,
                needed,
            }),
            _ => Ok(()),
        }
    }

    /// The journal's directory or stamp in the data directory.
    pub(super) fn entry_path(&self) -> PathBuf {
        self.data_dir.join(JOURNAL)
    }

    /// As in a stamp; empty for an unused data directory.
    pub(super) fn incarnation(&self) -> String {
        let identity = self.identity.as_ref();
        identity.map_or_else(String::new, |i| format!("{:032x}", i.incarnation))
    }

    /// The first stamp of a new journal in `dir`.
    pub(super) fn new_stamp(&self, dir: &Path) -> Result<Stamp, JournalDirError> {
        let identity = self.identity.as_ref();
        Ok(Stamp {
            journal_id: files::random_id()?,
            broker_id: self.broker.0,
            incarnation: self.incarnation(),
            cluster_id: identity.map(|i| i.cluster_id.clone()).unwrap_or_default(),
            data_dir: self.data_dir.clone(),
            journal_dir: dir.to_owned(),
            sequence: 0,
            volume_sequence: 0,
            file: 0,
            batch: 0,
        })
    }

    /// Without a stamp, the data directory's own id stands for that of its journal.
    pub(super) fn no_stamp(&self) -> JournalDirError {
        let incarnation = self.identity.as_ref().map_or(0, |i| i.incarnation);
        JournalDirError::NoStamp {
            path: self.entry_path(),
            id: JournalId(incarnation as u64),
        }
    }
}
