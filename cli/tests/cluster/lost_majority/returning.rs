//! Brokers that return after a forced recovery, or without their journal.

use std::fs;

use anyhow::{Context, Result, ensure};
use tidelog_tests::{dev, wait};

use super::{TOPIC, commit, create_on, entry, expect_values, force_recover, recover_alone};
use super::{start_with_records, wait_until_healed, write};
use crate::RECOVERY_TIMEOUT;
use crate::lost_disk::{start, status_with_controller, take_disk};
use crate::reassignment::metadata_voters;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "rebuilds four brokers in turn; run by .ci/full returning"]
async fn an_absent_broker_blocks_no_rebuild_and_an_unknown_one_returns() -> Result<()> {
    let mut cluster = start_with_records().await?;
    cluster.broker_mut(1).stop().await?;
    cluster.join(4).await?;
    for id in [2, 3, 4] {
        take_disk(&mut cluster, id)?;
    }
    recover_alone(&mut cluster, 1, "2,3,4").await?;
    cluster.restart(2).await?;
    wait::until("broker 2 is a voter again", RECOVERY_TIMEOUT, async || {
        let status = status_with_controller(&cluster).await?;
        ensure!(status["brokers"][1]["replicas_behind"] == 0, "{status}");
        Ok((metadata_voters(&cluster, 1).await? == [1, 2]).then_some(()))
    })
    .await?;
    write(&cluster, TOPIC, 10..11).await?;

    take_disk(&mut cluster, 1)?;
    for id in [1, 4, 3] {
        cluster.restart(id).await?;
    }
    wait_until_healed(&cluster).await?;
    expect_values(&cluster, TOPIC, &[1, 2, 3], 0..11).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/run slow"]
async fn a_sole_replica_of_a_lost_journal_is_marked_as_lost_and_keeps_its_segments() -> Result<()> {
    let mut cluster = start(3).await?;
    create_on(&cluster, "single", "3").await?;
    write(&cluster, "single", 700..710).await?;
    commit(&cluster, "billing", "single", 6).await?;
    cluster.broker_mut(3).stop().await?;
    let data_dir = cluster.broker(3).data_dir.clone();
    fs::remove_dir_all(data_dir.join("journal"))?;
    cluster.restart(3).await?;
    cluster.broker_mut(3).kill()?;
    cluster.restart(3).await?;
    let status = status_with_controller(&cluster).await?;
    ensure!(status["recovery"][0]["check"] == "lost", "{status}");
    ensure!(
        status["partitions_without_leader"][0] == "single-0",
        "{status}"
    );

    let report = force_recover(&cluster, 1, "3", "--yes")?;
    ensure!(
        entry(&report, "single", 0)["may_have_lost"] == true,
        "{report}"
    );
    ensure!(write(&cluster, "single", 0..1).await? >= 6);
    wait_until_healed(&cluster).await?;
    let kept = data_dir.join("lost/1/single-0");
    let dump = dev::run(&["log", "dump", "--records", kept.to_str().context("a path")?])?;
    ensure!(
        String::from_utf8_lossy(&dump.stdout).contains("709"),
        "{dump:?}"
    );
    Ok(())
}
