//! ListOffsets (versions 1 to 11): offsets by time, and the special timestamps.

use crate::api::context::RequestContext;
use crate::api::entries::handle_all;
use crate::api::repeated::take_repeated;
use crate::wire::layout::{INT8, INT32, INT64, Layout, STRING, Shape, shape, structs};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use std::time::Duration;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::partitions::find::{find_leader, find_topic};
use tidelog_broker_cluster::remote::RemoteError;
use tidelog_broker_cluster::remote::lookup::{self, Target};
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_broker_services::produce::decompression::Slot;
use tidelog_replication::Partition;
use tidelog_storage::log::{PartitionLog, TimestampedOffset};
use tokio::sync::Semaphore;
use tokio::time::Instant;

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
    let timeout_ms = match request.timeout_ms {
        ..=0 => {
            context
                .broker
                .cluster
                .settings()
                .broker
                .remote_list_offsets_request_timeout_ms
        }
        timeout_ms => timeout_ms.into(),
    };
    let searches = &Searches {
        slots: Semaphore::new(SEARCHES_MAX),
        remote_deadline: Instant::now()
            + Duration::from_millis(timeout_ms.min(i32::MAX.into()).unsigned_abs()),
    };
    let isolation = request.isolation_level;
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

/// The limits on the searches by timestamp of one request.
struct Searches {
    slots: Semaphore,
    /// Applies to partitions with records in remote storage.
    remote_deadline: Instant,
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
    searches: &Searches,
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
    let cluster = &context.broker.cluster;
    let topic = find_topic(&cluster.metadata.load(), name, None)?;
    let (index, epoch) = (requested.partition_index, requested.current_leader_epoch);
    let found = find_leader(cluster, &topic, index, epoch)?;
    // Another broker may have become the leader and acknowledged records that this one lacks.
    let needs_end =
        requested.timestamp >= 0 || [LATEST, MAX_TIMESTAMP].contains(&requested.timestamp);
    if needs_end && !found.partition.confirm_leader(found.epoch).await {
        return Err(ResponseError::NotLeaderOrFollower);
    }
    let log = found.partition.log().clone();
    let at = |offset| (-1, offset, log.epoch_at(offset).unwrap_or(found.epoch));
    let is_tiered = || cluster.settings().topic(&topic).tiering.is_enabled;
    let uploaded_end = log.remote_summary().end;
    let (timestamp, offset, epoch) = match requested.timestamp {
        LATEST => {
            let end = readable_end(&log, isolation_level);
            (-1, end, found.epoch)
        }
        EARLIEST => at(log.log_start_offset()),
        EARLIEST_LOCAL => at(log.local_start_offset()),
        LATEST_TIERED if is_tiered() && uploaded_end > 0 => at(uploaded_end - 1),
        EARLIEST_PENDING_UPLOAD if is_tiered() => at(log.pending_upload_offset()),
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD => (-1, -1, -1),
        timestamp => {
            let end = readable_end(&log, isolation_level);
            let target = match timestamp {
                MAX_TIMESTAMP => Target::MaxTimestamp,
                timestamp => Target::AtOrAfter(timestamp),
            };
            let _slot = searches.slots.acquire().await;
            by_time(cluster, &found.partition, target, searches.remote_deadline)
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

/// Searches inside batches, which may have to be read from disk or downloaded.
async fn by_time(
    cluster: &Cluster,
    partition: &Partition,
    target: Target,
    remote_deadline: Instant,
) -> Result<Option<TimestampedOffset>, ResponseError> {
    let (host, log) = (cluster.node.host(), partition.log());
    let find_local = || {
        let log = log.clone();
        async move {
            let found = Slot::Lookup
                .run(host, move || target.find_local(&log))
                .await;
            let found = found.ok_or_else(|| RemoteError::local("internal error (panic)"))?;
            found.map_err(RemoteError::local)
        }
    };
    let search = lookup::find(
        (cluster.remote.as_ref(), host),
        partition,
        target,
        find_local,
    );
    let found = match log.is_remote(log.log_start_offset()) {
        true => tokio::time::timeout_at(remote_deadline, search).await,
        false => Ok(search.await),
    };
    found
        .map_err(|_| ResponseError::RequestTimedOut)?
        .map_err(|error| {
            // Failed downloads are logged where they happen.
            if matches!(error, RemoteError::Local(_)) {
                tracing::error!("cannot look up offset by timestamp: {error}");
            }
            ResponseError::KafkaStorageError
        })
}
