//! Names, reads, replaces and sets aside the state in a data directory.

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::Path;

pub const JOURNAL: &str = "journal";
/// The former or the next `journal`, while the journal moves to another volume.
pub const OTHER_JOURNAL: &str = "journal.other";
pub const REBUILD_MARKER: &str = "journal.rebuild";
pub const CHECKPOINTS: &str = tidelog_storage::journal::CHECKPOINTS_DIR;
pub const PARTITIONS: &str = "partitions";
pub const RECOVERY_ORDER: &str = "force-recover.json";
pub const RECOVERIES: &str = "recoveries.json";
pub const TIMELINES: &str = "timelines";
pub const SCRUB: &str = "scrub.json";
pub const PEERS: &str = "peers.json";
pub const IDENTITY_COPY: &str = "broker.json.copy";
pub const IDENTITY: &str = "broker.json";

/// The state of a broker, without files such as certificates and the audit log. The identity is last,
/// because it shows whose files are left.
pub const ALL: [&str; 12] = [
    JOURNAL,
    CHECKPOINTS,
    OTHER_JOURNAL,
    REBUILD_MARKER,
    PARTITIONS,
    RECOVERY_ORDER,
    RECOVERIES,
    TIMELINES,
    SCRUB,
    PEERS,
    IDENTITY_COPY,
    IDENTITY,
];

/// Returns `None` if the file does not exist.
///
/// # Errors
/// Fails if the file cannot be read or is corrupt.
pub fn read_json<T: DeserializeOwned>(data_dir: &Path, name: &str) -> io::Result<Option<T>> {
    match tidelog_storage::bad_block::read(&data_dir.join(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        bytes => Ok(Some(serde_json::from_slice(&bytes?)?)),
    }
}

/// Replaces a file atomically and durably.
pub fn write_json(data_dir: &Path, name: &str, contents: &impl Serialize) -> io::Result<()> {
    let temporary = data_dir.join(format!("{name}.tmp"));
    let mut file = File::create(&temporary)?;
    // An operator may run `force-recover` as root, and the broker's user must read the result.
    let directory = std::fs::metadata(data_dir)?;
    if file.metadata()?.uid() == 0 && directory.uid() != 0 {
        // Root lacks this privilege in some containers, where the broker itself is root.
        let _ = fchown(&file, Some(directory.uid()), Some(directory.gid()));
    }
    file.write_all(&serde_json::to_vec_pretty(contents)?)?;
    file.sync_all()?;
    std::fs::rename(&temporary, data_dir.join(name))?;
    File::open(data_dir)?.sync_all()
}

/// Moves all state to the subdirectory `kept`, durably. The call can be repeated after a crash.
pub fn set_aside(data_dir: &Path, kept: &Path) -> io::Result<()> {
    std::fs::create_dir_all(kept)?;
    File::open(data_dir)?.sync_all()?;
    for name in ALL {
        let from = data_dir.join(name);
        if from.symlink_metadata().is_ok() {
            std::fs::rename(&from, kept.join(name))?;
            File::open(kept)?.sync_all()?;
            File::open(data_dir)?.sync_all()?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_belongs_to_the_owner_of_the_data_directory() {
        let dir = tempfile::tempdir().expect("a directory");
        // Only root can give the directory away. For other users, the owners are equal anyway.
        let _ = std::os::unix::fs::chown(dir.path(), Some(4_242), None);
        write_json(dir.path(), "order.json", &1).expect("written");
        let owner = |path: &Path| std::fs::metadata(path).expect("metadata").uid();
        assert_eq!(owner(&dir.path().join("order.json")), owner(dir.path()));
    }
}
