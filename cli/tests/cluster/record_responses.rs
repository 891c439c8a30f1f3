//! Responses that depend on record contents and topic configs match those of Apache Kafka.

use anyhow::{Context, Result, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{CreateTopicsRequest, DeleteRecordsRequest, ListOffsetsRequest};
use kafka_protocol::protocol::StrBytes;
use tidelog_tests::batch::Batch;
use tidelog_tests::produce::{PRODUCE_VERSION, produce, request};
use tidelog_tests::read::{fetch, topic_name};
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions, wait};

use super::RECOVERY_TIMEOUT;

pub(super) async fn start() -> Result<Cluster> {
    Cluster::start_with(ClusterOptions {
        brokers: 1,
        ..ClusterOptions::default()
    })
    .await
}

/// Creates a topic with one partition and one replica, waits until the leader serves requests, and
/// returns a connection to it.
pub(super) async fn create_and_connect(
    cluster: &Cluster,
    name: &str,
    settings: &[(&str, &str)],
) -> Result<Wire> {
    let text = |s: &str| StrBytes::from_string(s.to_owned());
    let configs = settings.iter().map(|(name, value)| {
        CreatableTopicConfig::default()
            .with_name(text(name))
            .with_value(Some(text(value)))
    });
    let topic = CreatableTopic::default()
        .with_name(topic_name(name))
        .with_num_partitions(1)
        .with_replication_factor(1)
        .with_configs(configs.collect());
    let request = CreateTopicsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(10_000);
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    let response = wire.call(&request, 5).await?;
    let result = response
        .topics
        .first()
        .context("topic missing from the response")?;
    ensure!(result.error_code == 0, "{result:?}");
    wait::until("the leader serves", RECOVERY_TIMEOUT, async || {
        // The broker rejects the empty batch as corrupt only once it leads the partition.
        let result = produce(&mut wire, name, 0, bytes::Bytes::new()).await?;
        Ok((result.error_code == ResponseError::CorruptMessage.code()).then_some(()))
    })
    .await?;
    Ok(wire)
}

/// Returns the first offset whose timestamp is at least `timestamp`.
async fn offset_at(wire: &mut Wire, topic: &str, timestamp: i64) -> Result<i64> {
    let requested = ListOffsetsTopic::default()
        .with_name(topic_name(topic))
        .with_partitions(vec![
            ListOffsetsPartition::default().with_timestamp(timestamp),
        ]);
    let request = ListOffsetsRequest::default().with_topics(vec![requested]);
    let response = wire.call(&request, 5).await?;
    let result = &response.topics[0].partitions[0];
    ensure!(result.error_code == 0, "{result:?}");
    Ok(result.offset)
}

/// Some clients do not set the batch's max timestamp. Kafka brokers fill it in.
#[tokio::test(flavor = "multi_thread")]
async fn timestamp_lookup_works_without_a_max_timestamp() -> Result<()> {
    const FIRST: i64 = 1_700_000_000_000;
    let cluster = start().await?;
    for (topic, codec) in [("as-sent", "producer"), ("compressed", "gzip")] {
        let mut wire = create_and_connect(&cluster, topic, &[("compression.type", codec)]).await?;
        for n in 0..3 {
            let mut batch = Batch::of(&[b"a", b"b"]);
            batch.base_timestamp = FIRST + n * 1_000;
            batch.max_timestamp = -1;
            let result = produce(&mut wire, topic, 0, batch.encode()).await?;
            ensure!(
                (result.error_code, result.base_offset) == (0, 2 * n),
                "{result:?}"
            );
        }
        for (timestamp, offset) in [(0, 0), (1, 2), (1_000, 2), (1_001, 4), (2_001, -1)] {
            let found = offset_at(&mut wire, topic, FIRST + timestamp).await?;
            ensure!(found == offset, "{topic}: {found} at {timestamp}");
        }
        let stored = fetch(&mut wire, topic, 0, 4).await?.records;
        let stored = stored.context("the last batch")?;
        let newest = stored.get(35..43).context("truncated batch header")?;
        ensure!(newest == (FIRST + 2_000).to_be_bytes(), "{newest:?}");
    }
    Ok(())
}

/// Deletes all records with a zero timeout, and returns the error code and the log start offset.
async fn delete_all(wire: &mut Wire, topic: &str) -> Result<(i16, i64)> {
    let requested = DeleteRecordsTopic::default()
        .with_name(topic_name(topic))
        .with_partitions(vec![DeleteRecordsPartition::default().with_offset(-1)]);
    let request = DeleteRecordsRequest::default()
        .with_topics(vec![requested])
        .with_timeout_ms(0);
    let response = wire.call(&request, 2).await?;
    let result = &response.topics[0].partitions[0];
    Ok((result.error_code, result.low_watermark))
}

#[tokio::test(flavor = "multi_thread")]
async fn delete_records_requires_the_delete_cleanup_policy() -> Result<()> {
    let cluster = start().await?;
    let rejected = (ResponseError::PolicyViolation.code(), -1);
    for (policy, expected) in [
        ("delete", (0, 1)),
        ("compact,delete", (0, 1)),
        ("compact", rejected),
    ] {
        let topic = policy.replace(',', "-");
        let mut wire = create_and_connect(&cluster, &topic, &[("cleanup.policy", policy)]).await?;
        let batch = Batch::keyed(&[(Some(b"key"), b"value")]).encode();
        let result = produce(&mut wire, &topic, 0, batch).await?;
        ensure!(result.error_code == 0, "{result:?}");
        let result = delete_all(&mut wire, &topic).await?;
        ensure!(result == expected, "{policy}: {result:?}");
    }
    Ok(())
}

/// Closing the connection is the only way to signal an error, such as a leader change, to a
/// producer with `acks=0`.
#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_error_closes_the_connection_with_acks_0() -> Result<()> {
    let cluster = start().await?;
    let topic = "unanswered";
    create_and_connect(&cluster, topic, &[]).await?;
    let good = Batch::of(&[b"value"]);
    let mut corrupt = good.clone();
    corrupt.crc = Some(7);
    for (what, name, batch) in [
        ("an unknown topic", "missing", good.clone()),
        ("a wrong checksum", topic, corrupt),
        // Only the partition can detect this error.
        (
            "a gap in the sequence",
            topic,
            good.clone().with_producer(1, 0, 5),
        ),
    ] {
        let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
        // A zero timeout is not treated as an error.
        let no_acks_request = |name: &str, batch: &Batch| {
            request(name, 0, batch.encode())
                .with_acks(0)
                .with_timeout_ms(0)
        };
        for _ in 0..100 {
            let (_, good) = wire.encode(&no_acks_request(topic, &good), PRODUCE_VERSION)?;
            wire.send_frame(&good).await?;
        }
        // The connection stays open, and this is its first response.
        let result = produce(&mut wire, topic, 0, good.encode()).await?;
        ensure!(result.error_code == 0, "{result:?}");
        let (_, bad) = wire.encode(&no_acks_request(name, &batch), PRODUCE_VERSION)?;
        wire.send_frame(&bad).await?;
        let response = wire.receive_frame().await?;
        ensure!(response.is_none(), "{what}: {response:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn min_insync_replicas_is_capped_at_the_replication_factor() -> Result<()> {
    let cluster = start().await?;
    let topic = "alone";
    let mut wire = create_and_connect(&cluster, topic, &[("min.insync.replicas", "2")]).await?;
    let result = produce(&mut wire, topic, 0, Batch::of(&[b"value"]).encode()).await?;
    ensure!(result.error_code == 0, "{result:?}");
    Ok(())
}

/// The size limit applies to the batch as stored.
#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_batch_too_large_after_recompression_is_rejected() -> Result<()> {
    let cluster = start().await?;
    // The data is incompressible, so the codec only adds its framing.
    let values: Vec<u8> = (0..=u8::MAX).map(|n| n.wrapping_mul(167)).collect();
    let batch = Batch::of(&[&values]).encode();
    let too_large = ResponseError::MessageTooLarge.code();
    for (codec, expected) in [("producer", 0), ("gzip", too_large)] {
        let limit = batch.len().to_string();
        let settings = [("compression.type", codec), ("max.message.bytes", &limit)];
        let mut wire = create_and_connect(&cluster, codec, &settings).await?;
        let result = produce(&mut wire, codec, 0, batch.clone()).await?;
        ensure!(result.error_code == expected, "{codec}: {result:?}");
    }
    Ok(())
}

/// Produces a batch, and returns the error code and the indexes of the invalid records.
async fn record_errors(wire: &mut Wire, topic: &str, batch: &Batch) -> Result<(i16, Vec<i32>)> {
    let request = request(topic, 0, batch.encode());
    let response = wire.call(&request, PRODUCE_VERSION).await?;
    let result = &response.responses[0].partition_responses[0];
    let indexes = result.record_errors.iter().map(|e| e.batch_index);
    Ok((result.error_code, indexes.collect()))
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_records_are_identified_by_index() -> Result<()> {
    let cluster = start().await?;
    let mut wire = create_and_connect(&cluster, "keyed", &[("cleanup.policy", "compact")]).await?;
    let key = Some(b"key".as_slice());
    let mixed = [key, None, key, key, None].map(|key| (key, b"value".as_slice()));
    let result = record_errors(&mut wire, "keyed", &Batch::keyed(&mixed)).await?;
    let invalid = ResponseError::InvalidRecord.code();
    ensure!(result == (invalid, vec![1, 4]), "{result:?}");
    let result = record_errors(&mut wire, "keyed", &Batch::keyed(&mixed[2..4])).await?;
    ensure!(result == (0, Vec::new()), "{result:?}");

    let recent = [("message.timestamp.before.max.ms", "60000")];
    let mut wire = create_and_connect(&cluster, "recent", &recent).await?;
    let mut old = Batch::of(&[b"a", b"b"]);
    (old.base_timestamp, old.max_timestamp) = (1, 1);
    let result = record_errors(&mut wire, "recent", &old).await?;
    let invalid_timestamp = ResponseError::InvalidTimestamp.code();
    ensure!(result == (invalid_timestamp, vec![0, 1]), "{result:?}");

    // The batch as a whole is invalid, not one of its records.
    let mut miscounted = Batch::of(&[b"a", b"b"]);
    miscounted.last_offset_delta = 5;
    let result = record_errors(&mut wire, "recent", &miscounted).await?;
    ensure!(result == (invalid, Vec::new()), "{result:?}");
    Ok(())
}
