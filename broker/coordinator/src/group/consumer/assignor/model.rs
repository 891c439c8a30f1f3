//! The working state of an assignor, with members and partitions as array indexes.

use super::GroupSpec;
use crate::group::consumer::partitions::Partitions;
use crate::group::modern::subscribers;
use std::collections::BTreeMap;
use std::rc::Rc;
use uuid::Uuid;

/// The owner of an unassigned partition.
const UNASSIGNED: usize = usize::MAX;

/// A topic's range in the list of all partitions, which is ordered by topic and then by partition.
pub struct Slice {
    id: Uuid,
    pub start: usize,
    pub end: usize,
}

/// An assignment under construction.
pub struct Model<'a> {
    members: Vec<&'a str>,
    pub topics: Vec<Slice>,
    /// The subscribers of each topic, in ascending order.
    pub subscribers: Vec<Rc<[usize]>>,
    owner: Vec<usize>,
    /// The number of partitions assigned to each member.
    pub load: Vec<usize>,
}

impl<'a> Model<'a> {
    /// Starts with all partitions unassigned. Topics without subscribers are omitted.
    pub fn new(group: &GroupSpec<'a>) -> Model<'a> {
        let subscriptions = group.members.values().map(|member| &*member.topics);
        let mut by_topic = subscribers::by_topic(subscriptions, |topics| topics.iter().copied());
        by_topic.retain(|topic, _| group.topics.contains_key(topic));
        let mut topics = Vec::with_capacity(by_topic.len());
        let mut end = 0;
        for id in by_topic.keys() {
            let start = end;
            end += group.topics[id] as usize;
            topics.push(Slice {
                id: *id,
                start,
                end,
            });
        }
        Model {
            members: group.members.keys().copied().collect(),
            topics,
            subscribers: by_topic.into_values().collect(),
            owner: vec![UNASSIGNED; end],
            load: vec![0; group.members.len()],
        }
    }

    pub fn member_count(&self) -> usize {
        self.members.len()
    }

    pub fn partition_count(&self) -> usize {
        self.owner.len()
    }

    /// The partitions of `previous` that `member` can keep: they still exist, are subscribed to,
    /// and are still unassigned.
    pub fn retainable(&self, member: usize, previous: &Partitions) -> Vec<usize> {
        let mut found = Vec::new();
        for (topic, partitions) in previous {
            let Ok(at) = self.topics.binary_search_by_key(topic, |s| s.id) else {
                continue;
            };
            if self.subscribers[at].binary_search(&member).is_err() {
                continue;
            }
            let slice = &self.topics[at];
            found.extend(
                partitions
                    .iter()
                    .filter_map(|p| usize::try_from(*p).ok())
                    .map(|p| slice.start + p)
                    .filter(|p| *p < slice.end && self.owner[*p] == UNASSIGNED),
            );
        }
        found
    }

    /// Assigns a partition to a member, taking it from its current owner.
    pub fn assign_to(&mut self, partition: usize, member: usize) {
        if let Some(before) = self.owner(partition) {
            self.load[before] -= 1;
        }
        self.owner[partition] = member;
        self.load[member] += 1;
    }

    pub fn owner(&self, partition: usize) -> Option<usize> {
        Some(self.owner[partition]).filter(|o| *o != UNASSIGNED)
    }

    /// Returns the assignment of every member.
    pub fn finish(self) -> BTreeMap<String, Partitions> {
        let mut all: Vec<Partitions> = vec![Partitions::new(); self.members.len()];
        for slice in &self.topics {
            for (partition, owner) in self.owner[slice.start..slice.end].iter().enumerate() {
                if let Some(member) = all.get_mut(*owner) {
                    member.entry(slice.id).or_default().insert(partition as i32);
                }
            }
        }
        self.members
            .into_iter()
            .map(str::to_owned)
            .zip(all)
            .collect()
    }
}
