//! Reads the bodies of entries that the journal stores only as references.

use super::EntryReference;
use super::recovery::{JournalCorruption, RecoveredGroup, References};
use crate::batch::{UNCHECKED_BYTES, batch_crc};
use crate::ids::GroupId;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// Loads the bodies of referenced entries from segments under `data_dir`. Returns the groups that
/// have such entries.
///
/// # Errors
/// Reports corruption if a body is missing or invalid, since it was synced before the journal
/// referenced it.
pub fn read(
    data_dir: &Path,
    groups: &mut BTreeMap<GroupId, RecoveredGroup>,
    references: References,
) -> Result<BTreeSet<GroupId>, JournalCorruption> {
    let mut with_references = BTreeSet::new();
    let mut open: Option<(PathBuf, File)> = None;
    for ((group, index), reference) in references {
        // The entry is truncated, covered by a checkpoint, or belongs to a removed group.
        let Some(entry) = groups.get_mut(&group).and_then(|g| {
            let position = g.position_of(index)?;
            g.entries.get_mut(position)
        }) else {
            continue;
        };
        let path = data_dir.join(&*reference.segment);
        let corruption = |reason: String| JournalCorruption {
            file: path.clone(),
            position: reference.position,
            reason: format!(
                "cannot read entry {index} of group {} from this segment: {reason}",
                group.0
            ),
        };
        if open.as_ref().is_none_or(|(open, _)| *open != path) {
            let file = File::open(&path).map_err(|e| corruption(e.to_string()))?;
            open = Some((path.clone(), file));
        }
        if let Some((_, file)) = &open {
            let body = body(file, &reference).map_err(|e| corruption(e.to_string()))?;
            entry.body = body.ok_or_else(|| corruption("checksum mismatch".to_owned()))?;
            with_references.insert(group);
        }
    }
    Ok(with_references)
}

/// The batch as it was received; `None` if it is corrupt.
fn body(file: &File, reference: &EntryReference) -> io::Result<Option<Bytes>> {
    let length = file.metadata()?.len();
    let end = reference.position.checked_add(reference.body_bytes());
    if end.is_none_or(|end| end > length) {
        return Err(io::Error::new(
            io::ErrorKind::UnexpectedEof,
            format!("the file has only {length} bytes"),
        ));
    }
    let mut body = vec![0; reference.body_bytes() as usize];
    file.read_exact_at(&mut body, reference.position)?;
    if body.len() < UNCHECKED_BYTES {
        return Ok(None);
    }
    body[..UNCHECKED_BYTES].copy_from_slice(&reference.head);
    let crc = &reference.head[UNCHECKED_BYTES - 4..];
    Ok((batch_crc(&body).to_be_bytes() == crc).then(|| Bytes::from(body)))
}
