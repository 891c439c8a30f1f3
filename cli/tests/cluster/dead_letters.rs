//! Queue records that keep failing are retried with growing backoff and finally dead-lettered, also
//! after a leader change. Also covers delayed records and redriven records meant for one group.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::{BrokerId, CreateTopicsRequest};
use kafka_protocol::records::RecordBatchDecoder;
use tidelog_storage::batch::{BatchBuilder, set_max_timestamp};
use tidelog_tests::batch::Batch;
use tidelog_tests::produce::produce;
use tidelog_tests::read::{fetch, topic_name};
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions, topics, wait};

use super::RECOVERY_TIMEOUT;
use super::share_fetch::member::{ACCEPT, AcquiredRange, Member, REJECT, RELEASE, ack_batch, text};
use super::tool_requests::{SET, TOPIC_RESOURCE, alter};

const GROUP_RESOURCE: i8 = 32;

/// Larger than the messages that brokers send on the same connection as heartbeats.
const LARGE: usize = 500_000;

fn now_ms() -> Result<i64> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as i64)
}

/// Creates a topic with one partition, whose first replica is the preferred leader.
async fn create(
    cluster: &Cluster,
    name: &str,
    replicas: &[i32],
    settings: &[(&str, &str)],
) -> Result<()> {
    let configs = settings.iter().map(|(name, value)| {
        CreatableTopicConfig::default()
            .with_name(text(name))
            .with_value(Some(text(value)))
    });
    let replicas = replicas.iter().copied().map(BrokerId).collect();
    let topic = CreatableTopic::default()
        .with_name(topic_name(name))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_assignments(vec![
            CreatableReplicaAssignment::default().with_broker_ids(replicas),
        ])
        .with_configs(configs.collect());
    let request = CreateTopicsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(10_000);
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    let response = wire.call(&request, 5).await?;
    let result = response.topics.first().context("a result for the topic")?;
    ensure!(result.error_code == 0, "{result:?}");
    Ok(())
}

async fn set(wire: &mut Wire, kind: i8, name: &str, settings: &[(&str, &str)]) -> Result<()> {
    let changes = settings
        .iter()
        .map(|(name, value)| (*name, SET, Some(*value)));
    let response = alter(wire, kind, name, &changes.collect::<Vec<_>>()).await?;
    ensure!(response == (0, String::new()), "{name}: {response:?}");
    Ok(())
}

/// Writes a batch to a topic's only partition.
async fn write(cluster: &Cluster, topic: &str, batch: &Bytes) -> Result<()> {
    wait::until("the records are written", RECOVERY_TIMEOUT, async || {
        let leader = topics::leader_of(cluster, topic, 0).await?;
        let mut wire = Wire::connect(cluster.broker(leader).kafka).await?;
        let result = produce(&mut wire, topic, 0, batch.clone()).await?;
        Ok((result.error_code == 0).then_some(()))
    })
    .await
}

/// Fetches as a new member from the partition's current leader until records are acquired.
async fn acquire(
    cluster: &Cluster,
    group: &str,
    topic: &str,
) -> Result<(Member, Vec<AcquiredRange>)> {
    wait::until("records of the queue", RECOVERY_TIMEOUT, async || {
        let leader = topics::leader_of(cluster, topic, 0).await?;
        let leader = cluster.broker(leader).kafka;
        let mut member = Member::connect(leader, topic, group, "member").await?;
        let acquired = member.fetch_within(5_000).await?;
        Ok((!acquired.is_empty()).then_some((member, acquired)))
    })
    .await
}

async fn acknowledge(member: &mut Member, all: &[(i64, i8)]) -> Result<()> {
    let all = all
        .iter()
        .map(|(offset, ack_type)| ack_batch(*offset, *offset, *ack_type));
    let (response, error) = member.acknowledge(all.collect()).await?;
    ensure!((response.error_code, error) == (0, 0), "{response:?}");
    Ok(())
}

/// A dead letter: its headers, and the sizes of the copied key and value.
type DeadLetter = (HashMap<String, String>, Option<usize>, Option<usize>);

/// Reads the dead letters, keyed by the group and offset of the original. Duplicates are possible.
async fn dead_letters(
    cluster: &Cluster,
    topic: &str,
) -> Result<BTreeMap<(String, String), DeadLetter>> {
    let leader = topics::leader_of(cluster, topic, 0).await?;
    let mut wire = Wire::connect(cluster.broker(leader).kafka).await?;
    let read = fetch(&mut wire, topic, 0, 0).await?;
    let batches = RecordBatchDecoder::decode_all(&mut read.records.unwrap_or_default())?;
    let mut dead_letters = BTreeMap::new();
    for record in batches.into_iter().flat_map(|batch| batch.records) {
        let headers = record.headers.iter().map(|(name, value)| {
            let value = value.as_deref().unwrap_or_default();
            (
                name.to_string(),
                String::from_utf8_lossy(value).into_owned(),
            )
        });
        let mut headers: HashMap<_, _> = headers.collect();
        ensure!(headers.remove("__dlq.errors.topic.id").is_some());
        ensure!(headers.remove("__dlq.errors.signature").is_some());
        let origin =
            ["group", "offset"].map(|name| headers[&format!("__dlq.errors.{name}")].clone());
        let [key, value] = [record.key, record.value].map(|part| part.map(|part| part.len()));
        dead_letters.insert(origin.into(), (headers, key, value));
    }
    Ok(dead_letters)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn failing_records_are_dead_lettered_across_a_leader_change() -> Result<()> {
    let pause = Duration::from_millis(1500);
    let mut cluster = Cluster::start().await?;
    create(&cluster, "jobs", &[1, 2, 3], &[]).await?;
    // The dead-letter topic has another leader and does not accept dead letters yet.
    create(&cluster, "dlq.jobs", &[2, 3, 1], &[]).await?;
    // The queue's leader must have applied the settings before the first fetch.
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    let settings = [
        ("share.auto.offset.reset", "earliest"),
        ("share.delivery.count.limit", "2"),
        ("share.retry.backoff.ms", "1500"),
        ("errors.deadletterqueue.topic.name", "dlq.jobs"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    for group in ["workers", "leavers"] {
        set(&mut wire, GROUP_RESOURCE, group, &settings).await?;
    }
    let large = vec![b'x'; LARGE];
    let batch = Batch::keyed(&[(None, b"works"), (Some(b"k"), &large), (None, b"fails")]);
    write(&cluster, "jobs", &batch.encode()).await?;

    let all = [(0, 2, 1)];
    let (mut leaver, acquired) = acquire(&cluster, "leavers", "jobs").await?;
    ensure!(acquired == all, "{acquired:?}");
    acknowledge(&mut leaver, &[(1, REJECT)]).await?;
    let (mut member, acquired) = acquire(&cluster, "workers", "jobs").await?;
    ensure!(acquired == all, "{acquired:?}");
    let first = [(0, ACCEPT), (1, REJECT), (2, RELEASE)];
    let released = Instant::now();
    acknowledge(&mut member, &first).await?;
    wait::until(
        "a log message about the disabled dead-letter topic",
        RECOVERY_TIMEOUT,
        async || {
            let disabled_message = "topic dlq.jobs does not accept dead letters";
            let mut brokers = cluster.brokers.iter();
            let is_logged =
                brokers.any(|broker| broker.log().is_ok_and(|log| log.contains(disabled_message)));
            Ok(is_logged.then_some(()))
        },
    )
    .await?;
    ensure!(dead_letters(&cluster, "dlq.jobs").await?.is_empty());

    let leader = topics::leader_of(&cluster, "jobs", 0).await?;
    cluster.broker_mut(leader).kill()?;
    let (mut member, acquired) = acquire(&cluster, "workers", "jobs").await?;
    ensure!(acquired == [(2, 2, 2)], "{acquired:?}");
    let waited = released.elapsed();
    ensure!(waited >= pause, "redelivered after {waited:?}");
    acknowledge(&mut member, &[(2, RELEASE)]).await?;

    // No member of the other group has connected to the new leader.
    let alive = topics::leader_of(&cluster, "dlq.jobs", 0).await?;
    let mut wire = Wire::connect(cluster.broker(alive).kafka).await?;
    let enable_dlq = [("errors.deadletterqueue.group.enable", "true")];
    set(&mut wire, TOPIC_RESOURCE, "dlq.jobs", &enable_dlq).await?;
    let dead_letters = wait::until("all dead letters", RECOVERY_TIMEOUT, async || {
        let dead_letters = dead_letters(&cluster, "dlq.jobs").await?;
        Ok((dead_letters.len() >= 3).then_some(dead_letters))
    })
    .await?;
    let expected = |group: &str, offset: &str, deliveries: &str, message: &str| {
        let headers = [
            ("topic", "jobs"),
            ("partition", "0"),
            ("offset", offset),
            ("group", group),
            ("delivery.count", deliveries),
            ("message", message),
        ];
        let headers = headers.map(|(name, value)| (format!("__dlq.errors.{name}"), value.into()));
        ((group.into(), offset.into()), HashMap::from(headers))
    };
    let rejected = "Offset rejected by client.";
    let exhausted = "Offset delivery count exceeded the threshold.";
    let (large, small) = ((Some(1), Some(LARGE)), (None, Some(b"fails".len())));
    let expected = [
        (expected("leavers", "1", "1", rejected), large),
        (expected("workers", "1", "1", rejected), large),
        (expected("workers", "2", "2", exhausted), small),
    ];
    let expected =
        expected.map(|((origin, headers), (key, value))| (origin, (headers, key, value)));
    ensure!(dead_letters == BTreeMap::from(expected), "{dead_letters:?}");
    Ok(())
}

async fn start_one() -> Result<Cluster> {
    Cluster::start_with(ClusterOptions {
        brokers: 1,
        ..ClusterOptions::default()
    })
    .await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_delay_applies_only_to_share_groups() -> Result<()> {
    let cluster = start_one().await?;
    create(&cluster, "later", &[1], &[("message.delay.ms", "1500")]).await?;
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    let earliest = [("share.auto.offset.reset", "earliest")];
    set(&mut wire, GROUP_RESOURCE, "workers", &earliest).await?;
    let mut batch = Batch::of(&[b"job"]);
    let written_ms = now_ms()?;
    (batch.base_timestamp, batch.max_timestamp) = (written_ms, written_ms);
    write(&cluster, "later", &batch.encode()).await?;
    let read = fetch(&mut wire, "later", 0, 0).await?.records;
    let is_visible = read.is_some_and(|records| !records.is_empty());
    ensure!(is_visible, "the delay also applies to a regular consumer");
    let (_, acquired) = acquire(&cluster, "workers", "later").await?;
    let waited_ms = now_ms()? - written_ms;
    ensure!(acquired == [(0, 0, 1)], "{acquired:?}");
    ensure!(waited_ms >= 1500, "delivered after {waited_ms} ms");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redriven_record_is_delivered_to_one_group() -> Result<()> {
    let cluster = start_one().await?;
    create(&cluster, "jobs", &[1], &[]).await?;
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    let mut copy = BatchBuilder::new(0, 0, now_ms()?, None);
    let header = (&b"__dlq.redrive.group"[..], Some(&b"workers"[..]));
    copy.push_with_headers(None, Some(b"job"), &[header]);
    let mut copy = copy.finish().to_vec();
    // Set the attribute bit that marks a redriven batch, and recompute the checksum.
    copy[21] |= 1;
    set_max_timestamp(&mut copy, now_ms()?);
    write(&cluster, "jobs", &copy.into()).await?;
    write(&cluster, "jobs", &Batch::of(&[b"for all"]).encode()).await?;
    for (group, first) in [("workers", 0), ("auditors", 1)] {
        let earliest = [("share.auto.offset.reset", "earliest")];
        set(&mut wire, GROUP_RESOURCE, group, &earliest).await?;
        let (mut member, mut acquired) = acquire(&cluster, group, "jobs").await?;
        // The two batches may arrive in separate fetches.
        while acquired.last().is_some_and(|range| range.1 < 1) {
            acquired.extend(member.fetch_within(5_000).await?);
        }
        let first_offset = acquired.first().map(|range| range.0);
        ensure!(first_offset == Some(first), "{group}: {acquired:?}");
    }
    Ok(())
}
