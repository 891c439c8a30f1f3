//! Durability depends on no later step of an operator.

use anyhow::{Result, ensure};
use tidelog_tests::{Cluster, ClusterOptions, group, wait};

use crate::RECOVERY_TIMEOUT;
use crate::lost_disk::{self, admit, await_reason, return_disk, take_disk};
use crate::safe_defaults::replicas;

fn run(cluster: &Cluster, line: &str) -> Result<String> {
    cluster.command(&Vec::from_iter(line.split(' ')))
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_grows_from_one_broker_survives_the_loss_of_that_broker() -> Result<()> {
    let mut cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        sets_replication_factor: false,
        settings: vec![
            ("offsets.topic.num.partitions".into(), "3".into()),
            ("group.initial.rebalance.delay.ms".into(), "0".into()),
        ],
        ..ClusterOptions::default()
    })
    .await?;
    group::coordinator(&cluster, "billing").await?;
    cluster.join(2).await?;
    cluster.join(3).await?;
    run(&cluster, "produce orders first")?;
    run(&cluster, "queue create jobs")?;
    ensure!(run(&cluster, "consume orders --group billing -n 1")? == "first\n");
    for topic in ["orders", "jobs", "__consumer_offsets"] {
        wait::until(topic, RECOVERY_TIMEOUT, async || {
            let all = replicas(&cluster.bootstrap(), topic)?;
            ensure!(all.iter().all(|ids| *ids == [1, 2, 3]), "{all:?}");
            Ok(Some(()))
        })
        .await?;
    }
    run(&cluster, "cluster status --replicated --wait 60")?;
    take_disk(&mut cluster, 1)?;
    run(&cluster, "cluster status --wait 60")?;
    run(&cluster, "produce orders second")?;
    ensure!(run(&cluster, "consume orders --group billing -n 1")? == "second\n");
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_late_mount_costs_no_sole_replica() -> Result<()> {
    let mut cluster = lost_disk::start(3).await?;
    run(
        &cluster,
        "topic create single --partitions 1 --replication-factor 1",
    )?;
    run(&cluster, "topic move single --to 3 --wait 60")?;
    run(&cluster, "produce single kept")?;
    let disk = take_disk(&mut cluster, 3)?;
    cluster.start_one(3)?;
    await_reason(&cluster, 3, "the only replica of 1 partition (single)").await?;
    return_disk(&mut cluster, 3, &disk)?;
    cluster.restart(3).await?;
    ensure!(run(&cluster, "consume single")? == "kept\n");

    take_disk(&mut cluster, 3)?;
    cluster.start_one(3)?;
    admit(&cluster, 3).await?;
    cluster.start_all().await?;
    // The partition is lost already, so a further rebuild needs no consent.
    take_disk(&mut cluster, 3)?;
    cluster.restart(3).await
}
