//! Leaves the batches that a start has no memory for in the journal files in which it finds them.
//!
//! Such a file gets a second name, `N.kept`. Checkpoints reference its batches like those of a segment,
//! so they stay small, and every build can read them. The name is removed by the first checkpoint that
//! begins when no entry needs the file any more.

use super::files::{sync_dir, with_extension};
use super::{CHECKPOINTS_DIR, EntryRecord, EntryReference, Journal, Need, references};
use crate::batch::{UNCHECKED_BYTES, batch_crc};
use crate::error::StorageError;
use bytes::Bytes;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

pub const SUFFIX: &str = "kept";
/// A smaller batch takes no more memory than its reference.
const BATCH_BYTES_MIN: usize = 256;

/// How much of the entries a start loads.
#[derive(Debug, Clone, Copy)]
pub struct LoadLimit {
    pub bytes: u64,
    /// The kinds of entries whose body is one record batch. All others are always loaded.
    pub batch_kinds: &'static [u8],
}

impl LoadLimit {
    pub const NONE: LoadLimit = LoadLimit {
        bytes: u64::MAX,
        batch_kinds: &[],
    };

    /// A reference to `entry`, whose record ends at position `end` of the file that is kept as `name`.
    pub(super) fn reference(
        self,
        entry: &EntryRecord,
        name: &Arc<str>,
        end: usize,
    ) -> Option<EntryReference> {
        let body = &entry.body;
        if body.len() < BATCH_BYTES_MIN || !self.batch_kinds.contains(&entry.kind) {
            return None;
        }
        let reference = EntryReference {
            index: entry.index,
            term: entry.term,
            kind: entry.kind,
            segment: name.clone(),
            position: (end - body.len()) as u64,
            head: *body.first_chunk()?,
        };
        let is_batch = reference.body_bytes() == body.len() as u64
            && batch_crc(body).to_be_bytes() == reference.head[UNCHECKED_BYTES - 4..];
        is_batch.then_some(reference)
    }
}

impl EntryReference {
    /// Whether the batch is in a former journal file, and not in a segment.
    pub fn is_kept(&self) -> bool {
        self.segment.ends_with(".kept")
    }
}

/// The directories of one journal.
#[derive(Debug, Clone)]
pub struct KeptDirs {
    journal_dir: PathBuf,
    data_dir: PathBuf,
}

impl KeptDirs {
    pub fn new(journal_dir: &Path, data_dir: &Path) -> KeptDirs {
        KeptDirs {
            journal_dir: journal_dir.to_owned(),
            data_dir: data_dir.to_owned(),
        }
    }

    /// A file that has overflowed is in the second one.
    fn both(&self) -> [PathBuf; 2] {
        [
            self.journal_dir.clone(),
            self.data_dir.join(CHECKPOINTS_DIR),
        ]
    }

    /// The path by which references name the journal file at `stored`.
    pub fn name_of(&self, stored: &Path) -> Arc<str> {
        let path = stored.with_extension(SUFFIX);
        let relative = path.strip_prefix(&self.data_dir).map(Path::to_owned);
        let name = relative.or_else(|_| std::path::absolute(&path));
        name.unwrap_or(path).to_string_lossy().into()
    }

    /// The file of `reference`. A kept one may have moved with the journal, or lack its second name yet.
    pub fn locate(&self, reference: &EntryReference) -> PathBuf {
        let named = self.data_dir.join(&*reference.segment);
        let Some(name) = named.file_name().filter(|_| reference.is_kept()) else {
            return named;
        };
        let kept = self.both().map(|dir| dir.join(name));
        let unnamed = kept.iter().rev();
        let unnamed = unnamed.map(|path| path.with_extension(super::recovery::SUFFIX));
        let found = kept
            .iter()
            .cloned()
            .chain(unnamed)
            .find(|path| path.exists());
        found.unwrap_or(named)
    }

    /// Durably gives the file of `reference` its second name.
    pub fn keep(&self, reference: &EntryReference) -> io::Result<()> {
        let path = self.locate(reference);
        if path.extension().is_none_or(|suffix| suffix != SUFFIX) {
            std::fs::hard_link(&path, path.with_extension(SUFFIX))?;
        }
        path.parent().map_or(Ok(()), sync_dir)
    }

    pub fn list(&self) -> io::Result<Vec<PathBuf>> {
        let [own, overflowed] = self.both().map(|dir| with_extension(&dir, SUFFIX));
        Ok([own?, overflowed?].concat())
    }
}

/// The kept files. All references to one file share one path, so its count says whether any is left.
#[derive(Default)]
pub struct KeptFiles(Vec<(PathBuf, Weak<str>)>);

impl KeptFiles {
    pub fn open<'a>(
        dirs: &KeptDirs,
        references: impl Iterator<Item = &'a EntryReference>,
    ) -> io::Result<KeptFiles> {
        let mut names: Vec<&Arc<str>> = references.map(|r| &r.segment).collect();
        names.sort_unstable();
        names.dedup();
        let unused: Weak<str> = Arc::downgrade(&Arc::from(""));
        let with_name = |path: PathBuf| {
            let is_same = |name: &&&Arc<str>| Path::new(&****name).file_name() == path.file_name();
            let name = names.iter().find(is_same).map(|name| Arc::downgrade(name));
            (path, name.unwrap_or_else(|| unused.clone()))
        };
        Ok(KeptFiles(dirs.list()?.into_iter().map(with_name).collect()))
    }

    /// Whether the journal file `file` has a second name.
    pub fn contains(&self, file: &Path) -> bool {
        (self.0.iter()).any(|(path, _)| path.file_stem() == file.file_stem())
    }

    /// The files that a checkpoint would release if it began now.
    pub fn unused(&self) -> Vec<PathBuf> {
        let unused = self.0.iter().filter(|(_, name)| name.strong_count() == 0);
        unused.map(|(path, _)| path.clone()).collect()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn forget(&mut self, file: &Path) {
        self.0.retain(|(path, _)| path != file);
    }
}

impl Journal {
    /// The bodies of entries from [`super::RecoveredGroup::kept`]. Blocks on the disk.
    ///
    /// # Errors
    /// Fails if a batch cannot be read, or is corrupt.
    pub fn read_kept(&self, kept: &[EntryReference]) -> Result<Vec<Bytes>, StorageError> {
        let dirs = KeptDirs::new(&self.shared.config.dir, self.data_dir());
        let mut bodies = Vec::with_capacity(kept.len());
        for run in kept.chunk_by(|a, b| a.segment == b.segment) {
            let path = dirs.locate(&run[0]);
            let failed = |error| StorageError::io(&path, error);
            let file = File::open(&path).map_err(failed)?;
            for reference in run {
                bodies.push(references::body(&file, &path, reference).map_err(failed)?);
            }
        }
        Ok(bodies)
    }

    /// Starts a checkpoint, which frees the files that a group has ceased to keep.
    pub fn release_kept(&self) {
        self.shared.request_checkpoint(Need::OutOfSpace);
    }
}
