//! Replaces the data directory of a stopped broker by an empty one, and lets the old one return.

use std::fs::{self, File};
use std::path::Path;

use anyhow::{Context, Result};

/// Moves the directory aside, so that the broker starts with an empty one.
///
/// # Errors
/// Fails if the directory cannot be renamed.
pub fn set_aside(data_dir: &Path) -> Result<()> {
    rename(data_dir, &data_dir.with_extension("aside"))
}

/// Exchanges the directory with the one that was set aside.
///
/// # Errors
/// Fails if a directory cannot be renamed.
pub fn exchange(data_dir: &Path) -> Result<()> {
    let (aside, between) = (
        data_dir.with_extension("aside"),
        data_dir.with_extension("between"),
    );
    rename(data_dir, &between)?;
    rename(&aside, data_dir)?;
    rename(&between, &aside)
}

/// Deletes the directory that was set aside.
///
/// # Errors
/// Fails if it cannot be deleted.
pub fn delete_aside(data_dir: &Path) -> Result<()> {
    let aside = data_dir.with_extension("aside");
    if aside.exists() {
        fs::remove_dir_all(&aside).context("delete a data directory")?;
    }
    sync_parent(data_dir)
}

/// Does nothing if the broker has not created `from` yet.
fn rename(from: &Path, to: &Path) -> Result<()> {
    if from.exists() {
        fs::rename(from, to).with_context(|| format!("rename {}", from.display()))?;
    }
    sync_parent(from)
}

/// A later power loss must not undo a part of the fault.
fn sync_parent(path: &Path) -> Result<()> {
    let parent = path.parent().context("a data directory has a parent")?;
    Ok(File::open(parent)?.sync_all()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_old_directory_returns_and_leaves_again() {
        let parent = std::env::temp_dir().join(format!("jepsen-wipe-{}", std::process::id()));
        let data_dir = parent.join("data");
        fs::create_dir_all(data_dir.join("old")).unwrap();
        set_aside(&data_dir).unwrap();
        assert!(!data_dir.exists());
        fs::create_dir_all(data_dir.join("new")).unwrap();
        for expected in ["old", "new"] {
            exchange(&data_dir).unwrap();
            assert!(data_dir.join(expected).exists());
        }
        delete_aside(&data_dir).unwrap();
        assert_eq!(fs::read_dir(&parent).unwrap().count(), 1);
        fs::remove_dir_all(&parent).unwrap();
    }
}
