//! Queues deliver every job promptly, and one failing job does not fail others.

use super::RECOVERY_TIMEOUT;
use super::operator_commands::json;
use super::protocol::share_groups::member;
use super::share_fetch::member::{ACCEPT, FINAL_EPOCH, Member, ack_batch};
use super::tool_requests::wait_for_group_config;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use std::time::{Duration, Instant};
use tidelog_client::{Producer, ProducerConfig, Record, ShareConfig, ShareConsumer};
use tidelog_proto_kafka::share_fetch::FetchPartition;
use tidelog_tests::broker::http_get;
use tidelog_tests::client_suite::ground::{self, client};
use tidelog_tests::produce::{batch, produce};
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions, group, topics, wait};
use tokio::time::timeout;

const TOPIC: &str = "jobs";
const GROUP: &str = "workers";

async fn one_broker() -> Result<Cluster> {
    Cluster::start_with(ClusterOptions {
        brokers: 1,
        ..ClusterOptions::default()
    })
    .await
}

/// Creates the topic, and starts the queue at offset 0 of each partition.
async fn create(cluster: &Cluster, partitions: i32) -> Result<()> {
    topics::create(cluster, TOPIC, partitions, 1).await?;
    set_group_config(cluster, "share.auto.offset.reset=earliest")?;
    group::coordinator(cluster, GROUP).await.map(drop)
}

fn set_group_config(cluster: &Cluster, setting: &str) -> Result<()> {
    let alter = ["group", "alter", GROUP, "--config", setting];
    cluster.command(&alter).map(drop)
}

/// Writes one batch.
async fn write(cluster: &Cluster, partition: i32, jobs: usize) -> Result<()> {
    let leader = topics::leader_of(cluster, TOPIC, partition).await?;
    let mut wire = Wire::connect(cluster.broker(leader).kafka).await?;
    let jobs = batch(vec![Bytes::from("job"); jobs])?;
    let response = produce(&mut wire, TOPIC, partition, jobs).await?;
    ensure!(response.error_code == 0, "{response:?}");
    Ok(())
}

/// Joins the group with one heartbeat, and fetches nothing.
async fn join(cluster: &Cluster, id: &str) -> Result<()> {
    let mut wire = Wire::connect(group::coordinator(cluster, GROUP).await?.kafka).await?;
    let response = wire.call(&member(GROUP, id, 0, TOPIC), 1).await?;
    ensure!(response.error_code == 0, "{response:?}");
    Ok(())
}

/// Acknowledges `count` jobs as a new member.
async fn drain(cluster: &Cluster, count: usize) -> Result<()> {
    let client = client(&cluster.bootstrap());
    let consumer = ShareConsumer::new(client, ShareConfig::new(GROUP), [TOPIC]).await?;
    for done in 0..count {
        let job = timeout(RECOVERY_TIMEOUT, consumer.next()).await;
        let job = job.with_context(|| format!("only {done} of {count} jobs arrived"))?;
        job?.ack().await?;
    }
    consumer.close().await;
    Ok(())
}

/// Sends one fetch, and returns the partition and delivery count of each acquired range.
async fn fetch(member: &mut Member, partitions: &[i32], wait_ms: i32) -> Result<Vec<(i32, i16)>> {
    let mut request = member.request(Vec::new());
    request.max_wait_ms = wait_ms;
    let partitions = partitions.iter().map(|index| FetchPartition {
        partition_index: *index,
        acknowledgement_batches: Vec::new(),
    });
    request.topics[0].partitions = partitions.collect();
    let response = member.send(&request).await?;
    ensure!(response.error_code == 0, "{response:?}");
    let partitions = response.responses.iter().flat_map(|t| &t.partitions);
    let acquired = partitions.flat_map(|partition| {
        let ranges = partition.acquired_records.iter();
        ranges.map(|range| (partition.partition_index, range.delivery_count))
    });
    Ok(acquired.collect())
}

/// Starts a worker at a broker, and returns its first records. The worker's previous session is
/// lost, as after a crash.
async fn restart(
    cluster: &Cluster,
    broker: i32,
    partitions: &[i32],
) -> Result<(Member, Vec<(i32, i16)>)> {
    let mut worker = Member::connect(cluster.broker(broker).kafka, TOPIC, GROUP, "worker").await?;
    let acquired = wait::until("records", RECOVERY_TIMEOUT, async || {
        let acquired = fetch(&mut worker, partitions, 500).await?;
        Ok((!acquired.is_empty()).then_some(acquired))
    })
    .await?;
    Ok((worker, acquired))
}

fn describe(cluster: &Cluster, queue: &str) -> Result<serde_json::Value> {
    let mut described = json(&cluster.bootstrap(), &["queue", "describe", queue])?;
    described.pop().context("no queue in the output")
}

async fn wait_for_metric(cluster: &Cluster, line: &str) -> Result<()> {
    wait::until(line, RECOVERY_TIMEOUT, async || {
        let (_, page) = http_get(cluster.broker(1).http, "/metrics").await?;
        Ok(page.lines().any(|found| found == line).then_some(()))
    })
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_topic_created_after_the_subscription_delivers_its_first_jobs() -> Result<()> {
    let cluster = one_broker().await?;
    for is_recreated in [false, true] {
        join(&cluster, "subscriber").await?;
        if is_recreated {
            topics::delete(&cluster, 1, TOPIC).await?;
        }
        topics::create(&cluster, TOPIC, 2, 1).await?;
        write(&cluster, 0, 4).await?;
        write(&cluster, 1, 4).await?;
        drain(&cluster, 8).await?;
    }
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn no_job_waits_for_a_member_that_does_not_fetch() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        settings: vec![("group.share.max.session.timeout.ms".into(), "900000".into())],
        ..ClusterOptions::default()
    })
    .await?;
    create(&cluster, 4).await?;
    set_group_config(&cluster, "share.session.timeout.ms=900000")?;
    for id in ["slow", "stuck", "dead"] {
        join(&cluster, id).await?;
    }
    for partition in 0..4 {
        write(&cluster, partition, 1).await?;
    }
    drain(&cluster, 4).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_crashes_its_worker_fails_no_job_of_another_partition() -> Result<()> {
    let cluster = one_broker().await?;
    create(&cluster, 6).await?;
    let partitions = [0, 1, 2, 3, 4, 5];
    for partition in partitions {
        write(&cluster, partition, 1).await?;
    }
    // The worker crashes whenever it receives the job of partition 0.
    let mut crashed = Vec::new();
    while crashed.len() < 5 {
        let (mut worker, acquired) = restart(&cluster, 1, &partitions).await?;
        let (_, delivery) = *acquired
            .iter()
            .find(|job| job.0 == 0)
            .context("the job of partition 0 was not delivered")?;
        ensure!(delivery < 4 || acquired.len() == 1, "{acquired:?}");
        if delivery == 5 {
            let more = fetch(&mut worker, &partitions, 0).await?;
            ensure!(
                more.is_empty(),
                "acquired alongside the final delivery: {more:?}"
            );
        }
        crashed.push(worker);
    }
    drop(crashed);
    drain(&cluster, 5).await?;
    wait::until("one failed job", RECOVERY_TIMEOUT, async || {
        let queue = describe(&cluster, GROUP)?;
        Ok((queue["delivery_limit_reached"] == 1 && queue["acknowledged"] == 5).then_some(()))
    })
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn brokers_stagger_the_final_deliveries_after_a_crash() -> Result<()> {
    let cluster = Cluster::start().await?;
    create(&cluster, 3).await?;
    set_group_config(&cluster, "share.delivery.count.limit=2")?;
    wait_for_group_config(&cluster, GROUP, "share.delivery.count.limit", "2").await?;
    for partition in 0..3 {
        write(&cluster, partition, 1).await?;
        let leader = topics::leader_of(&cluster, TOPIC, partition).await?;
        let (_crashed, first) = restart(&cluster, leader, &[partition]).await?;
        let restarted = Instant::now();
        let (_, second) = restart(&cluster, leader, &[partition]).await?;
        ensure!(first == [(partition, 1)] && second == [(partition, 2)]);
        let stagger = Duration::from_secs(u64::try_from(leader - 1)?);
        ensure!(restarted.elapsed() >= stagger, "broker {leader}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn clean_restarts_do_not_use_up_the_attempts_of_prefetched_jobs() -> Result<()> {
    let cluster = one_broker().await?;
    create(&cluster, 1).await?;
    write(&cluster, 0, 10).await?;
    for offset in 0..10 {
        let (mut worker, acquired) = restart(&cluster, 1, &[0]).await?;
        ensure!(acquired.iter().all(|job| job.1 <= 2), "{acquired:?}");
        worker.epoch = FINAL_EPOCH;
        let done = vec![ack_batch(offset, offset, ACCEPT)];
        ensure!(worker.acknowledge(done).await?.1 == 0);
    }
    ensure!(describe(&cluster, GROUP)?["acknowledged"] == 10);
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_close_without_any_acknowledgement_counts_only_for_the_first_job() -> Result<()> {
    let cluster = one_broker().await?;
    create(&cluster, 1).await?;
    set_group_config(&cluster, "share.delivery.count.limit=2")?;
    for (is_declared, exhausted) in [(false, 1), (true, 2)] {
        if is_declared {
            cluster.command(&[
                "queue",
                "create",
                GROUP,
                "--topic",
                TOPIC,
                "-c",
                "delivery.limit=1",
            ])?;
        }
        write(&cluster, 0, 10).await?;
        for deliveries in 1..=2 {
            let (mut worker, acquired) = restart(&cluster, 1, &[0]).await?;
            ensure!(acquired == [(0, deliveries)], "{acquired:?}");
            worker.epoch = FINAL_EPOCH;
            worker.acknowledge(Vec::new()).await?;
        }
        let (worker, acquired) = restart(&cluster, 1, &[0]).await?;
        ensure!(acquired == [(0, 1)], "{acquired:?}");
        drop(worker);
        drain(&cluster, 9).await?;
        ensure!(describe(&cluster, GROUP)?["delivery_limit_reached"] == exhausted);
    }
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn depth_counts_only_deliverable_records() -> Result<()> {
    let cluster = one_broker().await?;
    create(&cluster, 1).await?;
    set_group_config(&cluster, "share.isolation.level=read_committed")?;
    let bootstrap = cluster.bootstrap();
    write(&cluster, 0, 1).await?;
    drain(&cluster, 1).await?;
    let config = ProducerConfig::default().with_transactional_id("writer");
    let producer = Producer::new(client(&bootstrap), config).await?;
    for commits in [true, false, true, true] {
        let transaction = producer.begin().await?;
        transaction.send(Record::new(TOPIC, "job")).await?.await?;
        if commits {
            transaction.commit().await?;
        } else {
            transaction.abort().await?;
        }
    }
    let admin = tidelog_client::Admin::new(client(&bootstrap)).await?;
    let partition = tidelog_client::TopicPartition::new(TOPIC, 0);
    let copy = [Record::new(TOPIC, "copy")];
    admin
        .write_for_share_group("others", &partition, &copy)
        .await?;
    let lag = "tidelog_share_group_lag{group=\"workers\",topic=\"jobs\"}";
    wait_for_metric(&cluster, &format!("{lag} 3")).await?;

    cluster.command(&["queue", "take", GROUP, "-n", "3"])?;
    wait_for_metric(&cluster, &format!("{lag} 0")).await?;
    let queue = describe(&cluster, GROUP)?;
    ensure!(
        queue["depth"] == 0 && queue["oldest_ms"].is_null(),
        "{queue}"
    );
    cluster.command(&["topic", "delete-records", TOPIC, "--before", "9"])?;
    let queue = describe(&cluster, GROUP)?;
    ensure!(queue["lost"] == 0, "{queue}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_that_retention_deletes_are_counted_without_a_worker() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        settings: vec![("log.retention.check.interval.ms".into(), "100".into())],
        ..ClusterOptions::default()
    })
    .await?;
    create(&cluster, 1).await?;
    // These records have current timestamps, so the default retention keeps them.
    ground::write(&cluster.bootstrap(), TOPIC, 1, 0..1).await?;
    drain(&cluster, 1).await?;
    ground::write(&cluster.bootstrap(), TOPIC, 1, 1..8).await?;
    cluster.command(&["topic", "alter", TOPIC, "--config", "retention.ms=1"])?;
    let labels = "group=\"workers\",topic=\"jobs\",how=\"lost\"";
    let lost = format!("tidelog_share_group_completed_total{{{labels}}} 7");
    wait_for_metric(&cluster, &lost).await
}
