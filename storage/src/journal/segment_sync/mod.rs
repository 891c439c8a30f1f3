//! Holds submissions that reference segments until those segments are synced.
//!
//! Separate threads sync the segments, one range at a time each, so that the journal's writer never
//! waits for a large write. A group's later submissions queue behind, because its records must stay
//! in order. Submissions that accumulate during one sync share the next.
//!
//! `schedule` decides which ranges are synced when.

mod schedule;

use super::{Record, ReferencedFile, Shared, Submission};
use crate::error::StorageError;
use crate::ids::GroupId;
use crate::volume::Transfer;
use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::process::{Resource, getrlimit};
use schedule::{Limits, PendingSubmission, SYNCS_MAX, Schedule, SyncRange, Task};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

/// While bandwidth is short, the bytes being synced are limited to this many steps of the volume.
const IN_FLIGHT_STEPS_MAX: u64 = 10;
/// Shorter ranges are synced in rounds, and while bandwidth is short, all that are below a step.
const SMALL_BYTES: u64 = 32 * 1024;
/// A sync also writes a partial page again, and blocks of the file system's journal.
const SYNC_OVERHEAD_BYTES: u64 = 8 * 1024;
/// Rounds gather this many times longer while a voter is copied to the volume. Fewer syncs leave more of
/// the volume to the copy, and the other replicas usually commit without this broker.
const COPY_GATHERING_FACTOR: u32 = 8;
/// Soft limit on the groups waiting here. Each keeps a file open that cannot be closed to free
/// descriptors.
static GROUPS_MAX: LazyLock<u64> = LazyLock::new(|| {
    getrlimit(Resource::Nofile)
        .current
        .map_or(u64::MAX, |files| files / 4)
});
/// A thread exits after being idle for this long.
const IDLE: Duration = Duration::from_secs(10);

#[derive(Default)]
struct State {
    schedule: Schedule,
    /// When the first write-out of the current round began.
    round_began: Option<Instant>,
    threads: usize,
    /// Threads waiting for work or for capacity.
    idle: usize,
    closed: bool,
}

/// All submissions that wait for segment syncs.
#[derive(Default)]
pub struct SegmentSyncs {
    state: Mutex<State>,
    /// Number of groups in `state.schedule.queues`, readable without the lock.
    groups: AtomicUsize,
    /// Bytes of the waiting submissions, including the batches that they reference.
    bytes: AtomicU64,
    filled: Condvar,
    emptied: Condvar,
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
        match group.and_then(|group| state.schedule.queues.get_mut(&group)) {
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
        for queue in state.schedule.queues.values_mut() {
            self.push(queue, barrier(), None);
        }
        state.schedule.queues.len()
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
        while !state.schedule.queues.is_empty() {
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
    let queue = state.schedule.queues.entry(group).or_default();
    let is_first = queue.is_empty();
    segment_syncs.push(queue, submission, Some(referenced_file));
    if !is_first {
        return;
    }
    state.schedule.due.push_back(group);
    segment_syncs
        .groups
        .store(state.schedule.queues.len(), Ordering::Release);
    wake_worker(shared, state);
}

/// Wakes or starts a thread for the next range, if the limits allow it. That thread wakes the next.
fn wake_worker(shared: &Arc<Shared>, mut state: MutexGuard<'_, State>) {
    if !state.schedule.has_task(limits(shared)) {
        return;
    }
    if state.idle > 0 {
        shared.segment_syncs.filled.notify_one();
    } else if state.threads < SYNCS_MAX {
        state.threads += 1;
        drop(state);
        let thread_shared = shared.clone();
        if let Err(error) =
            crate::threads::spawn("segment-sync", move || run_worker(&thread_shared))
        {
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
        let Some(task) = state.schedule.next(limits(shared)) else {
            state.idle += 1;
            let waited = segment_syncs.filled.wait_for(&mut state, IDLE);
            state.idle -= 1;
            let has_work =
                !state.schedule.due.is_empty() || state.schedule.has_task(limits(shared));
            if !has_work && (waited.timed_out() || state.closed) {
                state.threads -= 1;
                segment_syncs.emptied.notify_all();
                return;
            }
            continue;
        };
        wake_worker(shared, state);
        state = run_task(shared, task);
    }
}

/// Runs a task without the lock, and returns the lock with which it has recorded the result.
fn run_task(shared: &Shared, task: Task) -> MutexGuard<'_, State> {
    let _pending = shared.volumes.data.commits.begin();
    let lock = || shared.segment_syncs.state.lock();
    let sync_and_record = |part: &SyncRange| {
        let began = Instant::now();
        sync(&*part.file, part.range.clone());
        record_transfer(shared, part, began);
    };
    match task {
        Task::Sync(part) => {
            sync_and_record(&part);
            release(shared, lock(), &part)
        }
        Task::WriteOut(part) => {
            let began = Instant::now();
            let is_written = part.file.write_out(part.range.clone());
            if is_written {
                record_transfer(shared, &part, began);
            }
            let mut state = lock();
            state.round_began.get_or_insert(began);
            state.schedule.record_write_out(part, is_written);
            state
        }
        Task::Commit(part, is_written) => {
            match is_written {
                true => abort_on_failure(part.file.commit(part.range.clone())),
                false => sync_and_record(&part),
            }
            let mut state = release(shared, lock(), &part);
            if state.schedule.is_round_ending() && shared.volumes.backlog_bytes().is_some() {
                let volume = shared.volumes.data;
                let took = state.round_began.map_or(Duration::ZERO, |at| at.elapsed());
                let pause = (state.schedule).gathering_time(
                    took,
                    volume.latency(),
                    volume.likely_bandwidth(),
                );
                let pause = match shared.volumes.may_limit_copy(volume) {
                    true => pause * COPY_GATHERING_FACTOR,
                    false => pause,
                };
                MutexGuard::unlocked(&mut state, || std::thread::sleep(pause));
            }
            if state.schedule.is_round_ending() {
                state.round_began = None;
            }
            state.schedule.record_commit();
            state
        }
    }
}

fn limits(shared: &Shared) -> Limits {
    let step_bytes = shared.volumes.data.step_bytes();
    let window_bytes = shared.volumes.data.sync_window_bytes();
    match shared.volumes.backlog_bytes() {
        Some(_) => Limits {
            in_flight_bytes: window_bytes.min(step_bytes * IN_FLIGHT_STEPS_MAX),
            small_bytes: step_bytes,
        },
        None => Limits {
            in_flight_bytes: window_bytes,
            small_bytes: SMALL_BYTES,
        },
    }
}

fn record_transfer(shared: &Shared, part: &SyncRange, began: Instant) {
    if part.file.is_measured() {
        return;
    }
    shared.volumes.data.record_commit(Transfer {
        bytes: part.bytes() + SYNC_OVERHEAD_BYTES,
        began,
        ended: Instant::now(),
        // The sync may or may not wait for a commit of the file system that has begun.
        round_trips: None,
    });
}

/// Records that `part` is durable, and passes its submissions to the journal.
fn release<'a>(
    shared: &Shared,
    mut state: MutexGuard<'a, State>,
    part: &SyncRange,
) -> MutexGuard<'a, State> {
    state.schedule.record_sync(part);
    pass_on(shared, &mut state, part.group, part.count);
    state
}

/// Passes a group's first `count` submissions to the journal, along with following ones that need
/// no sync.
fn pass_on(shared: &Shared, state: &mut State, group: GroupId, count: usize) {
    let Some(queue) = state.schedule.queues.get_mut(&group) else {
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
        state.schedule.due.push_back(group);
        return;
    }
    state.schedule.queues.remove(&group);
    // Only after the last submission is queued may new ones bypass this queue.
    let groups = state.schedule.queues.len();
    shared.segment_syncs.groups.store(groups, Ordering::Release);
    if groups == 0 {
        shared.segment_syncs.emptied.notify_all();
    }
}

/// Syncs a range by itself. Aborts the process on failure.
pub fn sync(file: &dyn ReferencedFile, range: Range<u64>) {
    abort_on_failure(file.sync(range));
}

/// The data cannot be trusted after a failed sync, and retrying is unsafe.
fn abort_on_failure(synced: Result<(), StorageError>) {
    if let Err(error) = synced {
        tracing::error!("cannot sync a segment that the journal references: {error}; stopping");
        std::process::abort();
    }
}
