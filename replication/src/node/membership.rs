//! Moves a group's replicas to other brokers in safe steps.
//!
//! A new replica starts as a learner: it copies the log but counts in no majority. Once all new
//! replicas have caught up, joint consensus makes them voters and removes the old ones (Ongaro's
//! Raft dissertation, chapter 4), so a partition never has fewer in-sync replicas than before. The
//! leader drives the steps. A new leader resumes where the previous one stopped, because the log
//! records the progress.

use crate::boxed;
use crate::group::Group;
use crate::group::proposers::Proposer;
use crate::ids::BrokerId;
use crate::leadership::balance;
use crate::node::Node;
use crate::raft::members::Change;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tidelog_storage::ids::GroupId;

/// Timeout for committing one step. A step that times out is resumed later.
const STEP_LIMIT: Duration = Duration::from_secs(5);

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

    fn knows(&self, broker: BrokerId) -> bool {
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
    HandOver(BrokerId),
    RemoveLearners(BTreeSet<BrokerId>),
    /// New replicas have not caught up, or the previous step is not committed.
    Wait,
    Done,
}

/// The target configuration of a group: voters in preference order, and learners.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Wanted {
    pub voters: Vec<BrokerId>,
    pub learners: BTreeSet<BrokerId>,
}

/// How far a replica can be relied on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    /// Its broker is unreachable or shutting down.
    Away,
    /// The replica lacks the newest configuration entry. It does not know whether it is a voter,
    /// and will not vote if it was not one before.
    Uninformed,
    Informed,
    CaughtUp,
}

/// Chooses the next step on the leader `me`.
///
/// Waits if the next voters have no majority without an unavailable replica, since that would stall
/// the partition. Also waits for a replica that does not yet know that it is a voter, since the
/// failure of another voter could then stall it too.
pub fn next_step(
    wanted: &Wanted,
    members: &Members,
    me: BrokerId,
    standing: impl Fn(BrokerId) -> Standing,
) -> Step {
    let is_ready = |broker: BrokerId| standing(broker) == Standing::CaughtUp;
    let change_voters = |next: BTreeSet<BrokerId>| {
        let uninformed = next.iter().any(|b| standing(*b) == Standing::Uninformed);
        let away = next.iter().filter(|b| standing(**b) == Standing::Away);
        if uninformed || away.count() * 2 >= next.len() {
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
        let heir = newer.iter().copied().find(|b| is_ready(*b));
        return heir.map_or(Step::Wait, Step::HandOver);
    };
    let target: BTreeSet<BrokerId> = wanted.voters.iter().copied().collect();
    if target.is_empty() {
        return Step::Wait;
    }
    let all: BTreeSet<BrokerId> = target.union(&wanted.learners).copied().collect();
    let unknown: BTreeSet<BrokerId> = all.iter().copied().filter(|b| !members.knows(*b)).collect();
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
        let heir = wanted.voters.iter().copied().find(|b| is_ready(*b));
        return heir.map_or(Step::Wait, Step::HandOver);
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

impl Group {
    /// The members according to this replica's log.
    pub fn members(&self) -> Members {
        self.look(|raft| Members {
            configs: raft.members().configs.clone(),
            learners: raft.members().learners().collect(),
            committed: raft.members_are_committed(),
        })
    }

    /// Index of the newest configuration entry in this replica's log.
    fn named_in(&self) -> Option<u64> {
        self.look(|raft| raft.membership().log_id.map(|id| id.index))
    }

    /// Whether `broker` is a voter according to this replica's log.
    pub fn is_voter(&self, broker: BrokerId) -> bool {
        self.look(|raft| raft.members().is_voter(broker))
    }

    #[cfg(debug_assertions)]
    pub(crate) async fn begin_change(self: &Arc<Self>, voters: &[BrokerId]) {
        self.take(&Step::ChangeVoters(voters.iter().copied().collect()))
            .await;
    }

    async fn take(self: &Arc<Self>, step: &Step) {
        let change = match step {
            Step::AddLearners(new) => Change::AddLearners(new.clone()),
            Step::ChangeVoters(voters) => Change::Voters(voters.clone()),
            Step::RemoveLearners(gone) => Change::RemoveLearners(gone.clone()),
            Step::HandOver(_) | Step::Wait | Step::Done => return,
        };
        let changed = async {
            let mut changed = self.change(change.clone()).await;
            // The joint configuration is committed; switch to the new voters alone.
            if changed && self.look(|raft| raft.members().configs.len() > 1) {
                changed = self.change(change).await;
            }
            changed
        };
        match tokio::time::timeout(STEP_LIMIT, changed).await {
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
        self.have(
            move |raft, hands| match raft.change_members(hands.now, &change, hands) {
                Ok(entry) => hands.group.proposers.wait_for(entry, vec![proposer]),
                Err(refused) => tracing::debug!(
                    group = hands.group.id.0,
                    "membership change {change:?} rejected: {refused}"
                ),
            },
        );
        matches!(written.await, Ok(Ok(_)))
    }
}

impl Node {
    /// Takes the next step in moving a group led by this broker to `desired`. Returns true once the
    /// move is complete. Call it repeatedly, here or on the next leader, until then.
    #[boxed]
    pub async fn move_replicas(&self, group: GroupId, wanted: &Wanted) -> bool {
        let shared = self.shared();
        let Some(group) = shared.group(group) else {
            return false;
        };
        let me = self.broker();
        let (_, epoch) = group.leader();
        // A transfer of an earlier epoch is over, although `balance` may not have removed it yet.
        let transfer = shared.handed.lock().get(&group.id).copied();
        if !group.is_ready_leader() || transfer.is_some_and(|(of, _)| of == epoch) {
            return false;
        }
        // Catch-up rounds (dissertation, 4.2.1): a replica that has reached the log end of the
        // previous check needs less than one round for the rest.
        let round = group.begin_round();
        let named = group.named_in();
        let standing = |broker: BrokerId| {
            let has = |index: Option<u64>| index.is_some_and(|i| balance::has(&group, broker, i));
            if broker == me {
                Standing::CaughtUp
            } else if !shared.transport.is_staying(broker) {
                Standing::Away
            } else if !has(named) {
                Standing::Uninformed
            } else if !has(round) {
                Standing::Informed
            } else {
                Standing::CaughtUp
            }
        };
        match next_step(wanted, &group.members(), me, standing) {
            Step::Done => return true,
            Step::Wait => {}
            Step::HandOver(heir) => balance::hand_to(shared, &group, epoch, heir),
            step => group.take(&step).await,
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
        group.look(|raft| {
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

    fn wanted(voters: &[i32], learners: &[i32]) -> Wanted {
        Wanted {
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

    fn of(ready: bool) -> impl Fn(BrokerId) -> Standing {
        move |_| {
            if ready {
                Standing::CaughtUp
            } else {
                Standing::Informed
            }
        }
    }

    /// Found by the broker simulation, seed 2115.
    #[test]
    fn voters_change_only_when_the_next_ones_know_and_can_decide() {
        let me = BrokerId(2);
        let but_for = |other: i32, standing: Standing| {
            move |broker: BrokerId| {
                if broker == BrokerId(other) {
                    standing
                } else {
                    Standing::CaughtUp
                }
            }
        };
        let to = |voters: &[i32]| Step::ChangeVoters(set(voters));
        let two = wanted(&[2, 3], &[]);
        let three = members(&[2, 3, 4], &[]);
        let away = but_for(3, Standing::Away);
        assert_eq!(next_step(&two, &three, me, away), Step::Wait);
        let uninformed = but_for(3, Standing::Uninformed);
        assert_eq!(next_step(&two, &three, me, uninformed), Step::Wait);
        let behind = but_for(3, Standing::Informed);
        assert_eq!(next_step(&two, &three, me, behind), to(&[2, 3]));
        // One unavailable voter out of three does not block the change.
        let four = members(&[1, 2, 3, 4], &[]);
        let three = wanted(&[2, 3, 4], &[]);
        assert_eq!(next_step(&three, &four, me, away), to(&[2, 3, 4]));
        // Leaving joint consensus also waits for a live new voter.
        let joint = Members {
            configs: vec![set(&[1, 2, 4]), set(&[2, 3, 4])],
            learners: set(&[]),
            committed: true,
        };
        assert_eq!(next_step(&three, &joint, me, uninformed), Step::Wait);
        assert_eq!(next_step(&three, &joint, me, away), to(&[2, 3, 4]));
    }

    #[test]
    fn a_replica_learns_before_it_votes_and_the_leader_goes_last() {
        let to = wanted(&[4, 2, 3], &[]);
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
        assert_eq!(step(&halfway, true), Step::HandOver(BrokerId(2)));
        assert_eq!(step(&halfway, false), Step::Wait);
        let all = members(&[1, 2, 3, 4], &[]);
        assert_eq!(step(&all, true), Step::HandOver(BrokerId(4)));
        let on_the_heir = next_step(&to, &all, BrokerId(4), of(true));
        assert_eq!(on_the_heir, Step::ChangeVoters(set(&[2, 3, 4])));
        assert_eq!(step(&members(&[2, 3, 4], &[]), true), Step::Done);
        // The move is cancelled before the learner becomes a voter.
        let back = next_step(
            &wanted(&[1, 2, 3], &[]),
            &members(&[1, 2, 3], &[4]),
            me,
            of(true),
        );
        assert_eq!(back, Step::RemoveLearners(set(&[4])));
        let mut unsure = members(&[2, 3, 4], &[]);
        unsure.committed = false;
        assert_eq!(step(&unsure, true), Step::Wait);
    }

    fn apply(members: &mut Members, step: &Step, leader: &mut BrokerId) {
        match step {
            Step::AddLearners(new) => members.learners.extend(new),
            Step::RemoveLearners(gone) => members.learners.retain(|b| !gone.contains(b)),
            Step::HandOver(heir) => *leader = *heir,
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
        fn every_move_ends(
            from in proptest::collection::btree_set(1..7_i32, 1..5),
            to in proptest::collection::btree_set(1..7_i32, 1..5),
            learners in proptest::collection::btree_set(1..7_i32, 0..3),
            leaders in proptest::collection::vec(0..6_usize, 40),
        ) {
            let to: Vec<i32> = to.into_iter().collect();
            let from: Vec<i32> = from.into_iter().collect();
            let extra: Vec<i32> = learners.into_iter().filter(|l| !to.contains(l)).collect();
            let wanted = wanted(&to, &extra);
            let mut members = members(&from, &[]);
            let mut leader = BrokerId(from[0]);
            let mut done = false;
            for (round, other) in leaders.iter().enumerate() {
                let step = next_step(&wanted, &members, leader, of(true));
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
            prop_assert_eq!(&members.learners, &wanted.learners);
        }
    }
}
