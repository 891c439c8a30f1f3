//! Decides when to roll the active segment.

use super::append::fits_offsets;
use super::segment::Segment;
use super::{CLOCK_SKEW_MAX_MS, LogConfig, PartitionLog};
use crate::batch::BatchHeader;
use crate::ids::Offset;
use std::path::Path;
use std::sync::Arc;

/// The most closed segments that wait for a sync when a further one is closed for its span.
pub(super) const UNSYNCED_SPANS_MAX: usize = 256;

impl PartitionLog {
    /// Rolls the active segment if it is older than `segment.ms` minus its share of
    /// `segment.jitter.ms`. A compacted log also rolls in time to meet `max.compaction.lag.ms`.
    pub fn maybe_roll(&self, now_ms: i64) {
        let Ok(_guard) = self.dir_guard.hold() else {
            return;
        };
        let mut writer = self.writer.lock();
        let config = self.config.read().clone();
        let is_due = |s: &Arc<Segment>| s.is_on_disk() && is_old(&config, s, now_ms);
        let is_due = self.segments.read().last().is_some_and(is_due);
        if is_due {
            writer.on_disk(|| self.roll(0));
        }
    }

    /// Rolls the active segment if its last write was before `time_ms`, so that it can be uploaded.
    pub fn roll_if_written_before(&self, time_ms: i64) {
        let Ok(_guard) = self.dir_guard.hold() else {
            return;
        };
        let mut writer = self.writer.lock();
        let is_idle = |s: &Arc<Segment>| s.is_on_disk() && s.written_ms() < time_ms;
        let is_idle = self.segments.read().last().is_some_and(is_idle);
        if is_idle {
            writer.on_disk(|| self.roll(0));
        }
    }

    /// Returns the segment for the batch of `header`, rolling the active one if it is full or its
    /// first batch is too old.
    pub(super) fn segment_for(&self, header: &BatchHeader) -> Arc<Segment> {
        let size = header.size_in_bytes() as u64;
        let (segment_bytes, segment_ms) = {
            let config = self.config.read();
            (config.segment_bytes, config.segment_ms)
        };
        let active = self.segments.read().last().cloned();
        match active {
            Some(active)
                if active.bytes() + size <= active.capacity().min(segment_bytes.max(size))
                    && fits_offsets(&active, active.bytes(), header)
                    && (fits_span(active.first_timestamp(), header, segment_ms)
                        || self.rolls_too_fast(&active)) =>
            {
                active
            }
            // Replace an empty segment that is too small for the batch.
            Some(active) if active.bytes() == 0 => {
                self.segments.write().pop();
                self.roll(size)
            }
            _ => self.roll(size),
        }
    }

    /// Whether no segment should be closed merely for its span. Each keeps a file open until it is
    /// synced, and a producer of old records could begin one with every batch.
    fn rolls_too_fast(&self, active: &Segment) -> bool {
        let oldest = self.closed_segment_before(UNSYNCED_SPANS_MAX - 1);
        oldest.is_some_and(|segment| segment.needs_sync()) || active.were_descriptors_scarce()
    }

    /// Closes the active segment and starts a new one at the log end offset. Blocks on the disk.
    pub(super) fn roll(&self, batch_bytes: u64) -> Arc<Segment> {
        let base = self.log_end_offset();
        let segment_bytes = self.config.read().segment_bytes;
        let capacity = segment_size_max(segment_bytes, &self.dir, base).max(batch_bytes);
        let last = self.segments.read().last().cloned();
        if let Some(last) = last {
            last.seal();
        }
        let next = Arc::new(Segment::create(&self.dir, base, capacity));
        self.segments.write().push(next.clone());
        self.dir_sync.mark_dirty();
        next
    }
}

/// Whether the batch of `header` may join a segment whose first timestamp is `first_ms`. As in Kafka,
/// a segment spans at most `segment.ms`. A new replica thus does not put old and new records into one
/// segment, which retention could delete only as a whole.
pub(super) fn fits_span(first_ms: Option<i64>, header: &BatchHeader, segment_ms: i64) -> bool {
    let span_ms = |first_ms| header.max_timestamp.saturating_sub(first_ms);
    first_ms.is_none_or(|first_ms| span_ms(first_ms) <= segment_ms.max(0))
}

fn is_old(config: &LogConfig, segment: &Segment, now_ms: i64) -> bool {
    let age_ms = now_ms.saturating_sub(segment.created_ms);
    // The records of a new replica are older than its segment.
    let lags = |first_ms: i64| now_ms.saturating_sub(first_ms) > config.max_compaction_lag_ms;
    // A segment from the future has an unknown age.
    age_ms < -CLOCK_SKEW_MAX_MS
        || age_ms > segment_age_max(config, segment)
        || (config.compact && segment.first_timestamp().is_some_and(lags))
}

/// Maximum size of a segment. Large segments roll up to a quarter earlier: batches in flight during
/// a roll are written twice, and evenly loaded partitions should not all roll at once.
fn segment_size_max(segment_bytes: u64, dir: &Path, base: Offset) -> u64 {
    const LARGE_BYTES: u64 = 64 << 20;
    if segment_bytes < LARGE_BYTES {
        return segment_bytes;
    }
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(dir.file_name().unwrap_or_default().as_encoded_bytes());
    hasher.update(&base.to_le_bytes());
    segment_bytes - u64::from(hasher.finalize()) % (segment_bytes / 4)
}

/// Maximum age of a segment in milliseconds. The jitter keeps partitions that were created together
/// from always rolling together.
fn segment_age_max(config: &LogConfig, segment: &Segment) -> i64 {
    let mut age_ms = config.segment_ms;
    if config.compact && config.max_compaction_lag_ms > 0 {
        age_ms = age_ms.min(config.max_compaction_lag_ms);
    }
    let jitter_max = config.segment_jitter_ms.clamp(0, age_ms.max(0));
    if jitter_max == 0 {
        return age_ms;
    }
    let name = segment.path().as_os_str().as_encoded_bytes();
    let jitter = i64::from(crc32fast::hash(name)) % jitter_max;
    age_ms - jitter
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_segments_roll_at_different_sizes() {
        const GIB: u64 = 1 << 30;
        let size = |bytes, partition: u32, base| {
            let dir = format!("/data/topic-{partition}");
            segment_size_max(bytes, Path::new(&dir), base)
        };
        let mut sizes: Vec<u64> = (0..20).map(|partition| size(GIB, partition, 0)).collect();
        sizes.extend((1..20).map(|base| size(GIB, 0, base)));
        assert!(sizes.iter().all(|s| (GIB * 3 / 4..=GIB).contains(s)));
        sizes.sort_unstable();
        sizes.dedup_by_key(|size| *size >> 20);
        assert!(sizes.len() > 30, "{sizes:?}");
        assert_eq!(
            size(1 << 20, 1, 0),
            1 << 20,
            "small segments have no jitter"
        );
    }
}
