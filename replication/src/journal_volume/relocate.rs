//! Moves the journal of a stopped broker to where its configuration says.
//!
//! The move prepares `DATA/journal.other`, which is the new directory or the stamp of the new volume,
//! and then exchanges that name with `DATA/journal` in one atomic step. Before that step and after
//! it, `journal.other` therefore stands for a copy that nothing uses, which the next move or start
//! deletes.

use super::error::{JournalDirError, at};
use super::layout::{Contents, Entry, Layout, foreign, journal_files, locate, progress_of};
use super::stamp::{self, Stamp};
use super::{JOURNAL, OWNER, files};
use crate::file_lock::FileLock;
use crate::state_files;
use std::fs::File;
use std::path::{Path, PathBuf};
use tidelog_storage::journal::inspect;

const OTHER: &str = state_files::OTHER_JOURNAL;
/// The extensions of the files that a journal creates.
const EXTENSIONS: [&str; 4] = ["journal", "kept", "spare", "new"];

/// The outcome of a move.
#[derive(Debug, PartialEq, Eq)]
pub enum Moved {
    /// The broker has no journal yet, and will create it in the configured place.
    NoJournal,
    /// The journal is in the configured place already, in this directory.
    InPlace(PathBuf),
    Done {
        from: PathBuf,
        to: PathBuf,
    },
}

/// The journal that is to be moved.
struct Source {
    files_dir: PathBuf,
    /// The lock of its volume, if it has one.
    _lock: Option<FileLock>,
}

impl Layout {
    /// Moves the journal to `journal.dir`, or into the data directory if that is not set. The data
    /// directory must be locked. After a crash the journal is whole in one of the two places, and
    /// the move can be repeated.
    ///
    /// # Errors
    /// Fails if the journal is missing or refused, or if the destination holds another one.
    pub fn move_journal(&self) -> Result<Moved, JournalDirError> {
        let source = match self.check() {
            Ok(files_dir) => {
                self.discard_unused_copy()?;
                return Ok(match files_dir.exists() {
                    true => Moved::InPlace(files_dir),
                    false => Moved::NoJournal,
                });
            }
            Err(refusal) => self.source(refusal)?,
        };
        self.discard_unused_copy()?;
        let prepared = match &self.journal_dir {
            Some(dir) => self.prepare_volume(&source.files_dir, dir).map(Some),
            None => (self.copy(&source.files_dir, &self.other_path())).map(|()| None),
        };
        let moved = prepared.and_then(|lock| {
            files::exchange(&self.entry_path(), &self.other_path()).map(|()| lock)
        });
        let discarded = self.discard_unused_copy();
        let _lock = moved?;
        discarded?;
        Ok(Moved::Done {
            from: source.files_dir,
            to: self.check()?,
        })
    }

    /// Finds the journal, given that the configured place was refused.
    fn source(&self, refusal: JournalDirError) -> Result<Source, JournalDirError> {
        let entry = self.entry_path();
        match Entry::read(&entry)? {
            Entry::Directory if matches!(refusal, JournalDirError::NotMoved { .. }) => Ok(Source {
                files_dir: entry.canonicalize().map_err(at(&entry))?,
                _lock: None,
            }),
            Entry::Stamp(recorded)
                if self.journal_dir.as_ref() != Some(&recorded.journal_dir)
                    && matches!(
                        refusal,
                        JournalDirError::NotConfigured { .. }
                            | JournalDirError::Elsewhere { .. }
                            | JournalDirError::Foreign { .. }
                    ) =>
            {
                self.reject_copy(&recorded)?;
                let lock = files::lock(&recorded.journal_dir)?;
                locate(&self.data_dir, None)?;
                Ok(Source {
                    files_dir: recorded.journal_dir.join(JOURNAL),
                    _lock: lock,
                })
            }
            _ => Err(refusal),
        }
    }

    /// Fails if the data directory is a copy of one that still uses the journal, which the move
    /// would take away from it.
    fn reject_copy(&self, recorded: &Stamp) -> Result<(), JournalDirError> {
        let original = &recorded.data_dir;
        let has_journal =
            |entry| matches!(entry, Entry::Stamp(s) if s.journal_id == recorded.journal_id);
        if files::is_same_dir(original, &self.data_dir)
            || !Entry::read(&original.join(JOURNAL)).is_ok_and(has_journal)
        {
            return Ok(());
        }
        Err(JournalDirError::Rejected(format!(
            "data.dir {} is a copy of {}, which still uses the journal in {}: rename or remove the \
             original first if the copy replaces it",
            self.data_dir.display(),
            original.display(),
            recorded.journal_dir.display()
        )))
    }

    /// Stamps the volume `dir`, copies the journal there, and returns the volume's lock.
    fn prepare_volume(&self, source: &Path, dir: &Path) -> Result<FileLock, JournalDirError> {
        self.check_size(dir)?;
        let lock = files::create_locked(dir, &self.data_dir)?;
        let target = dir.join(JOURNAL);
        // `DATA/journal` may be a symbolic link into this very volume.
        let holds_source = files::is_same_dir(source, &target)
            || files::is_same_dir(source, dir) && journal_files(&target)?.is_empty();
        match Contents::read(dir)? {
            Contents::Empty => {}
            Contents::Unstamped if holds_source => {}
            other => return Err(foreign(dir, &other, &self.incarnation())),
        }
        files::give_to_owner_of(&self.data_dir, dir);
        let mut first = Stamp {
            sequence: 1,
            ..self.new_stamp(dir)?
        };
        first.set_progress(progress_of(source)?);
        stamp::create(&self.other_path(), &first)?;
        stamp::create(&dir.join(OWNER), &first)?;
        self.copy(source, &target)?;
        Ok(lock)
    }

    /// Copies the journal's files, and reads the end of the copy back.
    fn copy(&self, source: &Path, target: &Path) -> Result<(), JournalDirError> {
        files::create_dir(target, &self.data_dir)?;
        let is_in_place = files::is_same_dir(source, target);
        for file in [journal_files(source)?, inspect::kept_files(source)?].concat() {
            let copy = target.join(file.file_name().unwrap_or_default());
            match is_in_place {
                // The stamp must not be ahead of what is durable.
                true => files::step(&file, || File::open(&file)?.sync_all())?,
                false => files::link_or_copy(&file, &copy, &self.data_dir)?,
            }
        }
        files::sync_dir(target)?;
        if progress_of(target)? != progress_of(source)? {
            let message = format!("the copy in {} differs from the journal", target.display());
            return Err(JournalDirError::Rejected(message));
        }
        Ok(())
    }

    fn other_path(&self) -> PathBuf {
        self.data_dir.join(OTHER)
    }

    /// Deletes the copy that `journal.other` stands for, if there is one.
    pub(super) fn discard_unused_copy(&self) -> Result<(), JournalDirError> {
        let other = self.other_path();
        let unused = Entry::read(&other)?;
        if matches!(unused, Entry::Missing) {
            return Ok(());
        }
        // The exchange must be durable before its old side is deleted.
        files::sync_dir(&self.data_dir)?;
        let mut in_use = vec![self.entry_path()];
        if let Entry::Stamp(recorded) = Entry::read(&self.entry_path())? {
            in_use.push(recorded.journal_dir.join(JOURNAL));
            // The volume may be mounted elsewhere than at the last start.
            in_use.extend(self.check().ok());
        }
        let is_in_use = |dir: &Path| in_use.iter().any(|used| files::is_same_dir(used, dir));
        let remove_files = |dir: &Path| match is_in_use(dir) {
            true => Ok(()),
            false => files::remove_by_extension(dir, &EXTENSIONS),
        };
        match unused {
            Entry::Stamp(unused) => {
                let dir = &unused.journal_dir;
                // A later sequence means that a broker has run on that journal since.
                let is_unused = |found: &Stamp| {
                    found.journal_id == unused.journal_id && found.sequence <= unused.sequence
                };
                if matches!(Contents::read(dir)?, Contents::Stamped(found) if is_unused(&found)) {
                    remove_files(&dir.join(JOURNAL))?;
                    // The directory stays if it holds other files.
                    let _ = std::fs::remove_dir(dir.join(JOURNAL));
                    files::remove(&dir.join(OWNER))?;
                }
            }
            _ => remove_files(&other)?,
        }
        files::remove(&other)
    }
}
