//! Finds the survivors whose histories have forked, and says which of them to give up.
//!
//! Copies from different moments of one history can be recovered together, because Raft's log
//! matching holds among them. It no longer does once an older copy has worked with a peer: the same
//! term and index can then name two entries.

use crate::copies::are_compatible;
use crate::ids::BrokerId;
use crate::raft::forced::{ReplicaReport, committed_of};
use std::collections::BTreeMap;
use tidelog_proto_peer::peer::{Hello, Run};

/// The remedy, if the replicas of one group have committed different entries.
pub fn conflict_among(reports: &BTreeMap<BrokerId, ReplicaReport>) -> Option<String> {
    remedy(reports, have_diverged)
}

/// Whether no single log can have the last committed entries of both replicas.
pub(super) fn have_diverged(one: &ReplicaReport, other: &ReplicaReport) -> bool {
    let Some((one, other)) = committed_of(one).zip(committed_of(other)) else {
        return false;
    };
    let by_term = one.term.cmp(&other.term);
    by_term.is_ne() && by_term != one.index.cmp(&other.index)
}

/// Whether two of `all` brokers know different continuations of some data directory. A broker's last
/// runs, such as the one that carries out the order, count only if it has worked with a peer in them.
/// After a crash, only that peer may remember it.
pub(super) fn have_forked(one: &Hello, other: &Hello, all: &[&Hello]) -> bool {
    let is_witnessed = |broker: i32, id: u64| {
        let peers = all.iter().filter(|peer| peer.broker != broker);
        let seen = peers.flat_map(|peer| &peer.timelines);
        let mut runs = seen.filter(|t| t.broker == broker).flat_map(|t| &t.runs);
        runs.any(|run| run.id == id)
    };
    let shared = |hello: &Hello| {
        let is_unused = |run: &mut Run| !run.has_taken_part && !is_witnessed(hello.broker, run.id);
        let mut timelines = hello.timelines.clone();
        for own in timelines.iter_mut().filter(|t| t.broker == hello.broker) {
            while let Some(run) = own.runs.pop_if(is_unused) {
                own.journal_end = run.previous_end;
            }
        }
        timelines.retain(|timeline| !timeline.runs.is_empty());
        timelines
    };
    !are_compatible(&shared(one), &shared(other))
}

/// Proposes to keep as many of the `brokers` as it finds without a conflict. `None` if that is all.
pub(super) fn remedy<T>(
    brokers: &BTreeMap<BrokerId, T>,
    is_conflict: impl Fn(&T, &T) -> bool,
) -> Option<String> {
    let agreeing_with = |first: &BrokerId| {
        let mut kept = vec![*first];
        for (broker, state) in brokers.iter().filter(|(broker, _)| *broker != first) {
            if !kept.iter().any(|other| is_conflict(state, &brokers[other])) {
                kept.push(*broker);
            }
        }
        kept
    };
    let mut kept = agreeing_with(brokers.keys().next()?);
    if kept.len() == brokers.len() {
        return None;
    }
    let others = brokers.keys().filter(|broker| !kept.contains(broker));
    let rival = others.map(agreeing_with).max_by_key(Vec::len)?;
    if rival.len() > kept.len() {
        kept = rival;
    }
    let (kept, others): (Vec<i32>, Vec<i32>) = brokers
        .keys()
        .map(|broker| broker.0)
        .partition(|broker| kept.contains(&BrokerId(*broker)));
    let (kept, others) = (list(&kept), list(&others));
    Some(format!(
        "the history of {kept} conflicts with that of {others}, and they cannot be merged: stop the \
         brokers, and either run the command on {kept} with {others} added to --lost, or on {others} \
         with {kept} added; see docs/runbooks/conflicting-copies.md"
    ))
}

/// Broker ids as `--lost` takes them.
pub(super) fn list(brokers: &[i32]) -> String {
    match brokers {
        [] => "none".to_owned(),
        _ => Vec::from_iter(brokers.iter().map(i32::to_string)).join(","),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::forced::tests::report;
    use proptest::prelude::*;

    fn conflict(logs: &[&[u64]]) -> Option<String> {
        let reports = logs.iter().map(|terms| report(terms, terms.len(), &[&[1]]));
        conflict_among(&(1..).map(BrokerId).zip(reports).collect())
    }

    #[test]
    fn the_smaller_side_of_a_conflict_is_named_first_for_the_lost_list() {
        for other in [&[1, 3][..], &[1, 1, 1]] {
            let remedy = conflict(&[other, &[1, 2], &[1, 2, 2]]).expect("a conflict");
            assert!(remedy.contains("on 2,3 with 1 added"), "{remedy}");
        }
    }

    proptest! {
        #[test]
        fn copies_of_one_log_never_conflict(
            mut terms in prop::collection::vec(1..5_u64, 8),
            ends in prop::collection::vec(0..=8_usize, 1..5),
        ) {
            terms.sort_unstable();
            let copies = Vec::from_iter(ends.iter().map(|end| &terms[..*end]));
            prop_assert_eq!(conflict(&copies), None);
        }
    }
}
