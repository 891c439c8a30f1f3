//! What a replica without state concludes from the state of the others.

use super::guard::Phase;
use crate::ids::BrokerId;
use crate::raft::RaftView;
use crate::raft::configuration::GroupMembership;
use crate::raft::types::*;
use std::collections::{BTreeMap, BTreeSet};
use tidelog_proto_peer::peer as wire;

/// One replica's response to `RebuildState`.
#[derive(Debug, Clone, Default, Hash)]
pub struct ReplicaState {
    /// The highest term that the replica has voted in or seen.
    pub term: u64,
    /// The last entry of its log.
    pub last: Option<LogId>,
    /// The replica has never been part of a bootstrapped group.
    pub is_empty: bool,
    /// It is not a voter.
    pub is_learner: bool,
    /// It is being rebuilt itself.
    pub is_lost: bool,
    /// It leads in `term`, and has committed an entry of that term.
    pub is_established_leader: bool,
    /// The latest membership that it knows to be committed.
    pub committed: GroupMembership,
    /// The membership after that one in its log.
    pub pending: Option<GroupMembership>,
}

impl ReplicaState {
    /// The state of the replica on broker `me`, whose last applied entry is of `applied_term`.
    pub fn of(raft: &dyn RaftView, me: BrokerId, phase: Phase, applied_term: u64) -> ReplicaState {
        let (committed, pending) = raft.committed_and_pending_members();
        let is_bootstrapped = !raft.members().configs.is_empty();
        ReplicaState {
            term: raft.term(),
            last: raft.last(),
            is_empty: raft.leader().is_none() && raft.end() == 0 && !is_bootstrapped,
            is_learner: match is_bootstrapped {
                true => !raft.members().is_voter(me),
                false => phase.is_joining(),
            },
            is_lost: phase.is_lost(),
            is_established_leader: raft.is_leader() && applied_term == raft.term(),
            committed: committed.clone(),
            pending: pending.cloned(),
        }
    }

    /// The response of a broker that has no state of the partition. It may have had a replica, so it
    /// counts as one that is lost.
    pub fn absent() -> ReplicaState {
        ReplicaState {
            is_empty: true,
            is_lost: true,
            ..ReplicaState::default()
        }
    }

    /// The newest membership in its log.
    pub fn newest(&self) -> &GroupMembership {
        self.pending.as_ref().unwrap_or(&self.committed)
    }

    pub fn to_wire(&self) -> wire::RebuildStateReply {
        wire::RebuildStateReply {
            term: self.term,
            empty: self.is_empty,
            log_end: Some(wire::LogEnd {
                last: self.last.as_ref().map(log_id_to_proto),
            }),
            joining: self.is_learner,
            committed: Some(stored_membership_to_proto(&self.committed)),
            pending: self.pending.as_ref().map(stored_membership_to_proto),
            lost: self.is_lost,
            established_leader: self.is_established_leader,
        }
    }

    pub fn from_wire(reply: &wire::RebuildStateReply) -> ReplicaState {
        let membership = |stored| stored_membership_from_proto(Some(stored));
        let last = |end: &wire::LogEnd| end.last.as_ref().map(log_id_from_proto);
        ReplicaState {
            term: reply.term,
            last: reply.log_end.as_ref().and_then(last),
            is_empty: reply.empty,
            is_learner: reply.joining,
            is_lost: reply.lost,
            is_established_leader: reply.established_leader,
            committed: stored_membership_from_proto(reply.committed.as_ref()),
            pending: reply.pending.as_ref().map(membership),
        }
    }
}

/// Upper bounds on what a lost replica may have promised.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Bounds {
    /// It has voted in no later term.
    pub term: u64,
    /// A log that ends here or later has every entry that it helped to commit.
    pub longest: Option<LogId>,
}

impl Bounds {
    /// Whether a candidate for `term` whose log ends with `last` may have the replica's vote.
    pub fn allow(self, term: u64, last: Option<LogId>) -> bool {
        term > self.term && self.allow_log(last)
    }

    /// Whether a log that ends with `last` has every entry that the replica helped to commit.
    pub fn allow_log(self, last: Option<LogId>) -> bool {
        last >= self.longest
    }

    /// Whether the replica, in `term` and with a log that ends with `last`, must move to the term of
    /// the bounds. It may be the only one that can be elected, and may campaign only for a later term.
    pub fn require_term(self, term: u64, last: Option<LogId>) -> bool {
        term < self.term && last.is_some() && self.allow_log(last)
    }

    /// The floor of a new replica that replaces a voter. No marker file restarts its rebuild after a
    /// crash, so the floor must cover all that its predecessor helped to commit.
    pub fn raise(self, floor: LogId) -> LogId {
        self.longest.map_or(floor, |longest| longest.max(floor))
    }

    /// Every completed survey gives valid bounds. An earlier one may have counted a term or an entry
    /// that was not durable and is lost, which no candidate or leader could ever reach.
    pub fn lowest(self, other: Bounds) -> Bounds {
        Bounds {
            term: self.term.min(other.term),
            longest: self.longest.min(other.longest),
        }
    }
}

/// The result of a survey.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Conclusion {
    /// No replica has seen a term: nothing was committed or promised.
    NotBootstrapped,
    Bounded(Bounds),
    /// All have responded, and too few of them have intact state.
    TooFewIntact,
}

/// The source of the replica list that a survey starts with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ReplicaSource {
    /// For the metadata group: `seed.brokers` and the known peers, or the voters at the admission of a new data
    /// directory. Any of them may have left the cluster, so the responses replace the list. They lead
    /// to the current members: every change is on a majority of the voters before it, and one that
    /// has lost its replica says so.
    Seeds,
    /// The metadata, for a partition. All must respond, because removed replicas have no record of
    /// their successors.
    Replicas,
}

/// Collects the state of every other member.
///
/// Members are also learned from the responses, because the list that a lost replica starts with may
/// be outdated. Without a leader, learners must respond too: one of them may have been promoted by an
/// entry that no other replica has, and be the candidate that this replica voted for.
///
/// Each member responds twice. Its first response ensures that it no longer counts this replica's old
/// acknowledgements. Until every member has done so, an entry can be committed with their help on
/// replicas that have already responded.
#[derive(Debug, Clone, Hash)]
pub struct Survey {
    me: BrokerId,
    known: ReplicaSource,
    /// The members according to the last complete round.
    members: BTreeSet<BrokerId>,
    /// The replicas that responded before this round.
    fenced: BTreeSet<BrokerId>,
    responses: BTreeMap<BrokerId, ReplicaState>,
}

impl Survey {
    pub fn new(me: BrokerId, known: ReplicaSource) -> Survey {
        Survey {
            me,
            known,
            members: BTreeSet::new(),
            fenced: BTreeSet::new(),
            responses: BTreeMap::new(),
        }
    }

    pub fn record(&mut self, replica: BrokerId, state: ReplicaState) {
        self.responses.insert(replica, state);
    }

    pub fn has_responded(&self, replica: BrokerId) -> bool {
        self.responses.contains_key(&replica)
    }

    /// The latest committed membership that was reported, and the pending ones after it.
    fn memberships(&self) -> Vec<&GroupMembership> {
        let states = || self.responses.values();
        let committed = states().map(|state| &state.committed);
        let latest = committed.max_by_key(|membership| membership.log_id);
        let since = end_of(latest.and_then(|latest| latest.log_id));
        let pending = states().filter_map(|state| state.pending.as_ref());
        let later = pending.filter(|membership| end_of(membership.log_id) > since);
        let all = latest.into_iter().chain(later);
        all.filter(|membership| membership.log_id.is_some())
            .collect()
    }

    /// Whether the leader of the latest term has responded, and has committed an entry of its own.
    /// A learner cannot be elected by a promotion that this leader lacks: a majority has that
    /// entry, and rejects the learner's older log.
    fn has_established_leader(&self) -> bool {
        let states = || self.responses.values();
        let latest = states().map(|state| state.term).max();
        states().any(|state| state.is_established_leader && Some(state.term) == latest)
    }

    /// The members of the newest membership, if it has exactly two voters.
    ///
    /// The replicas that it removes need not respond. Every election and commit since the joint
    /// membership before it has needed the other voter, which therefore has every entry and prevents
    /// a second leader in any term. Waiting for them could take forever: their brokers may have left,
    /// and the other voter cannot learn of that commit without this replica's vote. Learners still
    /// count, because a promoted one could commit with this replica's old acknowledgements.
    fn members_with_two_voters(&self) -> Option<&BTreeSet<BrokerId>> {
        let newest = self.memberships().into_iter().max_by_key(|m| m.log_id)?;
        match &newest.members.configs[..] {
            [voters] if voters.len() == 2 => Some(&newest.members.nodes),
            _ => None,
        }
    }

    /// The replicas that must respond. `known` are those listed in the metadata or the settings.
    pub fn required(&self, known: &[BrokerId]) -> BTreeSet<BrokerId> {
        let memberships = self.memberships();
        let needs_learners = !self.has_established_leader();
        let nodes = memberships.iter().flat_map(|m| &m.members.nodes);
        let is_voter = |id: &BrokerId| memberships.iter().any(|m| m.members.is_voter(*id));
        let nodes = nodes.filter(|id| needs_learners || is_voter(id));
        let mut required: BTreeSet<BrokerId> = nodes.copied().collect();
        if let Some(members) = self.members_with_two_voters() {
            required.retain(|id| members.contains(id));
        }
        if required.is_empty() {
            required.extend(known.iter().chain(&self.members));
        } else if self.known == ReplicaSource::Replicas {
            required.extend(known);
        }
        required.remove(&self.me);
        required
    }

    /// Whether the replicas that have responded in this round with intact state are a majority, so
    /// that they can remove a member that is lost for good.
    pub fn has_intact_majority(&self, known: &[BrokerId]) -> bool {
        let is_intact = |id| self.responses.get(&id).is_some_and(|state| !state.is_lost);
        match self.memberships().into_iter().max_by_key(|m| m.log_id) {
            Some(newest) => newest.members.majority(is_intact),
            None => known.iter().filter(|id| is_intact(**id)).count() * 2 > known.len(),
        }
    }

    /// Completes the round if all required replicas have responded. Returns `None` while more
    /// responses are needed.
    pub fn conclude(&mut self, known: &[BrokerId]) -> Option<Conclusion> {
        let required = self.required(known);
        if !required.iter().all(|id| self.has_responded(*id)) {
            return None;
        }
        let is_fenced = required.is_subset(&self.fenced);
        let conclusion = is_fenced.then(|| self.conclusion(&required));
        self.fenced.extend(self.responses.keys());
        self.responses.clear();
        self.members = required;
        conclusion
    }

    /// Only the `required` replicas set the bounds. A former member may have seen a term that no
    /// leader will ever hear of.
    fn conclusion(&self, required: &BTreeSet<BrokerId>) -> Conclusion {
        let states = || required.iter().filter_map(|id| self.responses.get(id));
        let voters = || states().filter(|state| !state.is_learner && !state.is_lost);
        if voters().next().is_none() || !self.every_majority_is_intact() {
            return Conclusion::TooFewIntact;
        }
        // A former member also proves that the group exists.
        if self.responses.values().all(|s| s.term == 0 && s.is_empty) {
            return Conclusion::NotBootstrapped;
        }
        Conclusion::Bounded(Bounds {
            term: states().map(|state| state.term).max().unwrap_or(0),
            longest: voters().filter_map(|state| state.last).max(),
        })
    }

    /// Whether every majority includes a replica with intact state, in case other replicas are lost
    /// too.
    fn every_majority_is_intact(&self) -> bool {
        if self.responses.values().all(|state| !state.is_lost) {
            return true;
        }
        let is_lost = |id| id == self.me || self.responses.get(&id).is_some_and(|s| s.is_lost);
        let memberships = self.memberships();
        !memberships.is_empty() && memberships.iter().all(|m| !m.members.majority(is_lost))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::configuration::Membership;

    fn ids(ids: &[i32]) -> Vec<BrokerId> {
        ids.iter().copied().map(BrokerId).collect()
    }

    /// A voter in `term` with a log up to `index`, whose membership is in entry `config_index`.
    fn state(term: u64, index: u64, config_index: u64, voters: &[i32]) -> ReplicaState {
        let members = Membership::of_voters(ids(voters).into_iter().collect());
        let state = ReplicaState {
            term,
            last: Some(log_id(1, index)),
            committed: GroupMembership {
                log_id: Some(log_id(1, config_index)),
                members: members.into(),
            },
            ..ReplicaState::default()
        };
        ReplicaState::from_wire(&state.to_wire())
    }

    /// Surveys, as broker 1 with the seeds 1, 2 and 3, the replicas that are `up`.
    fn survey(up: &[(i32, ReplicaState)]) -> Option<Conclusion> {
        let (mut survey, seeds) = (
            Survey::new(BrokerId(1), ReplicaSource::Seeds),
            ids(&[1, 2, 3]),
        );
        (0..10).find_map(|_| {
            let required = survey.required(&seeds);
            for (id, state) in up
                .iter()
                .filter(|(id, _)| required.contains(&BrokerId(*id)))
            {
                survey.record(BrokerId(*id), state.clone());
            }
            survey.conclude(&seeds)
        })
    }

    fn bounded(term: u64, index: u64) -> Option<Conclusion> {
        let longest = Some(log_id(1, index));
        Some(Conclusion::Bounded(Bounds { term, longest }))
    }

    #[test]
    fn voters_that_joined_later_must_respond_too() {
        let member = |id, index| (id, state(2, index, 9, &[1, 2, 3, 4, 5]));
        let mut up = vec![member(2, 10), member(3, 10), member(4, 12)];
        assert_eq!(survey(&up), None);
        up.push(member(5, 11));
        assert_eq!(survey(&up), bounded(2, 12));
    }

    #[test]
    fn a_dead_voter_can_be_removed_only_by_an_intact_majority() {
        for (voters, can_remove) in [(&[1, 2, 3][..], false), (&[1, 2, 3, 4, 5], true)] {
            let mut survey = Survey::new(BrokerId(1), ReplicaSource::Seeds);
            for id in ids(&voters[1..voters.len() - 1]) {
                survey.record(id, state(2, 10, 9, voters));
            }
            assert_eq!(survey.has_intact_majority(&ids(voters)), can_remove);
        }
    }

    #[test]
    fn a_dead_learner_delays_a_rebuild_only_while_there_is_no_leader() {
        let mut voter = state(2, 10, 9, &[1, 2, 3]);
        std::sync::Arc::make_mut(&mut voter.committed.members)
            .nodes
            .insert(BrokerId(4));
        let leader = |term| ReplicaState {
            term,
            is_established_leader: true,
            ..voter.clone()
        };
        assert_eq!(survey(&[(2, voter.clone()), (3, voter.clone())]), None);
        assert_eq!(survey(&[(2, leader(1)), (3, voter.clone())]), None);
        assert_eq!(
            survey(&[(2, leader(2)), (3, voter.clone())]),
            bounded(2, 10)
        );
    }

    #[test]
    fn a_seed_that_has_left_the_group_need_not_respond() {
        let up = [2, 4].map(|id| (id, state(3, 20, 9, &[1, 2, 4])));
        assert_eq!(survey(&up), bounded(3, 20));
    }

    #[test]
    fn the_term_of_a_seed_that_has_left_the_group_does_not_count() {
        let member = |id| (id, state(3, 20, 9, &[1, 2, 4]));
        let up = [member(2), (3, state(4, 8, 0, &[1, 2, 3])), member(4)];
        assert_eq!(survey(&up), bounded(3, 20));
    }

    #[test]
    fn a_former_member_proves_that_the_group_was_bootstrapped() {
        let empty = ReplicaState {
            is_empty: true,
            ..ReplicaState::default()
        };
        let conclusion = survey(&[(2, empty), (3, state(2, 10, 9, &[1, 2]))]);
        assert!(matches!(conclusion, Some(Conclusion::Bounded(_))));
    }

    #[test]
    fn a_removed_replica_need_not_respond_only_if_two_voters_remain() {
        let required = |source, remaining: &[i32], known: &[i32]| {
            let mut survey = Survey::new(BrokerId(1), source);
            let pending = Some(state(2, 10, 10, remaining).committed);
            let state = state(2, 10, 9, &[1, 2, 3, 4]);
            survey.record(BrokerId(2), ReplicaState { pending, ..state });
            Vec::from_iter(survey.required(&ids(known)))
        };
        let (partition, metadata) = (ReplicaSource::Replicas, ReplicaSource::Seeds);
        assert_eq!(required(partition, &[1, 2], &[1, 2]), ids(&[2]));
        assert_eq!(required(partition, &[1, 2], &[1, 2, 3]), ids(&[2, 3]));
        assert_eq!(required(metadata, &[1, 2], &[1, 2, 3]), ids(&[2]));
        assert_eq!(required(partition, &[1, 2, 3], &[1, 2, 3]), ids(&[2, 3, 4]));
    }

    #[test]
    fn with_two_voters_learners_must_respond() {
        let mut reported = state(2, 10, 9, &[1, 2, 4]);
        reported.pending = Some(state(2, 10, 10, &[1, 2]).committed);
        let pending = reported.pending.as_mut().expect("reported");
        std::sync::Arc::make_mut(&mut pending.members)
            .nodes
            .insert(BrokerId(3));
        let mut survey = Survey::new(BrokerId(1), ReplicaSource::Seeds);
        let required = |survey: &Survey| Vec::from_iter(survey.required(&ids(&[1, 2])));
        survey.record(BrokerId(3), reported);
        assert_eq!(required(&survey), ids(&[2, 3]));
    }

    #[test]
    fn only_responses_after_every_members_first_response_count() {
        let (mut survey, seeds) = (
            Survey::new(BrokerId(1), ReplicaSource::Seeds),
            ids(&[1, 2, 3]),
        );
        for (index, expected) in [(10, None), (11, bounded(1, 11))] {
            for id in ids(&[2, 3]) {
                survey.record(id, state(1, index, 0, &[1, 2, 3]));
            }
            assert_eq!(survey.conclude(&seeds), expected);
        }
    }

    #[test]
    fn a_minority_of_lost_replicas_is_rebuilt_and_a_majority_is_not() {
        let lost = ReplicaState::from_wire(&ReplicaState::absent().to_wire());
        let of_five = |id| (id, state(2, 10, 9, &[1, 2, 3, 4, 5]));
        let up = [of_five(2), of_five(3), of_five(4), (5, lost.clone())];
        assert_eq!(survey(&up), bounded(2, 10));
        let up = [(2, state(2, 10, 0, &[1, 2, 3])), (3, lost)];
        assert_eq!(survey(&up), Some(Conclusion::TooFewIntact));
    }

    #[test]
    fn learners_alone_prove_nothing() {
        let learner = ReplicaState {
            is_learner: true,
            ..state(2, 10, 0, &[1, 2, 3])
        };
        let learners = [(2, learner.clone()), (3, learner)];
        assert_eq!(survey(&learners), Some(Conclusion::TooFewIntact));
    }
}
