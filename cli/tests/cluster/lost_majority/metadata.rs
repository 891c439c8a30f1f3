//! The metadata group has lost its majority, so the survivors recover at their next start.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::json;
use tidelog_tests::broker::http_status;
use tidelog_tests::{topics, wait};

use super::{TOPIC, refusal, start_with_records, wait_until_healed, write};
use super::{await_commit_on, await_controller, await_durable};
use super::{commit, committed, create_on, entry, expect_values, force_recover, recover_alone};
use crate::RECOVERY_TIMEOUT;
use crate::lost_disk::{checksums, return_disk, start_failing, take_disk};

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn one_survivor_serves_again_and_the_lost_brokers_return_with_empty_disks() -> Result<()> {
    let mut cluster = start_with_records().await?;
    create_on(&cluster, "pairs", "1,2").await?;
    write(&cluster, "pairs", 0..4).await?;
    commit(&cluster, "billing", TOPIC, 7).await?;
    await_commit_on(&cluster, 1).await?;
    await_durable(&cluster, 1).await?;
    cluster.broker_mut(1).kill()?;
    write(&cluster, TOPIC, 10..15).await?;
    topics::create(&cluster, "late", 1, 2).await?;
    let old = [take_disk(&mut cluster, 2)?, take_disk(&mut cluster, 3)?];

    let data_dir = cluster.broker(1).data_dir.clone();
    let before = checksums(&data_dir)?;
    let plan = force_recover(&cluster, 1, "3,2", "--dry-run")?;
    ensure!(checksums(&data_dir)? == before);
    let report = recover_alone(&mut cluster, 1, "2,3").await?;
    for report in [&plan, &report] {
        let (orders, pairs) = (entry(report, TOPIC, 0), entry(report, "pairs", 0));
        ensure!(report["metadata"] == "may_have_lost", "{report}");
        ensure!(report["may_have_lost"] == true, "{report}");
        ensure!(
            orders["end_offset"] == 10 && orders["may_have_lost"] == true,
            "{orders}"
        );
        ensure!(
            orders["last_timestamp_ms"] == *tidelog_tests::batch::TIMESTAMP_MS,
            "{orders}"
        );
        ensure!(
            pairs["end_offset"] == 4 && pairs["may_have_lost"] == false,
            "{pairs}"
        );
    }
    for result in ["allowed", "done"] {
        let event = format!(r#""event":"change","result":"{result}","principal":"Uid:"#);
        cluster.broker(1).wait_for_log(&event).await?;
    }
    ensure!(entry(&report, TOPIC, 0)["highest_committed_offset"] == 7);
    ensure!(write(&cluster, TOPIC, 20..22).await? == 10);
    ensure!(committed(&cluster, "billing", TOPIC).await? == Some(7));
    topics::create(&cluster, "late", 1, 3).await?;
    write(&cluster, "late", 0..3).await?;
    let status = cluster.command(&["cluster", "status"])?;
    ensure!(status.contains("absent:"), "{status}");

    // Together the old directories are a majority of the old cluster.
    for (id, old) in (2..).zip(&old) {
        fs::create_dir(&cluster.broker(id).data_dir)?;
        return_disk(&mut cluster, id, old)?;
        let logged = start_failing(&mut cluster, id).await?;
        ensure!(logged.contains("declared this one lost"), "{logged}");
        take_disk(&mut cluster, id)?;
    }
    cluster.broker_mut(1).kill()?;
    cluster.start_all().await?;
    wait_until_healed(&cluster).await?;
    cluster.broker_mut(1).kill()?;
    ensure!(write(&cluster, TOPIC, 22..23).await? == 12);
    expect_values(&cluster, TOPIC, &[2, 3], (0..10).chain(20..23)).await?;
    expect_values(&cluster, "late", &[2, 3], 0..3).await?;
    let voters = await_controller(&cluster, 2).await?;
    ensure!(voters == [1, 2, 3], "{voters:?}");
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_refused_command_changes_nothing() -> Result<()> {
    let mut cluster = start_with_records().await?;
    ensure!(refusal(&cluster, 1, "2,3")?.contains("Broker 2 is running"));
    ensure!(refusal(&cluster, 1, "7")?.contains("Broker 7 is not registered"));
    cluster.broker_mut(3).kill()?;
    write(&cluster, TOPIC, 10..11).await?;
    wait::until("broker 3 is suspected", RECOVERY_TIMEOUT, async || {
        Ok(refusal(&cluster, 1, "3")?
            .contains("No partition has lost")
            .then_some(()))
    })
    .await?;

    cluster.restart(3).await?;
    cluster.broker_mut(1).kill()?;
    write(&cluster, TOPIC, 11..12).await?;
    let data_dir = cluster.broker(1).data_dir.clone();
    let before = checksums(&data_dir)?;
    ensure!(refusal(&cluster, 1, "1,2")?.contains("which the list has as lost"));
    ensure!(refusal(&cluster, 1, "2,3")?.contains("broker 2 is running"));
    await_controller(&cluster, 2).await?;
    ensure!(refusal(&cluster, 1, "7")?.contains("the cluster has a controller"));
    cluster.broker_mut(2).kill()?;
    cluster.broker_mut(3).kill()?;
    ensure!(refusal(&cluster, 1, "7")?.contains("none of the listed brokers"));
    let unconfirmed = force_recover(&cluster, 1, "2,3", "--color=never");
    ensure!(unconfirmed.is_err_and(|error| error.to_string().contains("pass --yes")));
    let flags = format!("--dry-run --survivors 4@{}", cluster.broker(3).peer);
    let plan = force_recover(&cluster, 1, "2,3", &flags)?;
    ensure!(plan["survivors"] == json!([1, 4]), "{plan}");
    ensure!(checksums(&data_dir)? == before);

    // An order can be stored while the broker runs, and withdrawn until its next start.
    cluster.start_one(1)?;
    wait::until("broker 1 responds", RECOVERY_TIMEOUT, async || {
        http_status(cluster.broker(1).http, "/healthz")
            .await
            .map(Some)
    })
    .await?;
    force_recover(&cluster, 1, "2,3", "--yes")?;
    fs::remove_file(data_dir.join("force-recover.json"))?;
    cluster.start_all().await?;
    expect_values(&cluster, TOPIC, &[1, 2, 3], 0..12).await
}
