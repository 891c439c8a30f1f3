//! Creates, prepares and recycles the journal's files.

mod wipe;

use super::device::{
    Aligned, disable_copy_on_write, fill_if_unsupported, initialized_end, open_for_writing,
};
use super::format::{BLOCK, FileHeader};
use super::kept::{KeptDirs, KeptFiles};
use super::overflow::Overflow;
use super::recovery::{Position, Recovered, SUFFIX};
use super::{FILES_PER_CHECKPOINT, JournalConfig};
use crate::deferred_delete;
use crate::error::{Shortage, StorageError};
use crate::platform::{self, copies_on_write};
use parking_lot::Mutex;
use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The recycled files that are kept for reuse, unless the last checkpoint has released more.
const SPARES_KEPT: usize = FILES_PER_CHECKPOINT as usize;
/// Size of the smallest file.
const FILE_BYTES_MIN: u64 = 16 * BLOCK as u64;
/// Bytes of zeros written after a small batch, to initialize the blocks for the next ones.
const ZERO_AHEAD_BYTES: u64 = 256 * 1024;

/// The file being written.
pub struct ActiveFile {
    pub file: Arc<File>,
    pub path: PathBuf,
    pub sequence: u64,
    pub key: u64,
    /// Position of the next batch.
    pub position: u64,
    pub bytes: u64,
    /// End of the blocks that have been written at least once. They sync in a third of the time of
    /// fresh blocks, which each need a file system metadata update.
    pub initialized_end: u64,
    /// Every write is durable when it returns.
    pub synchronous: bool,
}

impl ActiveFile {
    /// Bytes remaining in the file's whole blocks.
    pub fn remaining(&self) -> u64 {
        (self.bytes - self.position) / BLOCK as u64 * BLOCK as u64
    }

    /// How many zeros to write after the next batch, which has `batch` bytes.
    pub fn zeros_ahead(&self, batch: u64) -> u64 {
        let end = self.position + batch;
        // For large batches the zeros would cost more than they save.
        match end > self.initialized_end && batch <= ZERO_AHEAD_BYTES / 4 {
            // Direct I/O writes only whole blocks, and a file may end within one.
            true => ZERO_AHEAD_BYTES.min((self.bytes - end) / BLOCK as u64 * BLOCK as u64),
            false => 0,
        }
    }
}

/// A second handle to the file that follows the active one.
pub struct PreparedFile {
    file: File,
    sequence: u64,
}

#[derive(Default)]
struct State {
    /// Files in use, oldest first. Only empty ones may follow the active file.
    used: Vec<(u64, PathBuf)>,
    /// Sequence number of the file being written; 0 until the first is created.
    active: u64,
    prepared: Option<ActiveFile>,
    spares: Vec<PathBuf>,
    kept: KeptFiles,
    next_sequence: u64,
    next_spare: u64,
    /// Files with a lower sequence number may hold bytes from before the last purge.
    stale_before: u64,
    /// The disk had no space for a full-size file at startup or during the replay, and has had none since.
    is_short_of_space: bool,
}

/// All files of the journal.
pub struct FileSet {
    dir: PathBuf,
    file_bytes: u64,
    direct_io: bool,
    /// Held while a file is created. A writer that needs a file waits for the one in progress,
    /// because sequence numbers must increase in write order.
    create_lock: Mutex<()>,
    /// Held while full files are moved or released.
    overflow: Mutex<Overflow>,
    /// Never held during disk I/O, because every batch and every fetch takes it.
    state: Mutex<State>,
}

impl FileSet {
    /// Creates the first file. `needed` is the size of the records that startup itself writes.
    pub fn open(
        config: &JournalConfig,
        position: &Position,
        needed: u64,
        recovered: &Recovered,
    ) -> Result<(FileSet, ActiveFile), StorageError> {
        let references = recovered.groups.values().flat_map(|group| &group.kept);
        let kept = KeptFiles::open(&KeptDirs::new(&config.dir, config.data_dir()), references);
        let set = FileSet {
            dir: config.dir.clone(),
            file_bytes: config.file_bytes.max(FILE_BYTES_MIN),
            direct_io: config.direct_io,
            create_lock: Mutex::default(),
            overflow: Mutex::new(Overflow::new(&config.dir, config.data_dir())),
            state: Mutex::new(State {
                used: position.files.clone(),
                next_sequence: position.next_file,
                kept: kept.map_err(|e| StorageError::io(&config.dir, e))?,
                ..State::default()
            }),
        };
        disable_copy_on_write(&set.dir);
        set.adopt_spares()?;
        let active = set
            .create_first(position, needed, has_room_for(config, needed))
            .map_err(|e| StorageError::from_io(&set.dir, e))?;
        set.activate(&active);
        Ok((set, active))
    }

    /// A broker must be able to start on a full disk, because retention and deletions free space
    /// only while it runs. The spares are then deleted, the unused tails of older files are truncated,
    /// and the new file may be smaller than usual.
    fn create_first(
        &self,
        position: &Position,
        needed: u64,
        has_room: bool,
    ) -> io::Result<ActiveFile> {
        match has_room.then(|| self.create(0)) {
            Some(Err(error)) if Shortage::of(&error) == Some(Shortage::DiskSpace) => {}
            Some(created) => return created,
            None => {}
        }
        let spares = std::mem::take(&mut self.state.lock().spares);
        spares.iter().try_for_each(std::fs::remove_file)?;
        for (path, used_bytes) in &position.used_bytes {
            let file = OpenOptions::new().write(true).open(path)?;
            if file.metadata()?.len() > *used_bytes {
                file.set_len(*used_bytes)?;
                file.sync_all()?;
            }
        }
        let has_own_volume = self.overflow.lock().has_other_volume();
        // A corrupt journal stays as it is.
        if has_own_volume
            && !position.used_bytes.is_empty()
            && let Ok(file) = self.create_with_overflow(with_padding(needed))
        {
            return Ok(file);
        }
        let file = self.create_small(needed)?;
        self.state.lock().is_short_of_space = true;
        tracing::warn!(
            "the disk is nearly full: starting with a journal file of {} bytes",
            file.bytes
        );
        Ok(file)
    }

    /// Creates a file, and moves as many full ones to the data volume as that needs.
    fn create_with_overflow(&self, needed: u64) -> io::Result<ActiveFile> {
        loop {
            let error = match self.create(needed) {
                Err(error) if Shortage::of(&error) == Some(Shortage::DiskSpace) => error,
                created => return created,
            };
            // A batch that is larger than a file cannot use a spare.
            let spare = self.state.lock().spares.pop();
            if let Some(spare) = spare {
                std::fs::remove_file(spare)?;
                continue;
            }
            let overflow = self.overflow.lock();
            let active = self.active();
            let used = self.state.lock().used.clone();
            let oldest = used.iter().find(|(sequence, path)| {
                *sequence != active && !path.is_symlink() && !self.is_kept(path)
            });
            if !oldest.is_some_and(|(_, path)| overflow.take(path)) {
                return Err(error);
            }
        }
    }

    /// Whether the journal had to start with a small file, and has not had a full-size one since.
    pub fn is_short_of_space(&self) -> bool {
        self.state.lock().is_short_of_space
    }

    /// A file that takes half of the free space, leaving the rest to segments, or more for `needed` bytes.
    /// They fit before the quarter that is reserved for checkpoints, if the disk allows that.
    fn create_small(&self, needed: u64) -> io::Result<ActiveFile> {
        let free = free_bytes(&self.dir)?;
        let (half, least) = ((free / 2).min(self.file_bytes), with_padding(needed));
        let beside_checkpoints = (least * 3 / 2).min(least.midpoint(free));
        let bytes = half.max(beside_checkpoints).max(least).max(FILE_BYTES_MIN);
        self.create_of(bytes.next_multiple_of(BLOCK as u64))
    }

    fn is_kept(&self, path: &Path) -> bool {
        self.state.lock().kept.contains(path)
    }

    /// The kept files that a checkpoint would release if it began now.
    pub fn unused_kept(&self) -> Vec<PathBuf> {
        self.state.lock().kept.unused()
    }

    pub fn has_kept(&self) -> bool {
        !self.state.lock().kept.is_empty()
    }

    /// Deletes files from [`FileSet::unused_kept`], after that checkpoint and its recycling.
    pub fn delete_kept(&self, files: &[PathBuf]) -> io::Result<()> {
        for file in files {
            deferred_delete::remove_file(file)?;
            self.state.lock().kept.forget(file);
        }
        Ok(())
    }

    fn is_reusable(&self, path: &Path) -> bool {
        path.symlink_metadata()
            .is_ok_and(|file| file.is_file() && file.len() == self.file_bytes)
            && (!copies_on_write(path) || copies_on_write(&self.dir))
    }

    fn adopt_spares(&self) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        for entry in std::fs::read_dir(&self.dir).map_err(|e| StorageError::io(&self.dir, e))? {
            let path = entry.map_err(|e| StorageError::io(&self.dir, e))?.path();
            match path.extension().and_then(|e| e.to_str()) {
                Some("spare") if self.is_reusable(&path) => state.spares.push(path),
                // A crash during the creation of a file leaves a new one.
                Some("new" | "spare") => {
                    let _ = std::fs::remove_file(path);
                }
                _ => {}
            }
        }
        let number = |p: &PathBuf| p.file_stem()?.to_str()?.parse::<u64>().ok();
        let last = state.spares.iter().filter_map(number).max();
        state.next_spare = last.map_or(0, |n| n + 1);
        let kept = state.spares.len().min(SPARES_KEPT);
        for spare in state.spares.split_off(kept) {
            let _ = deferred_delete::remove_file(&spare);
        }
        Ok(())
    }

    /// Number of full files, which a checkpoint would release.
    pub fn full_count(&self) -> u64 {
        let state = self.state.lock();
        let full = (state.used).partition_point(|(sequence, _)| *sequence < state.active);
        (full + state.kept.unused().len()) as u64
    }

    pub fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    /// The free space of the volume and the journal's own files. Blocks on the disk.
    pub fn usable_bytes(&self) -> u64 {
        let free = free_bytes(&self.dir).unwrap_or(0);
        let state = self.state.lock();
        free + (state.used.len() + state.spares.len()) as u64 * self.file_bytes
    }

    pub fn count(&self) -> u64 {
        self.state.lock().used.len() as u64
    }

    /// The next file: the prepared one if it is large enough, otherwise a new one. `needed` is the
    /// size of the batch that did not fit in the current file. With `may_overflow`, full files make way
    /// for it.
    pub fn next(&self, needed: u64, may_overflow: bool) -> io::Result<ActiveFile> {
        let _guard = self.create_lock.lock();
        let prepared = self.state.lock().prepared.take();
        let next = match prepared {
            Some(file) if file.bytes - file.position >= needed => file,
            other => {
                if let Some(small) = other {
                    // The file stays in the sequence, empty.
                    self.state.lock().used.push((small.sequence, small.path));
                }
                self.create_or_small(needed, may_overflow)?
            }
        };
        self.activate(&next);
        Ok(next)
    }

    fn activate(&self, file: &ActiveFile) {
        let mut state = self.state.lock();
        state.used.push((file.sequence, file.path.clone()));
        state.active = file.sequence;
    }

    /// After starting with a small file there may be no file to recycle, so small files follow
    /// until a full-size one fits. Otherwise the writer waits: it must not take the last space from
    /// segments.
    fn create_or_small(&self, needed: u64, may_overflow: bool) -> io::Result<ActiveFile> {
        let created = match may_overflow {
            true => self.create_with_overflow(needed),
            false => self.create(needed),
        };
        match created {
            Err(error)
                if Shortage::of(&error) == Some(Shortage::DiskSpace)
                    && self.is_short_of_space() =>
            {
                self.create_small(needed)
            }
            created => created,
        }
    }

    /// Deletes a spare or the prepared file, unless the journal has a volume of its own.
    pub fn give_up_unused(&self) -> io::Result<()> {
        let _guard = self.create_lock.lock();
        if self.overflow.lock().has_other_volume() {
            return Ok(());
        }
        let spare = {
            let mut state = self.state.lock();
            state.is_short_of_space = true;
            state.spares.pop()
        };
        let Some(path) = spare.or_else(|| self.take_prepared()) else {
            return Ok(());
        };
        std::fs::remove_file(path)?;
        sync_dir(&self.dir)
    }

    /// Takes the prepared file out of the sequence, which has no gaps. The caller holds `create_lock`.
    fn take_prepared(&self) -> Option<PathBuf> {
        let mut state = self.state.lock();
        let prepared = state.prepared.take()?;
        state.next_sequence = prepared.sequence;
        Some(prepared.path)
    }

    /// Whether the next file is prepared.
    pub fn has_next(&self) -> bool {
        self.state.lock().prepared.is_some()
    }

    /// Creates the next file before it is needed.
    pub fn prepare(&self) -> io::Result<()> {
        let _guard = self.create_lock.lock();
        if self.state.lock().prepared.is_some() {
            return Ok(());
        }
        let file = self.create(0)?;
        self.state.lock().prepared = Some(file);
        Ok(())
    }

    /// Opens the prepared file for [`FileSet::write_zeros`], unless all its blocks are initialized.
    pub fn open_prepared(&self) -> io::Result<Option<PreparedFile>> {
        let prepared = {
            let state = self.state.lock();
            let fresh = state.prepared.as_ref();
            let fresh = fresh.filter(|file| file.initialized_end < file.bytes);
            fresh.map(|file| (file.path.clone(), file.sequence, file.synchronous))
        };
        let Some((path, sequence, is_direct)) = prepared else {
            return Ok(None);
        };
        // Zeros need not be durable: a fresh block reads as zeros too. A sync for each write would
        // commit the file system's journal each time.
        let flags = platform::DIRECT_IO.filter(|_| is_direct).unwrap_or(0);
        let mut options = OpenOptions::new();
        let file = options.write(true).custom_flags(flags).open(path)?;
        Ok(Some(PreparedFile { file, sequence }))
    }

    /// Writes `zeros` after the initialized blocks of the prepared file. Returns false if there is
    /// no space for them, or the writer has taken the file.
    pub fn write_zeros(&self, target: &PreparedFile, zeros: &Aligned) -> io::Result<bool> {
        // Keeps the writer from taking the file during the write.
        let _guard = self.create_lock.lock();
        let fresh = {
            let state = self.state.lock();
            let prepared = state.prepared.as_ref();
            let prepared = prepared.filter(|file| file.sequence == target.sequence);
            prepared.map_or(0..0, |file| file.initialized_end..file.bytes)
        };
        let length = (fresh.end - fresh.start) as usize / BLOCK * BLOCK;
        let zeros = &zeros.as_slice()[..length.min(zeros.as_slice().len())];
        if zeros.is_empty() {
            return Ok(false);
        }
        target.file.write_all_at(zeros, fresh.start)?;
        if let Some(prepared) = &mut self.state.lock().prepared {
            prepared.initialized_end = fresh.start + zeros.len() as u64;
        }
        Ok(true)
    }

    fn create(&self, needed: u64) -> io::Result<ActiveFile> {
        let bytes = self
            .file_bytes
            .max((needed + BLOCK as u64).next_multiple_of(BLOCK as u64));
        let file = self.create_of(bytes)?;
        self.state.lock().is_short_of_space = false;
        Ok(file)
    }

    fn create_of(&self, bytes: u64) -> io::Result<ActiveFile> {
        let (sequence, spare) = {
            let mut state = self.state.lock();
            let sequence = state.next_sequence;
            state.next_sequence += 1;
            let spare = (bytes == self.file_bytes)
                .then(|| state.spares.pop())
                .flatten();
            (sequence, spare)
        };
        let path = self.dir.join(format!("{sequence:020}.{SUFFIX}"));
        let working = spare.unwrap_or_else(|| path.with_extension("new"));
        let created = self.fill(&working, &path, sequence, bytes);
        if created.is_err() {
            let _ = std::fs::remove_file(&working);
            // Reuse the sequence number, so that there are no gaps.
            let mut state = self.state.lock();
            if state.next_sequence == sequence + 1 {
                state.next_sequence = sequence;
            }
        }
        created
    }

    fn fill(
        &self,
        working: &Path,
        path: &Path,
        sequence: u64,
        bytes: u64,
    ) -> io::Result<ActiveFile> {
        let (file, synchronous) = open_for_writing(working, self.direct_io)?;
        let allocated = platform::allocate(&file, bytes);
        fill_if_unsupported(allocated, &file, bytes)?;
        let key = random_key()?;
        let aligned = Aligned::copy_of(&FileHeader { sequence, key }.block());
        file.write_all_at(aligned.as_slice(), 0)?;
        file.sync_data()?;
        std::fs::rename(working, path)?;
        sync_dir(&self.dir)?;
        Ok(ActiveFile {
            initialized_end: initialized_end(&file, bytes),
            file: Arc::new(file),
            path: path.to_owned(),
            sequence,
            key,
            position: BLOCK as u64,
            bytes,
            synchronous,
        })
    }

    /// Marks the blocks that the writer has not reached as fresh. Recovery searches them for batches, and
    /// then need not read them from the disk. They stay allocated for a start on a full disk.
    pub fn erase_unused(&self, active: &ActiveFile) {
        let _guard = self.create_lock.lock();
        let prepared = self.state.lock().prepared.take();
        for file in prepared.iter().chain([active]) {
            platform::mark_fresh(&file.file, file.position, file.remaining());
        }
    }

    /// Sequence number of the active file.
    pub fn active(&self) -> u64 {
        self.state.lock().active
    }

    /// Releases all files before `sequence`: keeps some as spares and deletes the rest.
    pub fn recycle(&self, sequence: u64, spares_max: u64) -> io::Result<()> {
        let overflow = self.overflow.lock();
        let old = {
            let mut state = self.state.lock();
            let released = state.used.partition_point(|(s, _)| *s < sequence);
            assert!(
                released < state.used.len(),
                "the active file is never recycled"
            );
            state.used.drain(..released).collect::<Vec<_>>()
        };
        let kept = old.len().min(spares_max as usize).max(SPARES_KEPT);
        let mut wiped = Ok(());
        for (released, path) in old {
            let (spares, is_stale) = {
                let state = self.state.lock();
                (state.spares.len(), released < state.stale_before)
            };
            let kept = if is_stale { wipe::WIPED_SPARES } else { kept };
            if spares < kept && self.is_reusable(&path) && !self.is_kept(&path) {
                let spare = self.rename_to_spare(&path)?;
                if is_stale {
                    wiped = wiped.and(self.wipe(&spare));
                }
                self.state.lock().spares.push(spare);
            } else {
                deferred_delete::remove_file(&path)?;
            }
        }
        sync_dir(&self.dir)?;
        overflow.delete_unlinked().and(wiped)
    }

    fn rename_to_spare(&self, path: &Path) -> io::Result<PathBuf> {
        let number = {
            let mut state = self.state.lock();
            state.next_spare += 1;
            state.next_spare - 1
        };
        let spare = self.dir.join(format!("{number}.spare"));
        std::fs::rename(path, &spare)?;
        // No new header may be written while the file can still return under its old name.
        sync_dir(&self.dir)?;
        Ok(spare)
    }
}

fn free_bytes(dir: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(dir)?;
    Ok(disk.f_bavail * disk.f_frsize)
}

/// Whether a start can write `needed` bytes of records without making room first. Their batches may each
/// need a new file.
pub fn has_room_for(config: &JournalConfig, needed: u64) -> bool {
    needed == 0 || free_bytes(&config.dir).is_ok_and(|free| free >= 2 * needed + config.file_bytes)
}

/// The bytes of the batches for `needed` bytes of records.
fn with_padding(needed: u64) -> u64 {
    needed + needed / 128 + 4 * BLOCK as u64
}

/// The key must be unguessable to any client that writes records.
fn random_key() -> io::Result<u64> {
    let mut key = [0; 8];
    File::open("/dev/urandom")?.read_exact(&mut key)?;
    Ok(u64::from_le_bytes(key))
}

/// The entries of `dir` with this extension. A missing directory has none.
pub fn with_extension(dir: &Path, extension: &str) -> io::Result<Vec<PathBuf>> {
    let entries = match std::fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut paths = entries
        .map(|entry| Ok(entry?.path()))
        .collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|found| found == extension));
    Ok(paths)
}

pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partial_last_block_has_no_space_for_a_batch() {
        let dir = tempfile::tempdir().unwrap();
        let config = JournalConfig {
            file_bytes: FILE_BYTES_MIN + 100,
            dir: dir.path().to_owned(),
            ..JournalConfig::default()
        };
        let (recovered, position) =
            super::super::recovery::recover(&config.dir, config.data_dir(), config.load_limit)
                .unwrap();
        let (_, file) = FileSet::open(&config, &position, 0, &recovered).unwrap();
        assert_eq!(file.remaining(), FILE_BYTES_MIN - BLOCK as u64);
    }

    #[test]
    fn a_recycled_file_is_initialized_only_as_far_as_it_was_written() {
        let Some(dir) = crate::test_disk::on_disk() else {
            return;
        };
        let config = JournalConfig {
            dir: dir.path().to_owned(),
            file_bytes: 4 << 20,
            ..JournalConfig::default()
        };
        let (recovered, position) =
            super::super::recovery::recover(&config.dir, config.data_dir(), config.load_limit)
                .unwrap();
        let (files, first) = FileSet::open(&config, &position, 0, &recovered).unwrap();
        assert_eq!(first.initialized_end, BLOCK as u64);
        let records = Aligned::copy_of(&vec![7; 1 << 20]);
        first.file.write_all_at(records.as_slice(), 0).unwrap();
        std::fs::read(&first.path).unwrap();
        let second = files.next(0, false).unwrap();
        files.recycle(second.sequence, 1).unwrap();

        files.prepare().unwrap();
        let prepared = files.open_prepared().unwrap().expect("fresh blocks");
        let zeros = Aligned::copy_of(&vec![0; 1 << 20]);
        let writes =
            std::iter::from_fn(|| files.write_zeros(&prepared, &zeros).unwrap().then_some(()));
        assert_eq!(writes.count(), 3);
        assert_eq!(files.next(0, false).unwrap().initialized_end, 4 << 20);
        files.prepare().unwrap();
        assert!(
            !files.write_zeros(&prepared, &zeros).unwrap(),
            "the writer has that file"
        );
    }

    #[test]
    fn small_batches_have_zeros_written_ahead_of_them_in_a_fresh_file() {
        let file = tempfile::tempfile().expect("a file");
        let at = |position, initialized_end| ActiveFile {
            file: Arc::new(file.try_clone().expect("a file")),
            path: PathBuf::new(),
            sequence: 0,
            key: 0,
            position,
            bytes: 10 * ZERO_AHEAD_BYTES + 100,
            initialized_end,
            synchronous: false,
        };
        assert_eq!(at(4096, 4096).zeros_ahead(4096), ZERO_AHEAD_BYTES);
        assert_eq!(
            at(4096, 8192).zeros_ahead(4096),
            0,
            "the blocks are already initialized"
        );
        assert_eq!(
            at(4096, 4096).zeros_ahead(ZERO_AHEAD_BYTES),
            0,
            "the batch is large"
        );
        let last = 10 * ZERO_AHEAD_BYTES - 8192;
        assert_eq!(
            at(last, last).zeros_ahead(4096),
            4096,
            "limited by the end of the file"
        );
        assert_eq!(at(last, last).zeros_ahead(8192), 0);
    }
}
