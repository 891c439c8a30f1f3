//! Log compaction: keeps only the last record of each key (`cleanup.policy=compact`).
//!
//! The rules are those of Kafka's `Cleaner`. Each replica compacts independently. Offsets and order
//! are preserved, so replicas still agree on every record that they hold. A round records the last
//! offset of each key in as much of the dirty section as fits in memory ([`OffsetMap`]), rewrites
//! every closed segment up to that point without the superseded records ([`filter`]), and replaces
//! the old segments with the new ones ([`swap`]).
//!
//! A rewritten segment keeps its end offset, with an empty batch if necessary, so that a lost tail
//! is still detected. It may have offset gaps between its batches, and is then called *sparse*.
//! [`finished`] rewrites the segments of queues in the same way, and [`erase`] those with erased records.

pub mod crash_point;
mod erase;
mod filter;
mod finished;
mod offset_map;
mod offsets;
mod reader;
mod rewrite;
mod segment_rewrite;
mod splice;
mod throttle;

mod state;
mod swap;
mod transactions;

pub use erase::EraseError;
pub use offsets::OffsetSet;
pub use segment_rewrite::SegmentRewrite;
pub use splice::SegmentRefresh;
pub use state::CompactionState;
pub use swap::{recover, remove_temp_files};
pub use throttle::Throttle;

use super::config::LogConfig;
use super::segment::Segment;
use super::{AbortedTransaction, CLOCK_SKEW_MAX_MS, PartitionLog};
use crate::error::StorageError;
use crate::ids::{Offset, ProducerId};
use filter::{Filter, LastProducerBatch};
use offset_map::OffsetMap;
use reader::BatchReader;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use transactions::Transactions;

/// Resources and limits for one call of [`PartitionLog::compact`].
pub struct CompactionRun<'a> {
    /// Milliseconds since the Unix epoch.
    pub now_ms: i64,
    /// Segments that end at or below this offset may be rewritten. It must not exceed the active
    /// segment of the journal's durable checkpoint: see [`PartitionLog::active_base_offset`].
    pub closed_before: Offset,
    /// Memory for the offset map. At least one key always fits.
    pub memory_bytes: usize,
    pub throttle: &'a Throttle,
    /// Polled frequently. Once it returns false, unfinished work is discarded.
    pub should_continue: &'a dyn Fn() -> bool,
}

/// Statistics of a compaction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CompactionReport {
    /// Number of rounds. More than one if the keys did not all fit in memory.
    pub rounds: u32,
    /// Bytes read from segments, including repeated reads.
    pub bytes_read: u64,
    pub bytes_written: u64,
    /// Records read in all rounds, including repeated reads.
    pub records_read: u64,
    /// Records that the last round has retained.
    pub records_retained: u64,
    /// Records that have left the log, also in a round that was aborted later.
    pub records_removed: u64,
    /// Number of segments replaced; `segments_after` counts their replacements.
    pub segments_before: usize,
    pub segments_after: usize,
    /// The offset of a corrupt batch that stopped the compaction.
    pub corrupt_at: Option<Offset>,
}

/// How urgently a log needs compaction.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CompactionNeed {
    /// Fraction of the cleanable bytes that is not compacted yet.
    pub dirty_ratio: f64,
    /// Whether compaction is due because of the dirty ratio, `max.compaction.lag.ms` or expired
    /// tombstones.
    pub is_due: bool,
}

/// A closed segment and its end offset.
pub(super) type ClosedSegment = (Arc<Segment>, Offset);

/// The scope of a compaction round.
struct Plan {
    /// All segments that may be rewritten, starting with the first of the log.
    segments: Vec<ClosedSegment>,
    /// `from..until` is the dirty section, whose keys may not be unique.
    from: Offset,
    until: Offset,
}

impl PartitionLog {
    /// Base offset of the active segment. Segments that end at or below it may be compacted once a
    /// checkpoint started after this call is durable. Until then, a crash could restore a
    /// checkpoint that records the length of one of them.
    pub fn active_base_offset(&self) -> Offset {
        let writer = self.writer.lock();
        let active = self.segments.read().last().map_or(0, |s| s.base_offset);
        // During a catch-up, checkpoints record the state from before it.
        let before = writer.before_catch_up.as_ref().map(|b| b.segment_base);
        before.map_or(active, |before| active.min(before))
    }

    /// Whether `cleanup.policy` includes `compact`.
    pub fn is_compacted(&self) -> bool {
        self.config.read().compact
    }

    /// Reports whether compaction is due, or `None` if nothing is cleanable. Segments that the
    /// journal references count too, because the checkpoint before a compaction releases them.
    pub fn compaction_need(&self, now_ms: i64) -> Option<CompactionNeed> {
        let config = self.config.read().clone();
        let state = *self.compaction.lock();
        let plan = self.plan(&config, &state, now_ms, Offset::MAX)?;
        let bytes = |dirty: bool| -> u64 {
            let all = plan.segments.iter();
            all.filter(|(_, end)| (*end > plan.from) == dirty)
                .map(|(s, _)| s.bytes())
                .sum()
        };
        let (clean, dirty) = (bytes(false), bytes(true));
        let dirty_ratio = dirty as f64 / ((clean + dirty) as f64).max(1.0);
        let by_ratio = dirty > 0 && dirty_ratio >= config.min_cleanable_dirty_ratio;
        let by_horizon = self.has_passed_horizon(&config, &state, now_ms);
        Some(CompactionNeed {
            dirty_ratio,
            is_due: by_ratio || by_horizon || plan.exceeds_max_lag(&config, now_ms),
        })
    }

    /// Compacts everything that is cleanable now. Blocks on disk I/O until it is done.
    ///
    /// # Errors
    /// Returns [`StorageError::DiskFull`] or an I/O error. The log is then unchanged or partly
    /// compacted.
    pub fn compact(&self, run: &CompactionRun<'_>) -> Result<CompactionReport, StorageError> {
        let mut report = CompactionReport::default();
        let Some(_compacting) = self.compacting.try_lock() else {
            return Ok(report);
        };
        let should_continue = || !self.dir_guard.is_deleted() && (run.should_continue)();
        let _guard = self.dir_guard.hold()?;
        let run = &CompactionRun {
            should_continue: &should_continue,
            ..*run
        };
        loop {
            self.check_open()?;
            let config = self.config.read().clone();
            let state = *self.compaction.lock();
            let closed_before = run.closed_before.min(self.replaceable_before());
            let Some(plan) = self.plan(&config, &state, run.now_ms, closed_before) else {
                return Ok(report);
            };
            let nothing_new = plan.from >= plan.until;
            let expired = self.has_passed_horizon(&config, &state, run.now_ms);
            if nothing_new && !(expired && report.rounds == 0) || !(run.should_continue)() {
                return Ok(report);
            }
            match self.run_round(&config, plan, run, &mut report) {
                Ok(Some(last)) if last => return Ok(report),
                Ok(Some(_)) => {}
                Ok(None) => return Ok(report),
                Err(error) => return Err(error),
            }
        }
    }

    /// Makes compaction keep expired tombstones and markers for `period`. A replica that copies this log
    /// would otherwise have to read all of it again after each removal, and might never finish.
    pub fn hold_tombstones(&self, period: Duration) {
        *self.tombstones_held_until.lock() = Some(Instant::now() + period);
    }

    fn holds_tombstones(&self) -> bool {
        *self.tombstones_held_until.lock() > Some(Instant::now())
    }

    /// Whether a tombstone or a marker is due for removal.
    fn has_passed_horizon(&self, config: &LogConfig, state: &CompactionState, now_ms: i64) -> bool {
        let counted = (self.ages.lock()).horizons_passed_below(config.delete_retention_ms);
        let has_passed =
            counted.is_some() || state.horizon_ms.is_some_and(|horizon| horizon <= now_ms);
        has_passed && !self.holds_tombstones()
    }

    /// Runs one round. Returns whether it was the last round needed, or `None` if it was aborted.
    fn run_round(
        &self,
        config: &LogConfig,
        plan: Plan,
        run: &CompactionRun<'_>,
        report: &mut CompactionReport,
    ) -> Result<Option<bool>, StorageError> {
        let keys = (plan.until - plan.from) as u64;
        let mut map = OffsetMap::new(run.memory_bytes, keys);
        let first = plan.segments[0].0.base_offset;
        let aborted = self.aborted_transactions(first, plan.until)?;
        let Some(limit) = self.build_offset_map(&plan, &aborted, run, &mut map, report)? else {
            return Ok(None);
        };
        let producers = self.last_producer_batches();
        let state = *self.compaction.lock();
        let passed_below = (self.ages.lock()).horizons_passed_below(config.delete_retention_ms);
        let holds_tombstones = self.holds_tombstones();
        let passed_below = passed_below.filter(|_| !holds_tombstones);
        let mut filter = Filter {
            holds_tombstones,
            passed_below,
            map: &map,
            limit,
            now_ms: run.now_ms,
            delete_retention_ms: config.delete_retention_ms,
            producers: &producers,
            transactions: Transactions::new(aborted),
            horizon_ms: None,
            gone_below: state.gone_below,
            records_read: 0,
            records_retained: 0,
        };
        let mut rest = std::collections::VecDeque::from(plan.segments);
        rest.retain(|(segment, _)| segment.base_offset < limit);
        let removed_before = report.records_removed;
        while !rest.is_empty() {
            let group = rest.make_contiguous();
            let Some(done) = self.compact_group(config, group, &mut filter, run, report)? else {
                return Ok(None);
            };
            report.records_removed =
                removed_before + filter.records_read.saturating_sub(filter.records_retained);
            // A replaced segment keeps its file open for as long as it is held.
            rest.drain(..done);
        }
        report.rounds += 1;
        report.records_read += filter.records_read;
        report.records_retained = filter.records_retained;
        let horizon_ms = filter.horizon_ms;
        self.update_compaction_state(|state| {
            state.clean_until = limit;
            state.horizon_ms = horizon_ms;
        })?;
        if passed_below.is_some() || horizon_ms.is_none() {
            self.ages.lock().forget_horizons();
        }
        Ok(Some(limit >= plan.until))
    }

    /// Updates and persists the compaction state.
    fn update_compaction_state(
        &self,
        change: impl FnOnce(&mut CompactionState),
    ) -> Result<(), StorageError> {
        let _saving = self.saving_compaction.lock();
        let state = *self.compaction.lock();
        let mut changed = state;
        change(&mut changed);
        if changed != state {
            changed.write(&self.dir)?;
            *self.compaction.lock() = changed;
        }
        Ok(())
    }

    /// Selects the cleanable segments: closed, below the last stable offset and older than the
    /// minimum lag.
    fn plan(
        &self,
        config: &LogConfig,
        state: &CompactionState,
        now_ms: i64,
        closed_before: Offset,
    ) -> Option<Plan> {
        // Removing a tombstone would revive the key's older values in remote storage.
        if self.remote_summary().count > 0 {
            return None;
        }
        let stable = self.last_stable_offset().min(closed_before);
        let young = |segment: &Segment, end: Offset| {
            let timestamp = || (self.ages.lock()).bound(segment.retention_timestamp(), end, now_ms);
            config.min_compaction_lag_ms > 0
                && timestamp() > now_ms.saturating_sub(config.min_compaction_lag_ms)
        };
        let segments = self.segments.read();
        let closed: Vec<ClosedSegment> = segments
            .windows(2)
            .take_while(|pair| pair[1].base_offset <= stable)
            .take_while(|pair| !young(&pair[0], pair[1].base_offset))
            .map(|pair| (pair[0].clone(), pair[1].base_offset))
            .collect();
        let first = closed.first()?.0.base_offset;
        let until = closed.last()?.1;
        Some(Plan {
            from: state.clean_until.clamp(first, until),
            until,
            segments: closed,
        })
    }

    /// Fills the offset map from the dirty section. Returns the offset up to which the keys fit.
    fn build_offset_map(
        &self,
        plan: &Plan,
        aborted: &[AbortedTransaction],
        run: &CompactionRun<'_>,
        map: &mut OffsetMap,
        report: &mut CompactionReport,
    ) -> Result<Option<Offset>, StorageError> {
        let clean = plan.segments.partition_point(|(_, end)| *end <= plan.from);
        let dirty = &plan.segments[clean..];
        let first = dirty.first().map_or(plan.until, |(s, _)| s.base_offset);
        // Ignore transactions that ended earlier, so that later batches of their producers are
        // kept.
        let aborted = aborted.iter().filter(|a| a.last_offset >= first);
        let mut transactions = Transactions::new(aborted.copied().collect());
        for (segment, _) in dirty {
            let mut reader = BatchReader::new(self, segment)?;
            loop {
                let at = reader.next_offset();
                let (header, batch) = match reader.next_batch() {
                    Ok(Some(next)) => next,
                    Ok(None) => break,
                    Err(error) => {
                        report.corrupt_at = Some(at);
                        tracing::warn!("compaction stopped: {error}");
                        return Ok(None);
                    }
                };
                if !(run.should_continue)() {
                    return Ok(None);
                }
                run.throttle.spend(batch.len(), run.should_continue);
                report.bytes_read += batch.len() as u64;
                let skip = transactions.is_discardable(&header, batch) || header.is_control();
                if skip || header.last_offset() < plan.from {
                    continue;
                }
                if let Some(full_at) = map_batch_keys(map, plan.from, &header, batch) {
                    segment.close_file();
                    return Ok(Some(full_at));
                }
            }
            segment.close_file();
        }
        Ok(Some(plan.until))
    }

    /// The producers whose last batch must be retained.
    fn last_producer_batches(&self) -> HashMap<ProducerId, LastProducerBatch> {
        let writer = self.writer.lock();
        let states = writer.producers.sorted().into_iter();
        states
            .map(|(id, state)| {
                let last = LastProducerBatch {
                    epoch: state.epoch,
                    last_data_offset: state.batches.last().map(|b| b.last_offset),
                };
                (id, last)
            })
            .collect()
    }
}

/// Adds the keys of a batch from offset `from` on to the map. Returns the first offset that did not
/// fit.
fn map_batch_keys(
    map: &mut OffsetMap,
    from: Offset,
    header: &crate::batch::BatchHeader,
    batch: &[u8],
) -> Option<Offset> {
    use crate::batch::rebuild::{decompressed, record_slices};
    let mut full_at = None;
    // Records that cannot be decoded are kept and supersede nothing.
    let records = decompressed(header, batch).ok()?;
    let parsed = record_slices(header, &records, |_| ());
    parsed.ok()?;
    let _ = record_slices(header, &records, |record| {
        let offset = header.base_offset.wrapping_add(record.offset_delta);
        if let Some(key) = record.key
            && offset >= from
            && full_at.is_none()
            && !map.put(key, offset)
        {
            full_at = Some(offset);
        }
    });
    full_at
}

impl Plan {
    /// Whether a record has exceeded `max.compaction.lag.ms`.
    fn exceeds_max_lag(&self, config: &LogConfig, now_ms: i64) -> bool {
        if config.max_compaction_lag_ms == i64::MAX {
            return false;
        }
        let dirty = self.segments.iter().filter(|(_, end)| *end > self.from);
        dirty
            .filter_map(|(segment, _)| Some((segment, segment.header_at(0).ok()?)))
            // The age of a batch without a timestamp is unknown.
            .filter(|(_, header)| header.max_timestamp >= 0)
            .any(|(segment, header)| {
                // A record from the future may have any age, and early compaction does no harm.
                let is_future = header.max_timestamp > now_ms.saturating_add(CLOCK_SKEW_MAX_MS);
                let age_ms = now_ms.saturating_sub(header.max_timestamp.min(segment.created_ms));
                is_future || age_ms > config.max_compaction_lag_ms
            })
    }
}
