//! Submissions that refer to segments, until these are synced.
//!
//! Other threads do that, a part of a segment at a time each, so that the journal's own thread never
//! waits for a large write. What a group submits meanwhile waits behind, as the order of a group's
//! records is the order of its changes. What gathers during one sync shares the next one.
//!
//! Whoever writes to a disk waits for what it has been given before. So it gets little at a time, and
//! the rest stays in memory: the journal's writes find their way between, however much there is.

use super::{Elsewhere, Record, Shared, Submission};
use crate::ids::GroupId;
use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::process::{Resource, getrlimit};
use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// Syncs under way at a time. Those share the flushes of the disk's cache: where each has little to
/// write, it takes many to keep the disk busy.
const THREADS_MAX: usize = 32;
/// Beyond so many, half of the waiting groups have one: more gathers for the others meanwhile.
const SYNCS_OF_FEW: usize = 4;
/// Bytes that they have given the disk, apart from a single larger batch. More of them write no more,
/// and let the journal's own writes wait longer.
const UNDER_WAY_MAX: u64 = 4 * 1024 * 1024;
/// What one of them takes, so that there is room for another.
const PART: u64 = UNDER_WAY_MAX / 2;
/// Groups that should wait here at most. Each keeps a file open, which cannot be closed for others.
static GROUPS_MAX: LazyLock<u64> = LazyLock::new(|| {
    getrlimit(Resource::Nofile)
        .current
        .map_or(u64::MAX, |files| files / 4)
});
/// A thread that has had nothing to do for so long ends.
const IDLE: Duration = Duration::from_secs(10);

struct Waiting {
    submission: Submission,
    /// To be synced before.
    elsewhere: Option<Arc<dyn Elsewhere>>,
}

#[derive(Default)]
struct State {
    /// What each group has waiting, in its order. The first of them refers to something that is
    /// not synced.
    lines: HashMap<GroupId, VecDeque<Waiting>>,
    /// Groups that no thread is about.
    due: VecDeque<GroupId>,
    /// Parts that are being synced, and their bytes.
    syncs: usize,
    under_way: u64,
    threads: usize,
    /// Threads that wait for something to do, or for room.
    idle: usize,
    closed: bool,
}

/// Everything that waits for segments.
#[derive(Default)]
pub struct Held {
    state: Mutex<State>,
    /// Groups in `state.lines`, to be read without the lock.
    groups: AtomicUsize,
    /// Of what waits, with what it refers to.
    bytes: AtomicU64,
    filled: Condvar,
    emptied: Condvar,
}

/// What is synced at a time.
struct Part {
    group: GroupId,
    /// Submissions that wait for it.
    count: usize,
    file: Arc<dyn Elsewhere>,
    range: Range<u64>,
}

impl Part {
    /// The first of what a group has waiting, as far as it is in one file.
    fn of(group: GroupId, line: &VecDeque<Waiting>) -> Option<Part> {
        let first = line.front()?;
        let mut part = Part {
            group,
            count: 0,
            file: first.elsewhere.clone()?,
            range: first.submission.referred(),
        };
        for waiting in line {
            // Others may refer to files, too, but to what was synced before.
            if let Some(file) = &waiting.elsewhere {
                let next = waiting.submission.referred();
                let joined = part.range.start.min(next.start)..part.range.end.max(next.end);
                let fits = file.id() == part.file.id() && joined.end - joined.start <= PART;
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
    /// What a thread is to sync next, if there is room for it.
    fn upcoming(&self) -> Option<Part> {
        if self.syncs >= SYNCS_OF_FEW.max(self.lines.len() / 2) {
            return None;
        }
        let group = *self.due.front()?;
        let part = Part::of(group, self.lines.get(&group)?)?;
        (self.under_way == 0 || self.under_way + part.bytes() <= UNDER_WAY_MAX).then_some(part)
    }

    /// Takes it.
    fn next(&mut self) -> Option<Part> {
        let part = self.upcoming()?;
        self.due.pop_front();
        self.syncs += 1;
        self.under_way += part.bytes();
        Some(part)
    }
}

impl Waiting {
    fn bytes(&self) -> u64 {
        let referred = self.submission.records.iter().map(Record::referred_bytes);
        self.submission.bytes as u64 + referred.sum::<u64>()
    }
}

impl Held {
    /// Bytes that wait here, those in segments included.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub fn is_crowded(&self) -> bool {
        self.groups.load(Ordering::Relaxed) as u64 >= *GROUPS_MAX
    }

    /// Queues `submission` behind what its group has waiting; gives it back where there is nothing.
    pub fn follow(&self, submission: Submission) -> Option<Submission> {
        // Submissions of a group are ordered by its own lock, so that it sees what it has here.
        if self.groups.load(Ordering::Acquire) == 0 {
            return Some(submission);
        }
        let mut state = self.state.lock();
        let group = submission.records.first().map(Record::group);
        match group.and_then(|group| state.lines.get_mut(&group)) {
            Some(line) => {
                self.push(line, submission, None);
                None
            }
            None => Some(submission),
        }
    }

    /// Queues a barrier behind what each group has waiting; returns how many.
    pub fn follow_all(&self, barrier: &dyn Fn() -> Submission) -> usize {
        let mut state = self.state.lock();
        for line in state.lines.values_mut() {
            self.push(line, barrier(), None);
        }
        state.lines.len()
    }

    fn push(
        &self,
        line: &mut VecDeque<Waiting>,
        submission: Submission,
        elsewhere: Option<Arc<dyn Elsewhere>>,
    ) {
        let waiting = Waiting {
            submission,
            elsewhere,
        };
        self.bytes.fetch_add(waiting.bytes(), Ordering::Relaxed);
        line.push_back(waiting);
    }

    /// Waits until nothing waits any more, and ends the threads. Nothing is held from then on.
    pub fn close(&self) {
        let mut state = self.state.lock();
        while !state.lines.is_empty() {
            self.emptied.wait(&mut state);
        }
        state.closed = true;
        self.filled.notify_all();
        while state.threads > 0 {
            self.emptied.wait(&mut state);
        }
    }
}

/// Queues `submission` for the journal once `elsewhere` is synced.
pub fn hold(shared: &Arc<Shared>, submission: Submission, elsewhere: Arc<dyn Elsewhere>) {
    let held = &shared.held;
    let mut state = held.state.lock();
    let Some(group) = submission.records.first().map(Record::group) else {
        return;
    };
    if state.closed {
        return;
    }
    let line = state.lines.entry(group).or_default();
    let is_first = line.is_empty();
    held.push(line, submission, Some(elsewhere));
    if !is_first {
        return;
    }
    state.due.push_back(group);
    held.groups.store(state.lines.len(), Ordering::Release);
    call_thread(shared, state);
}

/// Has a thread come for the part that is next, if there is room for it. That one calls another.
fn call_thread(shared: &Arc<Shared>, mut state: MutexGuard<'_, State>) {
    if state.upcoming().is_none() {
        return;
    }
    if state.idle > 0 {
        shared.held.filled.notify_one();
    } else if state.threads < THREADS_MAX {
        state.threads += 1;
        drop(state);
        let its = shared.clone();
        let thread = std::thread::Builder::new().name("segment-sync".to_owned());
        if let Err(error) = thread.spawn(move || work(&its)) {
            let mut state = shared.held.state.lock();
            state.threads -= 1;
            // Fewer will do.
            if state.threads == 0 {
                tracing::error!("cannot start a thread that syncs segments: {error}");
                std::process::abort();
            }
        }
    }
}

fn work(shared: &Arc<Shared>) {
    let held = &shared.held;
    let mut state = held.state.lock();
    loop {
        let Some(part) = state.next() else {
            state.idle += 1;
            let waited = held.filled.wait_for(&mut state, IDLE);
            state.idle -= 1;
            if state.due.is_empty() && (waited.timed_out() || state.closed) {
                state.threads -= 1;
                held.emptied.notify_all();
                return;
            }
            continue;
        };
        call_thread(shared, state);
        sync(&*part.file, part.range.clone());
        state = held.state.lock();
        state.syncs -= 1;
        state.under_way -= part.bytes();
        release(shared, &mut state, part.group, part.count);
    }
}

/// Gives the journal the first `count` that a group has waiting, and what follows them and refers
/// to nothing.
fn release(shared: &Shared, state: &mut State, group: GroupId, count: usize) {
    let Some(line) = state.lines.get_mut(&group) else {
        return;
    };
    let mut released = 0;
    while let Some(next) = line.front()
        && (released < count || next.elsewhere.is_none())
    {
        released += 1;
        if let Some(next) = line.pop_front() {
            shared.held.bytes.fetch_sub(next.bytes(), Ordering::Relaxed);
            shared.push(next.submission);
        }
    }
    if !line.is_empty() {
        state.due.push_back(group);
        return;
    }
    state.lines.remove(&group);
    // After the last of them is queued: what comes now may go there directly.
    let groups = state.lines.len();
    shared.held.groups.store(groups, Ordering::Release);
    if groups == 0 {
        shared.held.emptied.notify_all();
    }
}

/// What cannot be synced must not be relied on, nor tried again.
pub fn sync(file: &dyn Elsewhere, range: Range<u64>) {
    if let Err(error) = file.sync(range) {
        tracing::error!("cannot sync what the journal refers to: {error}; stopping");
        std::process::abort();
    }
}
