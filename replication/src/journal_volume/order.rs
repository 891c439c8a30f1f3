//! The operator's orders about a journal that the broker refuses: to accept it in a restored cluster,
//! or to give it up.
//!
//! The order to give it up leaves an empty journal in the configured place. The next start then finds
//! that the broker has lost its state, and rebuilds it like any other. The new journal has a new id, so
//! the same order cannot apply again.

use super::error::{JournalDirError, JournalId};
use super::layout::{Layout, locate, progress_of};
use super::stamp::StampFile;
use super::{JOURNAL, OWNER, Stamps, files, stamp};
use crate::lineage::roster::Roster;
use std::path::{Path, PathBuf};

/// The outcome of an order to rebuild.
#[derive(Debug, PartialEq, Eq)]
pub struct Ordered {
    /// Where the files of the refused journal are kept, if the volume had any.
    pub set_aside: Option<PathBuf>,
}

fn rejected(message: String) -> JournalDirError {
    JournalDirError::Rejected(message)
}

impl Layout {
    /// The volume, if it is refused only because it is from another moment than the data directory.
    fn volume_of_other_moment(&self) -> Option<PathBuf> {
        match self.check() {
            Err(JournalDirError::Older { dir, .. } | JournalDirError::OlderDataDir { dir, .. }) => {
                Some(dir)
            }
            _ => None,
        }
    }

    /// Like [`Layout::check`], for two volumes that may be copies from different moments.
    ///
    /// # Errors
    /// Fails if the broker would refuse its journal for any other reason.
    pub fn check_restored(&self) -> Result<PathBuf, JournalDirError> {
        let volume = self.volume_of_other_moment();
        volume.map_or_else(|| self.check(), |dir| Ok(dir.join(JOURNAL)))
    }

    /// Makes the broker accept two volumes from different moments. The broker may have forgotten votes
    /// and entries, so its order for a recovery from copies must be stored first. The caller must also
    /// have checked the journal against the segments, and have locked the data directory.
    ///
    /// # Errors
    /// Fails if a volume is in use, or cannot be written.
    pub fn accept_restored(&self) -> Result<(), JournalDirError> {
        let Some(dir) = self.volume_of_other_moment() else {
            return Ok(());
        };
        let _lock = files::lock(&dir)?;
        let entry = self.entry_path();
        let mut stamps = Stamps {
            current: stamp::read(&entry)?.ok_or_else(|| self.no_stamp())?,
            in_data_dir: StampFile::open(&entry)?,
            on_volume: StampFile::open(&dir.join(OWNER))?,
        };
        stamps.current.sequence = stamps.current.sequence.max(stamps.on_volume.sequence());
        let progress = progress_of(&dir.join(JOURNAL))?;
        stamps.write(|stamp| stamp.set_progress(progress))
    }

    /// Gives up the journal `lost`. `expects_others` is whether the configuration alone shows that
    /// the cluster has other brokers. The data directory must be locked, if it has been used.
    ///
    /// # Errors
    /// Fails, and changes nothing, unless the broker refuses that very journal and knows of another
    /// broker. The journal of another data directory is never touched.
    pub fn order_rebuild(
        &self,
        lost: JournalId,
        expects_others: bool,
    ) -> Result<Ordered, JournalDirError> {
        let dir = self.journal_dir.as_deref();
        let lock = dir.map(files::lock).transpose()?;
        self.check_order(lost)?;
        if !expects_others && !self.has_met_others()? {
            return Err(rejected(
                "there is no other broker to rebuild this one from: mount its volumes, or empty both \
                 data.dir and journal.dir to begin a new cluster without its records; see \
                 docs/runbooks/damaged-files.md"
                    .to_owned(),
            ));
        }
        let Some(dir) = dir else {
            files::remove(&self.entry_path())?;
            return Ok(Ordered { set_aside: None });
        };
        self.check_size(dir)?;
        let set_aside = set_aside(dir)?;
        files::remove(&dir.join(OWNER))?;
        if self.identity.is_some() {
            stamp::create(&self.entry_path(), &self.new_stamp(dir)?)?;
            drop(lock);
            files::give_to_owner_of(&self.data_dir, dir);
            self.open_volume(dir)?;
        }
        Ok(Ordered { set_aside })
    }

    fn check_order(&self, lost: JournalId) -> Result<(), JournalDirError> {
        let Err(refusal) = self.check() else {
            return Err(rejected(
                "the broker does not refuse its journal, so there is nothing to order: start it"
                    .to_owned(),
            ));
        };
        let Some(refused) = refusal.lost_journal() else {
            return Err(refusal);
        };
        if refused != lost {
            return Err(rejected(format!(
                "the order is for journal {lost}, but the broker refuses another one: {refusal}"
            )));
        }
        if let JournalDirError::NotConfigured { last, .. } | JournalDirError::Elsewhere { last, .. } =
            &refusal
            && locate(&self.data_dir, None).is_ok()
        {
            return Err(rejected(format!(
                "the journal is intact in {}: run `tidelog journal move` instead",
                last.display()
            )));
        }
        Ok(())
    }

    fn has_met_others(&self) -> Result<bool, JournalDirError> {
        let Some(identity) = &self.identity else {
            return Ok(false);
        };
        let roster = Roster::read(&self.data_dir, identity.incarnation);
        let file = self.data_dir.join(crate::state_files::PEERS);
        let roster = roster.map_err(super::error::at(&file))?;
        Ok(!roster.peers.is_empty())
    }
}

/// Renames the journal on the volume `dir`, if there is one.
fn set_aside(dir: &Path) -> Result<Option<PathBuf>, JournalDirError> {
    let files_dir = dir.join(JOURNAL);
    if !files_dir.exists() {
        return Ok(None);
    }
    let kept = files::damaged_path(&files_dir);
    files::remove_spares(&files_dir)?;
    files::step(&files_dir, || std::fs::rename(&files_dir, &kept))?;
    files::sync_dir(dir)?;
    Ok(Some(kept))
}
