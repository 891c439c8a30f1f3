//! Sends one Fetch request to a broker and splits the response by partition.

use super::{ConsumerConfig, Isolation};
use crate::attempt::FETCH;
use crate::batch::{FetchedBatch, skip_aborted, split_batches};
use crate::cluster::{Cluster, Lane};
use crate::error::{Error, Result};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, FetchResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use uuid::Uuid;

/// The first version that identifies topics by ID.
const FIRST_VERSION_BY_ID: i16 = 13;
/// The first version whose request carries the leader epoch.
const FIRST_VERSION_WITH_EPOCH: i16 = 9;
/// The first version whose request carries the rack.
const FIRST_VERSION_WITH_RACK: i16 = 11;

/// One partition to fetch.
#[derive(Debug)]
pub(crate) struct Target {
    /// The partition's ID in the fetcher.
    pub id: u64,
    pub topic: Arc<str>,
    pub topic_id: Uuid,
    pub partition: i32,
    pub leader_epoch: i32,
    pub offset: i64,
}

/// The data fetched from one partition, starting at the requested offset.
#[derive(Debug)]
pub(crate) struct PartitionResponse {
    /// The topic ID in the response; nil if the request used topic names.
    pub topic_id: Uuid,
    /// The leader epoch in the request, which the broker has checked.
    pub leader_epoch: i32,
    pub batches: VecDeque<FetchedBatch>,
    pub high_watermark: i64,
    /// The end offset for `read_committed` consumers.
    pub last_stable_offset: i64,
    /// The replica from which the leader wants the consumer to read instead.
    pub preferred_replica: Option<i32>,
}

impl PartitionResponse {
    /// The offset up to which a consumer with this isolation can read.
    pub(crate) fn end(&self, isolation: Isolation) -> i64 {
        match isolation {
            Isolation::ReadCommitted if self.last_stable_offset >= 0 => self.last_stable_offset,
            _ => self.high_watermark,
        }
    }

    /// Whether the response is empty although `from` is not the end. The records did not fit, or
    /// the broker is still downloading them from remote storage, so they must be fetched again.
    pub(crate) fn is_deferred(&self, from: i64, isolation: Isolation) -> bool {
        self.batches.is_empty() && from < self.end(isolation)
    }
}

#[derive(Debug)]
pub(crate) struct FetchDone {
    pub broker: i32,
    /// The request's maximum response size.
    pub reserved_bytes: usize,
    /// The fetcher's partition ID, the requested offset and the result, per partition.
    pub responses: Vec<(u64, i64, Result<PartitionResponse>)>,
}

pub(crate) async fn fetch(
    cluster: Cluster,
    config: ConsumerConfig,
    broker: i32,
    bytes_max: usize,
    targets: Vec<Target>,
) -> FetchDone {
    let responses = match try_fetch(&cluster, &config, broker, bytes_max, &targets).await {
        Ok(response) => read_partitions(&targets, response, &config),
        Err(error) => {
            let failed = targets.iter();
            failed
                .map(|t| (t.id, t.offset, Err(error.clone())))
                .collect()
        }
    };
    FetchDone {
        broker,
        reserved_bytes: bytes_max,
        responses,
    }
}

async fn try_fetch(
    cluster: &Cluster,
    config: &ConsumerConfig,
    broker: i32,
    bytes_max: usize,
    targets: &[Target],
) -> Result<FetchResponse> {
    let connection = cluster.broker(broker, Lane::Fetch).await?;
    let has_ids = targets.iter().all(|target| !target.topic_id.is_nil());
    let highest = if has_ids {
        i16::MAX
    } else {
        FIRST_VERSION_BY_ID - 1
    };
    let version = connection.version::<FetchRequest>(highest)?;
    let mut topics: Vec<FetchTopic> = Vec::new();
    let mut topic_indexes: HashMap<&Arc<str>, usize> = HashMap::new();
    for target in targets {
        let at = *topic_indexes.entry(&target.topic).or_insert_with(|| {
            let topic = if version >= FIRST_VERSION_BY_ID {
                FetchTopic::default().with_topic_id(target.topic_id)
            } else {
                let name = StrBytes::from_string(target.topic.to_string());
                FetchTopic::default().with_topic(TopicName(name))
            };
            topics.push(topic);
            topics.len() - 1
        });
        let mut partition = FetchPartition::default()
            .with_partition(target.partition)
            .with_fetch_offset(target.offset)
            .with_partition_max_bytes(to_i32(config.partition_bytes_max));
        if version >= FIRST_VERSION_WITH_EPOCH {
            partition.current_leader_epoch = target.leader_epoch;
        }
        topics[at].partitions.push(partition);
    }
    let rack = config
        .rack
        .clone()
        .filter(|_| version >= FIRST_VERSION_WITH_RACK);
    let request = FetchRequest::default()
        .with_rack_id(StrBytes::from_string(rack.unwrap_or_default()))
        .with_max_wait_ms(to_i32(config.wait_max.as_millis() as usize))
        .with_min_bytes(to_i32(config.bytes_min))
        .with_max_bytes(to_i32(bytes_max))
        .with_isolation_level(config.isolation.level())
        .with_session_epoch(-1)
        .with_topics(topics);
    let limit = config.wait_max + cluster.config().request_timeout;
    let response = connection.send(version, &request, limit).await?;
    Error::check(FETCH, response.error_code, None)?;
    Ok(response)
}

fn to_i32(bytes: usize) -> i32 {
    bytes.try_into().unwrap_or(i32::MAX)
}

fn read_partitions(
    targets: &[Target],
    response: FetchResponse,
    config: &ConsumerConfig,
) -> Vec<(u64, i64, Result<PartitionResponse>)> {
    let mut by_id = HashMap::new();
    let mut by_name = HashMap::new();
    for topic in response.responses {
        for data in topic.partitions {
            if topic.topic_id.is_nil() {
                by_name.insert((topic.topic.0.to_string(), data.partition_index), data);
            } else {
                by_id.insert((topic.topic_id, data.partition_index), data);
            }
        }
    }
    let mut responses = Vec::with_capacity(targets.len());
    for target in targets {
        let data = by_id.remove(&(target.topic_id, target.partition));
        let data = data.map(|data| (target.topic_id, data)).or_else(|| {
            let named = by_name.remove(&(target.topic.to_string(), target.partition));
            named.map(|data| (Uuid::nil(), data))
        });
        // A broker omits unchanged partitions only in fetch sessions, which this client does not
        // use.
        if let Some((topic_id, data)) = data {
            let result = read_partition(target, topic_id, data, config);
            responses.push((target.id, target.offset, result));
        }
    }
    responses
}

fn read_partition(
    target: &Target,
    topic_id: Uuid,
    data: PartitionData,
    config: &ConsumerConfig,
) -> Result<PartitionResponse> {
    let operation = || {
        let (topic, partition) = (&target.topic, target.partition);
        format!("{FETCH} {topic}-{partition} from offset {}", target.offset)
    };
    Error::check_read(operation(), data.error_code)?;
    let records = data.records.unwrap_or_default();
    let bytes = records.len();
    let mut batches = split_batches(records).map_err(|corrupt| Error::DamagedBatch {
        topic: target.topic.to_string(),
        partition: target.partition,
        offset: corrupt.offset,
        reason: corrupt.reason,
    })?;
    if batches.is_empty() && bytes > 0 {
        return Err(Error::RecordTooLarge {
            bytes,
            limit: config.partition_bytes_max,
            setting: "partition_bytes_max",
        });
    }
    if config.isolation == Isolation::ReadCommitted {
        let aborted = data.aborted_transactions.unwrap_or_default().into_iter();
        let aborted = aborted.map(|a| (a.producer_id.0, a.first_offset));
        skip_aborted(&mut batches, aborted.collect());
    }
    // The first batch may start before the requested offset or, in a compacted partition, after it.
    let in_range = batches
        .into_iter()
        .filter(|b| b.last_offset >= target.offset);
    Ok(PartitionResponse {
        topic_id,
        leader_epoch: target.leader_epoch,
        batches: in_range.collect(),
        high_watermark: data.high_watermark,
        last_stable_offset: data.last_stable_offset,
        preferred_replica: Some(data.preferred_read_replica.0).filter(|id| *id >= 0),
    })
}
