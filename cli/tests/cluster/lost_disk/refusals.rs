//! An empty data directory is not admitted where that could lose acknowledged records.

use anyhow::{Result, ensure};
use tidelog_tests::load::Load;
use tidelog_tests::topics;

use super::verify_replicas;
use super::{STEP, await_reason, generation, return_disk, start, take_disk};
use crate::RECOVERY_TIMEOUT;

const TOPIC: &str = "orders";

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn two_of_three_wait_until_one_old_disk_returns() -> Result<()> {
    let mut cluster = start(3).await?;
    topics::create(&cluster, TOPIC, 3, 3).await?;
    // Only the two disks that are taken away have the records.
    cluster.broker_mut(3).kill()?;
    let load = Load::start(&cluster.bootstrap(), TOPIC, 3).await?;
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    take_disk(&mut cluster, 1)?;
    let old = take_disk(&mut cluster, 2)?;
    for id in [1, 2, 3] {
        cluster.start_one(id)?;
    }
    for (id, other) in [(1, 2), (2, 1)] {
        let reasons =
            await_reason(&cluster, id, &format!("because broker {other} is down")).await?;
        ensure!(reasons.contains("the metadata group") && reasons.contains("lost-majority.md"));
        ensure!(generation(&cluster, id)? == 0);
        let served = topics::metadata(&cluster, id, TOPIC).await;
        ensure!(
            served.is_err(),
            "broker {id} serves empty metadata: {served:?}"
        );
    }

    // A clean stop writes a checkpoint, which does not make the directory any less new.
    cluster.broker_mut(1).stop().await?;
    return_disk(&mut cluster, 2, &old)?;
    cluster.start_all().await?;
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    verify_replicas(&cluster, TOPIC, load.finish().await?.history).await
}

/// The metadata group of five voters would tolerate both losses.
#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_partition_that_would_lose_its_majority_prevents_the_admission() -> Result<()> {
    let mut cluster = start(5).await?;
    topics::create(&cluster, TOPIC, 1, 3).await?;
    cluster.command(&["topic", "move", TOPIC, "--to", "1,2,3", "--wait", "60"])?;
    cluster.broker_mut(2).kill()?;
    let old = take_disk(&mut cluster, 1)?;
    cluster.start_one(1)?;
    await_reason(
        &cluster,
        1,
        "reports that the partition orders-0 could lose",
    )
    .await?;
    return_disk(&mut cluster, 1, &old)?;
    cluster.restart(1).await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_second_process_does_not_take_the_id_of_a_running_broker() -> Result<()> {
    let mut cluster = start(3).await?;
    cluster.join(4).await?;
    let mut first = cluster.brokers.remove(3);
    cluster.start_joining_from_new_host(4)?;
    let logged = cluster.broker_mut(4).wait_for_failed_exit().await?;
    ensure!(
        logged.contains("is running on another data directory"),
        "{logged}"
    );
    first.wait_ready(RECOVERY_TIMEOUT).await
}
