//! StreamsGroupDescribe (versions 0 and 1): streams groups, their topology and tasks (KIP-1071).

use crate::api::cluster::operations;
use crate::api::context::RequestContext;
use crate::api::entries::describe_all;
use crate::wire::layout::{Layout, Shape};
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use std::collections::BTreeMap;
use tidelog_broker_coordinator::group::streams::assignor;
use tidelog_broker_coordinator::group::streams::describe::{DescribedMember, Description};
use tidelog_broker_coordinator::group::streams::tasks::{
    Assignment, TaskId, Tasks, by_subtopology,
};
use tidelog_broker_coordinator::group::streams::topology::{InternalTopic, Topology};
use tidelog_broker_coordinator::group::{GroupResponse, Request};
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_proto_kafka::codec::encoded_size;
use tidelog_proto_kafka::streams_group_describe as wire;
use tidelog_proto_kafka::{StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};

/// The status of a requested topology description that the broker does not store (KIP-1331).
const NOT_STORED: i8 = 1;

impl Layout for StreamsGroupDescribeRequest {
    const LAYOUT: Shape = Self::TABLE.shape;
}

pub async fn try_handle(
    context: &RequestContext,
    request: StreamsGroupDescribeRequest,
    version: i16,
) -> anyhow::Result<StreamsGroupDescribeResponse> {
    let describe_one = |id: StrBytes| async move {
        let id = &id;
        let described = describe(context, id).await;
        let mut group = described.unwrap_or_else(|rejection| wire::DescribedGroup {
            error_code: rejection.error.code(),
            error_message: Some(text(rejection.message)),
            ..wire::DescribedGroup::default()
        });
        group.group_id = id.clone();
        let requested = request.include_authorized_operations && group.error_code == 0;
        group.authorized_operations =
            operations::if_requested(context, requested, ResourceType::Group, id);
        if request.include_topology_description {
            group.topology_description_status = NOT_STORED;
        }
        group
    };
    let size = |group: &_| {
        Ok(encoded_size(
            &StreamsGroupDescribeResponse::TABLE,
            group,
            version,
        )?)
    };
    Ok(StreamsGroupDescribeResponse {
        groups: describe_all(context, request.group_ids, Clone::clone, describe_one, size).await?,
        ..StreamsGroupDescribeResponse::default()
    })
}

async fn describe(
    context: &RequestContext,
    id: &StrBytes,
) -> Result<wire::DescribedGroup, ApiError> {
    context.authorize(Operation::Describe, ResourceType::Group, id)?;
    if id.is_empty() {
        return Err(ApiError::new(
            ResponseError::InvalidGroupId,
            "The group id is empty.",
        ));
    }
    let requested = Request::StreamsDescribe(id.to_string());
    match context.broker.groups.call(id, requested).await {
        Ok(GroupResponse::StreamsDescribed(described)) => {
            let described = described?;
            if can_describe_topics(context, &described) {
                return Ok(group(described));
            }
            Err(ApiError::new(
                ResponseError::TopicAuthorizationFailed,
                "The described group uses topics that the client is not authorized to describe.",
            ))
        }
        Ok(_) => Err(ApiError::new(ResponseError::UnknownServerError, "")),
        Err(unavailable) => Err(ApiError::new(
            unavailable.error(),
            "The group coordinator is not available.",
        )),
    }
}

/// Whether the client may describe all topics of the topology.
fn can_describe_topics(context: &RequestContext, group: &Description) -> bool {
    let mut topics = group.topology.iter().flat_map(Topology::names);
    topics.all(|topic| context.is_authorized(Operation::Describe, ResourceType::Topic, topic))
}

fn group(source: Description) -> wire::DescribedGroup {
    wire::DescribedGroup {
        group_state: text(source.state),
        group_epoch: source.epoch,
        assignment_epoch: source.target_epoch,
        topology: source.topology.map(topology),
        members: source.members.into_iter().map(member).collect(),
        assignor_name: Some(text(assignor::NAME)),
        ..wire::DescribedGroup::default()
    }
}

fn names(names: Vec<String>) -> Vec<StrBytes> {
    names.into_iter().map(text).collect()
}

fn pairs(pairs: BTreeMap<String, String>) -> Vec<wire::KeyValue> {
    let each = pairs.into_iter().map(|(key, value)| wire::KeyValue {
        key: text(key),
        value: text(value),
    });
    each.collect()
}

fn topics(topics: Vec<InternalTopic>) -> Vec<wire::TopicInfo> {
    let each = topics.into_iter().map(|topic| wire::TopicInfo {
        name: text(topic.name),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        topic_configs: pairs(topic.configs),
    });
    each.collect()
}

fn topology(source: Topology) -> wire::Topology {
    let parts = source
        .subtopologies
        .into_iter()
        .map(|(id, part)| wire::Subtopology {
            subtopology_id: text(id),
            source_topics: names(part.sources),
            repartition_sink_topics: names(part.repartition_sinks),
            state_changelog_topics: topics(part.changelogs),
            repartition_source_topics: topics(part.repartition_sources),
        });
    wire::Topology {
        epoch: source.epoch,
        subtopologies: Some(parts.collect()),
    }
}

fn task_ids(tasks: &Tasks) -> Vec<wire::TaskIds> {
    let each = by_subtopology(tasks).into_iter();
    each.map(|(id, partitions)| wire::TaskIds {
        subtopology_id: text(id),
        partitions,
    })
    .collect()
}

fn assignment(tasks: &Assignment) -> wire::Assignment {
    wire::Assignment {
        active_tasks: task_ids(&tasks.active),
        standby_tasks: task_ids(&tasks.standby),
        warmup_tasks: task_ids(&tasks.warmup),
    }
}

fn offsets(offsets: BTreeMap<TaskId, i64>) -> Vec<wire::TaskOffset> {
    let each = offsets.into_iter().map(|(task, offset)| wire::TaskOffset {
        subtopology_id: text(task.subtopology),
        partition: task.partition,
        offset,
    });
    each.collect()
}

fn member(source: DescribedMember) -> wire::Member {
    let metadata = source.member.metadata;
    wire::Member {
        member_id: text(source.id),
        member_epoch: source.member.current.epoch,
        instance_id: metadata.instance_id.map(text),
        rack_id: metadata.rack_id.map(text),
        client_id: text(metadata.client_id),
        client_host: text(metadata.client_host),
        topology_epoch: metadata.topology_epoch,
        process_id: text(metadata.process_id),
        user_endpoint: metadata.endpoint.map(|endpoint| wire::Endpoint {
            host: text(endpoint.host),
            port: endpoint.port,
        }),
        client_tags: pairs(metadata.client_tags),
        task_offsets: offsets(source.progress.offsets),
        task_end_offsets: offsets(source.progress.end_offsets),
        assignment: assignment(&source.member.current.assigned.assignment()),
        target_assignment: assignment(&source.target),
        is_classic: false,
    }
}
