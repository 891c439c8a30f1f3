//! Holds submissions that reference segments until those segments are synced.
//!
//! Separate threads sync the segments, one range at a time each, so that the journal's writer never
//! waits for a large write. A group's later submissions queue behind, because its records must stay
//! in order. Submissions that accumulate during one sync share the next.
//!
//! A disk write waits for the writes issued before it. Only a little data is therefore flushed at a
//! time while the rest stays in memory, so that journal writes can interleave however large the
//! backlog is.

use super::{Record, ReferencedFile, Shared, Submission};
use crate::ids::GroupId;
use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::process::{Resource, getrlimit};
use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// Maximum concurrent syncs. They share disk cache flushes, and when each has little to write, many
/// are needed to keep the disk busy.
const THREADS_MAX: usize = 32;
/// Beyond this many syncs, only half of the waiting groups have one in flight, so that more data
/// accumulates for the others.
const SYNCS_BASE: usize = 4;
/// Maximum bytes being synced, except for a single larger batch. More would not increase
/// throughput, and would delay the journal's own writes.
const IN_FLIGHT_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Maximum bytes per sync, which leaves capacity for a second one.
const SYNC_BYTES_MAX: u64 = IN_FLIGHT_BYTES_MAX / 2;
/// Soft limit on the groups waiting here. Each keeps a file open that cannot be closed to free
/// descriptors.
static GROUPS_MAX: LazyLock<u64> = LazyLock::new(|| {
    getrlimit(Resource::Nofile)
        .current
        .map_or(u64::MAX, |files| files / 4)
});
/// A thread exits after being idle for this long.
const IDLE: Duration = Duration::from_secs(10);

struct PendingSubmission {
    submission: Submission,
    /// The file to sync first.
    referenced_file: Option<Arc<dyn ReferencedFile>>,
}

#[derive(Default)]
struct State {
    /// Each group's submissions, in order. The first references data that is not synced yet.
    queues: HashMap<GroupId, VecDeque<PendingSubmission>>,
    /// Groups that no thread is syncing.
    due: VecDeque<GroupId>,
    /// Number of syncs in flight, and their bytes.
    syncs: usize,
    in_flight_bytes: u64,
    threads: usize,
    /// Threads waiting for work or for capacity.
    idle: usize,
    closed: bool,
}

/// All submissions that wait for segment syncs.
#[derive(Default)]
pub struct SegmentSyncs {
    state: Mutex<State>,
    /// Number of groups in `state.queues`, readable without the lock.
    groups: AtomicUsize,
    /// Bytes of the waiting submissions, including the batches that they reference.
    bytes: AtomicU64,
    filled: Condvar,
    emptied: Condvar,
}

/// The range covered by one sync.
struct SyncRange {
    group: GroupId,
    /// Number of submissions that wait for it.
    count: usize,
    file: Arc<dyn ReferencedFile>,
    range: Range<u64>,
}

impl SyncRange {
    /// Covers the front of a group's queue, as far as it references one file.
    fn of(group: GroupId, queue: &VecDeque<PendingSubmission>) -> Option<SyncRange> {
        let first = queue.front()?;
        let mut part = SyncRange {
            group,
            count: 0,
            file: first.referenced_file.clone()?,
            range: first.submission.referenced_range(),
        };
        for waiting in queue {
            // Submissions without a file may hold references too, but only to data that is already
            // synced.
            if let Some(file) = &waiting.referenced_file {
                let next = waiting.submission.referenced_range();
                let joined = part.range.start.min(next.start)..part.range.end.max(next.end);
                let fits =
                    file.id() == part.file.id() && joined.end - joined.start <= SYNC_BYTES_MAX;
                if part.count > 0 && !fits {
                    break;
                }
                part.range = joined;
            }
            part.count += 1;
        }
        Some(part)
    }

    fn bytes(&self) -> u64 {
        self.range.end - self.range.start
    }
}

impl State {
    /// The next range to sync, if the limits allow it.
    fn peek(&self) -> Option<SyncRange> {
        if self.syncs >= SYNCS_BASE.max(self.queues.len() / 2) {
            return None;
        }
        let group = *self.due.front()?;
        let part = SyncRange::of(group, self.queues.get(&group)?)?;
        (self.in_flight_bytes == 0 || self.in_flight_bytes + part.bytes() <= IN_FLIGHT_BYTES_MAX)
            .then_some(part)
    }

    /// Takes the next range to sync.
    fn next(&mut self) -> Option<SyncRange> {
        let part = self.peek()?;
        self.due.pop_front();
        self.syncs += 1;
        self.in_flight_bytes += part.bytes();
        Some(part)
    }
}

impl PendingSubmission {
    fn bytes(&self) -> u64 {
        let referenced = self.submission.records.iter().map(Record::referenced_bytes);
        self.submission.bytes as u64 + referenced.sum::<u64>()
    }
}

impl SegmentSyncs {
    /// Bytes waiting here, including those in segments.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub fn is_full(&self) -> bool {
        self.groups.load(Ordering::Relaxed) as u64 >= *GROUPS_MAX
    }

    /// Queues `submission` behind its group's waiting submissions, or returns it if there are none.
    pub fn enqueue_if_waiting(&self, submission: Submission) -> Option<Submission> {
        // A group's own lock orders its submissions, so it always sees those that it has queued
        // here.
        if self.groups.load(Ordering::Acquire) == 0 {
            return Some(submission);
        }
        let mut state = self.state.lock();
        let group = submission.records.first().map(Record::group);
        match group.and_then(|group| state.queues.get_mut(&group)) {
            Some(queue) => {
                self.push(queue, submission, None);
                None
            }
            None => Some(submission),
        }
    }

    /// Queues a barrier behind each group's submissions, and returns the number of barriers.
    pub fn enqueue_barriers(&self, barrier: &dyn Fn() -> Submission) -> usize {
        let mut state = self.state.lock();
        for queue in state.queues.values_mut() {
            self.push(queue, barrier(), None);
        }
        state.queues.len()
    }

    fn push(
        &self,
        queue: &mut VecDeque<PendingSubmission>,
        submission: Submission,
        referenced_file: Option<Arc<dyn ReferencedFile>>,
    ) {
        let waiting = PendingSubmission {
            submission,
            referenced_file,
        };
        self.bytes.fetch_add(waiting.bytes(), Ordering::Relaxed);
        queue.push_back(waiting);
    }

    /// Waits until all queues are empty, and stops the threads. Later submissions are dropped.
    pub fn close(&self) {
        let mut state = self.state.lock();
        while !state.queues.is_empty() {
            self.emptied.wait(&mut state);
        }
        state.closed = true;
        self.filled.notify_all();
        while state.threads > 0 {
            self.emptied.wait(&mut state);
        }
    }
}

/// Queues `submission`, and passes it to the journal once `referenced_file` is synced.
pub fn enqueue(
    shared: &Arc<Shared>,
    submission: Submission,
    referenced_file: Arc<dyn ReferencedFile>,
) {
    let segment_syncs = &shared.segment_syncs;
    let mut state = segment_syncs.state.lock();
    let Some(group) = submission.records.first().map(Record::group) else {
        return;
    };
    if state.closed {
        return;
    }
    let queue = state.queues.entry(group).or_default();
    let is_first = queue.is_empty();
    segment_syncs.push(queue, submission, Some(referenced_file));
    if !is_first {
        return;
    }
    state.due.push_back(group);
    segment_syncs
        .groups
        .store(state.queues.len(), Ordering::Release);
    wake_worker(shared, state);
}

/// Wakes or starts a thread for the next range, if the limits allow it. That thread wakes the next.
fn wake_worker(shared: &Arc<Shared>, mut state: MutexGuard<'_, State>) {
    if state.peek().is_none() {
        return;
    }
    if state.idle > 0 {
        shared.segment_syncs.filled.notify_one();
    } else if state.threads < THREADS_MAX {
        state.threads += 1;
        drop(state);
        let thread_shared = shared.clone();
        let thread = std::thread::Builder::new().name("segment-sync".to_owned());
        if let Err(error) = thread.spawn(move || run_worker(&thread_shared)) {
            let mut state = shared.segment_syncs.state.lock();
            state.threads -= 1;
            // Fewer threads are enough, as long as there is one.
            if state.threads == 0 {
                tracing::error!("cannot start a thread that syncs segments: {error}");
                std::process::abort();
            }
        }
    }
}

fn run_worker(shared: &Arc<Shared>) {
    let segment_syncs = &shared.segment_syncs;
    let mut state = segment_syncs.state.lock();
    loop {
        let Some(part) = state.next() else {
            state.idle += 1;
            let waited = segment_syncs.filled.wait_for(&mut state, IDLE);
            state.idle -= 1;
            if state.due.is_empty() && (waited.timed_out() || state.closed) {
                state.threads -= 1;
                segment_syncs.emptied.notify_all();
                return;
            }
            continue;
        };
        wake_worker(shared, state);
        sync(&*part.file, part.range.clone());
        state = segment_syncs.state.lock();
        state.syncs -= 1;
        state.in_flight_bytes -= part.bytes();
        release(shared, &mut state, part.group, part.count);
    }
}

/// Passes a group's first `count` submissions to the journal, along with following ones that need
/// no sync.
fn release(shared: &Shared, state: &mut State, group: GroupId, count: usize) {
    let Some(queue) = state.queues.get_mut(&group) else {
        return;
    };
    let mut released = 0;
    while let Some(next) = queue.front()
        && (released < count || next.referenced_file.is_none())
    {
        released += 1;
        if let Some(next) = queue.pop_front() {
            shared
                .segment_syncs
                .bytes
                .fetch_sub(next.bytes(), Ordering::Relaxed);
            shared.push(next.submission);
        }
    }
    if !queue.is_empty() {
        state.due.push_back(group);
        return;
    }
    state.queues.remove(&group);
    // Only after the last submission is queued may new ones bypass this queue.
    let groups = state.queues.len();
    shared.segment_syncs.groups.store(groups, Ordering::Release);
    if groups == 0 {
        shared.segment_syncs.emptied.notify_all();
    }
}

/// Aborts the process on failure: the data cannot be trusted after a failed sync, and retrying is
/// unsafe.
pub fn sync(file: &dyn ReferencedFile, range: Range<u64>) {
    if let Err(error) = file.sync(range) {
        tracing::error!("cannot sync a segment that the journal references: {error}; stopping");
        std::process::abort();
    }
}
