//! Sends Produce requests to one chosen broker without retries, so that no error is hidden.

use anyhow::{Context, Result};
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::records::{
    Compression, NO_PARTITION_LEADER_EPOCH, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE, Record,
    RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};

use crate::read::topic_name;
use crate::wire::Wire;

/// The last version that identifies topics by name.
pub const PRODUCE_VERSION: i16 = 12;

/// The result of a Produce request for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Produced {
    pub error_code: i16,
    pub base_offset: i64,
}

/// Encodes one batch of records without keys, from a non-idempotent producer.
///
/// # Errors
/// Fails if `values` is empty.
pub fn batch(values: impl IntoIterator<Item = Bytes>) -> Result<Bytes> {
    let records: Vec<Record> = (0_i32..)
        .zip(values)
        .map(|(n, value)| Record {
            transactional: false,
            control: false,
            delete_horizon: false,
            partition_leader_epoch: NO_PARTITION_LEADER_EPOCH,
            producer_id: NO_PRODUCER_ID,
            producer_epoch: NO_PRODUCER_EPOCH,
            timestamp_type: TimestampType::Creation,
            offset: i64::from(n),
            // The encoder starts a new batch wherever the sequence is out of step with the offset.
            sequence: NO_SEQUENCE + n,
            timestamp: *crate::batch::TIMESTAMP_MS,
            key: None,
            value: Some(value),
            headers: Default::default(),
        })
        .collect();
    let options = RecordEncodeOptions {
        version: 2,
        compression: Compression::None,
    };
    let mut encoded = BytesMut::new();
    RecordBatchEncoder::encode(&mut encoded, &records, &options)?;
    Ok(encoded.freeze())
}

/// An `acks=all` request with one batch for one partition.
#[must_use]
pub fn request(topic: &str, partition: i32, batch: Bytes) -> ProduceRequest {
    request_to(topic, &[partition], &batch)
}

/// A request with the same batch for each of `partitions`.
fn request_to(topic: &str, partitions: &[i32], batch: &Bytes) -> ProduceRequest {
    let partition_data = |partition: &i32| {
        PartitionProduceData::default()
            .with_index(*partition)
            .with_records(Some(batch.clone()))
    };
    ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(10_000)
        .with_topic_data(vec![
            TopicProduceData::default()
                .with_name(topic_name(topic))
                .with_partition_data(partitions.iter().map(partition_data).collect()),
        ])
}

/// Sends one batch to one broker and waits for the response. The request timeout is ten seconds.
///
/// # Errors
/// Fails if the connection fails or the response has no partition.
pub async fn produce(
    wire: &mut Wire,
    topic: &str,
    partition: i32,
    batch: Bytes,
) -> Result<Produced> {
    let produced = produce_to(wire, topic, &[partition], &batch).await?;
    let (_, produced) = produced.first().context("a partition in the response")?;
    Ok(*produced)
}

/// Like [`produce`], sending the same batch to several partitions in one request.
///
/// # Errors
/// Fails if the connection fails or the response has no topic.
pub async fn produce_to(
    wire: &mut Wire,
    topic: &str,
    partitions: &[i32],
    batch: &Bytes,
) -> Result<Vec<(i32, Produced)>> {
    let request = request_to(topic, partitions, batch);
    let response = wire.call(&request, PRODUCE_VERSION).await?;
    let topic = response
        .responses
        .first()
        .context("a topic in the response")?;
    let results = topic.partition_responses.iter().map(|p| {
        let produced = Produced {
            error_code: p.error_code,
            base_offset: p.base_offset,
        };
        (p.index, produced)
    });
    Ok(results.collect())
}
