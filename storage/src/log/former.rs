//! Keeps the committed records that no checkpoint covers, because they may be the last copy.
//!
//! The batches of an unfinished copy correspond to no applied entry, so a log that is opened again
//! cannot use them. They move to `former/END/`, where `END` is the offset after their last batch, and are
//! freed as the log passes them again. A forced recovery sets them aside for the operator instead.

use super::files::{self, Mark};
use super::segment::file_name;
use super::{PartitionLog, inspect};
use crate::error::StorageError;
use crate::ids::Offset;
use std::fs::{self, File};
use std::io::{self, Seek as _, SeekFrom};
use std::ops::Range;
use std::path::{Path, PathBuf};

const FORMER: &str = "former";
/// A copy adds at most this much to a segment that has older records, because keeping that part means
/// writing it again.
const SHARED_SEGMENT_BYTES: u64 = 16 << 20;

/// A file with the batches of `offsets`, which begin at `position`.
struct Part {
    path: PathBuf,
    position: u64,
    offsets: Range<Offset>,
}

impl PartitionLog {
    /// Call before a copy appends `bytes`.
    pub(super) fn prepare_copy(&self, bytes: usize) -> Result<(), StorageError> {
        let _guard = self.dir_guard.hold()?;
        let mut writer = self.writer.lock();
        let Some(before) = &writer.before_catch_up else {
            return Ok(());
        };
        let (from, own_bytes) = (before.end_offset, before.segment_bytes);
        let is_full = self.segments.read().last().is_some_and(|active| {
            let copied = active.bytes().saturating_sub(own_bytes) + bytes as u64;
            active.base_offset < from && copied > SHARED_SEGMENT_BYTES
        });
        writer.on_disk(|| {
            if is_full {
                self.roll(0);
            }
            free_below(&self.dir, self.log_end_offset())?;
            keep_at_next_open(&self.dir, from)
        })
    }

    /// Call once a durable checkpoint covers the copy.
    ///
    /// # Errors
    /// Returns [`StorageError::Closed`] if the log is deleted, or an I/O error.
    pub fn settle_copy(&self) -> Result<(), StorageError> {
        let guard = self.dir_guard.hold()?;
        files::remove_marks(&self.dir, Mark::Copy, |_| true)?;
        drop(guard);
        self.free_former()
    }

    /// Frees the former segments whose records the log has again.
    ///
    /// # Errors
    /// Returns [`StorageError::Closed`] if the log is deleted, or an I/O error.
    pub fn free_former(&self) -> Result<(), StorageError> {
        let _guard = self.dir_guard.hold()?;
        free_below(&self.dir, self.log_end_offset())
    }

    /// The space that a copy frees as it passes the former segments. Blocks on the disk.
    pub fn former_bytes(&self) -> u64 {
        let parts = kept(&self.dir).unwrap_or_default().into_iter();
        let files = parts.filter_map(|part| part.path.metadata().ok());
        files.map(|file| file.len()).sum()
    }

    /// Frees the oldest former segment, for a copy that has a source but a full disk. The later ones stay,
    /// because the source may turn out to be corrupt there.
    ///
    /// # Errors
    /// Returns [`StorageError::Closed`] if the log is deleted, or an I/O error.
    pub fn drop_oldest_former(&self) -> Result<(), StorageError> {
        let _guard = self.dir_guard.hold()?;
        let Some(oldest) = kept(&self.dir)?.into_iter().next() else {
            return Ok(());
        };
        let path = oldest.path.display();
        tracing::warn!(
            "the disk is full: deleting {path} before its records have been copied again"
        );
        free_below(&self.dir, oldest.offsets.end)
    }
}

/// Makes the next opening of the log in `dir` keep the records from `from` on that its checkpoint lacks.
/// This needs no space, and is durable after the directory's next sync.
///
/// # Errors
/// Returns an I/O error.
pub fn keep_at_next_open(dir: &Path, from: Offset) -> Result<(), StorageError> {
    files::mark_unsynced(dir, Mark::Copy, from)
}

/// The former segments of the log in `dir`, with their base offsets.
///
/// # Errors
/// Returns an I/O error.
pub fn segments(dir: &Path) -> Result<Vec<(Offset, PathBuf)>, StorageError> {
    let parts = kept(dir)?.into_iter();
    Ok(parts.map(|part| (part.offsets.start, part.path)).collect())
}

/// The offsets that [`set_aside`] would save, of those from `end` on. `end` is where the log ends when it
/// is opened again, and `None` if the journal knows nothing of it.
///
/// # Errors
/// Returns an I/O error.
pub fn extent(dir: &Path, end: Option<Offset>) -> Result<Option<Range<Offset>>, StorageError> {
    if !dir.exists() {
        return Ok(None);
    }
    let parts = kept(dir)?.into_iter().chain(uncovered(dir, end)?);
    Ok(span(parts, end.unwrap_or(0)))
}

/// Moves all records of the closed log in `dir` that its checkpoint at `end` lacks to the directory `to`,
/// on the same file system. Returns the offsets that `to` then has, so the call can be repeated.
///
/// # Errors
/// Returns an I/O error, or [`StorageError::DiskFull`].
pub fn set_aside(
    dir: &Path,
    end: Option<Offset>,
    to: &Path,
) -> Result<Option<Range<Offset>>, StorageError> {
    if dir.exists() {
        keep(dir, end)?;
        free_below(dir, end.unwrap_or(0))?;
        let parts = kept(dir)?;
        if !parts.is_empty() {
            fs::create_dir_all(to).map_err(|e| StorageError::io(to, e))?;
            parts.iter().try_for_each(|part| move_part(part, to))?;
            to.ancestors().take(4).try_for_each(files::sync_dir)?;
            free_below(dir, Offset::MAX)?;
        }
    }
    match to.exists() {
        true => Ok(span(parts_from(to, 0)?.into_iter(), end.unwrap_or(0))),
        false => Ok(None),
    }
}

/// Call before the log in `dir` is cut back to its checkpoint at `end`. A full disk does not prevent
/// that, because the log must be open to free any space. It costs only the records that share a segment
/// with the checkpoint's.
pub(super) fn keep_before_opening(dir: &Path, end: Offset) -> Result<(), StorageError> {
    match keep(dir, Some(end)) {
        Err(error @ StorageError::DiskFull { .. }) => {
            tracing::warn!("cannot keep the first records of an unfinished copy: {error}");
            files::remove_marks(dir, Mark::Copy, |_| true)
        }
        kept => kept,
    }
}

/// Can be repeated after a crash, because the last part, which names the directory, moves last.
fn keep(dir: &Path, end: Option<Offset>) -> Result<(), StorageError> {
    let parts = uncovered(dir, end)?;
    if let Some(last) = parts.last() {
        let to = dir.join(FORMER).join(last.offsets.end.to_string());
        fs::create_dir_all(&to).map_err(|e| StorageError::io(&to, e))?;
        // Only the first part may need space, and the others are moved even if it finds none.
        let copied = move_part(&parts[0], &to);
        if !matches!(copied, Ok(()) | Err(StorageError::DiskFull { .. })) {
            return copied;
        }
        parts[1..]
            .iter()
            .try_for_each(|part| move_part(part, &to))?;
        to.ancestors().take(3).try_for_each(files::sync_dir)?;
        copied?;
    }
    files::remove_marks(dir, Mark::Copy, |_| true)
}

/// Of two files with the same first offset, the longer one stays.
fn move_part(part: &Part, to: &Path) -> Result<(), StorageError> {
    let target = to.join(file_name(part.offsets.start, "log"));
    let moved = || -> io::Result<()> {
        let bytes = part.path.metadata()?.len() - part.position;
        if target.metadata().is_ok_and(|known| known.len() > bytes) {
            return Ok(());
        }
        if part.position == 0 {
            return fs::rename(&part.path, &target);
        }
        let (mut source, mut copy) = (File::open(&part.path)?, File::create(&target)?);
        source.seek(SeekFrom::Start(part.position))?;
        let copied = io::copy(&mut source, &mut copy).and_then(|_| files::sync_data(&copy));
        // A part of the file would stand for all its offsets.
        copied.inspect_err(|_| drop(fs::remove_file(&target)))
    };
    moved().map_err(|e| StorageError::io(&target, e))?;
    match part.position {
        0 => super::segment::remove_files(&part.path, &["index", "timeindex", "txnindex"])
            .map_err(|e| StorageError::io(&part.path, e)),
        _ => Ok(()),
    }
}

/// The committed records among the log's own segments that it loses when it is opened at `end`.
fn uncovered(dir: &Path, end: Option<Offset>) -> Result<Vec<Part>, StorageError> {
    match (end, files::marked(dir, Mark::Copy)?) {
        (None, _) => parts_from(dir, 0),
        (Some(end), Some(marked)) => parts_from(dir, marked.max(end)),
        (Some(_), None) => Ok(Vec::new()),
    }
}

/// The batches from the offset `from` on in the segments of `dir`.
fn parts_from(dir: &Path, from: Offset) -> Result<Vec<Part>, StorageError> {
    let (mut parts, mut until) = (Vec::new(), None);
    for (base, path) in inspect::segments(dir)?.into_iter().rev() {
        let last_before = |end| inspect::last_batch(&path, end);
        let end = || Some(last_before(Offset::MAX)?.header.last_offset() + 1);
        let position = || last_before(from).map(|b| b.position + b.bytes.len() as u64);
        until = until.or_else(end);
        let start = base.max(from);
        if let Some(end) = until.filter(|end| start < *end)
            && let Some(position) = if base < from { position() } else { Some(0) }
            && path.metadata().is_ok_and(|file| file.len() > position)
        {
            parts.push(Part {
                path,
                position,
                offsets: start..end,
            });
            until = Some(start);
        }
        if base <= from {
            break;
        }
    }
    parts.reverse();
    Ok(parts)
}

/// The directories in `former/`, with the offset at which the segments of each end.
fn generations(dir: &Path) -> Result<Vec<(Offset, PathBuf)>, StorageError> {
    let former = dir.join(FORMER);
    let entries = match fs::read_dir(&former) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(|e| StorageError::io(&former, e))?,
    };
    let mut found = Vec::new();
    for entry in entries {
        let entry = entry.map_err(|e| StorageError::io(&former, e))?;
        let end = entry.file_name().to_string_lossy().parse().ok();
        found.extend(end.map(|end| (end, entry.path())));
    }
    Ok(found)
}

fn kept(dir: &Path) -> Result<Vec<Part>, StorageError> {
    let mut parts = Vec::new();
    for (mut end, generation) in generations(dir)? {
        for (base, path) in inspect::segments(&generation)?.into_iter().rev() {
            parts.push(Part {
                path,
                position: 0,
                offsets: base..std::mem::replace(&mut end, base),
            });
        }
    }
    parts.sort_unstable_by_key(|part| part.offsets.start);
    Ok(parts)
}

fn free_below(dir: &Path, offset: Offset) -> Result<(), StorageError> {
    let generations = generations(dir)?;
    if generations.is_empty() {
        return Ok(());
    }
    let mut passed = kept(dir)?;
    passed.retain(|part| part.offsets.end <= offset);
    let freed = || -> io::Result<()> {
        passed.iter().try_for_each(|p| fs::remove_file(&p.path))?;
        let mut empty = generations.iter().filter(|(end, _)| *end <= offset);
        match empty.clone().count() == generations.len() {
            true => fs::remove_dir_all(dir.join(FORMER)),
            false => empty.try_for_each(|(_, path)| fs::remove_dir_all(path)),
        }
    };
    match freed() {
        // A copy and the periodic check may free the same files.
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(StorageError::io(dir, e)),
        _ => Ok(()),
    }
}

fn span(parts: impl Iterator<Item = Part>, from: Offset) -> Option<Range<Offset>> {
    let ranges = parts.map(|part| part.offsets.start.max(from)..part.offsets.end);
    let ranges = ranges.filter(|range| !range.is_empty());
    ranges.reduce(|a, b| a.start.min(b.start)..a.end.max(b.end))
}
