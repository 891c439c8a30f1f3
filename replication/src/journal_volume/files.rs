//! The changes that are made to a data directory and a journal volume. Each is durable when it
//! returns, and is a [`step`], before which the tests inject a crash.

use super::JOURNAL;
use super::error::{JournalDirError, JournalId, at};
use crate::file_lock::FileLock;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;
use std::fs::{DirBuilder, File, TryLockError};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, chown};
use std::path::{Path, PathBuf};

/// The journal holds records and credentials, so other users get no access.
const DIR_MODE: u32 = 0o750;

/// Makes one change to `path`.
pub fn step(path: &Path, change: impl FnOnce() -> io::Result<()>) -> Result<(), JournalDirError> {
    #[cfg(test)]
    super::tests::crash_if_due();
    change().map_err(at(path))
}

pub fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

pub fn sync_dir(dir: &Path) -> Result<(), JournalDirError> {
    step(dir, || File::open(dir)?.sync_all())
}

/// Makes the path to a new directory durable. The broker cannot have created an ancestor that it may
/// not open, so errors do not matter.
pub fn sync_ancestors(dir: &Path) {
    for ancestor in dir.ancestors().skip(1) {
        let _ = File::open(ancestor).and_then(|ancestor| ancestor.sync_all());
    }
}

/// An operator may run a command as root, and the broker's user must be able to write the result.
pub fn give_to_owner_of(data_dir: &Path, path: &Path) {
    if let (Ok(data_dir), true) = (data_dir.metadata(), rustix::process::geteuid().is_root())
        && data_dir.uid() != 0
    {
        // Root lacks this privilege in some containers, where the broker itself is root.
        let _ = chown(path, Some(data_dir.uid()), Some(data_dir.gid()));
    }
}

/// Creates a directory and its missing parents.
pub fn create_dir(dir: &Path, data_dir: &Path) -> Result<(), JournalDirError> {
    if !dir.is_dir() {
        if !parent(dir).is_dir() {
            create_dir(parent(dir), data_dir)?;
        }
        step(dir, || DirBuilder::new().mode(DIR_MODE).create(dir))?;
        give_to_owner_of(data_dir, dir);
        sync_dir(parent(dir))?;
    }
    Ok(())
}

pub fn write_atomically(path: &Path, bytes: &[u8], data_dir: &Path) -> Result<(), JournalDirError> {
    let temporary = path.with_extension("tmp");
    step(&temporary, || {
        let mut file = File::create(&temporary)?;
        give_to_owner_of(data_dir, &temporary);
        file.write_all(bytes)?;
        file.sync_all()
    })?;
    step(path, || std::fs::rename(&temporary, path))?;
    sync_dir(parent(path))
}

/// Gives `to` the contents of `from`, without copying them within one file system.
pub fn link_or_copy(from: &Path, to: &Path, data_dir: &Path) -> Result<(), JournalDirError> {
    step(to, || {
        // A file that the journal has moved to the data volume is a symbolic link.
        match std::fs::hard_link(from.canonicalize()?, to) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                std::fs::copy(from, to)?;
            }
            linked => linked?,
        }
        give_to_owner_of(data_dir, to);
        File::open(to)?.sync_all()
    })
}

/// Swaps two entries of one directory atomically, whatever their types.
pub fn exchange(one: &Path, other: &Path) -> Result<(), JournalDirError> {
    step(one, || {
        match renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE) {
            Err(Errno::BUSY) => Err(io::Error::other(
                "this is a mount point: mount the volume elsewhere, and replace the mount point \
                 with a symbolic link to it",
            )),
            Err(Errno::INVAL | Errno::NOSYS) => Err(io::Error::other(
                "this file system cannot exchange two names atomically (RENAME_EXCHANGE)",
            )),
            exchanged => Ok(exchanged?),
        }
    })?;
    sync_dir(parent(one))
}

/// Removes a file, a symbolic link or a whole directory, if it exists.
pub fn remove(path: &Path) -> Result<(), JournalDirError> {
    match path.symlink_metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Ok(found) if found.is_dir() => step(path, || std::fs::remove_dir_all(path))?,
        _ => step(path, || std::fs::remove_file(path))?,
    }
    sync_dir(parent(path))
}

/// Removes the files with one of these extensions from a directory, if it exists.
pub fn remove_by_extension(dir: &Path, extensions: &[&str]) -> Result<(), JournalDirError> {
    if !dir.is_dir() {
        return Ok(());
    }
    for entry in std::fs::read_dir(dir).map_err(at(dir))? {
        let path = entry.map_err(at(dir))?.path();
        let extension = path.extension().and_then(|e| e.to_str());
        if extension.is_some_and(|e| extensions.contains(&e)) {
            step(&path, || std::fs::remove_file(&path))?;
        }
    }
    sync_dir(dir)
}

/// Removes the recycled files of a journal, which hold nothing but take space.
pub fn remove_spares(dir: &Path) -> Result<(), JournalDirError> {
    remove_by_extension(dir, &["spare"])
}

/// An unused name beside the journal in `files_dir`, under which that journal can be kept.
pub fn damaged_path(files_dir: &Path) -> PathBuf {
    // In a container, every run has the same process id.
    let numbers = u64::from(std::process::id())..u64::MAX;
    let mut paths = numbers.map(|n| files_dir.with_file_name(format!("{JOURNAL}.damaged-{n}")));
    let unused = paths.find(|path| path.symlink_metadata().is_err());
    unused.expect("a directory has fewer entries than there are numbers")
}

/// Locks a directory without changing it. `None` if it does not exist.
pub fn lock(dir: &Path) -> Result<Option<FileLock>, JournalDirError> {
    let file = match File::open(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(at(dir))?,
    };
    match FileLock::acquire(file) {
        Ok(lock) => Ok(Some(lock)),
        Err(TryLockError::WouldBlock) => Err(JournalDirError::Locked(dir.to_owned())),
        Err(TryLockError::Error(error)) => Err(at(dir)(error)),
    }
}

/// Creates and locks a directory.
pub fn create_locked(dir: &Path, data_dir: &Path) -> Result<FileLock, JournalDirError> {
    create_dir(dir, data_dir)?;
    lock(dir)?.ok_or_else(|| at(dir)(io::ErrorKind::NotFound.into()))
}

/// The total and free bytes of the file system that has, or would have, `path`.
pub fn space(path: &Path) -> Option<(u64, u64)> {
    let found = path.ancestors().find_map(|p| rustix::fs::statvfs(p).ok())?;
    let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
    (found.f_blocks > 0).then(|| (bytes(found.f_blocks), bytes(found.f_bavail)))
}

/// An absolute path without the symbolic links in its existing part.
pub fn resolve(path: &Path) -> PathBuf {
    let resolved = path.ancestors().find_map(|ancestor| {
        let rest = path.strip_prefix(ancestor).ok()?;
        Some(ancestor.canonicalize().ok()?.join(rest))
    });
    resolved.unwrap_or_else(|| path.to_owned())
}

/// Whether both paths lead to one existing directory, also through different mounts.
pub fn is_same_dir(one: &Path, other: &Path) -> bool {
    let id = |path: &Path| path.metadata().ok().map(|m| (m.dev(), m.ino()));
    id(one).is_some() && id(one) == id(other)
}

pub fn random_id() -> Result<JournalId, JournalDirError> {
    let (path, mut bytes) = (Path::new("/dev/urandom"), [0; 8]);
    let read = File::open(path).and_then(|mut random| random.read_exact(&mut bytes));
    read.map_err(at(path))?;
    Ok(JournalId(u64::from_le_bytes(bytes)))
}
