//! Looks up the start offset, end offset or offset for a timestamp of partitions.

use crate::attempt::{FIND_OFFSETS, OFFSETS_OF};
use crate::boxed;
use crate::cluster::{Cluster, Lane};
use crate::consumer::Isolation;
use crate::error::{Error, ErrorCode, Result};
use crate::retry::Retry;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use std::collections::{BTreeMap, HashMap};
use tokio::time::Instant;

/// A position in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartPosition {
    /// The log start offset.
    Earliest,
    /// The current end of the partition.
    Latest,
    /// This offset, 0 or greater. It is validated only when it is read.
    Offset(i64),
    /// The first record with this timestamp or a later one, in milliseconds since the Unix epoch, 0
    /// or greater. Resolves to the end if there is none.
    Timestamp(i64),
}

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
/// The first ListOffsets version that carries leader epochs.
const FIRST_VERSION_WITH_EPOCH: i16 = 4;

/// A map keyed by topic name and partition index.
pub(crate) type PartitionMap<T> = BTreeMap<(String, i32), T>;

/// Resolves each position to an offset at the partition's leader.
///
/// # Errors
/// Fails if any position cannot be resolved before the call's deadline.
#[boxed]
pub(crate) async fn find(
    cluster: &Cluster,
    keys: PartitionMap<StartPosition>,
    isolation: Isolation,
) -> Result<PartitionMap<i64>> {
    let mut found = PartitionMap::new();
    let mut open = keys;
    let mut retry = cluster.retry(FIND_OFFSETS);
    loop {
        open.retain(|key, position| match position {
            StartPosition::Offset(offset) => {
                found.insert(key.clone(), *offset);
                false
            }
            _ => true,
        });
        let error = match try_find(cluster, &mut open, &mut found, isolation, &retry).await {
            Ok(()) if open.is_empty() => return Ok(found),
            Ok(()) => continue,
            Err(error) => error,
        };
        let refresh = error.needs_metadata_refresh() || is_unknown(&error);
        retry.pause(error).await?;
        if refresh {
            // If this fails, the next attempt reports the error.
            let _ = cluster.refresh().await;
        }
    }
}

/// Resolves positions in partitions that `leader` leads, without retries. Returns a result per
/// partition.
pub(crate) async fn find_at_leader(
    cluster: &Cluster,
    leader: i32,
    mut open: PartitionMap<StartPosition>,
    isolation: Isolation,
) -> PartitionMap<Result<i64>> {
    let mut found = PartitionMap::new();
    let mut missing = Error::broker(FIND_OFFSETS, ErrorCode::OFFSET_NOT_AVAILABLE);
    // A timestamp after the last record needs a second request, for the end offset.
    for _ in 0..2 {
        let keys: Vec<_> = open.keys().cloned().collect();
        if keys.is_empty() {
            break;
        }
        let deadline = Instant::now() + cluster.config().request_timeout;
        match list_offsets(cluster, leader, &keys, &open, isolation, deadline).await {
            Ok(results) => {
                for (key, offset) in results {
                    if matches!(offset, Ok(-1)) {
                        open.insert(key, StartPosition::Latest);
                    } else if open.remove(&key).is_some() {
                        found.insert(key, offset);
                    }
                }
            }
            Err(error) => {
                missing = error;
                break;
            }
        }
    }
    found.extend(open.into_keys().map(|key| (key, Err(missing.clone()))));
    found
}

fn is_unknown(error: &Error) -> bool {
    error.code().is_some_and(|code| code.is_unknown_topic())
}

/// Makes one attempt and moves the resolved entries from `open` to `found`. A timestamp after the
/// last record is replaced by a lookup of the end offset.
async fn try_find(
    cluster: &Cluster,
    open: &mut PartitionMap<StartPosition>,
    found: &mut PartitionMap<i64>,
    isolation: Isolation,
    retry: &Retry,
) -> Result<()> {
    let mut by_leader: HashMap<i32, Vec<(String, i32)>> = HashMap::new();
    cluster
        .prefetch_topics(open.keys().map(|(topic, _)| topic.as_str()))
        .await;
    for key in open.keys() {
        cluster.topic(&key.0, false).await?;
        let (_, _, leader) = cluster.leader(&key.0, key.1)?;
        by_leader.entry(leader).or_default().push(key.clone());
    }
    for (leader, keys) in by_leader {
        let results =
            list_offsets(cluster, leader, &keys, open, isolation, retry.deadline()).await?;
        for (key, offset) in results {
            match offset? {
                -1 => open.insert(key, StartPosition::Latest),
                offset => {
                    open.remove(&key);
                    found.insert(key, offset).map(StartPosition::Offset)
                }
            };
        }
    }
    Ok(())
}

type OffsetResults = Vec<((String, i32), Result<i64>)>;

async fn list_offsets(
    cluster: &Cluster,
    leader: i32,
    keys: &[(String, i32)],
    positions: &PartitionMap<StartPosition>,
    isolation: Isolation,
    deadline: Instant,
) -> Result<OffsetResults> {
    let connection = cluster.broker(leader, Lane::Main).await?;
    let version = connection.version::<ListOffsetsRequest>(i16::MAX)?;
    let mut topics: BTreeMap<&str, Vec<ListOffsetsPartition>> = BTreeMap::new();
    for key in keys {
        let (topic, partition) = (&key.0, key.1);
        let timestamp = match positions.get(key) {
            Some(StartPosition::Timestamp(timestamp_ms)) => *timestamp_ms,
            Some(StartPosition::Earliest) => EARLIEST,
            _ => LATEST,
        };
        let mut requested = ListOffsetsPartition::default()
            .with_partition_index(partition)
            .with_timestamp(timestamp);
        if version >= FIRST_VERSION_WITH_EPOCH {
            requested.current_leader_epoch = cluster.leader(topic, partition)?.1.leader_epoch;
        }
        topics.entry(topic).or_default().push(requested);
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        ListOffsetsTopic::default()
            .with_name(TopicName(StrBytes::from_string(name.to_owned())))
            .with_partitions(partitions)
    });
    let request = ListOffsetsRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_isolation_level(isolation.level())
        .with_topics(topics.collect());
    let response = cluster.send(&connection, &request, deadline).await?;
    let mut results = Vec::new();
    for topic in response.topics {
        let name = topic.name.0.to_string();
        for partition in topic.partitions {
            let index = partition.partition_index;
            let operation = format!("{OFFSETS_OF} {name}-{index}");
            let checked = Error::check_read(operation, partition.error_code);
            results.push(((name.clone(), index), checked.map(|()| partition.offset)));
        }
    }
    if results.len() < keys.len() {
        return Err(Error::Malformed {
            address: connection.address().clone(),
            reason: format!("received {} of {} offsets", results.len(), keys.len()),
        });
    }
    Ok(results)
}
