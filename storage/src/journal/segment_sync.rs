//! Holds submissions that reference segments until those segments are synced.
//!
//! Separate threads sync the segments, one range at a time each, so that the journal's writer never
//! waits for a large write. A group's later submissions queue behind, because its records must stay
//! in order. Submissions that accumulate during one sync share the next.
//!
//! A disk write waits for the writes issued before it. Only a little data is therefore flushed at a
//! time while the rest stays in memory, so that journal writes can interleave however large the
//! backlog is.
//!
//! While the volume is short of bandwidth, small ranges are synced in rounds. The syncs of a round
//! start together and share the file system's commits, and the next round gathers meanwhile. The
//! fewer operations the volume has, the longer a round takes, and the more each sync writes.

use super::{Record, ReferencedFile, Shared, Submission};
use crate::ids::GroupId;
use crate::volume::Transfer;
use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::process::{Resource, getrlimit};
use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

/// Maximum concurrent syncs. They share disk cache flushes, and when each has little to write, many
/// are needed to keep the disk busy.
const THREADS_MAX: usize = 32;
/// Beyond this many syncs, only half of the waiting groups have one in flight, so that more data
/// accumulates for the others.
const SYNCS_BASE: usize = 4;
/// Maximum bytes being synced, except for a single larger batch. More would not increase
/// throughput, and would delay the journal's own writes.
const IN_FLIGHT_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// While bandwidth is short, the bytes being synced are limited to this many steps of the volume.
const IN_FLIGHT_STEPS_MAX: u64 = 10;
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
    round: Round,
    threads: usize,
    /// Threads waiting for work or for capacity.
    idle: usize,
    closed: bool,
}

/// The current round of small syncs. It has ended when both counts are 0.
#[derive(Debug, Default, PartialEq, Eq)]
struct Round {
    /// How many more syncs may start.
    admissions: usize,
    /// Small syncs in flight.
    syncs: usize,
}

/// The limits that follow from the state of the volume.
#[derive(Clone, Copy)]
struct Limits {
    in_flight_bytes: u64,
    /// Shorter ranges wait for a round; 0 if none do.
    small_bytes: u64,
}

impl Limits {
    fn of(shared: &Shared) -> Limits {
        let step_bytes = shared.volumes.data.step_bytes();
        match shared.volumes.backlog_bytes() {
            Some(_) => Limits {
                in_flight_bytes: IN_FLIGHT_BYTES_MAX.min(step_bytes * IN_FLIGHT_STEPS_MAX),
                small_bytes: step_bytes,
            },
            None => Limits {
                in_flight_bytes: IN_FLIGHT_BYTES_MAX,
                small_bytes: 0,
            },
        }
    }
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
    /// Covers the front of a group's queue, as far as it references one file and `bytes_max` allows.
    fn of(
        group: GroupId,
        queue: &VecDeque<PendingSubmission>,
        bytes_max: u64,
    ) -> Option<SyncRange> {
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
                let fits = file.id() == part.file.id() && joined.end - joined.start <= bytes_max;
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
    fn peek(&self, limits: Limits) -> Option<SyncRange> {
        let group = *self.due.front()?;
        // One sync leaves capacity for a second one.
        let part = SyncRange::of(group, self.queues.get(&group)?, limits.in_flight_bytes / 2)?;
        let has_turn = match part.bytes() < limits.small_bytes {
            true => self.round.admissions > 0 || self.round.syncs == 0,
            false => self.syncs < SYNCS_BASE.max(self.queues.len() / 2),
        };
        let fits = self.in_flight_bytes == 0
            || self.in_flight_bytes + part.bytes() <= limits.in_flight_bytes;
        (has_turn && fits).then_some(part)
    }

    /// Takes the next range to sync. Also returns whether it belongs to a round.
    fn next(&mut self, limits: Limits) -> Option<(SyncRange, bool)> {
        let part = self.peek(limits)?;
        let is_in_round = part.bytes() < limits.small_bytes;
        if is_in_round && self.round == Round::default() {
            self.round.admissions = self.due.len().min(THREADS_MAX);
        }
        self.round.admissions = self.round.admissions.saturating_sub(1);
        self.round.syncs += usize::from(is_in_round);
        self.due.pop_front();
        self.syncs += 1;
        self.in_flight_bytes += part.bytes();
        Some((part, is_in_round))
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
    if state.peek(Limits::of(shared)).is_none() {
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
        let Some((part, is_in_round)) = state.next(Limits::of(shared)) else {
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
        let began = Instant::now();
        sync(&*part.file, part.range.clone());
        shared.volumes.data.record_commit(Transfer {
            bytes: part.bytes(),
            began,
            ended: Instant::now(),
            // The sync may or may not wait for a commit of the file system that has begun.
            round_trips: None,
        });
        state = segment_syncs.state.lock();
        state.syncs -= 1;
        state.in_flight_bytes -= part.bytes();
        release(shared, &mut state, part.group, part.count);
        if is_in_round {
            if state.round.syncs == 1 && state.round.admissions == 0 {
                // The journal's write of the references must not queue behind the next round.
                let pause = shared.volumes.journal.latency() * 3 / 2;
                MutexGuard::unlocked(&mut state, || std::thread::sleep(pause));
            }
            state.round.syncs -= 1;
        }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::samples::Sample;
    use crate::error::StorageError;
    use crate::journal::EntryReference;

    const GATHERING: Limits = Limits {
        in_flight_bytes: 1 << 20,
        small_bytes: 100_000,
    };

    struct Segment;

    impl ReferencedFile for Segment {
        fn id(&self) -> usize {
            0
        }

        fn sync(&self, _range: Range<u64>) -> Result<(), StorageError> {
            Ok(())
        }
    }

    /// Lets `group` wait for the sync of a batch of about `bytes`.
    fn add(state: &mut State, group: u64, bytes: usize) {
        let group = GroupId(group);
        let entry = EntryReference {
            index: 0,
            term: 1,
            kind: 2,
            segment: "segment".into(),
            position: 0,
            head: Sample::of(1, bytes, 0).build()[..21].try_into().unwrap(),
        };
        let pending = PendingSubmission {
            submission: Submission::new(vec![Record::Reference { group, entry }], None),
            referenced_file: Some(Arc::new(Segment)),
        };
        state.queues.entry(group).or_default().push_back(pending);
        state.due.push_back(group);
    }

    /// The groups whose syncs start now.
    fn start_all(state: &mut State, limits: Limits) -> Vec<u64> {
        let started = std::iter::from_fn(|| state.next(limits));
        started.map(|(part, _)| part.group.0).collect()
    }

    #[test]
    fn small_syncs_start_together_and_later_ones_wait_for_the_next_round() {
        let mut state = State::default();
        (0..10).for_each(|group| add(&mut state, group, 1_000));
        assert_eq!(start_all(&mut state, GATHERING), Vec::from_iter(0..10));
        add(&mut state, 10, 1_000);
        add(&mut state, 11, 1_000);
        state.round.syncs = 1;
        assert_eq!(start_all(&mut state, GATHERING), []);
        state.round.syncs = 0;
        assert_eq!(start_all(&mut state, GATHERING), [10, 11]);
    }

    #[test]
    fn a_large_sync_does_not_wait_for_a_round_but_for_capacity() {
        let mut state = State::default();
        add(&mut state, 0, 1_000);
        assert_eq!(start_all(&mut state, GATHERING), [0]);
        (1..4).for_each(|group| add(&mut state, group, 400_000));
        assert_eq!(start_all(&mut state, GATHERING), [1, 2]);
    }

    #[test]
    fn a_volume_with_enough_bandwidth_has_no_rounds() {
        let limits = Limits {
            small_bytes: 0,
            ..GATHERING
        };
        let mut state = State::default();
        for group in 0..2 {
            add(&mut state, group, 1_000);
            assert_eq!(start_all(&mut state, limits), [group]);
        }
    }
}
