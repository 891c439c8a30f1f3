//! Reads the bodies of entries that the journal stores only as references.

use super::EntryReference;
use super::kept::{KeptDirs, LoadLimit};
use super::recovery::{JournalCorruption, RecoveredGroup, References};
use crate::bad_block;
use crate::batch::{UNCHECKED_BYTES, batch_crc};
use crate::error::StorageError;
use crate::ids::GroupId;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A failed read of something that the journal references.
pub struct FailedRead {
    pub file: PathBuf,
    pub position: u64,
    pub what: String,
    pub error: io::Error,
}

impl FailedRead {
    /// Fails unless the data is gone for good. A volume that is detached, for example, may come back.
    pub fn into_corruption(self) -> Result<JournalCorruption, StorageError> {
        use io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};
        if !matches!(self.error.kind(), NotFound | UnexpectedEof | InvalidData) {
            return Err(StorageError::io(&self.file, self.error));
        }
        Ok(JournalCorruption {
            file: self.file,
            position: self.position,
            reason: format!("cannot read {}: {}", self.what, self.error),
        })
    }
}

/// Loads the bodies of referenced entries. Those in journal files are loaded only within `limit`, and
/// otherwise kept there. Returns the groups that have entries in segments.
///
/// # Errors
/// Fails if a body is missing or invalid, although it was synced before the journal referenced it.
pub fn read(
    dirs: &KeptDirs,
    groups: &mut BTreeMap<GroupId, RecoveredGroup>,
    references: References,
    limit: LoadLimit,
) -> Result<BTreeSet<GroupId>, FailedRead> {
    let mut with_references = BTreeSet::new();
    let mut open: Option<(Arc<str>, PathBuf, File)> = None;
    let mut loaded_bytes: u64 = groups.values().map(RecoveredGroup::loaded_bytes).sum();
    // The shared path of each kept file, unless its file system has no hard links.
    let mut kept: BTreeMap<PathBuf, Option<Arc<str>>> = BTreeMap::new();
    for ((group, index), reference) in references {
        // The entry is truncated, covered by a checkpoint, or belongs to a removed group.
        let Some((state, at)) = groups
            .get_mut(&group)
            .and_then(|state| state.position_of(index).map(|at| (state, at)))
        else {
            continue;
        };
        if reference.is_kept() && loaded_bytes + reference.body_bytes() > limit.bytes {
            let name = Path::new(&*reference.segment)
                .file_name()
                .unwrap_or_default();
            let keep = || {
                dirs.keep(&reference)
                    .ok()
                    .map(|()| reference.segment.clone())
            };
            if let Some(segment) = kept.entry(name.into()).or_insert_with(keep).clone() {
                state.kept.push(EntryReference {
                    segment,
                    ..reference
                });
                continue;
            }
        }
        let current = open.take().filter(|(name, ..)| *name == reference.segment);
        let path = (current.as_ref()).map_or_else(|| dirs.locate(&reference), |c| c.1.clone());
        let failed = |error| FailedRead {
            file: path.clone(),
            position: reference.position,
            what: format!("entry {index} of group {} from this segment", group.0),
            error,
        };
        let file = current.map_or_else(|| File::open(&path), |(.., file)| Ok(file));
        let file = file.map_err(failed)?;
        state.entries[at].body = body(&file, &path, &reference).map_err(failed)?;
        loaded_bytes += reference.body_bytes();
        with_references.extend((!reference.is_kept()).then_some(group));
        open = Some((reference.segment, path, file));
    }
    Ok(with_references)
}

/// The batch as it was received. The error for a corrupt one has the kind `InvalidData`.
pub fn body(file: &File, path: &Path, reference: &EntryReference) -> io::Result<Bytes> {
    let mismatch = || io::Error::new(io::ErrorKind::InvalidData, "checksum mismatch");
    let length = file.metadata()?.len();
    let end = reference.position.checked_add(reference.body_bytes());
    if end.is_none_or(|end| end > length) {
        return Err(io::Error::new(
            io::ErrorKind::UnexpectedEof,
            format!("the file has only {length} bytes"),
        ));
    }
    let mut body = vec![0; reference.body_bytes() as usize];
    let at = reference.position;
    bad_block::checked(path, at, || file.read_exact_at(&mut body, at))?;
    if body.len() < UNCHECKED_BYTES {
        return Err(mismatch());
    }
    body[..UNCHECKED_BYTES].copy_from_slice(&reference.head);
    let crc = &reference.head[UNCHECKED_BYTES - 4..];
    (batch_crc(&body).to_be_bytes() == crc)
        .then(|| Bytes::from(body))
        .ok_or_else(mismatch)
}
