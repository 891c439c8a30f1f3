//! The partitions that consumer groups have assigned to their members.

use super::Collector;
use std::collections::HashMap;
use tidelog_broker_coordinator::group::lag::Assignment;
use tidelog_broker_coordinator::group::streams::describe::Description;
use tidelog_broker_coordinator::group::{GroupResponse, Listed, Request};
use tidelog_broker_coordinator::{Malformed, Reader};

/// The assignments of these groups of one partition of `__consumer_offsets`.
pub async fn for_shard(
    collector: &Collector,
    shard: i32,
    groups: Vec<Listed>,
) -> HashMap<String, Assignment> {
    let mut all = HashMap::new();
    for group in groups {
        let id = group.id.clone();
        let describe = match group.kind {
            "classic" if group.protocol_type == "consumer" => Request::Describe(vec![id]),
            "consumer" => Request::ConsumerDescribe(vec![id]),
            "streams" => Request::StreamsDescribe(id),
            _ => continue,
        };
        if let Ok(response) = collector.groups.call_partition(shard, describe).await {
            all.insert(group.id, from_description(response));
        }
    }
    all
}

fn from_description(description: GroupResponse) -> Assignment {
    match description {
        GroupResponse::Described(groups) => {
            let members = groups.iter().flat_map(|group| &group.members);
            let each = members.filter_map(|member| decode(&member.member_assignment).ok());
            each.flatten().collect()
        }
        GroupResponse::ConsumerDescribed(groups) => {
            let members = groups.into_iter().flat_map(|group| group.members);
            let topics = members.flat_map(|member| member.assignment.topic_partitions);
            let each = topics.map(|topic| (topic.topic_name.to_string(), topic.partitions));
            each.collect()
        }
        GroupResponse::StreamsDescribed(Ok(group)) => from_streams_group(&group),
        _ => Assignment::new(),
    }
}

/// Decodes a `ConsumerProtocolAssignment` of any version.
fn decode(bytes: &[u8]) -> Result<Assignment, Malformed> {
    let mut reader = Reader::new(bytes);
    let _version = reader.i16()?;
    reader.array_of(false, |topic| {
        Ok((topic.string(false)?, topic.array_of(false, Reader::i32)?))
    })
}

/// The input partitions of the active tasks.
fn from_streams_group(group: &Description) -> Assignment {
    let mut assignment = Assignment::new();
    for task in group
        .members
        .iter()
        .flat_map(|member| &member.target.active)
    {
        let topology = group.topology.as_ref();
        if let Some(part) = topology.and_then(|t| t.subtopologies.get(&task.subtopology)) {
            let internal = part.repartition_sources.iter().map(|topic| &topic.name);
            let topics = part.sources.iter().chain(internal);
            assignment.extend(topics.map(|topic| (topic.clone(), vec![task.partition])));
        }
    }
    assignment
}
