//! Reads a whole partition, through a client or from one chosen broker's replica.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{BrokerId, FetchRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records::RecordBatchDecoder;
use krafka::consumer::AutoOffsetReset;
use tidelog_jepsen::History;

use crate::cluster::Cluster;
use crate::load::{connect, key_of};
use crate::wait;
use crate::wire::Wire;

/// The last version that identifies topics by name.
const FETCH_VERSION: i16 = 12;

const OFFSET_OUT_OF_RANGE: i16 = 1;
/// Returned by a follower, because the leader's log may be longer.
const OFFSET_NOT_AVAILABLE: i16 = 78;

/// The time allowed for reading all records.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Converts a topic name to the protocol crate's type.
#[must_use]
pub fn topic_name(topic: &str) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_owned()))
}

/// Sends one sessionless fetch to one broker, leader or follower.
///
/// # Errors
/// Fails if the connection fails or the response lacks the partition.
pub async fn fetch(
    wire: &mut Wire,
    topic: &str,
    partition: i32,
    offset: i64,
) -> Result<PartitionData> {
    let fetch_partition = FetchPartition::default()
        .with_partition(partition)
        .with_current_leader_epoch(-1)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(4 << 20);
    let request = FetchRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_max_wait_ms(500)
        .with_min_bytes(1)
        .with_max_bytes(16 << 20)
        .with_session_epoch(-1)
        .with_topics(vec![
            FetchTopic::default()
                .with_topic(topic_name(topic))
                .with_partitions(vec![fetch_partition]),
        ]);
    let mut response = wire.call(&request, FETCH_VERSION).await?;
    if response.error_code != 0 {
        bail!("fetch failed with error {}", response.error_code);
    }
    let mut topic = response
        .responses
        .pop()
        .context("a topic in the response")?;
    topic
        .partitions
        .pop()
        .context("a partition in the response")
}

/// The high watermark of a partition on one broker.
///
/// # Errors
/// Fails if the broker does not respond or does not have the partition yet.
pub async fn end_offset(broker: SocketAddr, topic: &str, partition: i32) -> Result<i64> {
    let (error, end) = fetch_past_end(broker, topic, partition).await?;
    let exists = matches!(error, OFFSET_OUT_OF_RANGE | OFFSET_NOT_AVAILABLE);
    ensure!(exists, "error {error}");
    Ok(end)
}

/// The high watermark on the leader. A follower's may lag behind the commit point.
///
/// # Errors
/// Fails if the broker does not respond or does not lead the partition.
pub async fn leader_end_offset(broker: SocketAddr, topic: &str, partition: i32) -> Result<i64> {
    let (error, end) = fetch_past_end(broker, topic, partition).await?;
    ensure!(error == OFFSET_OUT_OF_RANGE, "error {error}");
    Ok(end)
}

/// Fetches beyond any possible end offset, and returns the error code and the high watermark.
async fn fetch_past_end(broker: SocketAddr, topic: &str, partition: i32) -> Result<(i16, i64)> {
    let mut wire = Wire::connect(broker).await?;
    let data = fetch(&mut wire, topic, partition, i64::MAX).await?;
    Ok((data.error_code, data.high_watermark))
}

/// Parses the number at the start of a value. Anything after a space is padding.
fn number(value: &[u8]) -> Result<u64> {
    let digits = value.split(|byte| *byte == b' ').next();
    Ok(std::str::from_utf8(digits.unwrap_or_default())?.parse()?)
}

/// Like [`read_replica`], but fails at the first error.
///
/// # Errors
/// Fails if a fetch fails or its records cannot be decoded.
pub async fn read_replica_once(
    broker: SocketAddr,
    topic: &str,
    partition: i32,
    end: i64,
) -> Result<Vec<(i64, u64)>> {
    let mut wire = Wire::connect(broker).await?;
    let mut records = Vec::new();
    let mut next = 0;
    while next < end {
        next = read_some(&mut wire, topic, partition, next, &mut records)
            .await?
            .context("records below the end")?;
    }
    Ok(records)
}

/// Reads the records of one fetch. Returns the next offset, or `None` if the fetch was empty.
async fn read_some(
    wire: &mut Wire,
    topic: &str,
    partition: i32,
    from: i64,
    records: &mut Vec<(i64, u64)>,
) -> Result<Option<i64>> {
    let data = fetch(wire, topic, partition, from).await?;
    if data.error_code != 0 {
        bail!("error {} at offset {from}", data.error_code);
    }
    let Some(mut bytes) = data.records.filter(|bytes| !bytes.is_empty()) else {
        return Ok(None);
    };
    let mut next = from;
    for set in RecordBatchDecoder::decode_all(&mut bytes)? {
        for record in set.records.into_iter().filter(|r| r.offset >= from) {
            let value = record.value.context("a value")?;
            records.push((record.offset, number(&value)?));
            next = record.offset + 1;
        }
    }
    Ok(Some(next))
}

/// Reads every record of one partition below `end` from the replica on `broker`, with its value as
/// a number.
///
/// # Errors
/// Fails if the records are not all available within a minute.
pub async fn read_replica(
    broker: SocketAddr,
    topic: &str,
    partition: i32,
    end: i64,
) -> Result<Vec<(i64, u64)>> {
    let mut records = Vec::new();
    let mut next = 0;
    let mut wire = None;
    let what = format!("offset {end} of {topic}-{partition} on {broker}");
    wait::until(&what, READ_TIMEOUT, async || {
        while next < end {
            let connection = match &mut wire {
                Some(connection) => connection,
                none => none.insert(Wire::connect(broker).await?),
            };
            let more = read_some(connection, topic, partition, next, &mut records).await?;
            let Some(more) = more else {
                return Ok(None);
            };
            next = more;
        }
        Ok(Some(()))
    })
    .await?;
    Ok(records)
}

/// Adds to `history` the records that a client reads from a topic, and those of each broker's
/// replica up to the same end offset.
///
/// # Errors
/// Fails if a broker does not serve all records within a minute.
pub async fn read_all_replicas(
    cluster: &Cluster,
    topic: &str,
    partitions: i32,
    history: &mut History,
) -> Result<()> {
    let seen = read_by_client(&cluster.bootstrap(), topic, partitions).await?;
    for (partition, records) in (0..).zip(seen) {
        let key = key_of(topic, partition);
        let end = records.last().map_or(0, |(offset, _)| offset + 1);
        history.assign(1_000, &[&key]);
        history.poll_ok(1_000, &key, records);
        for broker in &cluster.brokers {
            let reader = 1_000 + broker.id.cast_unsigned();
            history.assign(reader, &[&key]);
            history.poll_ok(
                reader,
                &key,
                read_replica(broker.kafka, topic, partition, end).await?,
            );
        }
    }
    Ok(())
}

/// Reads every record of partitions `[0, partitions)` below their end offsets at the time of the
/// call.
///
/// # Errors
/// Fails if none of the remaining records arrives for a minute. The whole read has no limit, because a
/// load writes more records the longer its test takes.
pub async fn read_by_client(
    bootstrap: &str,
    topic: &str,
    partitions: i32,
) -> Result<Vec<Vec<(i64, u64)>>> {
    let kafka = connect(bootstrap).await?;
    let consumer = kafka
        .consumer_without_group()
        .auto_offset_reset(AutoOffsetReset::Earliest)
        .enable_auto_commit(false)
        .build()
        .await?;
    let mut ends = Vec::new();
    for partition in 0..partitions {
        // This client neither retries nor looks for the new leader after a transfer of leadership.
        let watermarks = wait::until("the end of a partition", READ_TIMEOUT, async || {
            consumer.fetch_metadata(Some(topic)).await?;
            Ok(Some(consumer.fetch_watermarks(topic, partition).await?))
        });
        ends.push(watermarks.await?.1);
    }
    consumer.assign(topic, (0..partitions).collect()).await?;
    let mut seen: Vec<Vec<(i64, u64)>> = vec![Vec::new(); ends.len()];
    let next = |read: &[(i64, u64)]| read.last().map_or(0, |(offset, _)| offset + 1);
    let positions = |seen: &[Vec<(i64, u64)>]| {
        let partitions = seen.iter().zip(&ends);
        Vec::from_iter(partitions.map(|(read, end)| next(read).min(*end)))
    };
    while positions(&seen) != ends {
        let from = positions(&seen);
        let what = format!("the client to read {topic} from the offsets {from:?} to {ends:?}");
        wait::until(&what, READ_TIMEOUT, async || {
            for record in consumer.poll(Duration::from_millis(200)).await? {
                let value = record.value.context("a value")?;
                let read = &mut seen[usize::try_from(record.partition)?];
                read.push((record.offset, number(&value)?));
            }
            Ok((positions(&seen) != from).then_some(()))
        })
        .await?;
    }
    consumer.close().await?;
    Ok(seen)
}
