//! Decides which ranges of segments are synced next.
//!
//! A disk write waits for the writes issued before it. Only a little data is therefore flushed at a
//! time while the rest stays in memory, so that journal writes can interleave however large the
//! backlog is.
//!
//! Small ranges are synced in rounds, because a commit of the file system costs more than they do.
//! All ranges of a round are written out first, and then share one commit. The next round gathers
//! meanwhile, so the fewer operations a volume has, the more each of them writes.

use crate::ids::GroupId;
use crate::journal::{Record, ReferencedFile, Submission};
use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Maximum concurrent syncs, and ranges of a round. They share disk cache flushes, and when each
/// has little to write, many are needed to keep the disk busy.
pub const SYNCS_MAX: usize = 32;
/// Beyond this many syncs, only half of the waiting groups have one in flight, so that more data
/// accumulates for the others.
const SYNCS_BASE: usize = 4;
/// The bounds of the pause between two rounds, as multiples of the volume's latency.
const GATHERING_LATENCIES_MIN: u32 = 3;
const GATHERING_LATENCIES_MAX: u32 = 7;

pub struct PendingSubmission {
    pub submission: Submission,
    /// The file to sync first.
    pub referenced_file: Option<Arc<dyn ReferencedFile>>,
}

impl PendingSubmission {
    pub fn bytes(&self) -> u64 {
        let referenced = self.submission.records.iter().map(Record::referenced_bytes);
        self.submission.bytes as u64 + referenced.sum::<u64>()
    }
}

/// The limits that follow from the state of the volume.
#[derive(Clone, Copy)]
pub struct Limits {
    /// Maximum bytes being synced, except for a single larger batch.
    pub in_flight_bytes: u64,
    /// Shorter ranges wait for a round.
    pub small_bytes: u64,
}

/// The range covered by one sync.
pub struct SyncRange {
    pub group: GroupId,
    /// Number of submissions that wait for it.
    pub count: usize,
    pub file: Arc<dyn ReferencedFile>,
    pub range: Range<u64>,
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

    pub fn bytes(&self) -> u64 {
        self.range.end - self.range.start
    }
}

/// What a thread does next.
pub enum Task {
    /// Syncs a range by itself.
    Sync(SyncRange),
    /// Writes a range of the round out, and passes it to [`Schedule::record_write_out`].
    WriteOut(SyncRange),
    /// Makes a range of the round durable, which has been written out if the flag is set.
    Commit(SyncRange, bool),
}

#[derive(Default)]
struct Round {
    /// The ranges that are not durable yet; 0 between two rounds.
    ranges: usize,
    bytes: u64,
    /// The tasks that no thread has taken.
    ready: VecDeque<Task>,
    /// The commits, which wait until all ranges are written out.
    commits: Vec<Task>,
}

/// The groups that wait for a sync, and the syncs in flight.
#[derive(Default)]
pub struct Schedule {
    /// Each group's submissions, in order. The first references data that is not synced yet.
    pub queues: HashMap<GroupId, VecDeque<PendingSubmission>>,
    /// Groups that no thread is syncing.
    pub due: VecDeque<GroupId>,
    /// Number of syncs in flight, and their bytes.
    syncs: usize,
    in_flight_bytes: u64,
    round: Round,
}

impl Schedule {
    /// Whether [`Schedule::next`] would return a task.
    pub fn has_task(&self, limits: Limits) -> bool {
        !self.round.ready.is_empty() || self.peek(limits).is_some()
    }

    /// Takes the next task, if the limits allow one.
    pub fn next(&mut self, limits: Limits) -> Option<Task> {
        if let Some(task) = self.round.ready.pop_front() {
            return Some(task);
        }
        let (position, first) = self.peek(limits)?;
        self.start(position, &first);
        if first.bytes() >= limits.small_bytes {
            return Some(Task::Sync(first));
        }
        (self.round.ranges, self.round.bytes) = (1, first.bytes());
        while self.round.ranges < SYNCS_MAX
            && let Some(part) = self.range_at(0, limits)
            && self.fits(&part, limits)
        {
            self.start(0, &part);
            self.round.ranges += 1;
            self.round.bytes += part.bytes();
            self.round.ready.push_back(Task::WriteOut(part));
        }
        Some(Task::WriteOut(first))
    }

    /// Records the end of a [`Task::WriteOut`].
    pub fn record_write_out(&mut self, part: SyncRange, is_written: bool) {
        let round = &mut self.round;
        round.commits.push(Task::Commit(part, is_written));
        if round.commits.len() == round.ranges {
            round.ready.extend(round.commits.drain(..));
        }
    }

    /// Records that a range is durable.
    pub fn record_sync(&mut self, part: &SyncRange) {
        self.syncs -= 1;
        self.in_flight_bytes -= part.bytes();
    }

    /// Whether only one range of the round is left.
    pub fn is_round_ending(&self) -> bool {
        self.round.ranges == 1
    }

    /// How long the next round should gather after this one, which has taken `took` on a volume of
    /// `bandwidth` bytes per second.
    ///
    /// The journal's write of the references must not queue behind the next round, and producers
    /// send their next batches only after that write. The longer the round has waited for
    /// operations instead of bytes, the more of those batches are worth waiting for.
    pub fn gathering_time(&self, took: Duration, latency: Duration, bandwidth: f64) -> Duration {
        if self.due.len() >= SYNCS_MAX {
            // Partitions gather while they wait for their turn.
            return latency;
        }
        let for_bytes = Duration::from_secs_f64(self.round.bytes as f64 / bandwidth);
        let for_operations = took.saturating_sub(for_bytes);
        for_operations.clamp(
            latency * GATHERING_LATENCIES_MIN,
            latency * GATHERING_LATENCIES_MAX,
        )
    }

    /// Records the end of a [`Task::Commit`]. The next round may start after the last one.
    pub fn record_commit(&mut self) {
        self.round.ranges -= 1;
    }

    /// The next range to start, and its position in `due`. Large ranges overtake those that wait
    /// for the next round.
    fn peek(&self, limits: Limits) -> Option<(usize, SyncRange)> {
        let positions = 0..self.due.len().min(SYNCS_MAX);
        let mut ranges = positions.filter_map(|at| Some((at, self.range_at(at, limits)?)));
        let is_small = |part: &SyncRange| part.bytes() < limits.small_bytes;
        let (position, part) =
            ranges.find(|(_, part)| self.round.ranges == 0 || !is_small(part))?;
        let has_turn = is_small(&part) || self.syncs < SYNCS_BASE.max(self.queues.len() / 2);
        (has_turn && self.fits(&part, limits)).then_some((position, part))
    }

    fn range_at(&self, position: usize, limits: Limits) -> Option<SyncRange> {
        let group = *self.due.get(position)?;
        // One sync leaves capacity for a second one.
        SyncRange::of(group, self.queues.get(&group)?, limits.in_flight_bytes / 2)
    }

    fn fits(&self, part: &SyncRange, limits: Limits) -> bool {
        self.in_flight_bytes == 0 || self.in_flight_bytes + part.bytes() <= limits.in_flight_bytes
    }

    fn start(&mut self, position: usize, part: &SyncRange) {
        self.due.remove(position);
        self.syncs += 1;
        self.in_flight_bytes += part.bytes();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::samples::Sample;
    use crate::error::StorageError;
    use crate::journal::EntryReference;

    const LIMITS: Limits = Limits {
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
    fn add(schedule: &mut Schedule, group: u64, bytes: usize) {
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
        schedule.queues.entry(group).or_default().push_back(pending);
        schedule.due.push_back(group);
    }

    fn take_all(schedule: &mut Schedule) -> Vec<Task> {
        std::iter::from_fn(|| schedule.next(LIMITS)).collect()
    }

    fn describe(tasks: &[Task]) -> Vec<String> {
        let describe = |task: &Task| match task {
            Task::Sync(part) => format!("sync {}", part.group.0),
            Task::WriteOut(part) => format!("write {}", part.group.0),
            Task::Commit(part, _) => format!("commit {}", part.group.0),
        };
        tasks.iter().map(describe).collect()
    }

    fn finish(schedule: &mut Schedule, task: Task) {
        match task {
            Task::Sync(part) => schedule.record_sync(&part),
            Task::WriteOut(part) => schedule.record_write_out(part, true),
            Task::Commit(part, _) => {
                schedule.record_sync(&part);
                schedule.record_commit();
            }
        }
    }

    #[test]
    fn a_round_writes_all_its_ranges_before_it_commits_any() {
        let mut schedule = Schedule::default();
        (0..2).for_each(|group| add(&mut schedule, group, 1_000));
        let mut running = take_all(&mut schedule);
        assert_eq!(describe(&running), ["write 0", "write 1"]);
        (2..4).for_each(|group| add(&mut schedule, group, 1_000));
        for expected in [["commit 0", "commit 1"], ["write 2", "write 3"]] {
            for task in running {
                assert!(!schedule.has_task(LIMITS));
                finish(&mut schedule, task);
            }
            running = take_all(&mut schedule);
            assert_eq!(describe(&running), expected);
        }
    }

    #[test]
    fn a_large_range_does_not_wait_for_a_round_but_for_capacity() {
        let mut schedule = Schedule::default();
        add(&mut schedule, 0, 1_000);
        assert_eq!(describe(&take_all(&mut schedule)), ["write 0"]);
        add(&mut schedule, 1, 1_000);
        (2..5).for_each(|group| add(&mut schedule, group, 400_000));
        assert_eq!(describe(&take_all(&mut schedule)), ["sync 2", "sync 3"]);
    }

    #[test]
    fn the_next_round_gathers_for_longer_when_operations_are_short() {
        let mut schedule = Schedule::default();
        (0..10).for_each(|group| add(&mut schedule, group, 99_000));
        take_all(&mut schedule);
        let ms = Duration::from_millis;
        // The bytes of the round take 40 ms.
        let after =
            |schedule: &Schedule, took| schedule.gathering_time(ms(took), ms(4), 25e6).as_millis();
        assert_eq!(
            [45, 60, 500].map(|took| after(&schedule, took)),
            [12, 20, 28]
        );
        (10..50).for_each(|group| add(&mut schedule, group, 1_000));
        assert_eq!(after(&schedule, 500), 4);
    }

    proptest::proptest! {
        #[test]
        fn every_range_is_synced_once_within_the_limits(
            sizes in proptest::collection::vec(1..200_000_usize, 1..60),
            picks in proptest::collection::vec(0..100_usize, 120),
        ) {
            let (mut schedule, mut running, mut synced) = (Schedule::default(), Vec::new(), 0);
            let mut arrivals = sizes.iter().zip(0..);
            for pick in picks.into_iter().chain([0; 120]) {
                for (bytes, group) in arrivals.by_ref().take(1 + pick % 4) {
                    add(&mut schedule, group, *bytes);
                }
                running.extend(take_all(&mut schedule));
                assert!(schedule.in_flight_bytes <= LIMITS.in_flight_bytes);
                if !running.is_empty() {
                    let task = running.remove(pick % running.len());
                    synced += usize::from(!matches!(task, Task::WriteOut(_)));
                    finish(&mut schedule, task);
                }
            }
            assert_eq!((synced, schedule.syncs, schedule.round.ranges), (sizes.len(), 0, 0));
        }
    }
}
