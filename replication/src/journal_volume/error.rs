//! Why a journal is refused, each with its remedy.

use super::FILES_NEEDED;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use tidelog_storage::error::StorageError;
use tidelog_storage::journal::Progress;

/// The random id of a journal. An order to rebuild names it, and so applies only once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct JournalId(pub(super) u64);

impl fmt::Display for JournalId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for JournalId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<JournalId, Self::Err> {
        let id = u64::from_str_radix(text, 16).ok();
        let id = id.filter(|_| text.len() == 16).map(JournalId);
        id.ok_or("a journal's id has 16 hexadecimal digits; the refused broker prints it")
    }
}

impl From<JournalId> for String {
    fn from(id: JournalId) -> String {
        id.to_string()
    }
}

impl TryFrom<String> for JournalId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<JournalId, Self::Error> {
        text.parse()
    }
}

/// Why a journal cannot be used, moved or given up.
#[derive(Debug, thiserror::Error)]
pub enum JournalDirError {
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(
        "journal.dir {} is in use by another process: give each broker a journal.dir of its own",
        .0.display()
    )]
    Locked(PathBuf),
    #[error(
        "journal.dir {} and data.dir {} overlap: choose a directory on another volume, or remove \
         journal.dir to keep the journal in the data directory",
        dir.display(), data_dir.display()
    )]
    Overlap { dir: PathBuf, data_dir: PathBuf },
    #[error(
        "the volume of journal.dir {} has {bytes} bytes, but the journal needs {needed}, which is \
         {FILES_NEEDED} times journal.file.bytes: enlarge the volume, or lower that setting",
        dir.display()
    )]
    TooSmall {
        dir: PathBuf,
        bytes: u64,
        needed: u64,
    },
    #[error(
        "journal.dir is {}, but the journal is still in {}: run `tidelog journal move` with this \
         configuration, or remove journal.dir",
        dir.display(), found.display()
    )]
    NotMoved { dir: PathBuf, found: PathBuf },
    #[error(
        "journal.dir is not set, but the journal of this broker is in {0}: set journal.dir = \
         \"{0}\", or run `tidelog journal move` with this configuration to move the journal into \
         the data directory. {1}",
        last.display(), if_lost(*id)
    )]
    NotConfigured { last: PathBuf, id: JournalId },
    #[error(
        "journal.dir {} is missing or empty, but this broker has had a journal there: mount its \
         volume, and start the broker again. {}",
        dir.display(), if_lost(*id)
    )]
    Empty { dir: PathBuf, id: JournalId },
    #[error(
        "journal.dir {} is missing or empty, and the journal of this broker was last in {}: restore \
         that setting, mount the volume at the new path, or run `tidelog journal move` with this \
         configuration. {}",
        dir.display(), last.display(), if_lost(*id)
    )]
    Elsewhere {
        dir: PathBuf,
        last: PathBuf,
        id: JournalId,
    },
    #[error(
        "journal.dir {} holds {contents}: check which volumes are mounted as journal.dir and \
         data.dir. If no broker needs those files, delete them; see docs/runbooks/damaged-files.md",
        dir.display()
    )]
    Foreign { dir: PathBuf, contents: String },
    #[error(
        "journal.dir {} holds an older copy of this broker's journal, which may lack acknowledged \
         records (the copy ends at {found}, and the journal had reached {reached}): mount the \
         current volume, and start the broker again. {}",
        dir.display(), if_lost(*id)
    )]
    Older {
        dir: PathBuf,
        found: Progress,
        reached: Progress,
        id: JournalId,
    },
    #[error(
        "data.dir {} is missing or empty, but journal.dir {} holds a journal of this broker: mount \
         the data volume, and start the broker again. {}",
        data_dir.display(), dir.display(), if_lost(*id)
    )]
    EmptyDataDir {
        data_dir: PathBuf,
        dir: PathBuf,
        id: JournalId,
    },
    #[error(
        "data.dir {} is an older copy than the journal in {}: mount the current data volume, and \
         start the broker again. If that volume is lost, empty data.dir; see \
         docs/runbooks/damaged-files.md",
        data_dir.display(), dir.display()
    )]
    OlderDataDir { data_dir: PathBuf, dir: PathBuf },
    #[error(
        "{} is missing or corrupt, so the journal of this broker cannot be identified: let the other \
         brokers rebuild this one with `tidelog journal rebuild --lost {id}`; see \
         docs/runbooks/damaged-files.md",
        path.display()
    )]
    NoStamp { path: PathBuf, id: JournalId },
    /// A command does not apply to the state that it has found.
    #[error("{0}")]
    Rejected(String),
}

fn if_lost(id: JournalId) -> String {
    format!(
        "If the volume is lost, let the other brokers rebuild this one with `tidelog journal \
         rebuild --lost {id}`; see docs/runbooks/damaged-files.md"
    )
}

impl JournalDirError {
    /// The journal that an operator can give up to overcome this refusal.
    pub fn lost_journal(&self) -> Option<JournalId> {
        match self {
            JournalDirError::NotConfigured { id, .. }
            | JournalDirError::Empty { id, .. }
            | JournalDirError::Elsewhere { id, .. }
            | JournalDirError::Older { id, .. }
            | JournalDirError::EmptyDataDir { id, .. }
            | JournalDirError::NoStamp { id, .. } => Some(*id),
            _ => None,
        }
    }
}

/// Attaches a path to an I/O error.
pub(super) fn at(path: &Path) -> impl FnOnce(io::Error) -> JournalDirError + '_ {
    move |source| JournalDirError::Io {
        path: path.to_owned(),
        source,
    }
}
