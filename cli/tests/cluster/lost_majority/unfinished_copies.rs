//! The sources of a copy are lost while it is in progress, so it has the last copy of its records.

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use serde_json::Value;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions, dev, produce, topics, wait};

use super::{create_on, entry, force_recover, recover_alone, recover_online};
use crate::RECOVERY_TIMEOUT;

/// Begins a slow move of a partition of 60 records from the last broker to broker 1, and kills the
/// brokers that are `lost` once broker 1 has some of the records.
async fn interrupt_a_move(brokers: i32, lost: &[i32]) -> Result<Cluster> {
    let mut cluster = Cluster::start_with(ClusterOptions {
        brokers,
        settings: vec![("balance.enable".to_owned(), "false".to_owned())],
        ..ClusterOptions::default()
    })
    .await?;
    create_on(&cluster, "t", &brokers.to_string()).await?;
    ensure!(topics::leader_of(&cluster, "t", 0).await? == brokers);
    let mut wire = Wire::connect(cluster.broker(brokers).kafka).await?;
    let records = produce::batch([Bytes::from(vec![b'x'; 500_000])])?;
    for _ in 0..60 {
        let result = produce::produce(&mut wire, "t", 0, records.clone()).await?;
        ensure!(result.error_code == 0, "{result:?}");
    }
    // The leader then has no entries to send.
    cluster.broker_mut(brokers).stop().await?;
    cluster.restart(brokers).await?;
    let rate = "replication.throttled.rate=500000";
    cluster.command(&["broker", "alter", "all", "--config", rate])?;
    cluster.command(&["topic", "move", "t:0", "--to", "1"])?;
    let segment = (cluster.broker(1).data_dir).join("partitions/t-0/00000000000000000000.log");
    wait::until("the copy has begun", RECOVERY_TIMEOUT, async || {
        Ok((segment.metadata()?.len() > 1_100_000).then_some(()))
    })
    .await?;
    for id in lost {
        cluster.broker_mut(*id).kill()?;
    }
    Ok(cluster)
}

/// The report must agree with the plan, and the directory that it names must have the records.
fn check(cluster: &Cluster, plan: &Value, report: &Value) -> Result<()> {
    let (planned, done) = (entry(plan, "t", 0), entry(report, "t", 0));
    ensure!(
        planned["end_offset"] == 0 && done["end_offset"] == 0,
        "{planned} {done}"
    );
    ensure!(
        planned["set_aside"] == done["set_aside"],
        "{planned} {done}"
    );
    let aside = &done["set_aside"][0];
    let end = aside["end_offset"].as_u64().context("an end")?;
    ensure!(
        aside["broker"] == 1 && aside["start_offset"] == 0 && end >= 2,
        "{done}"
    );
    let dir = aside["directory"].as_str().context("a directory")?;
    let dir = cluster.broker(1).data_dir.join(dir).join("t-0");
    let dumped = dev::run(&["log", "dump", "--json", dir.to_str().context("a path")?])?;
    ensure!(dumped.status.success());
    let batches = String::from_utf8(dumped.stdout)?;
    ensure!(
        batches.matches("\"base_offset\"").count() as u64 >= end,
        "{batches}"
    );
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_sets_the_copied_records_aside_as_planned() -> Result<()> {
    let cluster = interrupt_a_move(3, &[3]).await?;
    let plan = wait::until("the plan is made", RECOVERY_TIMEOUT, async || {
        let plan = force_recover(&cluster, 1, "3", "--dry-run")?;
        Ok(plan["survivors"].is_null().then_some(plan))
    });
    let plan = plan.await?;
    check(&cluster, &plan, &recover_online(&cluster, "3").await?)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn copied_records_outlive_a_crash_and_a_recovery_without_a_controller() -> Result<()> {
    let mut cluster = interrupt_a_move(3, &[3, 2, 1]).await?;
    let plan = force_recover(&cluster, 1, "2,3", "--dry-run")?;
    let report = recover_alone(&mut cluster, 1, "2,3").await?;
    check(&cluster, &plan, &report)
}
