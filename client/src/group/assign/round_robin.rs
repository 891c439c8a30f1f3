//! Assigns partitions in rotation (Kafka's `RoundRobinAssignor`).

use super::{Assignment, MemberView, empty_assignment, ranked};
use crate::TopicPartition;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) fn assign(members: &[MemberView], topics: &BTreeMap<String, i32>) -> Assignment {
    let mut assignment = empty_assignment(members);
    let ranked = ranked(members);
    let mut cursor = 0;
    for (topic, &partitions) in topics {
        if !ranked.iter().any(|member| member.topics.contains(topic)) {
            continue;
        }
        let name: Arc<str> = topic.as_str().into();
        for partition in 0..partitions {
            // Terminates because at least one member subscribes to the topic.
            while !ranked[cursor % ranked.len()].topics.contains(topic) {
                cursor += 1;
            }
            let member = ranked[cursor % ranked.len()];
            cursor += 1;
            if let Some(assigned) = assignment.get_mut(&member.member_id) {
                assigned.insert(TopicPartition::new(name.clone(), partition));
            }
        }
    }
    assignment
}
