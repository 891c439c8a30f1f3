//! A sync in two halves, so that the syncs of many files can share one commit of the file system.
//!
//! `fdatasync` writes a file's pages, waits for them, and then commits the file's metadata and
//! flushes the device. Concurrent calls reach the commit at different times, and cause several. A
//! second call after a separate write-out would not help: later appends have dirtied the last page
//! again by then, and it would be written once more.
//!
//! The second half therefore syncs a range at the start of the file. In ext4 and XFS, the range
//! selects only the pages to write. They commit all metadata of the file and flush the device in
//! any case, as they must for pages that the kernel has written back by itself. Other file systems,
//! such as Btrfs, may commit only the range, and get an ordinary sync.

use super::write::sync_range;
use std::fs::File;
use std::io;

pub use crate::platform::write_out;

/// Makes the ranges durable for which [`write_out`] has returned true.
pub fn commit(file: &File) -> io::Result<()> {
    sync_range(file, 0..1, false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_disk::{cached, on_disk, scratch};
    use std::os::unix::fs::FileExt;

    const MIB: u64 = 1 << 20;

    fn file_in(dir: &std::path::Path) -> File {
        let file = tempfile::tempfile_in(dir).unwrap();
        for at in [0, MIB] {
            file.write_all_at(&vec![7; MIB as usize], at).unwrap();
        }
        file
    }

    #[test]
    fn a_commit_leaves_later_appends_in_memory() {
        let Some(dir) = on_disk() else { return };
        // The kernel may write back everything at any time if other processes write a lot.
        let leaves_appends = (0..20).any(|_| {
            let file = file_in(dir.path());
            let dirty = |range| cached(&file, range).map(|pages| pages.dirty);
            if !write_out(&file, MIB..2 * MIB) || dirty(MIB..2 * MIB).is_none() {
                eprintln!("SKIPPED: the kernel or the file system does not support the test");
                return true;
            }
            assert_eq!(dirty(MIB..2 * MIB), Some(0));
            file.write_all_at(b"later", 2 * MIB).unwrap();
            commit(&file).unwrap();
            dirty(2 * MIB..3 * MIB) == Some(1)
        });
        assert!(leaves_appends);
    }

    #[test]
    fn other_file_systems_get_an_ordinary_sync() {
        let memory = scratch();
        if memory.path().starts_with("/dev/shm") {
            assert!(!write_out(&file_in(memory.path()), 0..MIB));
        }
    }
}
