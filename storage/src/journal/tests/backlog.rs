//! Scheduling when more than one batch is queued.

use super::super::Submission;
use super::super::backlog::Backlog;
use super::model::{Step as Change, records_of, step as change};
use super::*;
use proptest::prelude::*;
use std::collections::VecDeque;

const BATCH: usize = 256 * 1024;

/// A submission that counts as `bytes`. `tag` distinguishes it within its group.
fn submission(group: u64, tag: u64, bytes: usize) -> Submission {
    Submission {
        records: vec![entry(group, tag, Vec::new())],
        bytes,
        done: None,
        checkpoints_only: false,
        is_deferred: false,
    }
}

/// A barrier that records `tag` when it completes.
fn barrier(tag: u64, run: &Arc<Mutex<Vec<u64>>>) -> Submission {
    let run = run.clone();
    Submission {
        records: Vec::new(),
        bytes: 0,
        done: Some(Box::new(move || run.lock().push(tag))),
        checkpoints_only: false,
        is_deferred: false,
    }
}

/// The group and tag of a submission; `None` for a barrier.
fn name(submission: &Submission) -> Option<(u64, u64)> {
    match submission.records.first()? {
        Record::Entry { group, entry } => Some((group.0, entry.index)),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_small_submission_is_not_starved_by_busy_groups() {
    let mut backlog = Backlog::default();
    let mut bulk: Vec<_> = (0..600).map(|i| submission(i % 6, i, BATCH / 5)).collect();
    backlog.extend(&mut bulk);
    for tag in 0..20 {
        backlog.take(BATCH);
        backlog.extend(&mut vec![submission(99, tag, 100)]);
        let next_two = [backlog.take(BATCH), backlog.take(BATCH)];
        assert!(
            next_two
                .iter()
                .flatten()
                .any(|s| name(s) == Some((99, tag))),
            "{tag}"
        );
    }
}

#[derive(Debug, Clone)]
enum Step {
    Submit { group: u64, bytes: usize },
    Barrier,
    Take,
}

fn step() -> impl Strategy<Value = Step> {
    let bytes = prop_oneof![1..2_000_usize, 1..BATCH * 3 / 2];
    prop_oneof![
        6 => (0..5_u64, bytes).prop_map(|(group, bytes)| Step::Submit { group, bytes }),
        1 => Just(Step::Barrier),
        1 => Just(Step::Take),
    ]
}

/// Takes a batch as the writer does, and removes it from the expected submissions.
fn take(
    backlog: &mut Backlog,
    waiting: &mut VecDeque<(u64, u64, usize)>,
) -> Result<(), TestCaseError> {
    let batch = backlog.take(BATCH);
    let bytes: usize = batch.iter().map(|s| s.bytes).sum();
    let records = batch.iter().filter(|s| !s.records.is_empty()).count();
    prop_assert!(bytes <= BATCH || records == 1, "{bytes} in {records}");
    prop_assert!(waiting.is_empty() || records > 0);
    for (group, tag) in batch.iter().filter_map(name) {
        let first = waiting.iter().position(|(of, ..)| *of == group);
        let (_, expected, _) = first
            .and_then(|at| waiting.remove(at))
            .expect("it was submitted");
        prop_assert_eq!(tag, expected, "the order of group {}", group);
    }
    for completion in batch.into_iter().filter_map(|s| s.done) {
        completion();
    }
    for completion in backlog.take_passed_barriers() {
        completion();
    }
    Ok(())
}

proptest! {
    #[test]
    fn groups_keep_their_order_and_barriers_wait_for_earlier_submissions(steps in prop::collection::vec(step(), 1..200)) {
        let mut backlog = Backlog::default();
        let mut waiting = VecDeque::new();
        let passed = Arc::new(Mutex::new(Vec::new()));
        let mut barriers = VecDeque::new();
        let steps = steps.into_iter().chain(std::iter::repeat_n(Step::Take, 400));
        for (tag, step) in steps.enumerate() {
            let tag = tag as u64;
            match step {
                Step::Submit { group, bytes } => {
                    backlog.extend(&mut vec![submission(group, tag, bytes)]);
                    waiting.push_back((group, tag, bytes));
                }
                Step::Barrier => {
                    backlog.extend(&mut vec![barrier(tag, &passed)]);
                    barriers.push_back(tag);
                }
                Step::Take => {
                    take(&mut backlog, &mut waiting)?;
                    let oldest = waiting.iter().map(|(_, tag, _)| *tag).min();
                    let due = barriers.iter().filter(|tag| oldest.is_none_or(|oldest| **tag < oldest));
                    prop_assert_eq!(&*passed.lock(), &due.copied().collect::<Vec<_>>());
                }
            }
        }
        prop_assert!(backlog.is_empty() && waiting.is_empty());
    }
}

/// A group's state after each of its submissions, and how many of those are acknowledged. An absent
/// group counts as empty.
#[derive(Default)]
struct History {
    states: Vec<RecoveredGroup>,
    acknowledged: Arc<Mutex<usize>>,
}

impl History {
    /// Whether the recovered state `found` has everything acknowledged, and nothing that was never
    /// submitted.
    fn allows(&self, found: &RecoveredGroup) -> bool {
        let acknowledged = *self.acknowledged.lock();
        let Some(since) = acknowledged.checked_sub(1) else {
            return true;
        };
        let later = &self.states[since..];
        let applied = |state: &RecoveredGroup| state.applied.map_or(0, |(index, _)| index + 1);
        let mut next = applied(found);
        let gapless = found.entries.iter().all(|entry| {
            next += 1;
            entry.index + 1 == next
        });
        let same_log = |state: &RecoveredGroup| {
            let from = applied(state).max(applied(found));
            let found = found.entries.iter().filter(|e| e.index >= from);
            found.eq(state.entries.iter().filter(|e| e.index >= from))
        };
        let mut later = later.iter();
        gapless
            && later.clone().any(same_log)
            && later.clone().any(|state| state.vote == found.vote)
            && later.any(|state| state.applied == found.applied)
    }
}

proptest! {
    /// Power may be lost after any batch.
    #[test]
    fn all_acknowledged_state_is_durable_after_each_batch(steps in prop::collection::vec(change(), 1..200)) {
        const BATCH: usize = 4_000;
        let mut backlog = Backlog::default();
        let (mut groups, mut disk) = (Groups::new(), Groups::new());
        let mut histories: BTreeMap<GroupId, History> = BTreeMap::new();
        let (mut submitted, mut settled) = (0, 0);
        let steps = steps.into_iter().chain(std::iter::repeat_n(Change::Submit, 600));
        for (number, step) in steps.enumerate() {
            if number % 5 == 0 {
                let before = histories.values().map(|h| (h.acknowledged.clone(), h.states.len()));
                let before: Vec<_> = before.collect();
                let all_acknowledged = move || before.iter().all(|(acknowledged, number)| *acknowledged.lock() >= *number);
                backlog.extend(&mut vec![Submission {
                    records: Vec::new(),
                    bytes: 0,
                    done: Some(Box::new(move || assert!(all_acknowledged(), "a barrier passed too early"))),
                    checkpoints_only: false,
                    is_deferred: false,
                }]);
            }
            let records = records_of(&step, &groups);
            for record in &records {
                apply(&mut groups, record);
            }
            if let Some(group) = records.first().map(Record::group) {
                let history = histories.entry(group).or_default();
                history.states.push(groups.get(&group).cloned().unwrap_or_default());
                let (number, acknowledged) = (history.states.len(), history.acknowledged.clone());
                let bytes = records.iter().map(record_bytes).sum();
                submitted += bytes;
                backlog.extend(&mut vec![Submission {
                    records,
                    bytes,
                    done: Some(Box::new(move || {
                        let last = std::mem::replace(&mut *acknowledged.lock(), number);
                        assert_eq!(last + 1, number, "completions run in the group's order");
                    })),
                    checkpoints_only: false,
                    is_deferred: false,
                }]);
            }
            let mut checkpoints = None;
            let batch = match step {
                Change::Submit => backlog.take(BATCH),
                // The disk is full.
                Change::Reopen => {
                    let all = Arc::new(Mutex::new(Vec::new()));
                    backlog.extend(&mut vec![Submission {
                        checkpoints_only: true,
                        is_deferred: false,
                        ..barrier(0, &all)
                    }]);
                    let batch = backlog.take(BATCH);
                    backlog.put_back(batch);
                    checkpoints = Some(all);
                    backlog.take_checkpoints(usize::MAX)
                }
                _ => continue,
            };
            for submission in batch {
                for record in &submission.records {
                    apply(&mut disk, record);
                }
                settled += submission.bytes;
                submission.done.into_iter().for_each(|done| done());
            }
            backlog.take_passed_barriers().into_iter().for_each(|done| done());
            if let Some(passed) = checkpoints {
                prop_assert_eq!(&*passed.lock(), &[0], "no checkpoint waits for anything else");
            }
            settled += backlog.take_superseded();
            for (group, history) in &histories {
                let found = disk.get(group).cloned().unwrap_or_default();
                prop_assert!(history.allows(&found), "{:?}: {:?}", group, found);
            }
        }
        prop_assert!(backlog.is_empty());
        prop_assert_eq!(submitted, settled);
        prop_assert_eq!(without_hints(&disk), without_hints(&groups));
    }
}

#[test]
fn records_superseded_by_a_checkpoint_are_not_written() {
    let mut backlog = Backlog::default();
    let other = submission(2, 0, BATCH * 2);
    let waiting = (10..40).map(|index| submission(1, index, 100));
    let mut arrived: Vec<_> = std::iter::once(other).chain(waiting).collect();
    let mut records = vec![Record::Checkpoint {
        group: GroupId(1),
        vote: None,
        applied: Some((19, 1)),
        state: Bytes::new(),
    }];
    records.extend((20..40).map(|index| entry(1, index, Vec::new())));
    let bytes = records.iter().map(record_bytes).sum();
    arrived.push(Submission {
        records,
        bytes,
        done: None,
        checkpoints_only: false,
        is_deferred: false,
    });
    backlog.extend(&mut arrived);
    let mut written = Vec::new();
    while !backlog.is_empty() {
        let batch = backlog.take(BATCH).into_iter().flat_map(|s| s.records);
        written.extend(batch.filter(|record| record.group() == GroupId(1)));
    }
    assert!(matches!(written[0], Record::Checkpoint { .. }));
    let entries = (20..40).map(|index| entry(1, index, Vec::new()));
    assert!(written.into_iter().skip(1).eq(entries));
}

/// Files are recycled once checkpoints are durable. A removed group has no checkpoint, so unless
/// its removal is durable too, its records in later files would have lost their prefix.
#[test]
fn files_are_not_recycled_before_a_removal_is_durable() {
    let mut backlog = Backlog::default();
    let passed = Arc::new(Mutex::new(Vec::new()));
    let removal = Submission {
        records: vec![Record::Remove { group: GroupId(1) }],
        ..submission(1, 0, 100)
    };
    let barrier = Submission {
        checkpoints_only: true,
        is_deferred: false,
        ..barrier(0, &passed)
    };
    let bulk = (0..20).map(|tag| submission(2, tag, BATCH / 2));
    let mut arrived: Vec<_> = bulk
        .chain([submission(1, 7, 100), removal, barrier])
        .collect();
    backlog.extend(&mut arrived);
    assert!(
        backlog.take_checkpoints(0).is_empty(),
        "there is no space yet"
    );
    backlog
        .take_passed_barriers()
        .into_iter()
        .for_each(|done| done());
    assert!(passed.lock().is_empty(), "the removal is not durable");
    // The removal depends on no earlier record, even on a full disk.
    let batch = backlog.take_checkpoints(BATCH);
    assert!(
        matches!(batch[..], [Submission { ref records, .. }] if matches!(records[..], [Record::Remove { .. }]))
    );
    backlog
        .take_passed_barriers()
        .into_iter()
        .for_each(|done| done());
    assert_eq!(*passed.lock(), [0]);
}
