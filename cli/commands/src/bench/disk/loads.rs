//! Writes to a disk in the two ways that a broker does: synchronous writes into the written blocks
//! of a journal file, and appends to segments that `fdatasync` follows.

use crate::bench::latencies::Latencies;
use crate::platform;
use crate::progress::ProgressLine;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// The journal's smallest write, and the alignment that direct I/O needs.
pub const BLOCK_BYTES: u64 = 4096;
pub const LARGE_WRITE_BYTES: u64 = 1 << 20;
/// Concurrent writes hide the latency, so that the disk's limits decide the rates.
pub const LARGE_WRITERS: usize = 4;
pub const SMALL_WRITERS: usize = 32;
pub const APPEND_BYTES: u64 = 64 << 10;
pub const APPENDED_FILES: usize = 16;
pub const SPACE_BYTES_MIN: u64 = 8 * LARGE_WRITE_BYTES;
/// The distance between consecutive small writes, which keeps the kernel from merging them. A prime
/// number visits the whole file.
const STRIDE_BLOCKS: u64 = 7_919;
/// The shortest pause between lone writes.
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// The shares of the duration, which add up to 1. The bandwidth is measured twice.
const FILL_SHARE: f64 = 0.1;
const BANDWIDTH_SHARE: f64 = 0.2;
const OPERATIONS_SHARE: f64 = 0.15;
const LATENCY_SHARE: f64 = 0.2;
const APPENDS_SHARE: f64 = 0.15;

#[derive(Debug)]
pub struct Measured {
    pub is_direct_io: bool,
    /// The sorted latencies of lone synchronous writes of one block.
    pub lone_writes: Latencies,
    /// The bandwidth in the first half of its measurement.
    pub initial_bytes_per_second: f64,
    /// The bandwidth in the second half.
    pub bytes_per_second: f64,
    pub operations_per_second: f64,
    pub appends_per_second: f64,
}

pub struct Loads<'a> {
    /// An empty directory.
    pub dir: &'a Path,
    /// The loads may exceed it by the time of the writes that are in flight.
    pub duration: Duration,
    /// At least [`SPACE_BYTES_MIN`].
    pub space_bytes: u64,
    pub tries_direct_io: bool,
    /// Ends all loads early, which makes their results meaningless.
    pub is_stopped: &'a AtomicBool,
}

/// The completed calls of one load.
struct Completed {
    count: u64,
    per_second: f64,
}

impl Loads<'_> {
    pub fn run(&self) -> io::Result<Measured> {
        let progress = ProgressLine::new();
        let noise = Noise::new();
        let path = self.dir.join("journal");
        let journal = JournalFile::create(&path, self.tries_direct_io)?;
        let write_large =
            |index: u64| journal.write(noise.first(LARGE_WRITE_BYTES), index * LARGE_WRITE_BYTES);

        // The first write of a block also updates the file system's metadata. A slow disk gets a
        // shorter file.
        progress.show("preparing a file");
        let limit = self.space_bytes / LARGE_WRITE_BYTES;
        let filled = self.repeat(FILL_SHARE, LARGE_WRITERS, limit, |_, n| write_large(n))?;

        progress.show("measuring the bandwidth");
        let bandwidth = || {
            let overwrite = |_, n: u64| write_large(n % filled.count);
            let writes = self.repeat(BANDWIDTH_SHARE, LARGE_WRITERS, u64::MAX, overwrite)?;
            io::Result::Ok(writes.per_second * LARGE_WRITE_BYTES as f64)
        };
        let (initial_bytes_per_second, bytes_per_second) = (bandwidth()?, bandwidth()?);

        progress.show("measuring the operations per second");
        let blocks = filled.count * LARGE_WRITE_BYTES / BLOCK_BYTES;
        let write_block =
            |index: u64| journal.write(noise.first(BLOCK_BYTES), index % blocks * BLOCK_BYTES);
        let scatter = |_, n: u64| write_block(n * STRIDE_BLOCKS);
        let operations = self.repeat(OPERATIONS_SHARE, SMALL_WRITERS, u64::MAX, scatter)?;

        progress.show("measuring the latency");
        let lone_writes = self.lone_writes(operations.per_second, write_block)?;

        progress.show("measuring appends");
        let is_direct_io = journal.is_direct_io;
        drop(journal);
        fs::remove_file(path)?;
        Ok(Measured {
            is_direct_io,
            lone_writes,
            initial_bytes_per_second,
            bytes_per_second,
            operations_per_second: operations.per_second,
            appends_per_second: self.appends(&noise)?.per_second,
        })
    }

    fn is_over(&self, began: Instant, share: f64) -> bool {
        self.is_stopped.load(Ordering::Relaxed) || began.elapsed() >= self.duration.mul_f64(share)
    }

    /// Calls `write` from `threads` threads for a share of the duration, at least once and at most
    /// `limit` times. It gets the number of its thread, and that of the call. The calls are numbered
    /// from 0 without gaps.
    fn repeat(
        &self,
        share: f64,
        threads: usize,
        limit: u64,
        write: impl Fn(usize, u64) -> io::Result<()> + Sync,
    ) -> io::Result<Completed> {
        let (next, has_failed) = (AtomicU64::new(0), AtomicBool::new(false));
        let began = Instant::now();
        let work = |thread: usize| loop {
            let call = next.fetch_add(1, Ordering::Relaxed);
            if call >= limit {
                return io::Result::Ok(());
            }
            write(thread, call).inspect_err(|_| has_failed.store(true, Ordering::Relaxed))?;
            if self.is_over(began, share) || has_failed.load(Ordering::Relaxed) {
                return Ok(());
            }
        };
        thread::scope(|scope| {
            let work = &work;
            let spawn = |n: usize| thread::Builder::new().spawn_scoped(scope, move || work(n));
            let workers = (0..threads).map(spawn).collect::<io::Result<Vec<_>>>()?;
            let mut workers = workers.into_iter();
            workers.try_for_each(|worker| worker.join().expect("a load does not panic"))
        })?;
        let count = next.load(Ordering::Relaxed).min(limit);
        Ok(Completed {
            count,
            per_second: count as f64 / began.elapsed().as_secs_f64(),
        })
    }

    /// Pauses between the writes, so that they do not wait for the disk's limit on operations.
    fn lone_writes(
        &self,
        operations_per_second: f64,
        write_block: impl Fn(u64) -> io::Result<()>,
    ) -> io::Result<Latencies> {
        let pause = Duration::from_secs_f64(1.0 / operations_per_second).max(PAUSE_MIN);
        let (began, mut latencies) = (Instant::now(), Latencies::default());
        for index in 0..u64::MAX {
            thread::sleep(pause);
            let sent = Instant::now();
            write_block(index)?;
            latencies.push(sent.elapsed());
            if self.is_over(began, LATENCY_SHARE) {
                break;
            }
        }
        latencies.sort();
        Ok(latencies)
    }

    /// Ends early if the files have used up the space.
    fn appends(&self, noise: &Noise) -> io::Result<Completed> {
        let create = |n: usize| File::create_new(self.dir.join(format!("segment-{n}")));
        let files = (0..APPENDED_FILES).map(create);
        let files = files.collect::<io::Result<Vec<_>>>()?;
        // Commits the new files and the deletion of the journal file, which frees its space.
        File::open(self.dir)?.sync_all()?;
        let limit = self.space_bytes / APPEND_BYTES;
        self.repeat(APPENDS_SHARE, APPENDED_FILES, limit, |thread, _| {
            let mut file = &files[thread];
            file.write_all(noise.first(APPEND_BYTES))?;
            file.sync_data()
        })
    }
}

/// A file that is written like those of the broker's journal.
struct JournalFile {
    file: File,
    is_direct_io: bool,
}

impl JournalFile {
    /// Falls back to buffered writes if the file system does not support direct I/O.
    fn create(path: &Path, tries_direct_io: bool) -> io::Result<JournalFile> {
        let buffered = File::create_new(path)?;
        let flags = platform::DURABLE_DIRECT_IO.filter(|_| tries_direct_io);
        let open = |flags| {
            OpenOptions::new()
                .write(true)
                .custom_flags(flags)
                .open(path)
        };
        let (file, is_direct_io) = match flags.map(open) {
            Some(Ok(file)) => (file, true),
            Some(Err(error)) if error.kind() != ErrorKind::InvalidInput => return Err(error),
            _ => (buffered, false),
        };
        Ok(JournalFile { file, is_direct_io })
    }

    /// Returns once the bytes are durable.
    fn write(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.file.write_all_at(bytes, position)?;
        if self.is_direct_io {
            return Ok(());
        }
        self.file.sync_data()
    }
}

/// Bytes that a file system cannot compress, at an address that suits direct I/O.
struct Noise {
    bytes: Vec<u8>,
    start: usize,
}

impl Noise {
    fn new() -> Noise {
        let mut bytes = vec![0_u8; (LARGE_WRITE_BYTES + BLOCK_BYTES) as usize];
        let mut state = 0x9e37_79b9_7f4a_7c15_u64;
        for word in bytes.as_chunks_mut::<8>().0 {
            word.copy_from_slice(&crate::bench::next_noise(&mut state).to_le_bytes());
        }
        let start = bytes.as_ptr().align_offset(BLOCK_BYTES as usize);
        Noise { bytes, start }
    }

    fn first(&self, bytes: u64) -> &[u8] {
        &self.bytes[self.start..][..bytes as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn loads<'a>(dir: &'a Path, is_stopped: &'a AtomicBool) -> Loads<'a> {
        Loads {
            dir,
            duration: Duration::from_secs(3_600),
            space_bytes: SPACE_BYTES_MIN,
            tries_direct_io: true,
            is_stopped,
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn direct_writes_sync_the_data_but_not_the_modification_time() {
        let dir = tempfile::tempdir().unwrap();
        for tries_direct_io in [true, false] {
            let path = dir.path().join(tries_direct_io.to_string());
            let journal = JournalFile::create(&path, tries_direct_io).unwrap();
            assert!(tries_direct_io || !journal.is_direct_io);
            let flags = rustix::fs::fcntl_getfl(&journal.file).unwrap().bits() as i32;
            let expected = match journal.is_direct_io {
                true => libc::O_DIRECT | libc::O_DSYNC,
                false => 0,
            };
            assert_eq!(flags & (libc::O_DIRECT | libc::O_SYNC), expected);
            let noise = Noise::new();
            journal.write(noise.first(BLOCK_BYTES), 0).unwrap();
            assert_eq!(fs::read(path).unwrap(), noise.first(BLOCK_BYTES));
        }
    }

    #[test]
    fn appends_end_when_the_space_is_used() {
        let (dir, is_stopped) = (tempfile::tempdir().unwrap(), AtomicBool::new(false));
        let appends = loads(dir.path(), &is_stopped).appends(&Noise::new());
        assert_eq!(appends.unwrap().count * APPEND_BYTES, SPACE_BYTES_MIN);
        let files = fs::read_dir(dir.path()).unwrap();
        let sizes = files.map(|file| file.unwrap().metadata().unwrap().len());
        assert_eq!(sizes.sum::<u64>(), SPACE_BYTES_MIN);
    }

    #[test]
    fn one_failed_write_ends_all_threads() {
        let is_stopped = AtomicBool::new(false);
        let write = |_, call: u64| match call {
            100 => Err(io::Error::from(ErrorKind::StorageFull)),
            _ => Ok(()),
        };
        let result = loads(Path::new(""), &is_stopped).repeat(1.0, 4, u64::MAX, write);
        assert_eq!(result.err().map(|e| e.kind()), Some(ErrorKind::StorageFull));
    }
}
