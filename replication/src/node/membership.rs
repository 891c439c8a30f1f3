//! Moves a group's replicas to other brokers in safe steps.
//!
//! A new replica starts as a learner: it copies the log but counts in no majority. Once all new
//! replicas have caught up, joint consensus makes them voters and removes the old ones (Ongaro's
//! Raft dissertation, chapter 4), so a partition never has fewer in-sync replicas than before. The
//! leader drives the steps. A new leader resumes where the previous one stopped, because the log
//! records the progress.

use crate::boxed;
use crate::group::RaftGroup;
use crate::group::engine::Input;
use crate::group::proposals::Proposer;
use crate::ids::BrokerId;
use crate::leadership::balance;
use crate::node::Node;
use crate::raft::configuration::Change;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tidelog_storage::ids::GroupId;

/// Timeout for committing one step. A step that times out is resumed later.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);

/// The members of a group, according to the newest configuration in this replica's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Members {
    /// One set of voters, or two while the configuration is joint.
    pub configs: Vec<BTreeSet<BrokerId>>,
    pub learners: BTreeSet<BrokerId>,
    /// Whether this configuration is committed.
    pub committed: bool,
}

impl Members {
    pub fn is_voter(&self, broker: BrokerId) -> bool {
        self.configs.iter().any(|config| config.contains(&broker))
    }

    fn contains(&self, broker: BrokerId) -> bool {
        self.is_voter(broker) || self.learners.contains(&broker)
    }
}

/// The next step of a membership change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    AddLearners(BTreeSet<BrokerId>),
    /// Enter or leave joint consensus.
    ChangeVoters(BTreeSet<BrokerId>),
    /// The leader is being removed and must transfer leadership first.
    TransferLeader(BrokerId),
    RemoveLearners(BTreeSet<BrokerId>),
    /// New replicas have not caught up, or the previous step is not committed.
    Wait,
    Done,
}

/// The target configuration of a group: voters in preference order, and learners.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TargetMembers {
    pub voters: Vec<BrokerId>,
    pub learners: BTreeSet<BrokerId>,
}

/// How far a replica can be relied on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReplicaStatus {
    /// Its broker is unreachable or shutting down, or its disk keeps it from taking the newest
    /// configuration entry.
    Unavailable,
    /// The replica lacks the newest configuration entry. It does not know whether it is a voter,
    /// and will not vote if it was not one before.
    MissingConfig,
    Lagging,
    CaughtUp,
}

/// Chooses the next step on the leader `me`.
///
/// Waits if the next voters have no majority without an unavailable replica, since that would stall
/// the partition. Also waits for a replica that does not yet know that it is a voter, since the
/// failure of another voter could then stall it too. The removal of an unavailable voter does not
/// wait for that: a replica that is being rebuilt accepts no entry until that voter is gone.
pub fn next_step(
    desired: &TargetMembers,
    members: &Members,
    me: BrokerId,
    status: impl Fn(BrokerId) -> ReplicaStatus,
) -> Step {
    let is_ready = |broker: BrokerId| status(broker) == ReplicaStatus::CaughtUp;
    let change_voters = |next: BTreeSet<BrokerId>| {
        let count = |of: ReplicaStatus| next.iter().filter(|b| status(**b) == of).count();
        let missing_config = count(ReplicaStatus::MissingConfig);
        let mut outgoing = members
            .configs
            .iter()
            .flatten()
            .filter(|b| !next.contains(b));
        let removes_dead_voter = outgoing.any(|b| status(*b) == ReplicaStatus::Unavailable);
        let unusable = missing_config + count(ReplicaStatus::Unavailable);
        if missing_config > 0 && !removes_dead_voter || unusable * 2 >= next.len() {
            Step::Wait
        } else {
            Step::ChangeVoters(next)
        }
    };
    let [voters] = &members.configs[..] else {
        // Finish a joint configuration, whichever leader started it.
        let Some(newer) = members.configs.last() else {
            return Step::Wait;
        };
        if newer.contains(&me) {
            return change_voters(newer.clone());
        }
        // The previous leader may have died in the joint phase, and an outgoing voter been elected.
        let transferee = newer.iter().copied().find(|b| is_ready(*b));
        return transferee.map_or(Step::Wait, Step::TransferLeader);
    };
    let target: BTreeSet<BrokerId> = desired.voters.iter().copied().collect();
    if target.is_empty() {
        return Step::Wait;
    }
    let all: BTreeSet<BrokerId> = target.union(&desired.learners).copied().collect();
    let unknown: BTreeSet<BrokerId> = all
        .iter()
        .copied()
        .filter(|b| !members.contains(*b))
        .collect();
    if !unknown.is_empty() {
        return Step::AddLearners(unknown);
    }
    if !target.is_subset(voters) {
        if target.iter().any(|b| !voters.contains(b) && !is_ready(*b)) {
            return Step::Wait;
        }
        // An outgoing leader remains a voter until it has transferred leadership.
        let mut next = target;
        if voters.contains(&me) {
            next.insert(me);
        }
        return change_voters(next);
    }
    if target != *voters {
        if target.contains(&me) {
            return change_voters(target);
        }
        let transferee = desired.voters.iter().copied().find(|b| is_ready(*b));
        return transferee.map_or(Step::Wait, Step::TransferLeader);
    }
    let extra: BTreeSet<BrokerId> = members.learners.difference(&all).copied().collect();
    if !extra.is_empty() {
        return Step::RemoveLearners(extra);
    }
    if members.committed {
        Step::Done
    } else {
        Step::Wait
    }
}

impl RaftGroup {
    /// The members according to this replica's log.
    pub fn members(&self) -> Members {
        self.inspect(|raft| Members {
            configs: raft.members().configs.clone(),
            learners: raft.members().learners().collect(),
            committed: raft.members_are_committed(),
        })
    }

    /// Index of the newest configuration entry in this replica's log.
    fn membership_index(&self) -> Option<u64> {
        self.inspect(|raft| raft.membership().log_id.map(|id| id.index))
    }

    /// Whether `broker` is a voter according to this replica's log.
    pub fn is_voter(&self, broker: BrokerId) -> bool {
        self.inspect(|raft| raft.members().is_voter(broker))
    }

    #[cfg(debug_assertions)]
    pub(crate) async fn begin_change(self: &Arc<Self>, voters: &[BrokerId]) {
        self.execute_step(&Step::ChangeVoters(voters.iter().copied().collect()))
            .await;
    }

    async fn execute_step(self: &Arc<Self>, step: &Step) {
        let change = match step {
            Step::AddLearners(new) => Change::AddLearners(new.clone()),
            Step::ChangeVoters(voters) => Change::Voters(voters.clone()),
            Step::RemoveLearners(removed) => Change::RemoveLearners(removed.clone()),
            Step::TransferLeader(_) | Step::Wait | Step::Done => return,
        };
        let changed = async {
            let mut changed = self.change(change.clone()).await;
            // The joint configuration is committed; switch to the new voters alone.
            if changed && self.inspect(|raft| raft.members().configs.len() > 1) {
                changed = self.change(change).await;
            }
            changed
        };
        match tokio::time::timeout(STEP_TIMEOUT, changed).await {
            Ok(true) => tracing::info!(group = self.id.0, "membership changed: {step:?}"),
            Ok(false) => tracing::debug!(
                group = self.id.0,
                "membership change {step:?} is not possible yet"
            ),
            Err(_) => tracing::debug!(
                group = self.id.0,
                "membership change {step:?} was not committed in time"
            ),
        }
    }

    /// Proposes the next configuration. Returns true once it is committed.
    async fn change(self: &Arc<Self>, change: Change) -> bool {
        let (proposer, written) = Proposer::new(None);
        self.submit(Input::ChangeMembers(change, proposer));
        matches!(written.await, Ok(Ok(_)))
    }
}

impl Node {
    /// Takes the next step in moving a group led by this broker to `desired`. Returns true once the
    /// move is complete. Call it repeatedly, here or on the next leader, until then.
    #[boxed]
    pub async fn move_replicas(&self, group: GroupId, desired: &TargetMembers) -> bool {
        let shared = self.shared();
        let Some(group) = shared.group(group) else {
            return false;
        };
        let me = self.broker();
        let (_, epoch) = group.leader();
        // A transfer of an earlier epoch is over, although `balance` may not have removed it yet.
        let transfer = shared.transfers.lock().get(&group.id).copied();
        if !group.is_ready_leader() || transfer.is_some_and(|(of, _)| of == epoch) {
            return false;
        }
        // Catch-up rounds (dissertation, 4.2.1): a replica that has reached the log end of the
        // previous check needs less than one round for the rest.
        let round = group.begin_round();
        let membership_index = group.membership_index();
        let status = |broker: BrokerId| {
            let has = |index: Option<u64>| {
                index.is_some_and(|i| balance::has_replicated(&group, broker, i))
            };
            if broker == me {
                ReplicaStatus::CaughtUp
            } else if !shared.transport.is_available(broker) {
                ReplicaStatus::Unavailable
            } else if !has(membership_index) {
                match shared.disks.of(broker).faults.any() {
                    true => ReplicaStatus::Unavailable,
                    false => ReplicaStatus::MissingConfig,
                }
            } else if !has(round) {
                ReplicaStatus::Lagging
            } else {
                ReplicaStatus::CaughtUp
            }
        };
        match next_step(desired, &group.members(), me, status) {
            Step::Done => return true,
            Step::Wait => {}
            Step::TransferLeader(transferee) => {
                balance::start_transfer(shared, &group, epoch, transferee)
            }
            step => group.execute_step(&step).await,
        }
        false
    }

    /// The members of a group, if this broker has a replica of it.
    pub fn members(&self, group: GroupId) -> Option<Members> {
        self.shared().group(group).map(|group| group.members())
    }

    /// Whether a group's voters are exactly `brokers` and it has no learners. True if this broker
    /// has no replica of it.
    pub fn consists_of(&self, group: GroupId, brokers: &[BrokerId]) -> bool {
        let Some(group) = self.shared().group(group) else {
            return true;
        };
        group.inspect(|raft| {
            let members = raft.members();
            let [voters] = &members.configs[..] else {
                return false;
            };
            voters.len() == brokers.len()
                && brokers.iter().all(|b| voters.contains(b))
                && members.learners().next().is_none()
        })
    }

    /// The replicas of a group in preference order, as last set from the metadata.
    pub fn replicas(&self, group: GroupId) -> Vec<BrokerId> {
        let group = self.shared().group(group);
        group.map_or_else(Vec::new, |group| group.replicas().to_vec())
    }

    /// Passes the current replica list from the metadata to the local replica.
    pub fn set_replicas(&self, group: GroupId, replicas: &[BrokerId]) {
        if let Some(group) = self.shared().group(group) {
            group.set_replicas(replicas);
        }
    }

    /// On the leader, the number of log entries that each member has not yet acknowledged.
    pub fn lag(&self, group: GroupId) -> Option<BTreeMap<BrokerId, u64>> {
        let group = self.shared().group(group)?;
        let last = group.last_index();
        let matched = group.matched()?;
        Some(
            matched
                .into_iter()
                .map(|(broker, index)| (broker, last.saturating_sub(index)))
                .collect(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn set(ids: &[i32]) -> BTreeSet<BrokerId> {
        ids.iter().copied().map(BrokerId).collect()
    }

    fn target_members(voters: &[i32], learners: &[i32]) -> TargetMembers {
        TargetMembers {
            voters: voters.iter().copied().map(BrokerId).collect(),
            learners: set(learners),
        }
    }

    fn members(voters: &[i32], learners: &[i32]) -> Members {
        Members {
            configs: vec![set(voters)],
            learners: set(learners),
            committed: true,
        }
    }

    fn of(ready: bool) -> impl Fn(BrokerId) -> ReplicaStatus {
        move |_| {
            if ready {
                ReplicaStatus::CaughtUp
            } else {
                ReplicaStatus::Lagging
            }
        }
    }

    /// Found by the broker simulation, seed 2115.
    #[test]
    fn voters_change_only_when_the_new_set_has_the_config_and_a_majority() {
        let me = BrokerId(2);
        let all_except = |other: i32, status: ReplicaStatus| {
            move |broker: BrokerId| {
                if broker == BrokerId(other) {
                    status
                } else {
                    ReplicaStatus::CaughtUp
                }
            }
        };
        let to = |voters: &[i32]| Step::ChangeVoters(set(voters));
        let two = target_members(&[2, 3], &[]);
        let three = members(&[2, 3, 4], &[]);
        let unavailable = all_except(3, ReplicaStatus::Unavailable);
        assert_eq!(next_step(&two, &three, me, unavailable), Step::Wait);
        let missing_config = all_except(3, ReplicaStatus::MissingConfig);
        assert_eq!(next_step(&two, &three, me, missing_config), Step::Wait);
        let behind = all_except(3, ReplicaStatus::Lagging);
        assert_eq!(next_step(&two, &three, me, behind), to(&[2, 3]));
        // One unavailable voter out of three does not block the change.
        let four = members(&[1, 2, 3, 4], &[]);
        let three = target_members(&[2, 3, 4], &[]);
        assert_eq!(next_step(&three, &four, me, unavailable), to(&[2, 3, 4]));
        // Leaving joint consensus also waits for a live new voter.
        let joint = Members {
            configs: vec![set(&[1, 2, 4]), set(&[2, 3, 4])],
            learners: set(&[]),
            committed: true,
        };
        assert_eq!(next_step(&three, &joint, me, missing_config), Step::Wait);
        assert_eq!(next_step(&three, &joint, me, unavailable), to(&[2, 3, 4]));
    }

    #[test]
    fn a_dead_voter_is_removed_although_another_is_being_rebuilt() {
        let status = |broker: BrokerId| match broker.0 {
            4 => ReplicaStatus::MissingConfig,
            5 => ReplicaStatus::Unavailable,
            _ => ReplicaStatus::CaughtUp,
        };
        let step = |to: &[i32]| {
            let from = members(&[1, 2, 3, 4, 5], &[6]);
            next_step(&target_members(to, &[]), &from, BrokerId(1), status)
        };
        for to in [&[1, 2, 3, 4][..], &[1, 2, 3, 4, 6]] {
            assert_eq!(step(to), Step::ChangeVoters(set(to)));
        }
        assert_eq!(
            (step(&[1, 4]), step(&[1, 2, 4, 5])),
            (Step::Wait, Step::Wait)
        );
    }

    #[test]
    fn a_replica_joins_as_a_learner_and_the_leader_is_removed_last() {
        let to = target_members(&[4, 2, 3], &[]);
        let me = BrokerId(1);
        let step = |members: &Members, ready: bool| next_step(&to, members, me, of(ready));
        assert_eq!(
            step(&members(&[1, 2, 3], &[]), true),
            Step::AddLearners(set(&[4]))
        );
        assert_eq!(step(&members(&[1, 2, 3], &[4]), false), Step::Wait);
        assert_eq!(
            step(&members(&[1, 2, 3], &[4]), true),
            Step::ChangeVoters(set(&[1, 2, 3, 4]))
        );
        let joint = Members {
            configs: vec![set(&[1, 2, 3]), set(&[1, 2, 3, 4])],
            learners: set(&[]),
            committed: false,
        };
        assert_eq!(step(&joint, false), Step::ChangeVoters(set(&[1, 2, 3, 4])));
        // A leader that is not in the new configuration transfers leadership first.
        let halfway = Members {
            configs: vec![set(&[1, 2, 3, 4]), set(&[2, 3, 4])],
            ..joint
        };
        assert_eq!(step(&halfway, true), Step::TransferLeader(BrokerId(2)));
        assert_eq!(step(&halfway, false), Step::Wait);
        let all = members(&[1, 2, 3, 4], &[]);
        assert_eq!(step(&all, true), Step::TransferLeader(BrokerId(4)));
        let on_the_transferee = next_step(&to, &all, BrokerId(4), of(true));
        assert_eq!(on_the_transferee, Step::ChangeVoters(set(&[2, 3, 4])));
        assert_eq!(step(&members(&[2, 3, 4], &[]), true), Step::Done);
        // The move is cancelled before the learner becomes a voter.
        let back = next_step(
            &target_members(&[1, 2, 3], &[]),
            &members(&[1, 2, 3], &[4]),
            me,
            of(true),
        );
        assert_eq!(back, Step::RemoveLearners(set(&[4])));
        let mut uncommitted = members(&[2, 3, 4], &[]);
        uncommitted.committed = false;
        assert_eq!(step(&uncommitted, true), Step::Wait);
    }

    fn apply(members: &mut Members, step: &Step, leader: &mut BrokerId) {
        match step {
            Step::AddLearners(new) => members.learners.extend(new),
            Step::RemoveLearners(removed) => members.learners.retain(|b| !removed.contains(b)),
            Step::TransferLeader(transferee) => *leader = *transferee,
            Step::ChangeVoters(to) => {
                let last = members.configs.pop().unwrap_or_default();
                members.configs = if last == *to {
                    vec![last]
                } else {
                    vec![last, to.clone()]
                };
                members.learners.retain(|b| !to.contains(b));
            }
            Step::Wait | Step::Done => {}
        }
    }

    proptest! {
        /// Regardless of leader changes, the group reaches its target, and the leader is always a
        /// voter.
        #[test]
        fn every_reassignment_completes(
            from in proptest::collection::btree_set(1..7_i32, 1..5),
            to in proptest::collection::btree_set(1..7_i32, 1..5),
            learners in proptest::collection::btree_set(1..7_i32, 0..3),
            leaders in proptest::collection::vec(0..6_usize, 40),
        ) {
            let to: Vec<i32> = to.into_iter().collect();
            let from: Vec<i32> = from.into_iter().collect();
            let extra: Vec<i32> = learners.into_iter().filter(|l| !to.contains(l)).collect();
            let desired = target_members(&to, &extra);
            let mut members = members(&from, &[]);
            let mut leader = BrokerId(from[0]);
            let mut done = false;
            for (round, other) in leaders.iter().enumerate() {
                let step = next_step(&desired, &members, leader, of(true));
                if step == Step::Done { done = true; break; }
                apply(&mut members, &step, &mut leader);
                prop_assert!(members.is_voter(leader), "{step:?} removed leader {leader:?} from the voters");
                if round < 8 {
                    // The leader dies and another voter takes over.
                    let voters: Vec<BrokerId> = members.configs.iter().flatten().copied().collect();
                    leader = voters[other % voters.len()];
                }
            }
            prop_assert!(done);
            prop_assert_eq!(&members.configs, &vec![set(&to)]);
            prop_assert_eq!(&members.learners, &desired.learners);
        }
    }
}
