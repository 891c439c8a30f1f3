//! The volumes that hold the journal and the segments, and how the broker shares each of them.
//!
//! `speed` measures a volume from the broker's own transfers. Work that no producer waits for runs
//! in steps of a size that follows from that speed, and `pacer` admits the steps. `overload`
//! remembers whether the volume has limited the broker, and `pending` tracks the syncs in progress.

mod overload;
mod pacer;
mod pending;
mod speed;

pub(crate) use pacer::Priority;
pub use pending::PendingOperation;
pub(crate) use speed::Transfer;

use crate::error::StorageError;
use overload::Overload;
use pacer::Pacer;
use parking_lot::Mutex;
use pending::PendingOperations;
use speed::SpeedEstimate;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// A step is charged at least this much for each file, because volumes limit operations too. Their
/// providers typically allow one operation for every 32 to 64 KiB of bandwidth.
pub(crate) const OPERATION_BYTES: u64 = 32 * 1024;

/// A volume with smaller steps is slow.
const FAST_STEP_BYTES: u64 = 1024 * 1024;

/// The volumes that this process has used, by device number.
static VOLUMES: Mutex<BTreeMap<u64, &'static Volume>> = Mutex::new(BTreeMap::new());

/// A snapshot of what is known about a volume.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumeMetrics {
    /// Bytes of the batches that were appended to logs.
    pub appended_bytes: u64,
    /// Bytes written to journal files and segments, without the file system's own writes.
    pub written_bytes: u64,
    /// Bytes per second. `None` unless the broker has saturated the volume recently.
    pub bandwidth: Option<u64>,
    /// The duration of a small journal write.
    pub latency: Duration,
    /// The time since the volume last limited the broker for a sustained period.
    pub time_since_overload: Option<Duration>,
}

#[derive(Default)]
struct State {
    speed: SpeedEstimate,
    pacer: Pacer,
    overload: Overload,
    transferred_bytes: u64,
    /// The journal avoids writing batches twice, so the volume is at its limit without a queue.
    is_short_of_bandwidth: bool,
}

/// One file system. All journals and logs of the process that are on it share this value.
pub(crate) struct Volume {
    state: Mutex<State>,
    /// One thread of each priority waits for its turn at a time, and the others wait here.
    turns: [Mutex<()>; Priority::COUNT],
    /// A copy of [`SpeedEstimate::step_bytes`] that appends can read without a lock.
    step_bytes: AtomicU64,
    /// The same for [`SpeedEstimate::sync_window_bytes`].
    sync_window_bytes: AtomicU64,
    /// When the range that write-back is working on was queued.
    write_back_since: Mutex<Option<Instant>>,
    appended_bytes: AtomicU64,
    written_bytes: AtomicU64,
    /// The writes and syncs that acknowledgements wait for.
    pub commits: PendingOperations,
    /// The reads of data that is not in the page cache.
    pub reads: PendingOperations,
    /// The syncs of checkpoints, which may write much more.
    pub checkpoints: PendingOperations,
}

impl Default for Volume {
    fn default() -> Volume {
        Volume {
            state: Mutex::default(),
            turns: Default::default(),
            step_bytes: AtomicU64::new(SpeedEstimate::default().step_bytes()),
            sync_window_bytes: AtomicU64::new(SpeedEstimate::default().sync_window_bytes()),
            write_back_since: Mutex::default(),
            appended_bytes: AtomicU64::new(0),
            written_bytes: AtomicU64::new(0),
            commits: PendingOperations::default(),
            reads: PendingOperations::default(),
            checkpoints: PendingOperations::default(),
        }
    }
}

impl Volume {
    /// The volume that holds `path`.
    pub fn of(path: &Path) -> Result<&'static Volume, StorageError> {
        let metadata = std::fs::metadata(path).map_err(|e| StorageError::io(path, e))?;
        let mut volumes = VOLUMES.lock();
        let volume = volumes.entry(metadata.dev());
        Ok(volume.or_insert_with(|| Box::leak(Box::default())))
    }

    /// The most bytes that one [`Volume::step`] should transfer.
    pub fn step_bytes(&self) -> u64 {
        self.step_bytes.load(Ordering::Relaxed)
    }

    /// See [`SpeedEstimate::sync_window_bytes`].
    pub fn sync_window_bytes(&self) -> u64 {
        self.sync_window_bytes.load(Ordering::Relaxed)
    }

    /// Whether the volume limits sequential work long before the processors do.
    pub fn is_slow(&self) -> bool {
        self.step_bytes() < FAST_STEP_BYTES
    }

    /// The duration of a small synchronous write.
    pub fn latency(&self) -> Duration {
        self.state.lock().speed.latency()
    }

    /// The bandwidth to plan with, in bytes per second. `None` unless it has been measured.
    pub fn bandwidth(&self, now: Instant) -> Option<f64> {
        self.state.lock().speed.bandwidth(now)
    }

    /// The last measured bandwidth, or else a guess.
    pub fn likely_bandwidth(&self) -> f64 {
        self.state.lock().speed.likely_bandwidth()
    }

    /// The bytes of all recorded transfers.
    pub fn transferred_bytes(&self) -> u64 {
        self.state.lock().transferred_bytes
    }

    /// Whether more urgent work than `priority` has used the volume recently.
    pub fn is_contended(&self, priority: Priority) -> bool {
        let state = self.state.lock();
        state.pacer.is_contended(priority, Instant::now())
    }

    /// Whether any work has used the volume recently. A scrub does not count.
    pub fn is_busy(&self) -> bool {
        self.state.lock().pacer.is_busy(Instant::now())
    }

    /// Whether a read takes something that producers lack: a processor, or the volume if it `uses_disk`.
    pub fn read_delays_commits(&self, uses_disk: bool) -> bool {
        let state = self.state.lock();
        let is_at_limit = state.speed.is_saturated() || state.is_short_of_bandwidth;
        state
            .pacer
            .is_contended(Priority::Background, Instant::now())
            && (state.speed.lacks_processors || uses_disk && is_at_limit)
    }

    /// Waits for a turn, and then runs `work`, which must wait until the device has completed its
    /// transfers.
    pub fn step<T>(&self, priority: Priority, size: StepSize, work: impl FnOnce() -> T) -> T {
        self.wait_for_turn(priority, size);
        self.measure(size.bytes, work)
    }

    /// The first half of [`Volume::step`], for a caller that takes a lock between the two.
    pub fn wait_for_turn(&self, priority: Priority, size: StepSize) {
        let _turn = self.turns[priority as usize].lock();
        loop {
            let (mut state, now) = (self.state.lock(), Instant::now());
            let delay = state.pacer.delay(priority, now);
            if delay.is_zero() {
                let bandwidth = state.speed.bandwidth(now);
                return state.pacer.charge(priority, size.cost(), bandwidth, now);
            }
            state.speed.record_pacing();
            drop(state);
            std::thread::sleep(delay);
        }
    }

    /// Admits up to `bytes` that no request waits for yet: none unless it is their turn now, and only one
    /// step beside producers.
    pub fn admit_read_ahead(&self, mut bytes: u64) -> u64 {
        if self.is_slow() || self.read_delays_commits(true) {
            return 0;
        }
        let (mut state, now) = (self.state.lock(), Instant::now());
        if !state.pacer.delay(Priority::Background, now).is_zero() {
            return 0;
        }
        if state.pacer.is_contended(Priority::Background, now) {
            bytes = bytes.min(self.step_bytes());
        }
        let bandwidth = state.speed.bandwidth(now);
        state
            .pacer
            .charge(Priority::Background, bytes, bandwidth, now);
        bytes
    }

    /// The second half of [`Volume::step`].
    pub fn measure<T>(&self, bytes: u64, work: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let result = work();
        let transfer = Transfer {
            bytes,
            began,
            ended: Instant::now(),
            round_trips: Some(1),
        };
        self.record(&mut self.state.lock(), transfer);
        result
    }

    /// Runs the sync of a segment whose data has been written back. It takes operations and few
    /// bytes, and the delays that it causes must not be taken for a lack of bandwidth.
    pub fn count_sync<T>(&self, sync: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let _pending = self.checkpoints.begin();
        let result = sync();
        self.state.lock().speed.record_sync(began.elapsed());
        result
    }

    /// Records a transfer that an acknowledgement has waited for.
    pub fn record_commit(&self, transfer: Transfer) {
        let mut state = self.state.lock();
        let (bytes, now) = (transfer.bytes, transfer.ended);
        let bandwidth = state.speed.bandwidth(now);
        state.pacer.charge(Priority::Commit, bytes, bandwidth, now);
        self.record(&mut state, transfer);
    }

    fn record(&self, state: &mut State, transfer: Transfer) {
        state.transferred_bytes += transfer.bytes;
        let Some(window) = state.speed.record(transfer) else {
            return;
        };
        let step_bytes = state.speed.step_bytes();
        self.step_bytes.store(step_bytes, Ordering::Relaxed);
        self.sync_window_bytes
            .store(state.speed.sync_window_bytes(), Ordering::Relaxed);
        // Background work may saturate a volume that producers do not need.
        let is_needed = state
            .pacer
            .is_contended(Priority::Background, transfer.ended);
        let is_short = window.is_busy && state.is_short_of_bandwidth;
        let is_at_limit = is_needed && (window.is_saturated || is_short);
        (state.overload).record(window.length, is_at_limit, transfer.ended);
    }

    /// Whether a voter is being copied to this volume, and the volume may be what limits it.
    pub fn may_limit_copy(&self, now: Instant) -> bool {
        let state = self.state.lock();
        state.pacer.has_copy(now) && (self.is_slow() || state.speed.bandwidth(now).is_some())
    }

    /// Records that the copy of a voter writes to this volume, which raises the pacer's budget.
    pub fn record_copy(&self) {
        self.state.lock().pacer.last_copy = Some(Instant::now());
    }

    /// Records the duration of a journal write.
    pub fn record_latency(&self, took: Duration) {
        self.state.lock().speed.record_latency(took);
    }

    /// Records the bytes per second of the journal, and whether it has found this volume
    /// short of bandwidth.
    pub fn record_journal_load(&self, load: f64, is_short_of_bandwidth: bool) {
        let mut state = self.state.lock();
        state.pacer.journal_load = load;
        state.is_short_of_bandwidth = is_short_of_bandwidth;
    }

    /// Records whether the processors limit the broker, which makes transfers seem slow.
    pub fn set_lacks_processors(&self, lacks_processors: bool) {
        self.state.lock().speed.lacks_processors = lacks_processors;
    }

    /// Runs the write-back of ranges, the first of which was queued at `queued`.
    pub fn track_write_back(&self, queued: Instant, work: impl FnOnce()) {
        *self.write_back_since.lock() = Some(queued);
        work();
        *self.write_back_since.lock() = None;
    }

    /// How long the oldest queued range has waited for its write-back.
    pub fn write_back_lag(&self) -> Duration {
        let since = *self.write_back_since.lock();
        since.map_or(Duration::ZERO, |queued| queued.elapsed())
    }

    /// Counts batches that were appended to a log.
    pub fn count_appended(&self, bytes: u64) {
        self.appended_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Counts bytes that were written to a file.
    pub fn count_written(&self, bytes: u64) {
        self.written_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub fn metrics(&self) -> VolumeMetrics {
        let (state, now) = (self.state.lock(), Instant::now());
        let measured = state.speed.measured_bandwidth();
        let current = state.speed.bandwidth(now).and(measured);
        VolumeMetrics {
            appended_bytes: self.appended_bytes.load(Ordering::Relaxed),
            written_bytes: self.written_bytes.load(Ordering::Relaxed),
            bandwidth: current.map(|bytes_per_second| bytes_per_second as u64),
            latency: state.speed.latency(),
            time_since_overload: state.overload.time_since(now),
        }
    }
}

/// What one step transfers.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct StepSize {
    pub bytes: u64,
    pub files: u64,
}

impl StepSize {
    pub fn of_one_file(bytes: u64) -> StepSize {
        StepSize { bytes, files: 1 }
    }

    /// The share of the volume that the step takes, in bytes.
    pub fn cost(self) -> u64 {
        self.bytes.max(self.files * OPERATION_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reading_ahead_yields_to_producers() {
        let volume = Volume::default();
        assert_eq!(volume.admit_read_ahead(8 << 20), 8 << 20);
        let later = Instant::now() + Duration::from_secs(3600);
        volume
            .state
            .lock()
            .pacer
            .charge(Priority::Commit, 1, None, later);
        assert_eq!(volume.admit_read_ahead(8 << 20), volume.step_bytes());
        volume.record_journal_load(1e6, true);
        assert_eq!(volume.admit_read_ahead(8 << 20), 0);
    }

    #[test]
    fn a_read_delays_commits_only_if_they_lack_what_it_uses() {
        let volume = Volume::default();
        let delays = || [false, true].map(|uses_disk| volume.read_delays_commits(uses_disk));
        volume.set_lacks_processors(true);
        assert_eq!(delays(), [false, false], "there are no producers");
        let later = Instant::now() + Duration::from_secs(3600);
        volume
            .state
            .lock()
            .pacer
            .charge(Priority::Commit, 1, None, later);
        assert_eq!(delays(), [true, true]);
        volume.set_lacks_processors(false);
        assert_eq!(delays(), [false, false]);
        volume.record_journal_load(1e6, true);
        assert_eq!(delays(), [false, true]);
    }
}
