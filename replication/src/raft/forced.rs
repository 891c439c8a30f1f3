//! Forced recovery: chooses the log with which a group continues after its majority is lost.
//!
//! The survivors stop taking part, and each reports what it has stored. The chosen one keeps its whole
//! log, and appends a membership with itself as the only voter. The others take that entry as their
//! floor, so that they neither vote nor follow under the old membership. The chosen log contains every
//! entry that a survivor has applied, because a partition log cannot be truncated.

use super::configuration::{GroupMembership, Membership};
use super::types::*;
use crate::ids::BrokerId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
pub use tidelog_proto_peer::peer::ReplicaReport;

/// The new history begins this many terms after the highest reported one. The lost majority may have
/// held elections that no survivor knows of, and a consumer that has seen one of those epochs would
/// not notice that its records are gone. This is a heuristic.
pub const TERM_GAP: u64 = 1_000_000;

/// The first entry of a group's new history.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message, Serialize, Deserialize)]
pub struct ForcedStart {
    /// The broker whose log continues.
    #[prost(int32, tag = "1")]
    pub broker: i32,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// The end of that broker's log when it reported.
    #[prost(uint64, tag = "3")]
    pub index: u64,
}

impl ForcedStart {
    pub(crate) fn log_id(self) -> LogId {
        log_id(self.term, self.index)
    }

    /// The vote that every survivor stores. It precedes the first election of the new history.
    pub(crate) fn vote(self) -> Vote {
        Vote {
            term: self.term,
            node: BrokerId(self.broker),
            committed: false,
        }
    }

    /// The entry that the chosen replica appends.
    pub(crate) fn entry(self) -> RaftEntry {
        let members = Membership::of_voters([BrokerId(self.broker)].into());
        RaftEntry {
            log_id: self.log_id(),
            payload: Payload::Membership(members.into()),
        }
    }
}

/// What the reports of all survivors say about their group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Choice {
    /// The survivor with the best log, and the end of that log. `None` if no survivor has an entry.
    pub best: Option<(BrokerId, u64)>,
    /// The intact survivors are a majority, and can elect a leader without being forced.
    pub has_majority: bool,
    /// Every majority includes an intact survivor, so the best log has every committed entry.
    pub is_lossless: bool,
    /// One past the highest entry that a survivor knows to be committed.
    pub committed_end: u64,
    pub highest_term: u64,
}

impl Choice {
    /// Chooses the greatest last log id among the logs that contain every entry known to be committed.
    /// The greatest of all logs may lack one, as in figure 8 of the Raft paper.
    pub fn of(reports: &BTreeMap<BrokerId, ReplicaReport>) -> Choice {
        let committed = reports.values().filter_map(committed_of);
        let committed = committed.max_by_key(|entry| entry.index);
        let complete = reports
            .iter()
            .filter(|(_, report)| committed.is_none_or(|entry| contains(report, entry)));
        let best = complete
            .filter_map(|(broker, report)| Some((last_of(report)?, *broker, report)))
            .max_by_key(|(last, broker, report)| (*last, report.is_intact, -broker.0));
        let is_intact = |broker| reports.get(&broker).is_some_and(|report| report.is_intact);
        let survives = |voters: &BTreeSet<BrokerId>| {
            voters.iter().filter(|voter| is_intact(**voter)).count() * 2 >= voters.len()
        };
        let members = best.map(|(_, _, report)| membership_of(report).members);
        let members = members.unwrap_or_default();
        let can_campaign = best.is_some_and(|(_, b, _)| members.is_voter(b) && is_intact(b));
        Choice {
            best: best.map(|(last, broker, _)| (broker, last.index + 1)),
            has_majority: can_campaign && members.majority(is_intact),
            is_lossless: !members.configs.is_empty() && members.configs.iter().all(survives),
            committed_end: end_of(committed),
            highest_term: reports.values().map(|r| r.term).max().unwrap_or(0),
        }
    }

    /// Chooses among replicas that were restored from copies. Each may have forgotten votes and
    /// entries, so even all of them together are no majority.
    pub fn of_copies(reports: &BTreeMap<BrokerId, ReplicaReport>) -> Choice {
        Choice {
            has_majority: false,
            is_lossless: false,
            ..Choice::of(reports)
        }
    }
}

/// The term in which a new history begins, if no known term is above `highest`. `None` if it would
/// leave too few leader epochs, which have 31 bits.
pub fn forced_term(highest: u64) -> Option<u64> {
    let term = highest.checked_add(TERM_GAP)?;
    (term <= i32::MAX as u64 - TERM_GAP).then_some(term)
}

/// What a replica has stored, besides its entries.
pub(crate) struct StoredState<'a> {
    pub vote: Option<Vote>,
    pub floor: Option<LogId>,
    /// The last applied entry.
    pub applied: Option<LogId>,
    pub membership: &'a GroupMembership,
    /// Its broker is being rebuilt.
    pub is_rebuilding: bool,
}

impl StoredState<'_> {
    /// The report of a replica that has these `entries` after the applied ones.
    pub fn report(&self, entries: impl Iterator<Item = LogId>) -> ReplicaReport {
        let (mut last, mut term_starts) = (self.applied, Vec::<LogId>::new());
        for entry in entries {
            if term_starts.last().is_none_or(|s| s.term != entry.term) {
                term_starts.push(entry);
            }
            last = Some(entry);
        }
        let term = self.vote.map_or(0, |vote| vote.term);
        ReplicaReport {
            term: term.max(last.map_or(0, |last| last.term)),
            committed: self.applied.as_ref().map(log_id_to_proto),
            term_starts: term_starts.iter().map(log_id_to_proto).collect(),
            last: last.as_ref().map(log_id_to_proto),
            membership: Some(stored_membership_to_proto(self.membership)),
            // An empty replica, or one below its floor, may have replaced a voter that had more.
            is_intact: !self.is_rebuilding && last.is_some() && last >= self.floor,
        }
    }
}

pub(crate) fn committed_of(report: &ReplicaReport) -> Option<LogId> {
    report.committed.as_ref().map(log_id_from_proto)
}

pub(crate) fn last_of(report: &ReplicaReport) -> Option<LogId> {
    report.last.as_ref().map(log_id_from_proto)
}

pub(crate) fn membership_of(report: &ReplicaReport) -> GroupMembership {
    stored_membership_from_proto(report.membership.as_ref())
}

/// Whether the log has `entry`, which is committed.
fn contains(report: &ReplicaReport, entry: LogId) -> bool {
    let mut starts = report.term_starts.iter();
    let term = starts.rfind(|start| start.index <= entry.index);
    entry.index < end_of(committed_of(report))
        || entry.index < end_of(last_of(report)) && term.is_some_and(|s| s.term == entry.term)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A replica whose entries have these `terms`, and which has applied `applied` of them.
    pub fn report(terms: &[u64], applied: usize, voters: &[&[i32]]) -> ReplicaReport {
        let ids = Vec::from_iter((0..).zip(terms).map(|(index, term)| log_id(*term, index)));
        let set = |voters: &&[i32]| voters.iter().copied().map(BrokerId).collect();
        let configs: Vec<BTreeSet<BrokerId>> = voters.iter().map(set).collect();
        let nodes = configs.iter().flatten().copied().collect();
        let membership = GroupMembership {
            log_id: Some(log_id(0, 0)),
            members: Membership { configs, nodes }.into(),
        };
        let state = StoredState {
            vote: None,
            floor: None,
            applied: ids[..applied].last().copied(),
            membership: &membership,
            is_rebuilding: false,
        };
        state.report(ids[applied..].iter().copied())
    }

    fn choose(reports: impl IntoIterator<Item = (i32, ReplicaReport)>) -> Choice {
        Choice::of(&reports.into_iter().map(|(b, r)| (BrokerId(b), r)).collect())
    }

    const FIVE: &[&[i32]] = &[&[1, 2, 3, 4, 5]];

    #[test]
    fn a_greater_log_that_lacks_an_applied_entry_is_not_chosen() {
        for (applied, best) in [(1, 5), (2, 1)] {
            let reports = [
                (1, report(&[1, 2], applied, FIVE)),
                (5, report(&[1, 3], 1, FIVE)),
            ];
            assert_eq!(choose(reports).best, Some((BrokerId(best), 2)));
        }
    }

    #[test]
    fn nothing_is_lost_only_if_the_intact_survivors_meet_every_majority() {
        let outcome = |voters: &[&[i32]], survivors: &[i32]| {
            let choice = choose(survivors.iter().map(|b| (*b, report(&[1], 1, voters))));
            (choice.has_majority, choice.is_lossless)
        };
        assert_eq!(outcome(&[&[1, 2, 3]], &[1, 2]), (true, true));
        assert_eq!(outcome(&[&[1, 2]], &[1]), (false, true));
        assert_eq!(outcome(&[&[1, 2, 3]], &[1]), (false, false));
        assert_eq!(
            outcome(&[&[1, 2, 3], &[1, 2, 4, 5]], &[1, 2]),
            (false, true)
        );
        assert_eq!(outcome(&[&[1, 2, 3], &[3, 4, 5]], &[1, 2]), (false, false));
        assert_eq!(outcome(&[&[2, 3]], &[1]), (false, false));
    }

    #[test]
    fn empty_replicas_are_no_survivors() {
        let choice = choose([(1, report(&[], 0, &[])), (2, ReplicaReport::default())]);
        assert!(choice.best.is_none() && !choice.has_majority && !choice.is_lossless);
    }

    #[test]
    fn a_term_that_leaves_too_few_leader_epochs_is_refused() {
        assert_eq!(forced_term(7), Some(1_000_007));
        assert_eq!(forced_term(i32::MAX as u64 - TERM_GAP), None);
        assert_eq!(forced_term(u64::MAX), None);
    }
}
