//! DescribeGroups, ListGroups, and the committed offsets of all groups.

use super::request::{GroupProgress, GroupResponse, Listed};
use super::{Group, GroupShard, classic};
use kafka_protocol::messages::describe_groups_response::DescribedGroup;

fn listing((id, group): (&String, &Group)) -> Listed {
    Listed {
        id: id.clone(),
        protocol_type: group.protocol_type().to_owned(),
        state: group.state_name(),
        kind: group.kind(),
    }
}

impl GroupShard {
    /// Describes one group for DescribeGroups.
    pub(super) fn describe(&self, id: &str) -> DescribedGroup {
        match self.groups.get(id) {
            Some(Group::Classic(group)) => classic::describe_group(group),
            _ => classic::unknown_group(id),
        }
    }

    /// Lists the groups in one of `states` and of one of `types`, both in lower case. An empty list
    /// matches all.
    pub(super) fn list(&self, states: &[String], types: &[String]) -> Vec<Listed> {
        let is_match = |list: &[String], value: &str| {
            list.is_empty() || list.iter().any(|l| l.eq_ignore_ascii_case(value))
        };
        let mut listed: Vec<Listed> = self
            .groups
            .iter()
            .filter(|(_, group)| {
                is_match(states, group.state_name()) && is_match(types, group.kind())
            })
            .map(listing)
            .collect();
        listed.sort_by(|a, b| a.id.cmp(&b.id));
        listed
    }

    pub(super) fn usage(&self) -> GroupResponse {
        let with_members = self.groups.iter().filter(|(_, group)| !group.is_empty());
        let mut groups: Vec<Listed> = with_members.map(listing).collect();
        groups.sort_by(|a, b| a.id.cmp(&b.id));
        GroupResponse::Usage {
            topics: self.offsets.topics(),
            groups,
        }
    }

    /// The committed offsets of all groups.
    pub(super) fn progress(&self) -> Vec<GroupProgress> {
        let groups = self.groups.keys().map(|group| {
            let mut topics: Vec<(String, Vec<(i32, i64)>)> = Vec::new();
            for (topic, partition, committed) in self.offsets.of_group(group) {
                let position = (partition, committed.offset);
                match topics.last_mut().filter(|(last, _)| last == topic) {
                    Some((_, partitions)) => partitions.push(position),
                    None => topics.push((topic.to_owned(), vec![position])),
                }
            }
            GroupProgress {
                group: group.clone(),
                topics,
            }
        });
        groups.filter(|group| !group.topics.is_empty()).collect()
    }
}
