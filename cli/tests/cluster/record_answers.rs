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

use super::RECOVERY_LIMIT;

pub(super) async fn start() -> Result<Cluster> {
    Cluster::start_with(ClusterOptions {
        brokers: 1,
        ..ClusterOptions::default()
    })
    .await
}

/// Creates a topic with one partition and one replica, waits until the leader serves requests, and
/// returns a connection to it.
pub(super) async fn topic_of(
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
    let answer = wire.call(&request, 5).await?;
    let told = answer
        .topics
        .first()
        .context("topic missing from the response")?;
    ensure!(told.error_code == 0, "{told:?}");
    wait::until("the leader serves", RECOVERY_LIMIT, async || {
        // The broker rejects the empty batch as corrupt only once it leads the partition.
        let told = produce(&mut wire, name, 0, bytes::Bytes::new()).await?;
        Ok((told.error_code == ResponseError::CorruptMessage.code()).then_some(()))
    })
    .await?;
    Ok(wire)
}

/// Returns the first offset whose timestamp is at least `timestamp`.
async fn offset_at(wire: &mut Wire, topic: &str, timestamp: i64) -> Result<i64> {
    let asked = ListOffsetsTopic::default()
        .with_name(topic_name(topic))
        .with_partitions(vec![
            ListOffsetsPartition::default().with_timestamp(timestamp),
        ]);
    let request = ListOffsetsRequest::default().with_topics(vec![asked]);
    let answer = wire.call(&request, 5).await?;
    let told = &answer.topics[0].partitions[0];
    ensure!(told.error_code == 0, "{told:?}");
    Ok(told.offset)
}

/// Some clients do not set the batch's max timestamp. Kafka brokers fill it in.
#[tokio::test(flavor = "multi_thread")]
async fn records_are_found_by_time_when_the_producer_left_the_largest_out() -> Result<()> {
    const FIRST: i64 = 1_700_000_000_000;
    let cluster = start().await?;
    for (topic, codec) in [("as-sent", "producer"), ("compressed", "gzip")] {
        let mut wire = topic_of(&cluster, topic, &[("compression.type", codec)]).await?;
        for n in 0..3 {
            let mut batch = Batch::of(&[b"a", b"b"]);
            batch.base_timestamp = FIRST + n * 1_000;
            batch.max_timestamp = -1;
            let told = produce(&mut wire, topic, 0, batch.encode()).await?;
            ensure!(
                (told.error_code, told.base_offset) == (0, 2 * n),
                "{told:?}"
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
    let asked = DeleteRecordsTopic::default()
        .with_name(topic_name(topic))
        .with_partitions(vec![DeleteRecordsPartition::default().with_offset(-1)]);
    let request = DeleteRecordsRequest::default()
        .with_topics(vec![asked])
        .with_timeout_ms(0);
    let answer = wire.call(&request, 2).await?;
    let told = &answer.topics[0].partitions[0];
    Ok((told.error_code, told.low_watermark))
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_deleted_only_where_the_policy_says_delete() -> Result<()> {
    let cluster = start().await?;
    let refused = (ResponseError::PolicyViolation.code(), -1);
    for (policy, expected) in [
        ("delete", (0, 1)),
        ("compact,delete", (0, 1)),
        ("compact", refused),
    ] {
        let topic = policy.replace(',', "-");
        let mut wire = topic_of(&cluster, &topic, &[("cleanup.policy", policy)]).await?;
        let batch = Batch::keyed(&[(Some(b"key"), b"value")]).encode();
        let told = produce(&mut wire, &topic, 0, batch).await?;
        ensure!(told.error_code == 0, "{told:?}");
        let told = delete_all(&mut wire, &topic).await?;
        ensure!(told == expected, "{policy}: {told:?}");
    }
    Ok(())
}

/// Closing the connection is the only way to signal an error, such as a leader change, to a
/// producer with `acks=0`.
#[tokio::test(flavor = "multi_thread")]
async fn an_error_closes_the_connection_of_who_expects_no_answer() -> Result<()> {
    let cluster = start().await?;
    let topic = "unanswered";
    topic_of(&cluster, topic, &[]).await?;
    let good = Batch::of(&[b"value"]);
    let mut damaged = good.clone();
    damaged.crc = Some(7);
    for (what, name, batch) in [
        ("an unknown topic", "missing", good.clone()),
        ("a wrong checksum", topic, damaged),
        // Only the partition can detect this error.
        ("a gap in the sequence", topic, good.clone().by(1, 0, 5)),
    ] {
        let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
        // A zero timeout is not treated as an error.
        let ask = |name: &str, batch: &Batch| {
            request(name, 0, batch.encode())
                .with_acks(0)
                .with_timeout_ms(0)
        };
        for _ in 0..100 {
            let (_, good) = wire.encode(&ask(topic, &good), PRODUCE_VERSION)?;
            wire.send_frame(&good).await?;
        }
        // The connection stays open, and this is its first response.
        let told = produce(&mut wire, topic, 0, good.encode()).await?;
        ensure!(told.error_code == 0, "{told:?}");
        let (_, bad) = wire.encode(&ask(name, &batch), PRODUCE_VERSION)?;
        wire.send_frame(&bad).await?;
        let answer = wire.receive_frame().await?;
        ensure!(answer.is_none(), "{what}: {answer:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_more_replicas_are_wanted_in_sync_than_there_are() -> Result<()> {
    let cluster = start().await?;
    let topic = "alone";
    let mut wire = topic_of(&cluster, topic, &[("min.insync.replicas", "2")]).await?;
    let told = produce(&mut wire, topic, 0, Batch::of(&[b"value"]).encode()).await?;
    ensure!(told.error_code == 0, "{told:?}");
    Ok(())
}

/// The size limit applies to the batch as stored.
#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_the_topics_codec_makes_too_large_is_refused() -> Result<()> {
    let cluster = start().await?;
    // The data is incompressible, so the codec only adds its framing.
    let values: Vec<u8> = (0..=u8::MAX).map(|n| n.wrapping_mul(167)).collect();
    let batch = Batch::of(&[&values]).encode();
    let too_large = ResponseError::MessageTooLarge.code();
    for (codec, expected) in [("producer", 0), ("gzip", too_large)] {
        let limit = batch.len().to_string();
        let settings = [("compression.type", codec), ("max.message.bytes", &limit)];
        let mut wire = topic_of(&cluster, codec, &settings).await?;
        let told = produce(&mut wire, codec, 0, batch.clone()).await?;
        ensure!(told.error_code == expected, "{codec}: {told:?}");
    }
    Ok(())
}

/// Produces a batch, and returns the error code and the indexes of the invalid records.
async fn blamed(wire: &mut Wire, topic: &str, batch: &Batch) -> Result<(i16, Vec<i32>)> {
    let request = request(topic, 0, batch.encode());
    let answer = wire.call(&request, PRODUCE_VERSION).await?;
    let told = &answer.responses[0].partition_responses[0];
    let blamed = told.record_errors.iter().map(|e| e.batch_index);
    Ok((told.error_code, blamed.collect()))
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_are_refused_are_named() -> Result<()> {
    let cluster = start().await?;
    let mut wire = topic_of(&cluster, "keyed", &[("cleanup.policy", "compact")]).await?;
    let key = Some(b"key".as_slice());
    let mixed = [key, None, key, key, None].map(|key| (key, b"value".as_slice()));
    let told = blamed(&mut wire, "keyed", &Batch::keyed(&mixed)).await?;
    let invalid = ResponseError::InvalidRecord.code();
    ensure!(told == (invalid, vec![1, 4]), "{told:?}");
    let told = blamed(&mut wire, "keyed", &Batch::keyed(&mixed[2..4])).await?;
    ensure!(told == (0, Vec::new()), "{told:?}");

    let recent = [("message.timestamp.before.max.ms", "60000")];
    let mut wire = topic_of(&cluster, "recent", &recent).await?;
    let told = blamed(&mut wire, "recent", &Batch::of(&[b"a", b"b"])).await?;
    let far = ResponseError::InvalidTimestamp.code();
    ensure!(told == (far, vec![0, 1]), "{told:?}");

    // The batch as a whole is invalid, not one of its records.
    let mut miscounted = Batch::of(&[b"a", b"b"]);
    miscounted.last_offset_delta = 5;
    let told = blamed(&mut wire, "recent", &miscounted).await?;
    ensure!(told == (invalid, Vec::new()), "{told:?}");
    Ok(())
}
