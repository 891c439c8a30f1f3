//! Reads the segments of a log without blocking an async worker. The checksum touches every byte, so
//! only data that is in the page cache is read in place.

use super::reader::{ReadRange, Records, with_aborted};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_metadata::blocking::blocking;
use tidelog_replication::host::Host;
use tidelog_replication::tasks;
use tidelog_storage::error::StorageError;
use tidelog_storage::log::{INDEX_STEP_MAX, Outgoing, PartitionLog, ReadForm, Residency, Slice};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

/// A consumer further behind than this reads pages that may not be in the page cache.
const COLD_BYTES: u64 = 64 * 1024 * 1024;
/// Nearer to the end than this, a read from the disk does not yield to producers.
const PREFETCH_FROM_BYTES: u64 = 128 * 1024;
/// How often a waiting fetch checks whether the disk hangs.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Fetches leave most of the threads for disk work to others.
static FETCH_THREADS: Semaphore = Semaphore::const_new(64);

type ReadResult<S> = Result<Records<S>, StorageError>;

/// Reads on this thread, whose other tasks move away if the read needs the disk. Such a read fails
/// while another one hangs.
pub(super) fn read(log: &PartitionLog, range: ReadRange) -> ReadResult<Slice> {
    let mut plan = ReadPlan::of(log, range);
    if !plan.needs_disk(log) {
        return plan.read(log);
    }
    if log.has_hanging_read() {
        let error = io::Error::new(io::ErrorKind::TimedOut, "reads from this volume hang");
        return Err(StorageError::from_io(log.dir(), error));
    }
    blocking(|| plan.read_from_disk(log))
}

/// Like [`read`], but waits for the disk on another thread. Returns `None` if the disk hangs.
pub(super) async fn fetch(
    host: &Host,
    log: &Arc<PartitionLog>,
    range: ReadRange,
) -> Option<ReadResult<Outgoing>> {
    let mut plan = ReadPlan::of(log, range);
    // The schedule of a simulation must not depend on the real page cache.
    if matches!(host, Host::Simulated(_)) || !plan.needs_disk(log) {
        return Some(plan.read(log));
    }
    // Boxed, so that other fetches need no memory for it.
    Box::pin(fetch_from_disk(host, log, plan)).await
}

async fn fetch_from_disk(
    host: &Host,
    log: &Arc<PartitionLog>,
    plan: ReadPlan,
) -> Option<ReadResult<Outgoing>> {
    let hangs = async {
        while !log.has_hanging_read() {
            sleep(CHECK_INTERVAL).await;
        }
    };
    let read = async {
        let (permit, log) = (FETCH_THREADS.acquire().await, log.clone());
        let read = host.spawn_blocking(move || {
            let _permit = permit;
            plan.read_from_disk(&log)
        });
        tasks::propagate_panic(read.await)
    };
    tokio::select! {
        biased;
        () = hangs => None,
        read = read => read,
    }
}

struct ReadPlan {
    range: ReadRange,
    /// The approximate size of the read; 0 if it touches no file.
    bytes: usize,
    behind_bytes: u64,
    is_far_behind: bool,
    may_be_evicted: bool,
    /// The result of the first probe. A second one would find the pages that the first has loaded.
    residency: Option<Residency>,
    began: Instant,
}

impl ReadPlan {
    fn of(log: &PartitionLog, range: ReadRange) -> ReadPlan {
        let ReadRange { from, upper, .. } = range;
        let mut plan = ReadPlan {
            range,
            bytes: 0,
            behind_bytes: 0,
            is_far_behind: false,
            may_be_evicted: false,
            residency: None,
            began: Instant::now(),
        };
        if from < upper {
            plan.behind_bytes = log.bytes_behind(from);
            plan.is_far_behind = plan.behind_bytes > COLD_BYTES;
            plan.may_be_evicted = plan.is_far_behind || log.may_have_left_cache(from);
            let range_bytes = plan.behind_bytes.saturating_sub(log.bytes_behind(upper));
            let bytes_max = range.bytes_max.max(usize::from(range.at_least_one));
            plan.bytes = bytes_max.min((range_bytes + INDEX_STEP_MAX) as usize);
        }
        plan
    }

    fn needs_disk(&mut self, log: &PartitionLog) -> bool {
        let ReadRange {
            from, committed, ..
        } = self.range;
        self.bytes > 0
            && (log.must_open_file(from, self.bytes as u64, committed) || self.is_cold(log))
    }

    fn is_cold(&mut self, log: &PartitionLog) -> bool {
        let probe = || log.residency(self.range.from, self.bytes as u64);
        match self.residency.get_or_insert_with(probe) {
            Residency::Cached => false,
            Residency::Evicted => true,
            Residency::Unknown => self.may_be_evicted,
        }
    }

    fn read_from_disk<S: ReadForm>(mut self, log: &PartitionLog) -> ReadResult<S> {
        let loading = Instant::now();
        log.load_index(self.range.from);
        // Only the time for the batches decides how long a cold fetch is delayed.
        self.began += loading.elapsed();
        let is_cold = {
            let _pending = log.track_read();
            self.is_cold(log)
        };
        let is_behind = self.may_be_evicted || self.behind_bytes >= PREFETCH_FROM_BYTES;
        if is_cold && is_behind && self.range.bytes_max > 0 {
            let loaded = log.prefetch(self.range.from, self.bytes);
            if loaded < self.bytes {
                self.range.bytes_max = loaded;
            }
            // On a slow volume, the prefetch has already yielded to producers.
            if log.is_on_slow_volume() {
                self.began = Instant::now();
            }
        }
        let _pending = log.track_read();
        let records = self.read(log)?;
        if is_cold && self.may_be_evicted {
            log.read_ahead(records.batches.next_offset, records.batches.bytes);
        }
        Ok(records)
    }

    fn read<S: ReadForm>(&self, log: &PartitionLog) -> ReadResult<S> {
        let range = self.range;
        let batches = log.read_as(range.from, range.upper, range.bytes_max, range.at_least_one)?;
        let uses_disk = self.residency != Some(Residency::Cached);
        let cold_time = match self.is_far_behind && log.read_delays_producers(uses_disk) {
            true => self.began.elapsed(),
            false => Duration::ZERO,
        };
        with_aborted(log, range, (batches, cold_time))
    }
}
