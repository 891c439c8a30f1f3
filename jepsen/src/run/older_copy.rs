//! Takes a snapshot of a running broker's directories, and restores it later.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::process::Directories;

/// A broker moves its data to a directory with this prefix when it finds that it is an older copy.
const SET_ASIDE_PREFIX: &str = "older-copy-";

/// A copy of a broker's directories as of one moment. It is deleted when it is dropped.
pub struct Snapshot {
    dir: PathBuf,
}

impl Snapshot {
    /// Copies the directories of a paused broker to `dir`, which must not exist.
    ///
    /// # Errors
    /// Fails if a file cannot be copied.
    pub fn take(directories: &Directories, dir: PathBuf) -> Result<Snapshot> {
        fs::create_dir(&dir).context("create the directory of a snapshot")?;
        let snapshot = Snapshot { dir };
        for (volume, saved) in snapshot.volumes(directories) {
            copy(volume, &saved)?;
        }
        Ok(snapshot)
    }

    /// Whether the broker still has the data directory that was copied, and had joined its cluster
    /// with it. Otherwise the snapshot is a replaced directory or a new one, and no older copy.
    pub fn is_copy_of(&self, directories: &Directories) -> bool {
        let identity = |data: &Path| fs::read_to_string(data.join("broker.json")).ok();
        let saved = identity(&self.dir.join("data"));
        let saved = saved.filter(|text| !text.contains(r#""cluster_id": """#));
        saved.is_some() && saved == identity(&directories.data)
    }

    /// Replaces the directories of a stopped broker, durably.
    ///
    /// # Errors
    /// Fails if a file cannot be deleted or copied.
    pub fn restore(&self, directories: &Directories) -> Result<()> {
        for (volume, saved) in self.volumes(directories) {
            fs::remove_dir_all(volume).context("delete a broker's directory")?;
            copy(&saved, volume)?;
            #[cfg(target_os = "linux")]
            rustix::fs::syncfs(fs::File::open(volume)?).context("sync a restored directory")?;
            #[cfg(not(target_os = "linux"))]
            rustix::fs::sync();
        }
        Ok(())
    }

    /// Each directory of the broker, with its place in the snapshot.
    fn volumes<'a>(&self, directories: &'a Directories) -> Vec<(&'a Path, PathBuf)> {
        let mut volumes = vec![(directories.data.as_path(), self.dir.join("data"))];
        let journal = directories.separate_journal.as_deref();
        volumes.extend(journal.map(|journal| (journal, self.dir.join("journal"))));
        volumes
    }
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        // The next snapshot reports a directory that is left.
        let _ = fs::remove_dir_all(&self.dir);
    }
}

/// Deletes the data that a broker has set aside in `dir`, as its operator would.
///
/// # Errors
/// Fails if that data cannot be deleted.
pub fn delete_set_aside(dir: &Path) -> Result<()> {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry
            .file_name()
            .to_string_lossy()
            .starts_with(SET_ASIDE_PREFIX)
        {
            fs::remove_dir_all(entry.path()).context("delete an older copy")?;
        }
    }
    Ok(())
}

/// Keeps times, holes and hard links, as the snapshot of a volume does.
fn copy(from: &Path, to: &Path) -> Result<()> {
    let output = Command::new("cp").arg("-aT").args([from, to]).output();
    let output = output.context("run cp")?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "copy {}: {error}", from.display());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs GNU's cp")]
    fn both_volumes_return_to_their_state_at_the_snapshot() {
        let parent = tempfile::tempdir().unwrap();
        let (data, journal) = (parent.path().join("data"), parent.path().join("volume"));
        let directories = Directories {
            data: data.clone(),
            separate_journal: Some(journal.clone()),
        };
        for dir in [&data, &journal] {
            fs::create_dir(dir).unwrap();
            fs::write(dir.join("broker.json"), "first").unwrap();
        }
        let snapshot = Snapshot::take(&directories, parent.path().join("snapshot")).unwrap();
        assert!(snapshot.is_copy_of(&directories));
        for dir in [&data, &journal] {
            fs::write(dir.join("broker.json"), "second").unwrap();
            fs::write(dir.join("later"), "").unwrap();
        }
        assert!(!snapshot.is_copy_of(&directories));
        snapshot.restore(&directories).unwrap();
        drop(snapshot);
        for dir in [&data, &journal] {
            assert_eq!(fs::read(dir.join("broker.json")).unwrap(), b"first");
            assert!(!dir.join("later").exists());
        }
        assert!(!parent.path().join("snapshot").exists());
    }
}
