//! `broker.json`, which says whose a data directory is, and its copy.
//!
//! An intact `broker.json` always takes precedence. The copy is written first, so a crash never
//! leaves it behind. Builds of `metadata.version` 9 and lower update only `broker.json`, however, so
//! [`usable_copy`] checks that the copy still describes the directory.

use super::{DataDirError, io_error};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::io::{self, ErrorKind};
use std::path::Path;
use tidelog_broker_metadata::metadata::version::{FIRST, NEWEST};
use tidelog_replication::journal_volume::JOURNAL;
use tidelog_replication::{BrokerId, Roster, state_files, write_json};
use tidelog_storage::bad_block;
use uuid::Uuid;

pub(super) const FILE_NAME: &str = state_files::IDENTITY;
pub(super) const COPY_NAME: &str = state_files::IDENTITY_COPY;
pub(super) const REMEDY_LOST: &str = "restore broker.json from a backup or a snapshot of this data \
    directory, or write it again as docs/reference/recovery.md describes. If other brokers have the \
    replicas, you can instead start with an empty data.dir";

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Identity {
    /// The `metadata.version` of the directory's contents.
    pub format_version: u32,
    pub broker_id: i32,
    pub incarnation: Uuid,
    /// Empty until the broker has joined a cluster.
    #[serde(default)]
    pub cluster_id: String,
}

impl Identity {
    /// The input is part of the format, so it must not gain fields.
    fn checksum(&self) -> String {
        let input = format!(
            "{} {} {} {}",
            self.format_version, self.broker_id, self.incarnation, self.cluster_id
        );
        let hash = digest(&SHA256, input.as_bytes());
        String::from_iter(hash.as_ref()[..4].iter().map(|byte| format!("{byte:02x}")))
    }
}

/// The contents of both files.
#[derive(Serialize, Deserialize)]
struct Contents {
    #[serde(flatten)]
    identity: Identity,
    /// Older builds ignore this field, and drop it when they write the file.
    checksum: Option<String>,
}

/// Why one of the two files cannot be used.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum Defect {
    #[error("is missing")]
    Missing,
    #[error("is empty")]
    Empty,
    #[error("is corrupt ({0})")]
    Corrupt(String),
    #[error("is corrupt (its checksum does not match)")]
    Checksum,
    #[error("is from before the broker joined its cluster")]
    BeforeJoining,
    #[error("belongs to another data directory than peers.json")]
    OtherDirectory,
}

fn decode(bytes: &[u8]) -> Result<Contents, Defect> {
    if bytes.is_empty() {
        return Err(Defect::Empty);
    }
    let found: Contents =
        serde_json::from_slice(bytes).map_err(|error| Defect::Corrupt(error.to_string()))?;
    if (found.checksum.as_ref()).is_some_and(|stored| *stored != found.identity.checksum()) {
        return Err(Defect::Checksum);
    }
    if found.identity.format_version < FIRST {
        return Err(Defect::Corrupt("its format version is 0".to_owned()));
    }
    Ok(found)
}

/// The outer errors are those that the other file must not hide.
fn read_contents(file: &Path) -> Result<Result<Contents, Defect>, DataDirError> {
    let bytes = match bad_block::read(file) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Err(Defect::Missing)),
        Err(error) if bad_block::is_bad_block(&error) => {
            return Ok(Err(Defect::Corrupt(error.to_string())));
        }
        Err(error) => return Err(io_error(file, error)),
    };
    // The file of a newer build may have other fields, and must not be taken for a corrupt one.
    let fields: Value = serde_json::from_slice(&bytes).unwrap_or_default();
    let decoded = decode(&bytes);
    match fields["format_version"].as_u64() {
        _ if matches!(decoded, Err(Defect::Checksum)) => Ok(decoded),
        Some(version) if version > u64::from(NEWEST) => Err(DataDirError::Unreadable {
            path: file.to_owned(),
            reason: format!(
                "the format version (the cluster's metadata.version) is {version}, but this build \
                 supports {FIRST} to {NEWEST}: start this broker with the build of the other brokers"
            ),
        }),
        _ => Ok(decoded),
    }
}

/// Reads one of the two files. It fails for a file of a newer build, or without permission.
pub(super) fn read_file(file: &Path) -> Result<Result<Identity, Defect>, DataDirError> {
    Ok(read_contents(file)?.map(|contents| contents.identity))
}

/// Reads the copy, unless an older build may have changed the directory's owner since.
///
/// Such a build may also have raised the format version, to 9 at most. The start raises it again
/// when it loads the metadata, which itself stops every build that does not support it.
pub(super) fn usable_copy(dir: &Path) -> Result<Result<Identity, Defect>, DataDirError> {
    let roster = state_files::read_json::<Roster>(dir, state_files::PEERS).unwrap_or_default();
    Ok(read_file(&dir.join(COPY_NAME))?.and_then(|copy| {
        if roster.is_some_and(|roster| roster.own.id != copy.incarnation.as_u128()) {
            return Err(Defect::OtherDirectory);
        }
        match copy.cluster_id.is_empty() {
            true => Err(Defect::BeforeJoining),
            false => Ok(copy),
        }
    }))
}

/// Whether a broker has used this directory. A copy without a journal does not count, because it is
/// left from a directory that was emptied or set aside.
pub fn has_identity(dir: &Path) -> bool {
    dir.join(FILE_NAME).exists() || dir.join(COPY_NAME).exists() && dir.join(JOURNAL).exists()
}

/// Reads the identity without changing the directory. `None` unless [`has_identity`].
pub(super) fn read(dir: &Path, broker: BrokerId) -> Result<Option<Identity>, DataDirError> {
    let file = dir.join(FILE_NAME);
    let identity = match read_file(&file)? {
        Ok(identity) => identity,
        Err(Defect::Missing) if !has_identity(dir) => return Ok(None),
        Err(defect) => usable_copy(dir)?.map_err(|of_copy| DataDirError::Unreadable {
            path: file,
            reason: format!("the file {defect}, and {COPY_NAME} {of_copy}: {REMEDY_LOST}"),
        })?,
    };
    if identity.broker_id != broker.0 {
        return Err(DataDirError::OtherBroker {
            path: dir.to_owned(),
            theirs: identity.broker_id,
            ours: broker.0,
        });
    }
    Ok(Some(identity))
}

pub(super) fn read_or_create(dir: &Path, broker: BrokerId) -> Result<Identity, DataDirError> {
    if let Some(identity) = read(dir, broker)? {
        return Ok(identity);
    }
    if dir.join(JOURNAL).exists() {
        return Err(DataDirError::NoIdentity(dir.to_owned()));
    }
    let identity = Identity {
        format_version: FIRST,
        broker_id: broker.0,
        incarnation: Uuid::new_v4(),
        cluster_id: String::new(),
    };
    write(dir, &identity)?;
    Ok(identity)
}

fn write_file(dir: &Path, name: &str, identity: &Identity) -> io::Result<()> {
    let contents = Contents {
        identity: identity.clone(),
        checksum: Some(identity.checksum()),
    };
    write_json(dir, name, &contents)
}

/// Replaces both files, each atomically and durably.
pub(super) fn write(dir: &Path, identity: &Identity) -> Result<(), DataDirError> {
    for name in [COPY_NAME, FILE_NAME] {
        write_file(dir, name, identity).map_err(|e| io_error(&dir.join(name), e))?;
    }
    Ok(())
}

/// Rewrites each file of a locked directory that lacks the result of [`read`], or its checksum.
pub(super) fn repair(dir: &Path, identity: &Identity) -> Result<(), DataDirError> {
    for (name, other) in [(COPY_NAME, FILE_NAME), (FILE_NAME, COPY_NAME)] {
        let file = dir.join(name);
        match read_contents(&file) {
            Ok(Ok(found)) if found.identity == *identity && found.checksum.is_some() => continue,
            Ok(Err(defect)) if name == FILE_NAME || defect != Defect::Missing => {
                let file = file.display();
                tracing::warn!("{file} {defect}, and is restored from {other}; check the disk");
            }
            _ => {}
        }
        match write_file(dir, name, identity) {
            // Only a running broker can free space.
            Err(error) if error.kind() == ErrorKind::StorageFull => {
                tracing::warn!("cannot write {}: {error}", file.display());
            }
            written => written.map_err(|e| io_error(&file, e))?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use tempfile::TempDir;

    const BROKER: BrokerId = BrokerId(1);

    fn member() -> (TempDir, Identity) {
        let dir = tempfile::tempdir().unwrap();
        let identity = Identity {
            format_version: NEWEST,
            broker_id: BROKER.0,
            incarnation: Uuid::from_u128(7),
            cluster_id: "c".to_owned(),
        };
        write(dir.path(), &identity).unwrap();
        fs::create_dir(dir.path().join(JOURNAL)).unwrap();
        (dir, identity)
    }

    #[test]
    fn no_flipped_bit_changes_the_identity() {
        let (dir, identity) = member();
        let file = dir.path().join(FILE_NAME);
        let intact = fs::read(&file).unwrap();
        for bit in 0..8 * intact.len() {
            let mut bytes = intact.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            fs::write(&file, bytes).unwrap();
            let found = read_or_create(dir.path(), BROKER).unwrap();
            assert_eq!(found, identity, "bit {bit}");
        }
    }

    #[test]
    fn the_copy_follows_the_file_of_an_older_build() {
        let (dir, mut identity) = member();
        let dir = dir.path();
        identity.incarnation = Uuid::from_u128(8);
        write_json(dir, FILE_NAME, &identity).unwrap();
        repair(dir, &read_or_create(dir, BROKER).unwrap()).unwrap();
        assert_eq!(usable_copy(dir).unwrap(), Ok(identity));
    }

    #[test]
    fn a_copy_in_an_emptied_directory_is_replaced() {
        let (dir, old) = member();
        let dir = dir.path();
        fs::remove_file(dir.join(FILE_NAME)).unwrap();
        fs::remove_dir(dir.join(JOURNAL)).unwrap();
        let new = read_or_create(dir, BROKER).unwrap();
        assert_ne!(new.incarnation, old.incarnation);
        assert_eq!(read_file(&dir.join(COPY_NAME)).unwrap(), Ok(new));
        assert_eq!(usable_copy(dir).unwrap(), Err(Defect::BeforeJoining));
    }

    #[test]
    fn a_copy_that_an_older_build_did_not_set_aside_is_refused() {
        let (dir, _) = member();
        Roster::new(8).write(dir.path()).unwrap();
        fs::write(dir.path().join(FILE_NAME), "").unwrap();
        let error = read(dir.path(), BROKER).unwrap_err().to_string();
        assert!(error.contains("another data directory"), "{error}");
    }

    #[test]
    fn the_copy_does_not_hide_the_file_of_a_newer_build() {
        let (dir, _) = member();
        fs::write(dir.path().join(FILE_NAME), r#"{"format_version": 999}"#).unwrap();
        let error = read(dir.path(), BROKER).unwrap_err().to_string();
        assert!(error.contains("is 999"), "{error}");
    }
}
