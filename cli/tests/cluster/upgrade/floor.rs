//! The current build beside running brokers whose cluster is below the floor of `metadata.version`.

use anyhow::{Result, ensure};
use tidelog_tests::broker::http_get;
use tidelog_tests::cluster::{binary, previous_binary};
use tidelog_tests::load::Load;
use tidelog_tests::{BrokerId, Cluster, ClusterOptions, topics, wait};

use super::{PARTITIONS, TOPIC, rolling_restart};
use crate::amqp::same;
use crate::features::{FLOOR, METADATA, NEWEST, level};
use crate::{RECOVERY_TIMEOUT, verify_topic_history};

async fn start_below_floor() -> Result<(Cluster, Load)> {
    let cluster = Cluster::start_with(ClusterOptions {
        previous: Some(FLOOR - 1),
        ..ClusterOptions::default()
    })
    .await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 3).await?;
    let load = Load::start(&cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    load.wait_for_acks(100, RECOVERY_TIMEOUT).await?;
    Ok((cluster, load))
}

/// Starts the current build on a broker, and waits until it gives this reason for not serving.
async fn restart_by_mistake(cluster: &mut Cluster, id: BrokerId, reason: &str) -> Result<()> {
    cluster.broker_mut(id).stop().await?;
    cluster.use_binary(binary()?);
    cluster.start_one(id)?;
    wait::until(reason, RECOVERY_TIMEOUT, async || {
        let (_, text) = http_get(cluster.broker(id).http, "/readyz").await?;
        ensure!(text.contains("status: migrating"), "{text}");
        ensure!(text.contains(reason), "{text}");
        Ok(Some(()))
    })
    .await
}

async fn finish(cluster: &Cluster, load: Load, expected_level: u32) -> Result<()> {
    same(
        u32::try_from(level(cluster, 1, METADATA).await?.0)?,
        expected_level,
    )?;
    load.wait_for_acks(100, RECOVERY_TIMEOUT).await?;
    verify_topic_history(cluster, TOPIC, PARTITIONS, load.finish().await?.history).await?;
    Ok(())
}

#[slow("needs an older release; run by .ci/full upgrades")]
#[tokio::test(flavor = "multi_thread")]
async fn a_mistaken_rolling_restart_stops_at_its_first_broker_and_can_be_undone() -> Result<()> {
    let (mut cluster, load) = start_below_floor().await?;
    let reason = "stop all brokers and start them with this binary";
    restart_by_mistake(&mut cluster, 2, reason).await?;
    for id in 1..=3 {
        cluster.broker(id).wait_for_log(reason).await?;
    }
    load.wait_for_acks(100, RECOVERY_TIMEOUT).await?;
    wait::until("broker 2 to count as down", RECOVERY_TIMEOUT, async || {
        let brokers = topics::metadata(&cluster, 1, TOPIC).await?.brokers;
        Ok(brokers.iter().all(|it| it.node_id.0 != 2).then_some(()))
    })
    .await?;
    cluster.broker_mut(2).stop().await?;
    cluster.use_binary(&previous_binary(FLOOR - 1)?);
    cluster.restart(2).await?;
    load.wait_for_acks(100, RECOVERY_TIMEOUT).await?;

    (1..=3).try_for_each(|id| cluster.broker_mut(id).kill())?;
    cluster.use_binary(binary()?);
    cluster.start_all().await?;
    finish(&cluster, load, NEWEST).await
}

#[slow("needs an older release; run by .ci/full upgrades")]
#[tokio::test(flavor = "multi_thread")]
async fn no_migration_stops_a_broker_of_the_latest_release() -> Result<()> {
    let (mut cluster, load) = start_below_floor().await?;
    cluster.use_binary(&previous_binary(FLOOR)?);
    for id in 1..=3 {
        rolling_restart(&mut cluster, id).await?;
    }
    // The two brokers of this build are a majority, and one of them becomes the controller.
    for id in [1, 2] {
        restart_by_mistake(&mut cluster, id, "runs the previous release").await?;
    }
    let (old, floor) = (cluster.broker(3).kafka.to_string(), FLOOR.to_string());
    let raise = [
        "cluster",
        "feature",
        "set",
        METADATA,
        &floor,
        "--bootstrap",
        &old,
    ];
    wait::until("the raised level", RECOVERY_TIMEOUT, async || {
        let output = tidelog_tests::dev::run(&raise)?;
        ensure!(output.status.success(), "{output:?}");
        Ok(Some(()))
    })
    .await?;
    for id in 1..=3 {
        cluster.broker_mut(id).wait_ready(RECOVERY_TIMEOUT).await?;
    }
    finish(&cluster, load, FLOOR).await?;
    // An empty broker replays the metadata from below the floor.
    cluster.join(4).await
}
