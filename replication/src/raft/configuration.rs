//! Raft configurations: the members of a group, and majorities among them.

use super::types::{LogId, RaftEntry};
use crate::ids::BrokerId;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The members listed in one configuration entry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Membership {
    /// The voter sets: one normally, two during joint consensus, none before bootstrap. A decision
    /// needs a majority of each.
    pub configs: Vec<BTreeSet<BrokerId>>,
    /// Voters and learners.
    pub nodes: BTreeSet<BrokerId>,
}

/// One step of a membership change.
#[derive(Debug, Clone)]
pub enum Change {
    AddLearners(BTreeSet<BrokerId>),
    /// Sets the voters. Applied once, it enters joint consensus with the current voters; applied
    /// again, it leaves it.
    Voters(BTreeSet<BrokerId>),
    RemoveLearners(BTreeSet<BrokerId>),
}

impl Membership {
    /// A configuration with only these voters.
    pub fn of_voters(voters: BTreeSet<BrokerId>) -> Membership {
        Membership {
            nodes: voters.clone(),
            configs: vec![voters],
        }
    }

    pub fn is_voter(&self, broker: BrokerId) -> bool {
        self.configs.iter().any(|voters| voters.contains(&broker))
    }

    pub fn learners(&self) -> impl Iterator<Item = BrokerId> {
        let nodes = self.nodes.iter().copied();
        nodes.filter(|node| !self.is_voter(*node))
    }

    /// The highest value that a majority of each voter set has reached; `None` without voters.
    pub fn quorum_value<T: Ord + Copy>(&self, of: impl Fn(BrokerId) -> T) -> Option<T> {
        let of = &of;
        let of_config = |voters: &BTreeSet<BrokerId>| {
            let values = || voters.iter().map(|voter| of(*voter));
            let is_reached = |value: &T| values().filter(|v| v >= value).count() * 2 > voters.len();
            values().filter(is_reached).max()
        };
        self.configs.iter().map(of_config).min().flatten()
    }

    /// Whether `predicate` holds for a majority of each voter set.
    pub fn majority(&self, predicate: impl Fn(BrokerId) -> bool) -> bool {
        self.quorum_value(predicate) == Some(true)
    }

    /// The configuration after `change`; `None` if the change is invalid or has no effect.
    pub fn after(&self, change: &Change) -> Option<Membership> {
        let mut next = self.clone();
        match change {
            Change::AddLearners(new) => next.nodes.extend(new),
            Change::RemoveLearners(removed) => {
                next.nodes
                    .retain(|node| self.is_voter(*node) || !removed.contains(node));
            }
            Change::Voters(voters) if voters.is_subset(&self.nodes) && !voters.is_empty() => {
                let newest = next.configs.pop()?;
                next.configs = match newest == *voters {
                    true => vec![newest],
                    false => vec![newest, voters.clone()],
                };
                // Removed voters leave the group; learners stay.
                let stays = |node: &BrokerId| {
                    next.configs.iter().any(|c| c.contains(node)) || !self.is_voter(*node)
                };
                next.nodes.retain(stays);
            }
            Change::Voters(_) => return None,
        }
        (next != *self).then_some(next)
    }
}

/// A configuration and the id of its entry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct GroupMembership {
    /// `None` before the group is bootstrapped.
    pub log_id: Option<LogId>,
    pub members: Arc<Membership>,
}

/// The configurations in a log. The newest is in effect, committed or not. Older ones are kept
/// while their successors can still be truncated.
#[derive(Debug, Clone, Hash)]
pub struct Memberships(Vec<GroupMembership>);

impl Memberships {
    pub fn new(first: GroupMembership) -> Memberships {
        Memberships(vec![first])
    }

    /// The configuration in effect.
    pub fn newest(&self) -> &GroupMembership {
        // The list is never empty.
        &self.0[self.0.len() - 1]
    }

    pub fn members(&self) -> &Membership {
        &self.newest().members
    }

    pub fn push(&mut self, next: GroupMembership) {
        self.0.push(next);
    }

    /// Adds the configuration of an appended entry, if it has one.
    pub fn on_append(&mut self, entry: &RaftEntry) {
        if let Some(members) = entry.members() {
            self.push(GroupMembership {
                log_id: Some(entry.log_id),
                members: members.clone(),
            });
        }
    }

    /// Drops the configurations in entries from `end` on.
    pub fn truncate(&mut self, end: u64) {
        let is_truncated = |m: &GroupMembership| m.log_id.is_some_and(|id| id.index >= end);
        while self.0.len() > 1 && is_truncated(self.newest()) {
            self.0.pop();
        }
    }

    /// A snapshot with `members` replaces the entries before `end`. Every later membership stays,
    /// because truncating the newest makes its predecessor the effective one.
    pub fn install(&mut self, members: GroupMembership, end: u64) {
        self.0
            .retain(|m| m.log_id.is_some_and(|id| id.index >= end));
        self.0.insert(0, members);
    }

    /// The latest membership that is known to be committed, given the commit index, and the one
    /// after it. A leader appends a membership only when the previous one is committed.
    pub fn committed_and_pending(
        &self,
        committed: u64,
    ) -> (&GroupMembership, Option<&GroupMembership>) {
        match &self.0[..] {
            [.., previous, newest] if !self.are_before(committed) => (previous, Some(newest)),
            _ => (self.newest(), None),
        }
    }

    /// Drops the configurations superseded by one before `end`, the committed end.
    pub fn compact(&mut self, end: u64) {
        if self.0.len() > 1 {
            let stays = |m: &GroupMembership| m.log_id.is_none_or(|id| id.index < end);
            let committed = self.0.iter().take_while(|m| stays(m)).count();
            self.0.drain(..committed.saturating_sub(1));
        }
    }

    /// Whether the configuration in effect is in an entry before `end`.
    pub fn are_before(&self, end: u64) -> bool {
        self.newest().log_id.is_none_or(|id| id.index < end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(ids: &[i32]) -> BTreeSet<BrokerId> {
        ids.iter().copied().map(BrokerId).collect()
    }

    #[test]
    fn a_quorum_needs_a_majority_of_each_voter_set() {
        let of = |configs: &[&[i32]]| Membership {
            configs: configs.iter().map(|ids| set(ids)).collect(),
            nodes: BTreeSet::new(),
        };
        // Broker 1 has 10 entries, broker 2 has 20 and so on.
        let has = |broker: BrokerId| broker.0 * 10;
        for (configs, expected) in [
            (&[][..], None),
            (&[&[1][..]], Some(10)),
            (&[&[1, 2]], Some(10)),
            (&[&[1, 2, 3]], Some(20)),
            (&[&[1, 2, 3, 4]], Some(20)),
            (&[&[1, 2, 3, 4, 5]], Some(30)),
            (&[&[1, 2, 3], &[3, 4, 5]], Some(20)),
        ] {
            assert_eq!(of(configs).quorum_value(has), expected, "{configs:?}");
        }
        assert!(of(&[&[1, 2, 3]]).majority(|broker| broker.0 > 1));
        assert!(!of(&[&[1, 2, 3], &[1, 4]]).majority(|broker| broker.0 > 1));
    }

    #[test]
    fn voters_change_in_two_steps_and_learners_in_one() {
        let first = Membership::of_voters(set(&[1, 2, 3]));
        let to = Change::Voters(set(&[2, 3, 4]));
        assert_eq!(first.after(&to), None, "broker 4 is not a learner yet");
        let with_learners = first.after(&Change::AddLearners(set(&[4, 5])));
        let with_learners = with_learners.expect("a change");
        assert_eq!(
            with_learners.learners().collect::<BTreeSet<_>>(),
            set(&[4, 5])
        );
        let joint = with_learners.after(&to).expect("a change");
        assert_eq!(joint.configs, [set(&[1, 2, 3]), set(&[2, 3, 4])]);
        let last = joint.after(&to).expect("a change");
        assert_eq!(last.configs, [set(&[2, 3, 4])]);
        assert_eq!(last.nodes, set(&[2, 3, 4, 5]));
        assert_eq!(last.after(&to), None);
        let without = last.after(&Change::RemoveLearners(set(&[2, 5])));
        assert_eq!(without.expect("a change").nodes, set(&[2, 3, 4]));
    }

    #[test]
    fn truncated_configurations_have_no_effect() {
        let at = |index: u64, ids: &[i32]| GroupMembership {
            log_id: Some(LogId { term: 1, index }),
            members: Arc::new(Membership::of_voters(set(ids))),
        };
        let mut all = Memberships::new(GroupMembership::default());
        all.push(at(0, &[1]));
        all.push(at(5, &[1, 2]));
        all.push(at(9, &[1, 2, 3]));
        all.compact(6);
        assert!(all.are_before(10) && !all.are_before(9));
        all.truncate(7);
        assert_eq!(*all.newest(), at(5, &[1, 2]));
        all.truncate(0);
        assert_eq!(
            *all.newest(),
            at(5, &[1, 2]),
            "a committed configuration is never truncated"
        );
    }
}
