//! The file operations that differ between operating systems.
//!
//! `linux` and `portable` have the same interface, which `linux` documents.

#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod linux;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
mod portable;

#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub use linux::*;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub use portable::*;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_disk::{cached, scratch};
    use std::os::unix::fs::{FileExt, MetadataExt};

    #[test]
    fn an_unnamed_file_is_allocated_once_and_leaves_no_entry() -> std::io::Result<()> {
        let dir = scratch();
        let file = unnamed_file(dir.path())?;
        for _ in 0..3 {
            allocate(&file, 1 << 20)?;
        }
        assert_eq!(file.metadata()?.len(), 1 << 20);
        assert!(file.metadata()?.blocks() * 512 < 2 << 20);
        assert_eq!(std::fs::read_dir(dir.path())?.count(), 0);
        Ok(())
    }

    #[test]
    fn a_synced_range_has_no_dirty_page() -> std::io::Result<()> {
        let file = tempfile::NamedTempFile::new()?;
        let file = file.as_file();
        file.write_all_at(&[7; 8192], 0)?;
        sync_range(file, 0, 4096)?;
        assert!(cached(file, 0..4096).is_none_or(|pages| pages.dirty == 0));
        Ok(())
    }
}
