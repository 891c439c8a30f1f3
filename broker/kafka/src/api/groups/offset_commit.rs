//! OffsetCommit (versions 2 to 10).

use crate::api::context::RequestContext;
use crate::wire::layout::{Layout, Shape};
use crate::wire::text::{owned, text};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::{OffsetCommitResponse, TopicName};
use std::collections::{HashMap, HashSet};
use tidelog_broker_coordinator::group::{CommitOffset, CommitRequest, GroupResponse, Request};
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_proto_kafka::OffsetCommitRequest;
use tidelog_proto_kafka::offset_commit::OffsetCommitRequestPartition;

/// The versions in which a client can set the retention time.
const WITH_RETENTION: std::ops::RangeInclusive<i16> = 2..=4;
/// First version that names topics by id.
const BY_ID: i16 = 10;

impl Layout for OffsetCommitRequest {
    const LAYOUT: Shape = Self::TABLE.shape;
}

pub async fn handle(
    context: &RequestContext,
    mut request: OffsetCommitRequest,
    version: i16,
) -> OffsetCommitResponse {
    let cluster = &context.broker.cluster;
    let image = cluster.metadata.load_full();
    if version >= BY_ID {
        for topic in &mut request.topics {
            topic.name = text(image.topic_name(topic.topic_id));
        }
    }
    if !context.is_authorized(Operation::Read, ResourceType::Group, &request.group_id) {
        let error = ResponseError::GroupAuthorizationFailed;
        return response(&request, |_, _| error.code());
    }
    let named = request.topics.iter().map(|topic| topic.name.as_str());
    let is_forbidden = |name: &&str| {
        !name.is_empty() && !context.is_authorized(Operation::Read, ResourceType::Topic, name)
    };
    let forbidden: HashSet<&str> = named.filter(is_forbidden).collect();
    let known: Vec<(String, Vec<CommitOffset>)> = request
        .topics
        .iter()
        .filter(|topic| !forbidden.contains(topic.name.as_str()))
        .map(|topic| {
            let partitions = topic.partitions.iter();
            let known = partitions.filter(|p| exists(&image, &topic.name, p.partition_index));
            (topic.name.to_string(), known.map(commit_offset).collect())
        })
        .filter(|(_, partitions): &(String, Vec<CommitOffset>)| !partitions.is_empty())
        .collect();
    let outcome = if known.is_empty() {
        Ok(HashMap::new())
    } else {
        let commit_request = CommitRequest {
            group: request.group_id.to_string(),
            member_id: request.member_id.to_string(),
            instance_id: owned(request.group_instance_id.as_ref()),
            generation: request.generation_id_or_member_epoch,
            version,
            retention_ms: (WITH_RETENTION.contains(&version) && request.retention_time_ms >= 0)
                .then_some(request.retention_time_ms),
            topics: known,
        };
        commit(context, commit_request).await
    };
    let code = |topic: &str, partition: i32| match &outcome {
        _ if version >= BY_ID && topic.is_empty() => ResponseError::UnknownTopicId.code(),
        _ if forbidden.contains(topic) => ResponseError::TopicAuthorizationFailed.code(),
        Ok(results) => results
            .get(topic)
            .and_then(|r| r.get(&partition))
            .copied()
            .unwrap_or_else(|| ResponseError::UnknownTopicOrPartition.code()),
        Err(_) if !exists(&image, topic, partition) => {
            ResponseError::UnknownTopicOrPartition.code()
        }
        Err(error) => error.code(),
    };
    response(&request, code)
}

/// Builds the response from each partition's error code.
fn response(
    request: &OffsetCommitRequest,
    code: impl Fn(&str, i32) -> i16,
) -> OffsetCommitResponse {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|p| {
            OffsetCommitResponsePartition::default()
                .with_partition_index(p.partition_index)
                .with_error_code(code(&topic.name, p.partition_index))
        });
        OffsetCommitResponseTopic::default()
            .with_name(TopicName(topic.name.clone()))
            .with_topic_id(topic.topic_id)
            .with_partitions(partitions.collect())
    });
    OffsetCommitResponse::default().with_topics(topics.collect())
}

fn exists(image: &MetadataImage, topic: &str, partition: i32) -> bool {
    let count = image.topic(topic).map_or(0, |t| t.partitions.len());
    usize::try_from(partition).is_ok_and(|p| p < count)
}

fn commit_offset(commit_request: &OffsetCommitRequestPartition) -> CommitOffset {
    let metadata = commit_request
        .committed_metadata
        .as_deref()
        .unwrap_or_default();
    CommitOffset {
        partition: commit_request.partition_index,
        offset: commit_request.committed_offset,
        leader_epoch: commit_request.committed_leader_epoch,
        metadata: metadata.to_owned(),
    }
}

type Codes = HashMap<String, HashMap<i32, i16>>;

async fn commit(
    context: &RequestContext,
    commit_request: CommitRequest,
) -> Result<Codes, ResponseError> {
    let broker = &context.broker;
    let group = commit_request.group.clone();
    match broker
        .groups
        .call(&group, Request::Commit(commit_request))
        .await
    {
        Ok(GroupResponse::Committed(Ok(topics))) => {
            let mut codes = Codes::new();
            for (topic, partitions) in topics {
                let topic_codes = codes.entry(topic).or_default();
                for (partition, result) in partitions {
                    topic_codes.insert(partition, result.err().map_or(0, |e| e.code()));
                }
            }
            Ok(codes)
        }
        Ok(GroupResponse::Committed(Err(error))) => Err(error),
        Ok(_) => Err(ResponseError::UnknownServerError),
        Err(unavailable) => Err(unavailable.error()),
    }
}
