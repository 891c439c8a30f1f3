//! Rewrites a group of segments into one.

use super::crash_point;
use super::filter::{BatchFilter, Retained};
use super::reader::BatchReader;
use super::{ClosedSegment, CompactionReport, CompactionRun};
use crate::batch::BatchHeader;
use crate::deferred_delete;
use crate::error::StorageError;
use crate::ids::Offset;
use crate::log::config::LogConfig;
use crate::log::scan::unless_corrupt;
use crate::log::segment::{Segment, file_name, remove_files};
use crate::log::txn_index::{LOST_FILE, TxnIndex};
use crate::log::write_back::{WriteBack, write_back_in_background};
use crate::log::{PartitionLog, files};
use crate::volume::Volume;
use std::collections::HashSet;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

/// Suffix of a segment being written by compaction.
pub const CLEANED: &str = "cleaned";
/// Suffix of a segment being written from another replica's batches.
pub const SPLICED: &str = "spliced";
/// Suffix of a segment being written by a repair.
pub const REPAIRED: &str = "repaired";
/// Suffix of the aborted transaction index of a segment that is about to be swapped in.
pub const TXN_SWAP: &str = "txnswap";
const WRITE_BYTES: usize = 128 * 1024;

/// A segment that will replace others. Its file is removed if the swap does not happen.
pub struct CleanedSegment {
    segment: Segment,
    path: PathBuf,
    file: BufWriter<File>,
    volume: &'static Volume,
    write_back: WriteBack,
    bytes: u64,
    /// Offset after the last batch.
    pub next_offset: Offset,
    /// Offsets of the transaction markers written so far.
    markers: HashSet<Offset>,
    index_interval: u32,
    /// Whether the batches may have gaps between them.
    pub is_sparse: bool,
}

impl CleanedSegment {
    pub fn create(
        dir: &Path,
        base_offset: Offset,
        suffix: &str,
        interval: u32,
    ) -> Result<Self, StorageError> {
        let path = dir.join(file_name(base_offset, suffix));
        let volume = Volume::of(dir)?;
        let file = File::create(&path).map_err(|e| StorageError::io(&path, e))?;
        Ok(CleanedSegment {
            segment: Segment::create(dir, base_offset, 0),
            path,
            file: BufWriter::with_capacity(WRITE_BYTES, file),
            volume,
            write_back: WriteBack::default(),
            bytes: 0,
            next_offset: base_offset,
            markers: HashSet::new(),
            index_interval: interval,
            is_sparse: true,
        })
    }

    /// Appends a complete batch.
    pub fn write(&mut self, header: &BatchHeader, batch: &[u8]) -> Result<(), StorageError> {
        self.file
            .write_all(batch)
            .map_err(|e| StorageError::io(&self.path, e))?;
        crash_point::passed();
        self.segment
            .index_batch(header, self.bytes, self.index_interval);
        self.bytes += batch.len() as u64;
        let written = self.bytes - self.file.buffer().len() as u64;
        self.volume.count_written(batch.len() as u64);
        if let Some(part) = (self.write_back).written(self.volume, batch.len() as u64, written) {
            write_back_in_background(self.volume, self.file.get_ref(), part);
        }
        self.next_offset = header.last_offset() + 1;
        if header.is_control() && header.record_count > 0 {
            self.markers.insert(header.last_offset());
        }
        Ok(())
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Makes the file durable under its temporary name. The segment inherits from the `old`
    /// segments the aborted transactions whose markers remain, and their modification time, which
    /// retention uses for records without timestamps.
    pub fn finish(mut self, end: Offset, old: &[ClosedSegment]) -> Result<Segment, StorageError> {
        let written_ms = old.iter().map(|(s, _)| s.written_ms()).max().unwrap_or(0);
        let finish = |file: &mut BufWriter<File>| -> std::io::Result<()> {
            file.flush()?;
            let written = Duration::from_millis(written_ms.max(0).unsigned_abs());
            file.get_ref().set_modified(UNIX_EPOCH + written)?;
            file.get_ref().sync_all()
        };
        finish(&mut self.file).map_err(|e| StorageError::io(&self.path, e))?;
        let (mut any, mut is_lost, mut aborted) = (false, false, Vec::new());
        for (segment, _) in old {
            let entries = unless_corrupt(segment.txn_index.read().entries())?;
            is_lost |= entries.is_none();
            let entries = entries.unwrap_or_default();
            any |= !entries.is_empty();
            let left = entries
                .iter()
                .filter(|e| self.markers.contains(&e.last_offset));
            aborted.extend(left.copied());
        }
        remove_files(self.segment.path(), &[TXN_SWAP])
            .map_err(|e| StorageError::io(&self.path, e))?;
        if is_lost {
            files::replace(&self.segment.path().with_extension(TXN_SWAP), LOST_FILE)?;
            let index = self.segment.txn_index.get_mut();
            index.mark_lost();
            index.close();
        } else if any {
            let path = self.segment.path().with_extension("txnindex");
            let (index, bytes) = TxnIndex::of_closed(path, aborted);
            files::replace(&self.segment.path().with_extension(TXN_SWAP), &bytes)?;
            *self.segment.txn_index.get_mut() = index;
        }
        self.segment
            .adopt(self.bytes, end, written_ms, self.is_sparse);
        Ok(self.segment)
    }
}

impl PartitionLog {
    /// Compacts the first of `segments` and as many following ones as fit into one segment. Returns
    /// their number, or `None` if compaction was aborted.
    pub(super) fn compact_group(
        &self,
        config: &LogConfig,
        segments: &[ClosedSegment],
        filter: &mut dyn BatchFilter,
        run: &CompactionRun<'_>,
        report: &mut CompactionReport,
    ) -> Result<Option<usize>, StorageError> {
        /// The swap keeps the files of all replaced segments open.
        const MERGED_SEGMENTS_MAX: usize = 64;
        let segments = &segments[..segments.len().min(MERGED_SEGMENTS_MAX)];
        let base = segments[0].0.base_offset;
        let mut cleaned =
            CleanedSegment::create(&self.dir, base, CLEANED, config.index_interval_bytes)?;
        cleaned.is_sparse = filter.drops_batches() || segments.iter().any(|it| it.0.is_sparse());
        let path = cleaned.path.clone();
        let mut group = SegmentGroup {
            segments,
            taken: 0,
            changed: false,
            bytes_max: config.segment_bytes,
        };
        let filtered = group.filter(self, &mut cleaned, filter, run, report);
        let group = &group;
        let taken = &segments[..group.taken];
        let replaced = match filtered {
            Ok(true) if group.changed || group.taken > 1 => {
                report.bytes_written += cleaned.bytes();
                let end = cleaned.next_offset;
                let new = cleaned.finish(end, taken);
                let bounds = (filter.gone_below(), filter.changed_below());
                new.and_then(|new| self.swap(new, &path, taken, bounds))
            }
            Ok(whole) => {
                let _ = deferred_delete::remove_file(&path);
                return Ok(whole.then_some(group.taken));
            }
            Err(error) => Err(error),
        };
        match replaced {
            Ok(true) => {
                report.segments_before += group.taken;
                report.segments_after += 1;
                Ok(Some(group.taken))
            }
            other => {
                let _ = deferred_delete::remove_file(&path);
                other.map(|_| None)
            }
        }
    }
}

/// Adjacent segments that are merged into one.
struct SegmentGroup<'a> {
    /// Candidates, starting with the group's first segment. Those not taken are left for later
    /// groups.
    segments: &'a [ClosedSegment],
    taken: usize,
    /// Whether any batch was changed or dropped.
    changed: bool,
    bytes_max: u64,
}

impl SegmentGroup<'_> {
    /// Filters segments into `cleaned` until the next one might not fit. Returns false if aborted.
    fn filter(
        &mut self,
        log: &PartitionLog,
        cleaned: &mut CleanedSegment,
        filter: &mut dyn BatchFilter,
        run: &CompactionRun<'_>,
        report: &mut CompactionReport,
    ) -> Result<bool, StorageError> {
        while let Some((segment, end)) = self.segments.get(self.taken) {
            let mut joined = false;
            let mut reader = BatchReader::new(log, segment)?;
            while (run.should_continue)() {
                let at = reader.next_offset();
                let (header, batch) = match reader.next_batch() {
                    Ok(Some(next)) => next,
                    Ok(None) => break,
                    Err(error) => {
                        report.corrupt_at = Some(at);
                        tracing::warn!("compaction stopped: {error}");
                        return Ok(false);
                    }
                };
                report.bytes_read += batch.len() as u64;
                let written_before = cleaned.bytes();
                let ends_segment = header.last_offset() + 1 == *end;
                joined = ends_segment && self.next_fits(cleaned.bytes() + batch.len() as u64);
                match filter.apply(&header, batch, ends_segment && !joined)? {
                    Retained::Unchanged => cleaned.write(&header, batch)?,
                    Retained::Changed(bytes) => {
                        self.changed = true;
                        cleaned.write(&BatchHeader::parse(&bytes)?, &bytes)?;
                    }
                    Retained::Nothing => self.changed = true,
                }
                let written = (cleaned.bytes() - written_before) as usize;
                run.throttle
                    .spend(batch.len() + written, run.should_continue);
            }
            segment.close_file();
            if !(run.should_continue)() {
                return Ok(false);
            }
            self.taken += 1;
            if !joined && cleaned.next_offset != *end {
                let next = cleaned.next_offset;
                let reason = format!("ends before offset {next} instead of {end}");
                return Err(StorageError::corrupt(segment.path(), reason));
            }
            if !joined {
                return Ok(true);
            }
        }
        Ok(true)
    }

    /// Whether the next segment fits after `bytes` even if all of it is retained.
    fn next_fits(&self, bytes: u64) -> bool {
        let base = self.segments[0].0.base_offset;
        self.segments
            .get(self.taken + 1)
            .is_some_and(|(next, end)| {
                bytes + next.bytes() <= self.bytes_max && end - base <= i64::from(i32::MAX)
            })
    }
}
