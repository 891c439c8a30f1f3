//! Checks that a file system can do what the logs rely on, before any record is acknowledged.

use memmap2::MmapOptions;
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::path::Path;

/// An operation that a file system lacks.
#[derive(Debug, thiserror::Error)]
#[error("its file system cannot {operation} ({source})")]
pub struct Unsupported {
    operation: &'static str,
    source: io::Error,
}

/// Probes the file system of the existing `file`, and needs no free space. A failure that does not show a
/// missing operation is left to the code that meets it next.
///
/// # Errors
/// Names the first operation that is missing.
pub fn check(file: &Path) -> Result<(), Unsupported> {
    let map = || {
        MmapOptions::new()
            .len(1)
            .map_raw_read_only(&File::open(file)?)
            .map(drop)
    };
    require("map files into shared memory", map())?;
    require(
        "sync files",
        File::open(file).and_then(|file| file.sync_data()),
    )?;
    let dir = File::open(file.with_file_name("."));
    require("sync directories", dir.and_then(|dir| dir.sync_all()))
}

fn require(operation: &'static str, result: io::Result<()>) -> Result<(), Unsupported> {
    // The last two differ on macOS.
    let lacking = [
        Errno::NODEV,
        Errno::INVAL,
        Errno::NOSYS,
        Errno::NOTSUP,
        Errno::OPNOTSUPP,
    ];
    match result {
        Err(source) if Errno::from_io_error(&source).is_some_and(|e| lacking.contains(&e)) => {
            Err(Unsupported { operation, source })
        }
        _ => Ok(()),
    }
}
