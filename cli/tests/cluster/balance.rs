//! Automatic reassignment of replicas: onto brokers that join, and off brokers that are
//! decommissioned or dead.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tidelog_proto_kafka::DescribeLogDirsRequest;
use tidelog_tests::broker::BrokerId;
use tidelog_tests::load::Load;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions, topics, wait};

use super::RECOVERY_TIMEOUT;
use super::reassignment::{
    PARTITIONS, TOPIC, check_history, has_partition_dir, list_reassignments, replicas, unregister,
};

/// For each broker, its number of replicas and the number of partitions for which it is the
/// preferred leader.
async fn distribution(
    cluster: &Cluster,
    via: BrokerId,
) -> Result<BTreeMap<BrokerId, (usize, usize)>> {
    let mut distribution: BTreeMap<BrokerId, (usize, usize)> = BTreeMap::new();
    for (_, replicas) in replicas(cluster, via).await? {
        for (position, broker) in replicas.into_iter().enumerate() {
            let share = distribution.entry(broker).or_default();
            share.0 += 1;
            share.1 += usize::from(position == 0);
        }
    }
    Ok(distribution)
}

fn is_even(distribution: &BTreeMap<BrokerId, (usize, usize)>, brokers: &[BrokerId]) -> bool {
    let within_one = |count: fn(&(usize, usize)) -> usize| {
        let counts = distribution.values().map(count);
        counts.clone().max().unwrap_or(0) - counts.min().unwrap_or(0) <= 1
    };
    distribution.keys().copied().eq(brokers.iter().copied())
        && within_one(|s| s.0)
        && within_one(|s| s.1)
}

async fn wait_until_even(cluster: &Cluster, via: BrokerId, brokers: &[BrokerId]) -> Result<()> {
    let mut last = BTreeMap::new();
    let even = wait::until("an even distribution", RECOVERY_TIMEOUT, async || {
        last = distribution(cluster, via).await?;
        // A partition has extra replicas while it is being reassigned.
        let reassigning = !list_reassignments(cluster, via).await?.is_empty();
        Ok((!reassigning && is_even(&last, brokers)).then_some(()))
    });
    let waited = even.await;
    waited.with_context(|| format!("replicas and preferred leaders by broker: {last:?}"))
}

/// Waits until `via` reports replicas on exactly these brokers. It may apply the end of a
/// reassignment later than the broker that a command has polled.
async fn wait_until_hosted_by(
    cluster: &Cluster,
    via: BrokerId,
    brokers: &[BrokerId],
) -> Result<()> {
    let what = format!("replicas on brokers {brokers:?}");
    wait::until(&what, RECOVERY_TIMEOUT, async || {
        let hosted = distribution(cluster, via).await?;
        ensure!(hosted.keys().eq(brokers), "{hosted:?}");
        Ok(Some(()))
    })
    .await
}

/// Two brokers join three and receive their share of replicas. The first two brokers are then
/// decommissioned and unregistered. Producers see no errors.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_grows_and_shrinks_automatically_under_load() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 3).await?;
    let load = Load::start(&cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;
    // No other broker can take over its replicas yet.
    let rejection = cluster.failing_command(&["broker", "decommission", "1"])?;
    ensure!(
        rejection.contains("only 2 brokers would remain"),
        "{rejection}"
    );
    cluster.join(4).await?;
    cluster.join(5).await?;
    wait_until_even(&cluster, 4, &[1, 2, 3, 4, 5]).await?;
    load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;

    cluster.command(&["broker", "decommission", "1", "--no-wait"])?;
    let output = cluster.command(&[
        "broker",
        "decommission",
        "2",
        "--wait",
        "60",
        "--output",
        "json",
    ])?;
    let output: Vec<Value> = output
        .lines()
        .map(serde_json::from_str)
        .collect::<Result<_, _>>()?;
    let last = output.last().context("progress")?;
    ensure!(
        last["partitions_left"] == 0 && last["broker"] == 2,
        "{output:?}"
    );
    let first = output.first().context("progress")?;
    ensure!(first["partitions_left"].as_u64() > Some(0), "{output:?}");
    // Repeating the command resumes waiting, and reports the same result once the broker is
    // drained.
    cluster.command(&["broker", "decommission", "1", "--wait", "60"])?;
    let finished = cluster.command(&["broker", "decommission", "1"])?;
    ensure!(
        finished.contains("tidelog broker unregister 1"),
        "{finished}"
    );
    wait_until_hosted_by(&cluster, 4, &[3, 4, 5]).await?;
    for (broker, partition) in [(1, 0), (2, 0), (1, 3), (2, 3)] {
        let what = format!("removal of {TOPIC}-{partition} at broker {broker}");
        wait::until(&what, RECOVERY_TIMEOUT, async || {
            Ok((!has_partition_dir(&cluster, broker, partition)).then_some(()))
        })
        .await?;
    }
    // Decommissioned brokers get no new replicas.
    topics::create(&cluster, "new", 6, 3).await?;
    let placed = topics::metadata(&cluster, 4, "new").await?;
    let mut placed = placed.topics.iter().flat_map(|t| &t.partitions);
    ensure!(placed.all(|p| p.replica_nodes.iter().all(|b| b.0 >= 3)));
    for (broker, decommissioned) in [(1, true), (3, false)] {
        let mut wire = Wire::connect(cluster.broker(broker).kafka).await?;
        let output = wire.call(&DescribeLogDirsRequest::default(), 5).await?;
        ensure!(
            output.results[0].is_cordoned == decommissioned,
            "{broker}: {output:?}"
        );
    }
    ensure!(unregister(&cluster, 4, 1).await? == 0);
    ensure!(unregister(&cluster, 4, 2).await? == 0);
    load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;
    let written = load.finish().await?;
    check_history(&cluster, 4, written.history).await
}

/// A dead broker's replicas are rebuilt on other brokers, and it gets them back when
/// it returns. A decommission can be cancelled.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_dead_broker_is_replaced_and_a_decommission_can_be_cancelled() -> Result<()> {
    let options = ClusterOptions {
        brokers: 4,
        settings: vec![("balance.interval.ms".to_owned(), "500".to_owned())],
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::start_with(options).await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 3).await?;
    let load = Load::start(&cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;
    let before = distribution(&cluster, 1).await?;
    ensure!(before.contains_key(&3), "{before:?}");

    // A broker that returns within `broker.dead.timeout.ms` keeps its replicas.
    cluster.broker_mut(3).kill()?;
    load.wait_for_acks(100, RECOVERY_TIMEOUT).await?;
    cluster.restart(3).await?;
    ensure!(distribution(&cluster, 1).await? == before);

    let timeout = "broker.dead.timeout.ms=4000";
    cluster.command(&["broker", "alter", "all", "--config", timeout])?;
    cluster.broker_mut(3).kill()?;
    wait::until(
        "replicas off the dead broker",
        RECOVERY_TIMEOUT,
        async || Ok((!distribution(&cluster, 1).await?.contains_key(&3)).then_some(())),
    )
    .await?;
    load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;
    cluster.restart(3).await?;
    wait::until("the return of the replicas", RECOVERY_TIMEOUT, async || {
        Ok((distribution(&cluster, 3).await? == before).then_some(()))
    })
    .await?;

    // All replicas move off the broker, and return after the cancellation.
    cluster.command(&["broker", "decommission", "4", "--wait", "60"])?;
    let left = distribution(&cluster, 1).await?;
    ensure!(!left.contains_key(&4), "{left:?}");
    let kept = cluster.command(&["broker", "decommission", "4", "--cancel"])?;
    ensure!(
        kept.contains("decommission of broker 4 cancelled"),
        "{kept}"
    );
    wait_until_even(&cluster, 1, &[1, 2, 3, 4]).await?;
    load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;
    let written = load.finish().await?;
    check_history(&cluster, 1, written.history).await
}

/// With balancing disabled, nothing moves until requested, and then only at the throttled rate.
#[slow("run by .ci/full balancing")]
#[tokio::test(flavor = "multi_thread")]
async fn balancing_can_be_disabled_and_respects_the_throttle() -> Result<()> {
    const RATE: u64 = 1 << 20;
    const WRITTEN: usize = 6 << 20;
    let options = ClusterOptions {
        settings: vec![("balance.enable".to_owned(), "false".to_owned())],
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::start_with(options).await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 3).await?;
    let kafka = tidelog_tests::load::connect(&cluster.bootstrap()).await?;
    let producer = tidelog_tests::load::producer(&kafka).await?;
    let value = "x".repeat(16 << 10);
    for _ in 0..WRITTEN / value.len() {
        let record = krafka::Record::new(TOPIC, value.clone()).partition(0);
        let delivered = producer.enqueue(record).await?.await?;
        ensure!(delivered.is_success());
    }
    cluster.join(4).await?;
    tokio::time::sleep(Duration::from_secs(2)).await;
    let left = distribution(&cluster, 1).await?;
    ensure!(!left.contains_key(&4), "{left:?}");

    let rate = format!("replication.throttled.rate={RATE}");
    cluster.command(&["broker", "alter", "all", "--config", &rate])?;
    let started = Instant::now();
    cluster.command(&["broker", "decommission", "1", "--wait", "60"])?;
    let took = started.elapsed();
    let least = Duration::from_secs_f64(WRITTEN as f64 / RATE as f64) / 2;
    ensure!(took > least, "6 MiB at 1 MiB/s were moved in {took:?}");
    wait_until_hosted_by(&cluster, 2, &[2, 3, 4]).await?;

    cluster.command(&["broker", "decommission", "1", "--cancel"])?;
    cluster.command(&["broker", "alter", "all", "--config", "balance.enable=true"])?;
    wait_until_even(&cluster, 2, &[1, 2, 3, 4]).await
}
