//! ListOffsets (versions 1 to 11): offsets by time, and the special timestamps.

use crate::acl::{Operation, ResourceType};
use crate::partitions::find::{find_leader, find_topic};
use crate::produce::decompression::Slot;
use crate::protocols::kafka::api::context::RequestContext;
use crate::protocols::kafka::api::entries::handle_all;
use crate::protocols::kafka::api::repeated::take_repeated;
use crate::protocols::kafka::wire::layout::{
    INT8, INT32, INT64, Layout, STRING, Shape, shape, structs,
};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use std::sync::Arc;
use tidelog_replication::host::Host;
use tidelog_storage::log::PartitionLog;
use tokio::sync::Semaphore;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;
/// The special timestamps, and the version that introduced each.
const SPECIAL: [(i64, i16); 6] = [
    (LATEST, 1),
    (EARLIEST, 1),
    (MAX_TIMESTAMP, 7),
    (EARLIEST_LOCAL, 8),
    (LATEST_TIERED, 9),
    (EARLIEST_PENDING_UPLOAD, 11),
];
const FIRST_WITH_LEADER_EPOCH: i16 = 4;
const READ_COMMITTED: i8 = 1;
/// Searches by timestamp that one request runs concurrently. Each takes a thread.
const SEARCHES_MAX: usize = 8;

impl Layout for ListOffsetsRequest {
    const LAYOUT: Shape = shape(
        6,
        &[
            INT32,
            INT8.since(2),
            structs(&[STRING, structs(&[INT32, INT32.since(4), INT64])]),
            INT32.since(10),
        ],
    );
}

pub async fn handle(
    context: &RequestContext,
    request: ListOffsetsRequest,
    version: i16,
) -> ListOffsetsResponse {
    let mut topics = Vec::with_capacity(request.topics.len());
    // Partitions to look up, each with the position of its topic in the response.
    let mut lookups = Vec::new();
    let mut rejected = Vec::new();
    for (position, mut requested) in request.topics.into_iter().enumerate() {
        let (error, partitions) = match context.is_authorized(
            Operation::Describe,
            ResourceType::Topic,
            &requested.name,
        ) {
            true => {
                let repeated = take_repeated(&mut requested.partitions, |p| p.partition_index);
                let single = requested.partitions.into_iter();
                lookups
                    .extend(single.map(|partition| (position, requested.name.clone(), partition)));
                (ResponseError::InvalidRequest, repeated)
            }
            false => (
                ResponseError::TopicAuthorizationFailed,
                requested.partitions,
            ),
        };
        rejected.extend(
            partitions
                .iter()
                .map(|p| (position, failed(p.partition_index, error))),
        );
        topics.push(ListOffsetsTopicResponse::default().with_name(requested.name));
    }
    // Look up concurrently, because an idle leader must confirm its leadership with its followers,
    // and a partitioned one waits for them.
    let (isolation, searches) = (request.isolation_level, &Semaphore::new(SEARCHES_MAX));
    let look_up = |(position, name, requested): (usize, TopicName, ListOffsetsPartition)| async move {
        let found = find(context, searches, &name, &requested, isolation, version).await;
        let mut response = found.unwrap_or_else(|error| failed(requested.partition_index, error));
        if version < FIRST_WITH_LEADER_EPOCH {
            response.leader_epoch = -1;
        }
        (position, response)
    };
    for (position, response) in handle_all(lookups, look_up)
        .await
        .into_iter()
        .chain(rejected)
    {
        topics[position].partitions.push(response);
    }
    ListOffsetsResponse::default().with_topics(topics)
}

fn failed(index: i32, error: ResponseError) -> ListOffsetsPartitionResponse {
    ListOffsetsPartitionResponse::default()
        .with_partition_index(index)
        .with_error_code(error.code())
        .with_timestamp(-1)
        .with_offset(-1)
        .with_leader_epoch(-1)
}

async fn find(
    context: &RequestContext,
    searches: &Semaphore,
    name: &str,
    requested: &ListOffsetsPartition,
    isolation_level: i8,
    version: i16,
) -> Result<ListOffsetsPartitionResponse, ResponseError> {
    let known = requested.timestamp >= 0
        || SPECIAL
            .iter()
            .any(|(special, since)| *special == requested.timestamp && version >= *since);
    if !known {
        return Err(ResponseError::UnsupportedVersion);
    }
    let found = {
        let image = context.broker.cluster.metadata.load();
        let topic = find_topic(&image, name, None)?;
        find_leader(
            &context.broker.cluster,
            &topic,
            requested.partition_index,
            requested.current_leader_epoch,
        )?
    };
    // Another broker may have become the leader and acknowledged records that this one lacks.
    let needs_end =
        requested.timestamp >= 0 || [LATEST, MAX_TIMESTAMP].contains(&requested.timestamp);
    if needs_end && !found.partition.confirm_leader(found.epoch).await {
        return Err(ResponseError::NotLeaderOrFollower);
    }
    let log = found.partition.log().clone();
    let epoch_of = |log: &PartitionLog, offset| log.epoch_at(offset).unwrap_or(found.epoch);
    let (timestamp, offset, epoch) = match requested.timestamp {
        LATEST => {
            let end = readable_end(&log, isolation_level);
            (-1, end, found.epoch)
        }
        EARLIEST | EARLIEST_LOCAL => {
            let start = log.log_start_offset();
            (-1, start, epoch_of(&log, start))
        }
        // There is no tiered storage, so no offset is tiered or pending upload.
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD => (-1, -1, -1),
        at => {
            let end = readable_end(&log, isolation_level);
            let at = (at != MAX_TIMESTAMP).then_some(at);
            let _search = searches.acquire().await;
            by_time(context.broker.cluster.node.host(), log, at)
                .await?
                .filter(|(_, offset, _)| *offset < end)
                .unwrap_or((-1, -1, -1))
        }
    };
    Ok(ListOffsetsPartitionResponse::default()
        .with_partition_index(requested.partition_index)
        .with_timestamp(timestamp)
        .with_offset(offset)
        .with_leader_epoch(epoch))
}

/// The end offset visible at this isolation level.
fn readable_end(log: &PartitionLog, isolation_level: i8) -> i64 {
    if isolation_level == READ_COMMITTED {
        log.last_stable_offset()
    } else {
        log.log_end_offset()
    }
}

/// Searches inside batches, which may have to be read from disk.
async fn by_time(
    host: &Host,
    log: Arc<PartitionLog>,
    timestamp: Option<i64>,
) -> Result<Option<(i64, i64, i32)>, ResponseError> {
    let search = Slot::Lookup.run(host, move || match timestamp {
        Some(timestamp) => log.offset_for_timestamp(timestamp),
        None => log.offset_of_max_timestamp(),
    });
    match search.await {
        Some(Ok(found)) => Ok(found),
        Some(Err(error)) => {
            tracing::error!("cannot look up offset by timestamp: {error}");
            Err(ResponseError::KafkaStorageError)
        }
        None => Err(ResponseError::KafkaStorageError),
    }
}
