//! Measures how long a replica has had certain records, without the wall clock.
//!
//! A stored time that lies in the future proves that a clock is wrong, but not which one. Replacing
//! it with the current time would delete records early if the current time is the wrong one. The
//! replica therefore counts the time for which it runs, which can only be less than the true age.
//! The same count tells how long the share groups have been finished with records.
//!
//! The counts are kept in a file, so that they continue after a restart. It is not synced, because
//! its loss only delays a deletion.

use super::{PartitionLog, files};
use crate::error::StorageError;
use crate::ids::Offset;
use prost::Message;
use std::path::Path;
use std::time::{Duration, Instant};

const NAME: &str = "ages";
/// Clocks may differ by this much before a time counts as lying in the future.
pub const CLOCK_SKEW_MAX_MS: i64 = 10_000;
/// A count is precise to its period divided by this number.
const PRECISION: i64 = 16;
const SAMPLES_MAX: usize = 64;
/// The bounds of the interval between two saves of the ages of finished records.
const SAVE_INTERVAL_MS: (i64, i64) = (60_000, 3_600_000);

/// How long a broker sees the start of a period in the future before it replaces that time with its
/// own. Its own clock may be the wrong one, for example until it is set after a boot.
#[must_use]
pub fn doubt_ms(period_ms: i64) -> i64 {
    const DOUBT_MAX_MS: i64 = 600_000;
    (period_ms / PRECISION).min(DOUBT_MAX_MS)
}

/// The records below `offset` are at least `age_ms` old.
#[derive(Clone, Copy, PartialEq, Message)]
struct Sample {
    #[prost(int64, tag = "1")]
    offset: Offset,
    #[prost(sint64, tag = "2")]
    age_ms: i64,
}

/// Each list has the oldest sample first.
#[derive(Clone, PartialEq, Message)]
struct Samples {
    /// Of records whose timestamps lie in the future.
    #[prost(message, repeated, tag = "1")]
    timestamps: Vec<Sample>,
    /// Of delete horizons that lie too far in the future.
    #[prost(message, repeated, tag = "2")]
    horizons: Vec<Sample>,
    /// Of the offset below which the share groups have finished.
    #[prost(message, repeated, tag = "3")]
    finished: Vec<Sample>,
}

impl Samples {
    fn lists(&mut self) -> [&mut Vec<Sample>; 3] {
        [&mut self.timestamps, &mut self.horizons, &mut self.finished]
    }
}

#[derive(Default)]
pub(super) struct Ages {
    samples: Samples,
    counted_until: Option<Instant>,
    /// The time that has been counted since the log was opened, and since the last save.
    counted_ms: i64,
    unsaved_ms: i64,
    has_file: bool,
}

impl Ages {
    /// Starts without samples if the file is missing or torn.
    pub fn read(dir: &Path) -> Ages {
        let Ok(bytes) = std::fs::read(dir.join(NAME)) else {
            return Ages::default();
        };
        let intact = bytes
            .split_first_chunk()
            .filter(|(crc, message)| u32::from_be_bytes(**crc) == crc32fast::hash(message));
        let samples = intact.and_then(|(_, message)| Samples::decode(message).ok());
        Ages {
            samples: samples.unwrap_or_default(),
            has_file: true,
            ..Ages::default()
        }
    }

    pub fn clear(dir: &Path) -> Result<(), StorageError> {
        let path = dir.join(NAME);
        match std::fs::remove_file(&path) {
            Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(StorageError::io(&path, e)),
            _ => Ok(()),
        }
    }

    fn advance(&mut self, now: Instant) {
        let until = self.counted_until.get_or_insert(now);
        let passed_ms = now.saturating_duration_since(*until).as_millis() as i64;
        *until += Duration::from_millis(passed_ms.unsigned_abs());
        self.counted_ms += passed_ms;
        self.unsaved_ms = self.unsaved_ms.saturating_add(passed_ms);
        for sample in self.samples.lists().into_iter().flatten() {
            sample.age_ms += passed_ms;
        }
    }

    /// Returns the encoded samples if they should be saved now.
    fn take_unsaved(&mut self) -> Option<Vec<u8>> {
        let (min_ms, max_ms) = SAVE_INTERVAL_MS;
        // Every busy queue has samples, whereas wrong clocks are rare.
        let is_routine = self.samples.timestamps.is_empty() && self.samples.horizons.is_empty();
        let min_ms = if is_routine { min_ms } else { 0 };
        let is_empty = is_routine && self.samples.finished.is_empty();
        let is_due = match is_empty {
            true => self.has_file,
            false => self.unsaved_ms >= (self.counted_ms / PRECISION).clamp(min_ms, max_ms),
        };
        if is_due || is_empty {
            (self.unsaved_ms, self.has_file) = (0, !is_empty);
        }
        is_due.then(|| self.samples.encode_to_vec())
    }

    /// Lowers the `timestamp` of the records below `end` to what their counted age allows.
    pub fn bound(&self, timestamp: i64, end: Offset, now_ms: i64) -> i64 {
        let sample = self.samples.timestamps.iter().find(|s| s.offset >= end);
        sample.map_or(timestamp, |s| {
            timestamp.min(now_ms.saturating_sub(s.age_ms))
        })
    }

    /// The offset below which all delete horizons were set at least `retention_ms` ago.
    pub fn horizons_passed_below(&self, retention_ms: i64) -> Option<Offset> {
        let sample = self.samples.horizons.first()?;
        (sample.age_ms >= retention_ms).then_some(sample.offset)
    }

    pub fn forget_horizons(&mut self) {
        self.samples.horizons.clear();
    }
}

impl PartitionLog {
    /// Counts the time until `now`, and saves the counts from time to time. Blocks.
    pub fn count_time(&self, now: Instant) {
        let start = self.log_start_offset();
        let unsaved = {
            let mut ages = self.ages.lock();
            ages.advance(now);
            for list in ages.samples.lists() {
                list.retain(|sample| sample.offset > start);
            }
            ages.take_unsaved()
        };
        let Some(message) = unsaved else { return };
        let Ok(_guard) = self.dir_guard.hold() else {
            return;
        };
        let saved = if message.is_empty() {
            Ages::clear(&self.dir)
        } else {
            let bytes = [&crc32fast::hash(&message).to_be_bytes()[..], &message].concat();
            files::replace_unsynced(&self.dir.join(NAME), &bytes)
        };
        if let Err(error) = saved {
            tracing::debug!("cannot save the ages of records: {error}");
        }
    }

    /// Starts to count for the stored times that the clock `now_ms` cannot explain. A timestamp may
    /// lead the clock by `lead_max_ms`, so its count starts that much later.
    pub fn notice_future_times(&self, (now, now_ms): (Instant, i64), lead_max_ms: i64) {
        let lead_ms = lead_max_ms.max(CLOCK_SKEW_MAX_MS);
        let is_future = |timestamp: i64| timestamp > now_ms.saturating_add(lead_ms);
        let ranges = self.remote_ranges(self.log_start_offset(), Offset::MAX);
        let remote = ranges.iter().map(|r| (r.retention_timestamp, r.end));
        let segments = self.local_segments();
        let local = segments.iter().map(|s| (s.retention_timestamp, s.end));
        let future = remote.chain(local).filter(|(time, _)| is_future(*time));
        let future_end = future.map(|(_, end)| end).max();

        let retention_ms = self.config.read().delete_retention_ms;
        let horizon_max_ms = (now_ms + CLOCK_SKEW_MAX_MS).saturating_add(retention_ms);
        let state = *self.compaction.lock();

        let mut ages = self.ages.lock();
        ages.advance(now);
        let samples = &mut ages.samples;
        let known_end = samples.timestamps.last().map(|sample| sample.offset);
        if let Some(offset) = future_end.filter(|_| future_end > known_end) {
            samples.timestamps.truncate(SAMPLES_MAX - 1);
            let age_ms = -lead_ms;
            samples.timestamps.push(Sample { offset, age_ms });
        }
        if samples.horizons.is_empty() && state.horizon_ms > Some(horizon_max_ms) {
            let offset = state.clean_until;
            samples.horizons.push(Sample { offset, age_ms: 0 });
        }
    }

    /// Notes that the share groups have finished the records below `finished`. Returns the offset
    /// below which they have been finished for `kept`.
    pub fn finished_for(&self, now: Instant, finished: Offset, kept: Duration) -> Option<Offset> {
        let kept_ms = i64::try_from(kept.as_millis()).unwrap_or(i64::MAX);
        let mut ages = self.ages.lock();
        ages.advance(now);
        // A group may have been rewound, or have started at an old record.
        if ages.samples.finished.iter().any(|s| s.offset > finished) {
            ages.unsaved_ms = i64::MAX;
        }
        let samples = &mut ages.samples.finished;
        for sample in samples.iter_mut() {
            sample.offset = finished.min(sample.offset);
        }
        let is_due = |last: &Sample| last.offset < finished && last.age_ms >= kept_ms / PRECISION;
        if finished > self.log_start_offset() && samples.last().is_none_or(is_due) {
            samples.push(Sample {
                offset: finished,
                age_ms: 0,
            });
        }
        let old = samples.partition_point(|sample| sample.age_ms >= kept_ms);
        samples.drain(..old.checked_sub(1)?);
        Some(samples[0].offset)
    }
}
