//! OffsetFetch (versions 1 to 10): the committed offsets of one group or, from version 8 on, of
//! several.

use crate::api::context::RequestContext;
use crate::api::entries::describe_all;
use crate::wire::layout::{Layout, Shape};
use crate::wire::response::codec_version;
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{GroupId, OffsetFetchResponse, TopicName};
use kafka_protocol::protocol::Encodable;
use std::collections::HashSet;
use tidelog_broker_coordinator::group::{
    FetchRequest, FetchedOffset, FetchedTopic, GroupResponse, Request,
};
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_proto_kafka::OffsetFetchRequest;
use tidelog_proto_kafka::offset_fetch::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};

/// First version with several groups.
const BATCHED: i16 = 8;
/// First version with a top-level error code.
const WITH_ERROR: i16 = 2;
/// First version that names topics by id.
const BY_ID: i16 = 10;

impl Layout for OffsetFetchRequest {
    const LAYOUT: Shape = Self::TABLE.shape;
}

pub async fn try_handle(
    context: &RequestContext,
    request: OffsetFetchRequest,
    version: i16,
) -> anyhow::Result<OffsetFetchResponse> {
    if version < BATCHED {
        return Ok(single(context, request, version).await);
    }
    let image = context.broker.cluster.metadata.load_full();
    let stable = request.require_stable;
    let key = |requested: &OffsetFetchRequestGroup| requested.group_id.clone();
    let fetch_one = |requested| batched(context, &image, requested, stable, version);
    let codec = codec_version::<OffsetFetchResponse>(version);
    let size = |group: &OffsetFetchResponseGroup| group.compute_size(codec);
    let groups = describe_all(context, request.groups, key, fetch_one, size).await?;
    Ok(OffsetFetchResponse::default().with_groups(groups))
}

async fn batched(
    context: &RequestContext,
    image: &MetadataImage,
    requested: OffsetFetchRequestGroup,
    require_stable: bool,
    version: i16,
) -> OffsetFetchResponseGroup {
    let mut rejected = Vec::new();
    let mut named = |topic: OffsetFetchRequestTopics| {
        if version < BY_ID {
            return Some((topic.name.to_string(), topic.partition_indexes));
        }
        let Some(name) = image.topic_names.get(&topic.topic_id) else {
            let error = ResponseError::UnknownTopicId;
            let (partitions, id) = (topic.partition_indexes, topic.topic_id);
            rejected.push(failed_topic(partitions, error).with_topic_id(id));
            return None;
        };
        Some((name.clone(), topic.partition_indexes))
    };
    let topics = requested.topics;
    let request = FetchRequest {
        group: requested.group_id.to_string(),
        member: requested
            .member_id
            .map(|m| (m.to_string(), requested.member_epoch)),
        topics: topics.map(|topics| topics.into_iter().filter_map(&mut named).collect()),
        require_stable,
    };
    let group = OffsetFetchResponseGroup::default().with_group_id(GroupId(requested.group_id));
    match fetch(context, request).await {
        Ok(Fetched { topics, forbidden }) => {
            rejected.extend(forbidden.into_iter().map(|(name, partitions)| {
                let id = image.topic(&name).map(|topic| topic.id).unwrap_or_default();
                let rejected = failed_topic(partitions, ResponseError::TopicAuthorizationFailed);
                rejected.with_name(TopicName(text(name))).with_topic_id(id)
            }));
            let fetched = topics.into_iter().map(|topic| batched_topic(image, topic));
            // A deleted topic has no id to report its offsets under.
            let reported = fetched.filter(|topic| version < BY_ID || !topic.topic_id.is_nil());
            group.with_topics(reported.chain(rejected).collect())
        }
        Err(error) => group.with_error_code(error.code()),
    }
}

fn failed_topic(partitions: Vec<i32>, error: ResponseError) -> OffsetFetchResponseTopics {
    let partitions = partitions.into_iter().map(|partition| {
        OffsetFetchResponsePartitions::default()
            .with_partition_index(partition)
            .with_committed_offset(-1)
            .with_error_code(error.code())
    });
    OffsetFetchResponseTopics::default().with_partitions(partitions.collect())
}

async fn single(
    context: &RequestContext,
    request: OffsetFetchRequest,
    version: i16,
) -> OffsetFetchResponse {
    let topics = request.topics.map(|topics| {
        topics
            .into_iter()
            .map(|t| (t.name.to_string(), t.partition_indexes))
            .collect::<Vec<_>>()
    });
    let requested = FetchRequest {
        group: request.group_id.to_string(),
        member: None,
        topics: topics.clone(),
        require_stable: request.require_stable,
    };
    match fetch(context, requested).await {
        Ok(Fetched { topics, forbidden }) => {
            let rejected = single_failed(forbidden, ResponseError::TopicAuthorizationFailed);
            let topics = topics.into_iter().map(single_topic).chain(rejected);
            OffsetFetchResponse::default().with_topics(topics.collect())
        }
        Err(error) if version >= WITH_ERROR => {
            OffsetFetchResponse::default().with_error_code(error.code())
        }
        Err(error) => {
            let topics = single_failed(topics.unwrap_or_default(), error);
            OffsetFetchResponse::default().with_topics(topics.collect())
        }
    }
}

fn single_failed(
    topics: Vec<RequestedTopic>,
    error: ResponseError,
) -> impl Iterator<Item = OffsetFetchResponseTopic> {
    topics.into_iter().map(move |(name, partitions)| {
        let partitions = partitions.into_iter().map(|index| {
            OffsetFetchResponsePartition::default()
                .with_partition_index(index)
                .with_committed_offset(-1)
                .with_metadata(Some(text("")))
                .with_error_code(error.code())
        });
        OffsetFetchResponseTopic::default()
            .with_name(TopicName(text(name)))
            .with_partitions(partitions.collect())
    })
}

/// A topic name and partition indexes.
type RequestedTopic = (String, Vec<i32>);

struct Fetched {
    topics: Vec<FetchedTopic>,
    /// Requested topics that the client may not describe.
    forbidden: Vec<RequestedTopic>,
}

async fn fetch(
    context: &RequestContext,
    mut requested: FetchRequest,
) -> Result<Fetched, ResponseError> {
    let group = requested.group.clone();
    if !context.is_authorized(Operation::Describe, ResourceType::Group, &group) {
        return Err(ResponseError::GroupAuthorizationFailed);
    }
    let mut forbidden = Vec::new();
    if let Some(named) = &mut requested.topics {
        let is_forbidden = |(name, _): &mut RequestedTopic| {
            !context.is_authorized(Operation::Describe, ResourceType::Topic, name)
        };
        forbidden.extend(named.extract_if(.., is_forbidden));
        // An offset can have kilobytes of metadata, so each partition is returned only once.
        let mut seen = HashSet::new();
        for (name, partitions) in named {
            let name = name.as_str();
            partitions.retain(|index| seen.insert((name, *index)));
        }
    }
    let has_topic_list = requested.topics.is_some();
    let mut topics = match context
        .broker
        .groups
        .call(&group, Request::Fetch(requested))
        .await
    {
        Ok(GroupResponse::Fetched(fetched)) => fetched?,
        Ok(_) => return Err(ResponseError::UnknownServerError),
        Err(unavailable) => return Err(unavailable.error()),
    };
    if !has_topic_list {
        topics.retain(|(name, _)| {
            context.is_authorized_unaudited(Operation::Describe, ResourceType::Topic, name)
        });
    }
    leave_lost_histories(&context.broker.cluster.metadata.load(), &mut topics);
    Ok(Fetched { topics, forbidden })
}

/// Corrects the offsets that consumers have committed for records which a forced recovery had lost.
fn leave_lost_histories(image: &MetadataImage, topics: &mut [FetchedTopic]) {
    for (name, offsets) in topics {
        let Some(topic) = image
            .topic(name)
            .filter(|topic| image.loss_count(topic) > 0)
        else {
            continue;
        };
        for fetched in offsets {
            if let Some(committed) = &mut fetched.committed
                && let Some(epoch) = committed.leader_epoch
            {
                let offset =
                    image.surviving_commit(topic, fetched.partition, epoch, committed.offset);
                if offset != committed.offset {
                    (committed.offset, committed.leader_epoch) = (offset, None);
                }
            }
        }
    }
}

/// A partition's offset, leader epoch, metadata and error code. The numbers are −1 if nothing is
/// committed.
fn offset_fields(offset: FetchedOffset) -> (i64, i32, String, i16) {
    match offset.committed {
        _ if offset.unstable => {
            let code = ResponseError::UnstableOffsetCommit.code();
            (-1, -1, String::new(), code)
        }
        Some(committed) => (
            committed.offset,
            committed.leader_epoch.unwrap_or(-1),
            committed.metadata.into(),
            0,
        ),
        None => (-1, -1, String::new(), 0),
    }
}

fn batched_topic(
    image: &MetadataImage,
    (name, offsets): FetchedTopic,
) -> OffsetFetchResponseTopics {
    let id = image.topic(&name).map(|topic| topic.id).unwrap_or_default();
    let partitions = offsets.into_iter().map(|offset| {
        let partition = offset.partition;
        let (committed, epoch, metadata, code) = offset_fields(offset);
        OffsetFetchResponsePartitions::default()
            .with_partition_index(partition)
            .with_committed_offset(committed)
            .with_committed_leader_epoch(epoch)
            .with_metadata(Some(text(metadata)))
            .with_error_code(code)
    });
    OffsetFetchResponseTopics::default()
        .with_name(TopicName(text(name)))
        .with_topic_id(id)
        .with_partitions(partitions.collect())
}

fn single_topic((name, offsets): FetchedTopic) -> OffsetFetchResponseTopic {
    let partitions = offsets.into_iter().map(|offset| {
        let partition = offset.partition;
        let (committed, epoch, metadata, code) = offset_fields(offset);
        OffsetFetchResponsePartition::default()
            .with_partition_index(partition)
            .with_committed_offset(committed)
            .with_committed_leader_epoch(epoch)
            .with_metadata(Some(text(metadata)))
            .with_error_code(code)
    });
    OffsetFetchResponseTopic::default()
        .with_name(TopicName(text(name)))
        .with_partitions(partitions.collect())
}
