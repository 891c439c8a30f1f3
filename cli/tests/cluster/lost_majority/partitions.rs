//! The cluster has a controller, and only some partitions have lost their majority.

use anyhow::{Result, ensure};
use tidelog_tests::{Cluster, ClusterOptions, topics, wait};

use super::groups::{Groups, await_positions, commit_with_epoch, expect_first_offsets};
use super::{await_durable, wait_until_healed, write};
use super::{commit, committed, create_on, entry, expect_values, force_recover};
use crate::RECOVERY_TIMEOUT;
use crate::lost_disk::take_disk;

/// Five brokers. Those from 1 to 3 have the committed offsets.
async fn start_five() -> Result<Cluster> {
    let settings = [
        ("balance.enable", "false"),
        ("group.initial.rebalance.delay.ms", "0"),
    ];
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 5,
        settings: settings
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
        ..ClusterOptions::default()
    })
    .await?;
    topics::create(&cluster, "first", 1, 3).await?;
    commit(&cluster, "first", "first", 0).await?;
    for topic in ["__consumer_offsets", "first"] {
        cluster.command(&["topic", "move", topic, "--to", "1,2,3", "--wait", "60"])?;
    }
    Ok(cluster)
}

/// Runs the command once the listed brokers are suspected.
async fn force(cluster: &Cluster, lost: &str, flag: &str) -> Result<serde_json::Value> {
    wait::until("the command succeeds", RECOVERY_TIMEOUT, async || {
        force_recover(cluster, 1, lost, flag).map(Some)
    })
    .await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn only_the_partitions_without_a_majority_are_forced() -> Result<()> {
    let mut cluster = start_five().await?;
    for (topic, brokers) in [("kept", "4,1,2"), ("behind", "4,5,3"), ("gone", "4,5")] {
        create_on(&cluster, topic, brokers).await?;
        write(&cluster, topic, 0..10).await?;
    }
    expect_values(&cluster, "behind", &[3], 0..10).await?;
    await_durable(&cluster, 3).await?;
    cluster.broker_mut(3).kill()?;
    write(&cluster, "behind", 10..15).await?;
    commit(&cluster, "billing", "behind", 15).await?;
    commit(&cluster, "billing", "gone", 8).await?;
    let (early, late) = (Groups::new("early"), Groups::new("late"));
    for groups in [&early, &late] {
        groups.commit(&cluster, "behind", 15).await?;
        groups.commit(&cluster, "gone", 4).await?;
    }
    // The process of broker 4 outlives the recovery.
    cluster.broker(4).pause()?;
    take_disk(&mut cluster, 5)?;
    let plan = force(&cluster, "4,5", "--dry-run").await?;
    let behind = entry(&plan, "behind", 0);
    ensure!(
        behind["has_survivor"] == true && behind["end_offset"].is_null(),
        "{plan}"
    );
    let waiting_for = plan["waiting_for"].as_str().unwrap_or_default();
    ensure!(
        waiting_for.ends_with("a restart on the brokers 2, 3"),
        "{plan}"
    );
    cluster.start_one(3)?;
    expect_values(&cluster, "first", &[3], []).await?;

    let plan = wait::until("broker 3 reports", RECOVERY_TIMEOUT, async || {
        let plan = force_recover(&cluster, 1, "4,5", "--dry-run")?;
        Ok(plan["waiting_for"].is_null().then_some(plan))
    });
    let plan = plan.await?;
    ensure!(
        plan["state"] == "planned" && entry(&plan, "behind", 0)["broker"] == 3,
        "{plan}"
    );
    // Broker 3 has not applied these records again since it was killed.
    ensure!(entry(&plan, "behind", 0)["end_offset"] == 10, "{plan}");
    let report = force(&cluster, "4,5", "--yes").await?;
    let (behind, gone) = (entry(&report, "behind", 0), entry(&report, "gone", 0));
    ensure!(
        report["metadata"] == "intact" && entry(&report, "kept", 0).is_null(),
        "{report}"
    );
    ensure!(
        behind["end_offset"] == 10 && behind["highest_committed_offset"] == 15,
        "{behind}"
    );
    ensure!(
        gone["has_survivor"] == false && gone["start_offset"] == 8,
        "{gone}"
    );
    ensure!(committed(&cluster, "billing", "behind").await? == Some(10));
    let mut members = early.join(&cluster, &["behind", "gone"]).await?;
    await_positions(&mut members, 2).await?;
    ensure!(write(&cluster, "behind", 20..30).await? == 10);
    ensure!(write(&cluster, "gone", 20..21).await? == 8);
    members.extend(late.join(&cluster, &["behind", "gone"]).await?);
    expect_first_offsets(members, &[("behind", 10), ("gone", 8)]).await?;
    // A consumer that has run through the recovery commits its old position.
    commit_with_epoch(&cluster, "billing", "behind", 15).await?;
    ensure!(committed(&cluster, "billing", "behind").await? == Some(10));
    ensure!(write(&cluster, "kept", 10..11).await? == 10);

    cluster.broker(4).resume()?;
    let logged = cluster.broker_mut(4).wait_for_failed_exit().await?;
    ensure!(logged.contains("declared this one lost"), "{logged}");
    take_disk(&mut cluster, 4)?;
    cluster.start_all().await?;
    wait_until_healed(&cluster).await?;
    expect_values(&cluster, "behind", &[3, 4, 5], (0..10).chain(20..30)).await?;
    expect_values(&cluster, "kept", &[1, 2, 4], 0..11).await?;
    ensure!(write(&cluster, "gone", 21..22).await? == 9);
    ensure!(force(&cluster, "4,5", "--yes").await? == report);
    // With a controller, the command needs no data directory.
    let remote = cluster.command(&[
        "cluster",
        "force-recover",
        "--json",
        "--lost",
        "4,5",
        "--yes",
    ])?;
    ensure!(serde_json::from_str::<serde_json::Value>(&remote)? == report);
    Ok(())
}
