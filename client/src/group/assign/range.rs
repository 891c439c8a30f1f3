//! Assigns contiguous partition ranges per topic (Kafka's `RangeAssignor` without rack awareness).

use super::{Assignment, MemberView, empty_assignment, ranked};
use crate::TopicPartition;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) fn assign(members: &[MemberView], topics: &BTreeMap<String, i32>) -> Assignment {
    let mut assignment = empty_assignment(members);
    let ranked = ranked(members);
    for (topic, &partitions) in topics {
        let name: Arc<str> = topic.as_str().into();
        let subscribers: Vec<_> = ranked.iter().filter(|m| m.topics.contains(topic)).collect();
        if subscribers.is_empty() {
            continue;
        }
        let (per_member, remainder) = (
            partitions / subscribers.len() as i32,
            partitions % subscribers.len() as i32,
        );
        let mut first = 0;
        for (index, member) in subscribers.iter().enumerate() {
            let end = first + per_member + i32::from((index as i32) < remainder);
            if let Some(assigned) = assignment.get_mut(&member.member_id) {
                assigned.extend((first..end).map(|p| TopicPartition::new(name.clone(), p)));
            }
            first = end;
        }
    }
    assignment
}
