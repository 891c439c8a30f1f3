//! Streams groups, used by Kafka Streams applications (KIP-1071).

use super::groups::{GroupDescription, GroupMember, sorted_by_id};
use crate::TopicPartition;
use crate::attempt::DESCRIBE_GROUP;
use crate::error::{Error, ErrorCode, Result};
use crate::group::coordinator::Coordinator;
use kafka_protocol::protocol::StrBytes;
use std::fmt;
use tidelog_proto_kafka::streams_group_describe::{
    Assignment, DescribedGroup, Subtopology, TaskIds,
};
use tidelog_proto_kafka::{StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};

/// A Kafka Streams task: one subtopology applied to one input partition.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct StreamsTask {
    /// The subtopology ID.
    pub subtopology: String,
    /// The partition index of the subtopology's source topics.
    pub partition: i32,
}

/// Formats the task ID as Kafka Streams does.
impl fmt::Display for StreamsTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}_{}", self.subtopology, self.partition)
    }
}

fn tasks<'a>(ids: impl IntoIterator<Item = &'a TaskIds>) -> Vec<StreamsTask> {
    let each = ids.into_iter().flat_map(|ids| {
        let partitions = ids.partitions.iter();
        partitions.map(|&partition| StreamsTask {
            subtopology: ids.subtopology_id.to_string(),
            partition,
        })
    });
    let mut tasks: Vec<StreamsTask> = each.collect();
    tasks.sort_unstable();
    tasks
}

/// Returns the input partitions of the active tasks.
fn partitions(assignment: &Assignment, topology: &[Subtopology]) -> Vec<TopicPartition> {
    let mut partitions = Vec::new();
    for ids in &assignment.active_tasks {
        let part = topology
            .iter()
            .find(|part| part.subtopology_id == ids.subtopology_id);
        let Some(part) = part else {
            continue;
        };
        let internal = part
            .repartition_source_topics
            .iter()
            .map(|topic| &topic.name);
        let topics: Vec<&StrBytes> = part.source_topics.iter().chain(internal).collect();
        for topic in topics {
            let indexes = ids.partitions.iter();
            partitions.extend(indexes.map(|&p| TopicPartition::new(topic.as_str(), p)));
        }
    }
    partitions
}

/// # Errors
/// [`ErrorCode::GROUP_ID_NOT_FOUND`] if the group does not exist or is not a streams group.
pub(super) async fn describe(coordinator: &Coordinator) -> Result<GroupDescription> {
    let build = |_: i16| StreamsGroupDescribeRequest {
        group_ids: vec![coordinator.key()],
        ..StreamsGroupDescribeRequest::default()
    };
    let operation = || format!("{DESCRIBE_GROUP} {:?}", coordinator.name());
    let check = |response: &StreamsGroupDescribeResponse| {
        let mut groups = response.groups.iter();
        groups.try_for_each(|group| {
            Error::check(
                operation(),
                group.error_code,
                group.error_message.as_deref(),
            )
        })
    };
    let described = coordinator.call("describe the group", i16::MAX, build, check);
    let mut groups = described.await?.groups.into_iter();
    let group = groups
        .next()
        .ok_or_else(|| Error::broker(operation(), ErrorCode::GROUP_ID_NOT_FOUND))?;
    Ok(group.into())
}

impl From<DescribedGroup> for GroupDescription {
    fn from(group: DescribedGroup) -> GroupDescription {
        let topology = group.topology.and_then(|topology| topology.subtopologies);
        let topology = topology.unwrap_or_default();
        let members = group.members.into_iter().map(|member| {
            let assignment = &member.assignment;
            GroupMember {
                partitions: partitions(&member.assignment, &topology),
                active_tasks: tasks(&member.assignment.active_tasks),
                standby_tasks: tasks(
                    assignment
                        .standby_tasks
                        .iter()
                        .chain(&assignment.warmup_tasks),
                ),
                member_id: member.member_id.to_string(),
                instance_id: member.instance_id.map(|id| id.to_string()),
                client_id: member.client_id.to_string(),
                host: member.client_host.to_string(),
            }
        });
        GroupDescription {
            group_id: group.group_id.to_string(),
            state: group.group_state.to_string(),
            kind: "streams".to_owned(),
            assignor: group.assignor_name.unwrap_or_default().to_string(),
            members: sorted_by_id(members.collect()),
        }
    }
}
