//! Retention deletes old records consistently on all replicas, and follows dynamic config changes.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use kafka_protocol::protocol::StrBytes;
use tidelog_tests::keyed::{Writer, batch};
use tidelog_tests::produce::produce;
use tidelog_tests::read::{fetch, topic_name};
use tidelog_tests::wire::Wire;
use tidelog_tests::{Broker, Cluster, ClusterOptions, dev, segments, topics, wait};

use super::reassignment::{reassign_topic, wait_for_reassignments};

const LIMIT: Duration = Duration::from_secs(30);

fn now_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map_or(0, |d| d.as_millis() as i64)
}

async fn start() -> Result<Cluster> {
    let setting = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    Cluster::start_with(ClusterOptions {
        settings: vec![
            setting("log.segment.bytes", "1048576"),
            setting("log.retention.check.interval.ms", "100"),
        ],
        ..ClusterOptions::default()
    })
    .await
}

/// Writes four records of 250 KB per round.
async fn write(cluster: &Cluster, writer: &mut Writer, rounds: u32, timestamp: i64) -> Result<()> {
    for round in 0..rounds {
        let updates: Vec<_> = (0..4)
            .map(|n| (round * 4 + n, Some(vec![7; 250_000])))
            .collect();
        writer.write(cluster, &updates, timestamp).await?;
    }
    Ok(())
}

async fn alter(cluster: &Cluster, topic: &str, name: &str, value: &str) -> Result<()> {
    let (error, message) = try_alter(cluster, topic, name, value).await?;
    ensure!(error == 0, "{name}={value}: {error} {message}");
    Ok(())
}

/// Alters a topic config, and returns the error code and message.
async fn try_alter(
    cluster: &Cluster,
    topic: &str,
    name: &str,
    value: &str,
) -> Result<(i16, String)> {
    let config = AlterableConfig::default()
        .with_name(StrBytes::from_string(name.to_owned()))
        .with_value(Some(StrBytes::from_string(value.to_owned())));
    let resource = AlterConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(StrBytes::from_string(topic.to_owned()))
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let broker = cluster.brokers.iter().find(|b| b.is_started());
    let mut wire = Wire::connect(broker.context("no broker is running")?.kafka).await?;
    let response = wire.call(&request, 1).await?;
    let result = &response.responses[0];
    let message = result.error_message.as_ref().map(ToString::to_string);
    Ok((result.error_code, message.unwrap_or_default()))
}

/// Waits until all brokers report the same log start offset and it satisfies `expected`.
async fn wait_for_log_start(
    cluster: &Cluster,
    topic: &str,
    expected: impl Fn(i64) -> bool,
) -> Result<i64> {
    wait::until("all replicas start at the same offset", LIMIT, async || {
        let mut starts = Vec::new();
        for broker in &cluster.brokers {
            let mut wire = Wire::connect(broker.kafka).await?;
            starts.push(fetch(&mut wire, topic, 0, i64::MAX).await?.log_start_offset);
        }
        let same = starts.iter().all(|s| *s == starts[0]);
        Ok((same && expected(starts[0])).then_some(starts[0]))
    })
    .await
}

/// Waits until a replica's segment count satisfies `expected`. Segments are deleted shortly after
/// the log start offset advances.
async fn wait_for_segment_count(
    broker: &Broker,
    topic: &str,
    expected: impl Fn(usize) -> bool,
) -> Result<()> {
    let dir = segments::partition_dir(broker, topic, 0);
    wait::until("segments are removed", LIMIT, async || {
        Ok(expected(segments::files(&dir)?.len()).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_is_changed_at_run_time_and_all_replicas_follow() -> Result<()> {
    let cluster = start().await?;
    let topic = "retained";
    topics::create(&cluster, topic, 1, 3).await?;
    let mut writer = Writer::new(topic);
    write(&cluster, &mut writer, 6, now_ms()).await?;
    wait_for_log_start(&cluster, topic, |s| s == 0).await?;
    // Retention by size: 24 records, slightly fewer than four per segment.
    alter(&cluster, topic, "retention.bytes", "3000000").await?;
    let start = wait_for_log_start(&cluster, topic, |s| s > 0).await?;
    // A write that timed out and was retried may have been appended twice.
    let end = writer.end;
    ensure!((end - 15..=end - 9).contains(&start), "{start} of {end}");
    for broker in &cluster.brokers {
        wait_for_segment_count(broker, topic, |count| count <= 5).await?;
    }
    // Retention by time, which also covers the active segment.
    alter(&cluster, topic, "retention.ms", "1").await?;
    wait_for_log_start(&cluster, topic, |s| s == end).await?;
    alter(&cluster, topic, "retention.ms", "-1").await?;
    write(&cluster, &mut writer, 1, now_ms()).await?;
    wait_for_log_start(&cluster, topic, |s| s == end).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_deleted_up_to_the_high_watermark_everywhere() -> Result<()> {
    let mut cluster = start().await?;
    let topic = "deleted";
    topics::create(&cluster, topic, 1, 3).await?;
    let mut writer = Writer::new(topic);
    write(&cluster, &mut writer, 3, now_ms()).await?;
    let end = writer.end;
    let leader = topics::leader_of(&cluster, topic, 0).await?;
    let partition = DeleteRecordsPartition::default().with_offset(-1);
    let request = DeleteRecordsRequest::default()
        .with_timeout_ms(10_000)
        .with_topics(vec![
            DeleteRecordsTopic::default()
                .with_name(topic_name(topic))
                .with_partitions(vec![partition]),
        ]);
    let mut wire = Wire::connect(cluster.broker(leader).kafka).await?;
    let response = wire.call(&request, 2).await?;
    let result = response.topics[0]
        .partitions
        .first()
        .context("no partition in the response")?;
    ensure!(
        (result.error_code, result.low_watermark) == (0, end),
        "{result:?}"
    );
    wait_for_log_start(&cluster, topic, |s| s == end).await?;
    for broker in &cluster.brokers {
        wait_for_segment_count(broker, topic, |count| count == 0).await?;
    }
    // The log start offset survives a leader change and a restart, and writes continue.
    cluster.broker_mut(leader).kill()?;
    write(&cluster, &mut writer, 1, now_ms()).await?;
    cluster.restart(leader).await?;
    wait_for_log_start(&cluster, topic, |s| s == end).await?;
    Ok(())
}

const MESSAGE_TOO_LARGE: i16 = 10;
const NOT_ENOUGH_REPLICAS: i16 = 19;
const INVALID_TIMESTAMP: i16 = 32;
const INVALID_CONFIG: i16 = 40;

/// Sends a one-record batch to the leader until the error code is `expected`. Config changes reach
/// the brokers asynchronously.
async fn wait_for_produce_code(
    cluster: &Cluster,
    topic: &str,
    timestamp: i64,
    expected: i16,
) -> Result<()> {
    let what = format!("error {expected} for a batch with timestamp {timestamp}");
    wait::until(&what, LIMIT, async || {
        let leader = topics::leader_of(cluster, topic, 0).await?;
        let mut wire = Wire::connect(cluster.broker(leader).kafka).await?;
        let batch = batch(&[(1, Some(vec![5; 500]))], timestamp)?;
        let result = produce(&mut wire, topic, 0, batch).await?;
        Ok((result.error_code == expected).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn topic_configs_apply_from_the_next_batch() -> Result<()> {
    let mut cluster = start().await?;
    let topic = "settings";
    topics::create(&cluster, topic, 1, 3).await?;
    wait_for_produce_code(&cluster, topic, now_ms(), 0).await?;
    let leader = topics::leader_of(&cluster, topic, 0).await?;

    // The broker compresses uncompressed batches.
    alter(&cluster, topic, "compression.type", "zstd").await?;
    wait::until("a compressed batch", LIMIT, async || {
        let mut wire = Wire::connect(cluster.broker(leader).kafka).await?;
        let sent = batch(&[(1, Some(vec![5; 50_000]))], now_ms())?;
        let offset = produce(&mut wire, topic, 0, sent).await?.base_offset;
        let data = fetch(&mut wire, topic, 0, offset).await?.records;
        let stored = data.context("the batch")?;
        let codec = stored.get(22).context("attributes")? & 7;
        Ok((codec == 4 && stored.len() < 1_000).then_some(()))
    })
    .await?;
    alter(&cluster, topic, "compression.type", "producer").await?;

    alter(&cluster, topic, "max.message.bytes", "200").await?;
    wait_for_produce_code(&cluster, topic, now_ms(), MESSAGE_TOO_LARGE).await?;
    alter(&cluster, topic, "max.message.bytes", "100000").await?;
    alter(&cluster, topic, "message.timestamp.before.max.ms", "60000").await?;
    wait_for_produce_code(&cluster, topic, now_ms() - 120_000, INVALID_TIMESTAMP).await?;
    alter(&cluster, topic, "message.timestamp.after.max.ms", "60000").await?;
    wait_for_produce_code(&cluster, topic, now_ms() + 120_000, INVALID_TIMESTAMP).await?;
    wait_for_produce_code(&cluster, topic, now_ms(), 0).await?;
    for (name, value) in [("flush.messages", "1"), ("flush.ms", "1000")] {
        alter(&cluster, topic, name, value).await?;
    }
    let unclean = "unclean.leader.election.enable";
    let (error, message) = try_alter(&cluster, topic, unclean, "true").await?;
    ensure!(
        error == INVALID_CONFIG && message.contains("must be false"),
        "{error} {message}"
    );

    // Require all three replicas, although two are a majority.
    alter(&cluster, topic, "min.insync.replicas", "3").await?;
    wait_for_produce_code(&cluster, topic, now_ms(), 0).await?;
    let follower = leader % 3 + 1;
    cluster.broker_mut(follower).kill()?;
    wait_for_produce_code(&cluster, topic, now_ms(), NOT_ENOUGH_REPLICAS).await?;
    alter(&cluster, topic, "min.insync.replicas", "2").await?;
    wait_for_produce_code(&cluster, topic, now_ms(), 0).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_reassignment_completes_although_retention_overtakes_its_snapshot() -> Result<()> {
    let mut cluster = start().await?;
    let topic = "overtaken";
    topics::create(&cluster, topic, 1, 1).await?;
    let mut writer = Writer::new(topic);
    write(&cluster, &mut writer, 24, now_ms()).await?;
    let end_before = writer.end;
    let source = topics::leader_of(&cluster, topic, 0).await?;
    let target = 1 + source % 3;
    // After a clean stop the Raft log is empty, so a new replica needs a snapshot.
    cluster.broker_mut(source).stop().await?;
    cluster.restart(source).await?;
    let throttle = "replication.throttled.rate=500000";
    cluster.command(&["broker", "alter", &target.to_string(), "--config", throttle])?;

    ensure!(reassign_topic(&cluster, source, topic, &[(0, Some(vec![target]))]).await? == [0]);
    wait_for_segment_count(cluster.broker(target), topic, |count| count > 0).await?;
    cluster.broker(target).pause()?;
    let retention = "retention.bytes=1500000";
    let bootstrap = cluster.broker(source).kafka.to_string();
    let args = [
        "topic", "alter", topic, "--config", retention, "-b", &bootstrap,
    ];
    wait::until("retention is changed", LIMIT, async || {
        Ok(dev::run(&args)?.status.success().then_some(()))
    })
    .await?;
    wait_for_segment_count(cluster.broker(source), topic, |count| count <= 3).await?;
    cluster.broker(target).resume()?;

    wait_for_reassignments(&cluster, target).await?;
    write(&cluster, &mut writer, 1, now_ms()).await?;
    let mut wire = Wire::connect(cluster.broker(target).kafka).await?;
    let data = fetch(&mut wire, topic, 0, writer.end - 5).await?;
    ensure!(
        data.error_code == 0 && data.log_start_offset >= end_before - 8,
        "{}",
        data.error_code
    );
    ensure!(data.high_watermark >= writer.end && data.records.is_some_and(|r| !r.is_empty()));
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn consumed_records_go_once_queues_and_consumer_groups_have_passed_them() -> Result<()> {
    let cluster = start().await?;
    let topic = "jobs";
    let command = |line: &str| cluster.command(&line.split(' ').collect::<Vec<_>>());
    topics::create(&cluster, topic, 1, 3).await?;
    alter(&cluster, topic, "cleanup.policy", "consumed").await?;
    alter(&cluster, topic, "retention.consumed.ms", "100").await?;
    let updates: Vec<_> = (0..6).map(|key| (key, Some(b"job".to_vec()))).collect();
    let mut writer = Writer::new(topic);
    writer.write(&cluster, &updates, now_ms()).await?;
    command("consume jobs --group readers --from-beginning -n 2")?;
    command("group alter workers --config share.auto.offset.reset=earliest")?;

    command("queue take workers --topic jobs -n 4")?;
    wait_for_log_start(&cluster, topic, |start| start == 2).await?;
    command("consume jobs --group readers -n 4")?;
    wait_for_log_start(&cluster, topic, |start| start == 4).await?;
    command("queue take workers -n 2")?;
    wait_for_log_start(&cluster, topic, |start| start == 6).await?;
    Ok(())
}
