//! The implementation for macOS, which the feature `portable` also selects on Linux.

use memmap2::{Advice, Mmap, MmapMut};
use rustix::fs::{FallocateFlags, fallocate, fstat};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

/// On macOS, `O_DSYNC` leaves the data in the drive's cache.
pub const DIRECT_IO: Option<i32> = None;

/// On macOS, `sync_data` uses `F_FULLFSYNC`, which reaches the medium. `msync` and `fsync` do not.
pub fn sync_range(file: &File, _start: u64, _length: usize) -> io::Result<()> {
    file.sync_data()
}

pub fn write_out(_: &File, _: Range<u64>) -> bool {
    false
}

pub fn reopen_direct(_: &File) -> Option<File> {
    None
}

pub fn aligned_buffer(bytes: usize) -> io::Result<MmapMut> {
    MmapMut::map_anon(bytes)
}

pub fn copies_on_write(_: &Path) -> bool {
    false
}

pub fn overwrite_in_place(_: &Path) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub fn allocate(file: &File, bytes: u64) -> Result<(), Errno> {
    // `F_PREALLOCATE` adds blocks after the existing ones, so a recycled file would grow each time.
    if fstat(file)?.st_size.unsigned_abs() >= bytes {
        return Ok(());
    }
    match fallocate(file, FallocateFlags::empty(), 0, bytes) {
        // These are two different errors on macOS.
        Err(Errno::NOTSUP) => Err(Errno::OPNOTSUPP),
        allocated => allocated,
    }
}

/// No file gets zeros in advance, because that optimization is for ext4 and XFS.
pub fn first_fresh_position(_: &File) -> u64 {
    u64::MAX
}

pub fn punch_hole(_: &File, _start: u64, _bytes: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub fn unnamed_file(dir: &Path) -> io::Result<File> {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let mut options = File::options();
    options.read(true).write(true).create_new(true).mode(0o600);
    loop {
        let path = dir.join(format!(".unnamed-{}", NEXT.fetch_add(1, Ordering::Relaxed)));
        match options.open(&path) {
            Ok(file) => return std::fs::remove_file(path).map(|()| file),
            // A crash may have left an empty file.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
    }
}

pub fn populate(mapping: &Mmap, start: usize, bytes: usize) {
    let _ = mapping.advise_range(Advice::WillNeed, start, bytes);
}

/// The pages that are cached already are still read from the cache.
pub fn open_uncached(path: &Path) -> io::Result<File> {
    File::open(path)
}

pub fn is_cached(_: &File, _position: u64) -> Option<bool> {
    None
}

// The remaining operations affect only speed, and are left to the kernel's own policy.

pub fn start_write_back(_: &File, _: Range<u64>) {}

pub fn wait_for_write_back(_: &File, _: Range<u64>) {}

pub fn mark_fresh(_: &File, _start: u64, _bytes: u64) {}

pub fn tune_segment(_: &File) {}

pub fn read_ahead(_: &File, _start: u64, _bytes: u64) {}

pub fn evict(_: &File, _start: u64, _bytes: Option<NonZeroU64>) {}
