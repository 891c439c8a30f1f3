//! The sticky assignor: maximizes balance first, and minimizes movement second.
//!
//! Members keep the partitions that they own and still subscribe to. Each unowned partition goes to
//! the least loaded subscriber of its topic. Partitions are then shifted along chains of members
//! whose first has at least two partitions more than the last. When no such chain exists, the
//! balance is optimal (these are the augmenting paths of optimal semi-matchings). If all members
//! have the same subscription, every chain has one link.

use super::{Assignment, MemberView, empty_assignment, ranked};
use crate::TopicPartition;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

pub(super) fn assign(members: &[MemberView], topics: &BTreeMap<String, i32>) -> Assignment {
    let mut state = State::new(members, topics);
    state.retain_owned(topics);
    state.assign_unowned(topics);
    while state.improve_balance() {}
    let mut assignment = empty_assignment(members);
    for (member, owned) in state.members.iter().zip(state.owned) {
        let assigned = owned.into_values().flatten();
        if let Some(of_member) = assignment.get_mut(&member.member_id) {
            of_member.extend(assigned);
        }
    }
    assignment
}

/// Withholds partitions that another member still owns. That member revokes them first, and the
/// next rebalance assigns them (KIP-429).
pub(super) fn withhold_owned(assignment: &mut Assignment, members: &[MemberView]) {
    let newest = members.iter().map(|m| m.generation).max().unwrap_or(-1);
    // A member that missed a generation has lost its partitions.
    let current = members.iter().filter(|m| m.generation == newest);
    let mut owner: BTreeMap<&TopicPartition, &str> = BTreeMap::new();
    for member in current {
        owner.extend(member.owned.iter().map(|p| (p, member.member_id.as_str())));
    }
    for (member_id, assigned) in assignment {
        assigned.retain(|topic_partition| {
            owner
                .get(topic_partition)
                .is_none_or(|owner| owner == member_id)
        });
    }
}

struct State<'a> {
    members: Vec<&'a MemberView>,
    /// Each member's partitions, by topic.
    owned: Vec<BTreeMap<Arc<str>, BTreeSet<TopicPartition>>>,
    loads: Vec<usize>,
    /// The subscribers of each topic.
    subscribers: BTreeMap<Arc<str>, Vec<usize>>,
}

impl<'a> State<'a> {
    fn new(members: &'a [MemberView], topics: &BTreeMap<String, i32>) -> State<'a> {
        let members = ranked(members);
        let subscribers = topics.keys().map(|topic| {
            let subscribers = members.iter().enumerate();
            let subscribers = subscribers.filter(|(_, m)| m.topics.contains(topic));
            (
                topic.as_str().into(),
                subscribers.map(|(index, _)| index).collect(),
            )
        });
        State {
            owned: vec![BTreeMap::new(); members.len()],
            loads: vec![0; members.len()],
            subscribers: subscribers.collect(),
            members,
        }
    }

    fn assign_to(&mut self, index: usize, topic_partition: TopicPartition) {
        self.loads[index] += 1;
        let topic = self.owned[index]
            .entry(topic_partition.topic.clone())
            .or_default();
        topic.insert(topic_partition);
    }

    /// Lets members keep their partitions. If two members claim a partition, the newer generation
    /// wins; within the same generation, neither keeps it.
    fn retain_owned(&mut self, topics: &BTreeMap<String, i32>) {
        let mut claims: BTreeMap<&TopicPartition, (i32, Option<usize>)> = BTreeMap::new();
        for (index, member) in self.members.iter().enumerate() {
            for topic_partition in &member.owned {
                let exists = topics
                    .get(&*topic_partition.topic)
                    .is_some_and(|&n| topic_partition.partition < n);
                if !exists
                    || topic_partition.partition < 0
                    || !member.topics.contains(&*topic_partition.topic)
                {
                    continue;
                }
                let claim = (member.generation, Some(index));
                let known = claims.entry(topic_partition).or_insert(claim);
                if known.0 < member.generation {
                    *known = claim;
                } else if known.0 == member.generation && known.1 != Some(index) {
                    known.1 = None;
                }
            }
        }
        for (topic_partition, (_, index)) in claims {
            if let Some(index) = index {
                self.assign_to(index, topic_partition.clone());
            }
        }
    }

    fn assign_unowned(&mut self, topics: &BTreeMap<String, i32>) {
        let mut taken: BTreeSet<TopicPartition> = BTreeSet::new();
        for owned in &self.owned {
            taken.extend(owned.values().flatten().cloned());
        }
        for (topic, subscribers) in self.subscribers.clone() {
            let partitions = topics.get(&*topic).copied().unwrap_or(0);
            for partition in 0..partitions {
                let topic_partition = TopicPartition::new(topic.clone(), partition);
                let least = subscribers.iter().min_by_key(|&&index| self.loads[index]);
                if let (Some(&index), false) = (least, taken.contains(&topic_partition)) {
                    self.assign_to(index, topic_partition);
                }
            }
        }
    }

    /// Moves one partition along each link of a chain that improves the balance. Returns `false` if
    /// there is no such chain.
    fn improve_balance(&mut self) -> bool {
        let mut fullest: Vec<usize> = (0..self.members.len()).collect();
        fullest.sort_by_key(|&index| std::cmp::Reverse(self.loads[index]));
        let least = self.loads.iter().min().copied().unwrap_or(0);
        for from in fullest {
            if self.loads[from] < least + 2 {
                return false;
            }
            if let Some(chain) = self.chain(from) {
                for link in chain.windows(2) {
                    self.move_partition(link[0], link[1]);
                }
                return true;
            }
        }
        false
    }

    /// Finds the shortest chain of members from `from` to a member with at least two partitions
    /// fewer.
    fn chain(&self, from: usize) -> Option<Vec<usize>> {
        let mut before: Vec<Option<usize>> = vec![None; self.members.len()];
        let mut queue = VecDeque::from([from]);
        while let Some(index) = queue.pop_front() {
            if self.loads[index] + 2 <= self.loads[from] {
                let mut chain = vec![index];
                while let Some(&last) = chain.last()
                    && last != from
                {
                    chain.extend(before[last]);
                }
                chain.reverse();
                return Some(chain);
            }
            let topics = self.owned[index]
                .iter()
                .filter(|(_, assigned)| !assigned.is_empty());
            let next = topics.filter_map(|(topic, _)| self.subscribers.get(topic));
            let mut next: Vec<usize> = next.flatten().copied().collect();
            next.sort_by_key(|&to| self.loads[to]);
            for to in next {
                if to != from && before[to].is_none() {
                    before[to] = Some(index);
                    queue.push_back(to);
                }
            }
        }
        None
    }

    fn move_partition(&mut self, from: usize, to: usize) {
        let topics = &self.members[to].topics;
        let previously_owned = &self.members[to].owned;
        let movable = || {
            let owned = self.owned[from].iter();
            let subscribed = owned.filter(|(topic, _)| topics.contains(&***topic));
            subscribed.flat_map(|(_, assigned)| assigned)
        };
        // Prefer a partition that the new owner previously owned, to minimize movement.
        let topic_partition = movable()
            .find(|p| previously_owned.contains(p))
            .or_else(|| movable().last());
        if let Some(topic_partition) = topic_partition.cloned()
            && let Some(assigned) = self.owned[from].get_mut(&topic_partition.topic)
        {
            assigned.remove(&topic_partition);
            self.loads[from] -= 1;
            self.assign_to(to, topic_partition);
        }
    }
}
