//! The directory that is a local cluster's remote storage, unless `--set` names a store.

use anyhow::{Context, Result};
use std::fs::{self, DirBuilder};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

const NAME: &str = "remote";

/// The store of the cluster whose directory is `root`.
pub fn dir(root: &Path) -> PathBuf {
    root.join(NAME)
}

/// The `file://` URL of an absolute path.
pub fn url(dir: &Path) -> String {
    let mut url = "file://".to_owned();
    for &byte in dir.as_os_str().as_bytes() {
        match byte.is_ascii_alphanumeric() || b"/-._~".contains(&byte) {
            true => url.push(byte.into()),
            false => url.push_str(&format!("%{byte:02X}")),
        }
    }
    url
}

/// Creates the directory unless it exists. Brokers never do, because to them a missing directory is
/// a store that is down.
///
/// # Errors
/// Fails if the directory cannot be created.
pub fn create(dir: &Path) -> Result<()> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
    created.with_context(|| format!("create directory {}", dir.display()))
}

/// Removes the store of a temporary cluster once no broker's directory is left in `root`. Errors are
/// ignored, because another broker may be doing the same.
pub fn remove_if_unused(root: &Path) {
    let is_store =
        |entry: std::io::Result<fs::DirEntry>| entry.is_ok_and(|e| e.file_name() == NAME);
    if fs::read_dir(root).is_ok_and(|mut entries| entries.all(is_store)) {
        let _ = fs::remove_dir_all(dir(root));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_store_is_removed_after_the_last_broker() {
        let root = tempfile::tempdir().expect("temporary directory");
        let (store, broker) = (dir(root.path()), root.path().join("1"));
        create(&store.join("topic")).expect("created");
        create(&broker).expect("created");
        remove_if_unused(root.path());
        assert!(store.exists());
        fs::remove_dir(broker).expect("removed");
        remove_if_unused(root.path());
        assert!(!store.exists());
    }
}
