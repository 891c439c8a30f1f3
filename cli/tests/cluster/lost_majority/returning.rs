//! A broker that returns without its journal, which had the only replica of a partition.

use std::fs;

use anyhow::{Context, Result, ensure};
use tidelog_tests::dev;

use super::{commit, create_on, entry, force_recover, wait_until_healed, write};
use crate::lost_disk::{start, status_with_controller};

#[slow("run by .ci/full returning")]
#[tokio::test(flavor = "multi_thread")]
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
