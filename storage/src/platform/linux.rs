//! The implementation for Linux.

use memmap2::{Mmap, MmapMut, MmapOptions};
use rustix::fs::{
    Advice, FallocateFlags, IFlags, Mode, OFlags, SeekFrom, fadvise, fallocate, fcntl_setfl,
    ioctl_getflags, ioctl_setflags,
};
use rustix::io::{Errno, ReadWriteFlags, preadv2};
use std::ffi::{CStr, c_int, c_uint};
use std::fs::File;
use std::io::{self, IoSliceMut};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::LazyLock;

unsafe extern "C" {
    /// Linux: starts writeback of the dirty pages in a file range, or waits for it. It reads no
    /// memory of this process, and makes nothing durable.
    safe fn sync_file_range(file: c_int, offset: i64, bytes: i64, flags: c_uint) -> c_int;
}

/// The flag that opens a file for direct I/O, if `O_DSYNC` then makes its writes durable.
pub const DIRECT_IO: Option<i32> = Some(libc::O_DIRECT);

const BTRFS_MAGIC: u32 = 0x9123_683E;
const EXT4_MAGIC: u32 = 0xEF53;
const XFS_MAGIC: u32 = 0x5846_5342;
/// Before this version of Linux, `sync_file_range` may skip pages even with the flags that wait.
const KERNEL_MIN: (u32, u32) = (5, 2);

static IS_KERNEL_SUPPORTED: LazyLock<bool> =
    LazyLock::new(|| kernel_version(&kernel_release()) >= Some(KERNEL_MIN));

/// Empty if the kernel does not say.
fn kernel_release() -> String {
    // SAFETY: the structure consists of C strings, which zeros leave empty and `uname` terminates.
    unsafe {
        let mut names: libc::utsname = std::mem::zeroed();
        libc::uname(&mut names);
        CStr::from_ptr(names.release.as_ptr())
            .to_string_lossy()
            .into_owned()
    }
}

fn kernel_version(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

/// Writes the dirty pages of `range` to the device, and waits for them. Returns false if the range
/// needs an ordinary sync, which then also reports a failed write.
pub fn write_out(file: &File, range: Range<u64>) -> bool {
    const FLAGS: u32 = libc::SYNC_FILE_RANGE_WAIT_BEFORE
        | libc::SYNC_FILE_RANGE_WRITE
        | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    *IS_KERNEL_SUPPORTED
        && is_on_ext4_or_xfs(file)
        && reopen(file).is_ok_and(|other| call_sync_file_range(&other, range, FLAGS))
}

fn is_on_ext4_or_xfs(file: &File) -> bool {
    rustix::fs::fstatfs(file)
        .is_ok_and(|system| [EXT4_MAGIC, XFS_MAGIC].contains(&(system.f_type as u32)))
}

/// Opens a file again for direct writes, which a sync of `file` then makes durable. Returns `None` unless
/// the file system is known to keep its page cache coherent with them.
pub fn reopen_direct(file: &File) -> Option<File> {
    let flags = OFlags::WRONLY | OFlags::DIRECT | OFlags::CLOEXEC;
    let open = || rustix::fs::open(path_of(file), flags, Mode::empty()).ok();
    is_on_ext4_or_xfs(file).then(open)?.map(File::from)
}

/// Memory for direct writes. A huge page reaches the device in one piece.
pub fn aligned_buffer(bytes: usize) -> io::Result<MmapMut> {
    let buffer = MmapMut::map_anon(bytes)?;
    let _ = buffer.advise(memmap2::Advice::HugePage);
    Ok(buffer)
}

/// Starts writeback of a range of a file. Blocks only for space in the disk's queue.
pub fn start_write_back(file: &File, range: Range<u64>) {
    call_sync_file_range(file, range, libc::SYNC_FILE_RANGE_WRITE);
}

/// Waits for the writeback of a range that has been started.
pub fn wait_for_write_back(file: &File, range: Range<u64>) {
    if let Ok(other) = reopen(file) {
        call_sync_file_range(&other, range, libc::SYNC_FILE_RANGE_WAIT_BEFORE);
    }
}

/// Opens a file again, to wait for its writeback. The kernel reports a failed write once to each
/// open file. Waiting on `file` itself would consume the error, and its next sync would then
/// succeed although the data is lost.
fn reopen(file: &File) -> io::Result<File> {
    File::open(path_of(file))
}

fn path_of(file: &File) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

/// Returns whether the call has succeeded.
fn call_sync_file_range(file: &File, range: Range<u64>, flags: c_uint) -> bool {
    let (from, bytes) = (range.start as i64, (range.end - range.start) as i64);
    // The kernel interprets a length of 0 as the rest of the file.
    bytes == 0 || sync_file_range(file.as_raw_fd(), from, bytes, flags) == 0
}

/// Makes at least `length` bytes from `start` durable.
pub fn sync_range(file: &File, start: u64, length: usize) -> io::Result<()> {
    // The mapping is never accessed. It must be writable, because the kernel treats all pages of a
    // read-only mapping as clean.
    let mapping = MmapOptions::new().offset(start).len(length).map_raw(file);
    match mapping {
        Ok(mapping) => mapping.flush(),
        Err(_) => file.sync_data(),
    }
}

/// Whether overwriting the file, or a new file in this directory, needs free space on Btrfs. The
/// journal cannot wait for space in the middle of a write.
pub fn copies_on_write(path: &Path) -> bool {
    let lacks_flag = |file| ioctl_getflags(file).is_ok_and(|flags| !flags.contains(IFlags::NOCOW));
    rustix::fs::statfs(path).is_ok_and(|system| system.f_type as u32 == BTRFS_MAGIC)
        && File::open(path).is_ok_and(lacks_flag)
}

/// Turns copy-on-write off for the new files of a directory.
pub fn overwrite_in_place(dir: &Path) -> io::Result<()> {
    let dir = File::open(dir)?;
    let flags = ioctl_getflags(&dir)? - IFlags::COMPRESSED;
    Ok(ioctl_setflags(&dir, flags | IFlags::NOCOW)?)
}

/// Reserves the blocks for the first `bytes` of a file, and extends it to that length.
pub fn allocate(file: &File, bytes: u64) -> Result<(), Errno> {
    fallocate(file, FallocateFlags::empty(), 0, bytes)
}

/// The position from which writing zeros in advance makes later syncs cheaper.
pub fn first_fresh_position(file: &File) -> u64 {
    // Cached pages count as data, and recovery may have read the whole file.
    evict(file, 0, None);
    rustix::fs::seek(file, SeekFrom::Hole(0)).unwrap_or(0)
}

/// Discards the contents of a range but keeps its blocks, if the file system supports that.
pub fn mark_fresh(file: &File, start: u64, bytes: u64) {
    let _ = fallocate(file, FallocateFlags::ZERO_RANGE, start, bytes);
}

/// Frees the blocks of a range, and keeps the file's length.
pub fn punch_hole(file: &File, start: u64, bytes: u64) -> io::Result<()> {
    let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    Ok(fallocate(file, hole, start, bytes)?)
}

/// Creates a file in `dir` that disappears when it is closed.
pub fn unnamed_file(dir: &Path) -> io::Result<File> {
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    Ok(rustix::fs::open(dir, flags, Mode::RUSR | Mode::WUSR)?.into())
}

/// Opens a file for reads that reach the device. They must be aligned to its blocks.
pub fn open_uncached(path: &Path) -> io::Result<File> {
    match rustix::fs::open(path, OFlags::DIRECT | OFlags::CLOEXEC, Mode::empty()) {
        // The file system has no direct I/O.
        Err(Errno::INVAL) => File::open(path).inspect(|file| evict(file, 0, None)),
        opened => Ok(opened?.into()),
    }
}

/// Sets the read policy for the file of a segment.
pub fn tune_segment(file: &File) {
    // The kernel would read megabytes ahead of a cold reader, past the pacing of `cold_read`.
    // This is only a hint.
    let _ = fadvise(file, 0, None, Advice::Random);
    // Updating the access time would make a read of cached pages wait for the file system's
    // journal. Only the file's owner may turn that off.
    let _ = fcntl_setfl(file, OFlags::NOATIME);
}

/// Asks the kernel to start loading a range.
pub fn read_ahead(file: &File, start: u64, bytes: u64) {
    if bytes > 0 {
        let _ = fadvise(file, start, NonZeroU64::new(bytes), Advice::WillNeed);
    }
}

/// Asks the kernel to load and map the pages of a range.
pub fn populate(mapping: &Mmap, start: usize, bytes: usize) {
    let _ = mapping.advise_range(memmap2::Advice::PopulateRead, start, bytes);
}

/// Asks the kernel to evict clean pages. Without `bytes`, the range ends with the file.
pub fn evict(file: &File, start: u64, bytes: Option<NonZeroU64>) {
    let _ = fadvise(file, start, bytes, Advice::DontNeed);
}

/// Whether the byte at `position` is in the page cache. `None` if the system cannot tell.
pub fn is_cached(file: &File, position: u64) -> Option<bool> {
    let mut byte = [0];
    let buffers = &mut [IoSliceMut::new(&mut byte)];
    match preadv2(file, buffers, position, ReadWriteFlags::NOWAIT) {
        Ok(1) => Some(true),
        Err(Errno::AGAIN) => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_kernels_are_recognized() {
        assert!(kernel_version(&kernel_release()).is_some());
        let is_supported = |release| kernel_version(release) >= Some(KERNEL_MIN);
        assert!(is_supported("5.10.0-28-amd64\n") && is_supported("6.1-rc1"));
        assert!(!is_supported("4.18.0-513.el8.x86_64") && !is_supported("unknown"));
    }
}
