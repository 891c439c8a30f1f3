//! Compares what two brokers know of each data directory.

use crate::ids::BrokerId;
use tidelog_proto_peer::peer::{Run, Timeline};

/// The end of a run whose journal was lost afterwards. The rebuild honours all promises of that run.
pub const UNKNOWN_END: u64 = u64::MAX;
/// The end of a run that the broker has not announced, so that no peer has recorded it.
pub const UNANNOUNCED: u64 = 0;
/// How many runs of each directory are kept. A peer that has missed more of them recognizes a copy
/// only by the number of its run.
const RUNS_MAX: usize = 32;

/// What two brokers conclude from their timelines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Compatible,
    /// This one of the two runs on an older copy, and has not worked with a majority on it.
    OlderCopy(BrokerId),
    /// The two have worked with different copies of this broker's directory.
    Conflict(BrokerId),
}

/// Adds a run to the timeline of a directory whose journal has come to `found_end`.
///
/// The first run is numbered by the journal, which has had more batches than runs. A directory that has
/// only lost its timeline therefore continues above the runs that its peers know.
pub fn begin_run(timeline: &mut Timeline, id: u64, found_end: u64) {
    let is_first = timeline.runs.is_empty();
    let number = match is_first {
        true => timeline.journal_end.max(1),
        false => last_number(timeline) + 1,
    };
    timeline.runs.push(Run {
        number,
        id,
        previous_end: found_end,
        has_taken_part: false,
        is_first,
    });
    trim(timeline);
}

/// Lets the run `id` take the place of the last one, if that was never announced. Otherwise many refused
/// or isolated starts would push the runs that reveal a copy out of the timeline. The end of the run
/// before stays, because such a start writes to the journal too.
pub fn repeat_run(timeline: &mut Timeline, id: u64) -> bool {
    let refused = timeline
        .runs
        .last_mut()
        .filter(|_| timeline.journal_end == UNANNOUNCED);
    refused.map(|run| run.id = id).is_some()
}

/// Drops the oldest runs beyond the limit.
pub fn trim(timeline: &mut Timeline) {
    let excess = timeline.runs.len().saturating_sub(RUNS_MAX);
    timeline.runs.drain(..excess);
}

/// Compares the timelines of broker `me` with those from the hello of `peer`.
pub fn compare(me: BrokerId, ours: &[Timeline], peer: BrokerId, theirs: &[Timeline]) -> Verdict {
    let own_fork = pair(me, ours, theirs).filter(|(own, seen)| lacks(own, seen));
    // The hello may be older than what another connection of the same run has delivered.
    let peer_fork = pair(peer, theirs, ours)
        .filter(|(own, seen)| last_number(own) < last_number(seen) || has_forked(own, seen));
    let forks = [(me, own_fork), (peer, peer_fork)];
    let mut forks = forks.iter().filter_map(|(id, fork)| Some((*id, (*fork)?)));
    if let Some((copy, _)) = forks.clone().find(|(_, (own, seen))| !is_used(own, seen)) {
        return Verdict::OlderCopy(copy);
    }
    let forked = forks.next().map(|(broker, _)| broker);
    let forked = forked.or_else(|| forked_directory(ours, theirs));
    forked.map_or(Verdict::Compatible, Verdict::Conflict)
}

/// A broker of whose directory the two lists have different branches.
pub fn forked_directory(ours: &[Timeline], theirs: &[Timeline]) -> Option<BrokerId> {
    let mut brokers = ours.iter().map(|timeline| BrokerId(timeline.broker));
    brokers.find(|broker| pair(*broker, ours, theirs).is_some_and(|(a, b)| has_forked(a, b)))
}

/// The timelines of `broker` in two lists, if both are of the same directory.
fn pair<'a>(
    broker: BrokerId,
    first: &'a [Timeline],
    second: &'a [Timeline],
) -> Option<(&'a Timeline, &'a Timeline)> {
    let find = |list: &'a [Timeline]| list.iter().find(|timeline| timeline.broker == broker.0);
    let (first, second) = (find(first)?, find(second)?);
    (first.incarnation == second.incarnation).then_some((first, second))
}

pub fn last(timeline: &Timeline) -> Option<&Run> {
    timeline.runs.last()
}

fn last_number(timeline: &Timeline) -> u64 {
    last(timeline).map_or(0, |run| run.number)
}

fn run(timeline: &Timeline, number: u64) -> Option<&Run> {
    let position = number.checked_sub(timeline.runs.first()?.number)?;
    timeline.runs.get(usize::try_from(position).ok()?)
}

/// How far a run has come in this timeline.
fn end_of(timeline: &Timeline, number: u64) -> Option<u64> {
    match number == last_number(timeline) {
        true => Some(timeline.journal_end),
        false => run(timeline, number.checked_add(1)?).map(|next| next.previous_end),
    }
}

/// Whether it is certain that neither timeline continues the other.
fn has_forked(one: &Timeline, other: &Timeline) -> bool {
    let (earlier, later) = match last_number(one) <= last_number(other) {
        true => (one, other),
        false => (other, one),
    };
    let number = last_number(earlier);
    let differs = |a: &Run| run(later, a.number).is_some_and(|b| a.id != b.id);
    let next = later.runs.iter().find(|run| run.number > number);
    let next = next.filter(|run| run.number == number + 1 || run.is_first);
    let is_cut_short = next.is_some_and(|run| run.previous_end < earlier.journal_end);
    is_cut_short || earlier.runs.iter().any(differs)
}

/// Whether `later` is a later state of the same branch as `earlier`.
pub fn continues(later: &Timeline, earlier: &Timeline) -> bool {
    later.incarnation == earlier.incarnation
        && position(earlier) < position(later)
        && !has_forked(earlier, later)
}

fn position(timeline: &Timeline) -> (u64, u64) {
    (last_number(timeline), timeline.journal_end)
}

/// Whether a directory, whose current timeline is `own`, lacks a state that a peer has `seen`.
fn lacks(own: &Timeline, seen: &Timeline) -> bool {
    position(own) < position(seen) || has_forked(own, seen)
}

/// Whether a directory has worked with a majority since it parted from what a peer has `seen`. It may
/// then hold acknowledged records that the peer's side lacks, and may well be the original.
fn is_used(own: &Timeline, seen: &Timeline) -> bool {
    let is_common = |a: &&Run| run(seen, a.number).is_some_and(|b| a.id == b.id);
    let common = own.runs.iter().rfind(is_common).map(|run| run.number);
    let is_after_fork = |run: &&Run| match common {
        _ if run.number == last_number(own) => true,
        Some(number) if run.number == number => {
            let end = end_of(own, number).filter(|end| *end != UNKNOWN_END);
            end > end_of(seen, number)
        }
        Some(number) => run.number > number,
        None => false,
    };
    let mut after_fork = own.runs.iter().filter(is_after_fork);
    after_fork.any(|run| run.has_taken_part)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const OWNER: BrokerId = BrokerId(3);
    const WITNESS: BrokerId = BrokerId(1);

    /// One step in the life of a directory.
    #[derive(Debug, Clone, Copy)]
    enum Step {
        Write,
        Restart,
        LoseJournal,
    }

    fn step() -> impl Strategy<Value = Step> {
        let (write, restart) = (Just(Step::Write), Just(Step::Restart));
        prop_oneof![4 => write, 3 => restart, 1 => Just(Step::LoseJournal)]
    }

    fn new_directory() -> Timeline {
        let mut timeline = Timeline {
            broker: OWNER.0,
            journal_end: 1,
            ..Timeline::default()
        };
        begin_run(&mut timeline, 1, UNKNOWN_END);
        take_part(timeline)
    }

    fn take_part(mut timeline: Timeline) -> Timeline {
        timeline.runs.last_mut().expect("a run").has_taken_part = true;
        timeline
    }

    /// Only the runs of `branch` 0 take part.
    fn after(mut timeline: Timeline, branch: u64, steps: &[Step]) -> Timeline {
        for step in steps {
            let (id, end) = (
                branch << 32 | (last_number(&timeline) + 1),
                timeline.journal_end,
            );
            match step {
                Step::Write => timeline.journal_end += 1,
                Step::Restart => begin_run(&mut timeline, id, end),
                Step::LoseJournal => {
                    begin_run(&mut timeline, id, UNKNOWN_END);
                    timeline.journal_end = 1;
                }
            }
            if branch == 0 {
                timeline = take_part(timeline);
            }
        }
        timeline
    }

    /// The verdict, which the owner and the witness must agree on.
    fn verdict(own: &Timeline, seen: &Timeline) -> Verdict {
        let (own, seen) = ([own.clone()], [seen.clone()]);
        let verdict = compare(OWNER, &own, WITNESS, &seen);
        assert_eq!(compare(WITNESS, &seen, OWNER, &own), verdict);
        verdict
    }

    proptest! {
        #[test]
        fn no_life_without_a_copy_is_taken_for_one(
            before in prop::collection::vec(step(), 0..100),
            unseen in prop::collection::vec(step(), 0..100),
        ) {
            let seen = after(new_directory(), 0, &before);
            let own = after(seen.clone(), 0, &unseen);
            prop_assert_eq!(verdict(&own, &seen), Verdict::Compatible);
            prop_assert_eq!(forked_directory(&[seen], &[own]), None);
        }

        #[test]
        fn a_copy_is_detected_by_a_peer_that_has_seen_any_later_state(
            before in prop::collection::vec(step(), 0..100),
            forgotten in prop::collection::vec(step(), 1..100),
            on_copy in prop::collection::vec(step(), 0..20),
        ) {
            let copied = after(new_directory(), 0, &before);
            let seen = after(copied.clone(), 0, &forgotten);
            let own = after(after(copied, 1, &[Step::Restart]), 1, &on_copy);
            prop_assert_eq!(verdict(&own, &seen), Verdict::OlderCopy(OWNER));
            prop_assert_eq!(verdict(&take_part(own), &seen), Verdict::Conflict(OWNER));
        }

        #[test]
        fn the_original_is_never_taken_for_the_copy_that_a_peer_has_seen(
            before in prop::collection::vec(step(), 0..100),
            later in prop::collection::vec(prop_oneof![Just(Step::Write), Just(Step::Restart)], 1..20),
            is_restarting: bool,
        ) {
            let copied = after(new_directory(), 0, &before);
            let seen = take_part(after(copied.clone(), 1, &[Step::Restart, Step::Write]));
            let mut own = after(copied, 0, &later);
            if is_restarting {
                own = after(own, 2, &[Step::Restart]);
            }
            prop_assert_eq!(verdict(&own, &seen), Verdict::Conflict(OWNER));
        }
    }

    #[test]
    fn two_peers_that_have_worked_with_different_copies_are_in_conflict() {
        let original = after(new_directory(), 0, &[Step::Write]);
        let copy = after(new_directory(), 1, &[Step::Restart]);
        let verdict = |other: Timeline| {
            compare(
                WITNESS,
                std::slice::from_ref(&original),
                BrokerId(2),
                &[other],
            )
        };
        assert_eq!(verdict(copy.clone()), Verdict::Conflict(OWNER));
        let successor = Timeline {
            incarnation: vec![7; 16].into(),
            ..copy
        };
        assert_eq!(verdict(successor), Verdict::Compatible);
    }

    #[test]
    fn a_directory_that_has_lost_its_timeline_is_judged_by_its_journal() {
        let seen = after(new_directory(), 0, &[Step::Write; 9]);
        for (journal_end, expected) in [(10, Verdict::Compatible), (9, Verdict::OlderCopy(OWNER))] {
            let mut own = Timeline {
                broker: OWNER.0,
                journal_end,
                ..Timeline::default()
            };
            begin_run(&mut own, 77, journal_end);
            assert_eq!(verdict(&own, &seen), expected);
        }
    }

    #[test]
    fn a_process_that_was_resumed_from_a_snapshot_of_its_memory_notices_that() {
        let seen = after(new_directory(), 0, &[Step::Write]);
        let verdict = compare(OWNER, &[new_directory()], WITNESS, &[seen]);
        assert_eq!(verdict, Verdict::Conflict(OWNER));
    }
}
