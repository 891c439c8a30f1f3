//! An order is carried out only while its assumptions hold, and with all survivors.

use std::fs::File;
use std::time::{Duration, SystemTime};

use anyhow::{Result, ensure};
use serde_json::json;
use tidelog_tests::broker::http_status;
use tidelog_tests::{Cluster, wait};

use super::{TOPIC, await_durable, await_log, create_on, entry, expect_values, force_recover};
use super::{recover_alone, start_with_records, write};
use crate::RECOVERY_TIMEOUT;
use crate::lost_disk::{start_failing, take_disk};

fn kill(cluster: &mut Cluster, brokers: &[i32]) -> Result<()> {
    brokers
        .iter()
        .try_for_each(|id| cluster.broker_mut(*id).kill())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/run slow"]
async fn an_order_is_cancelled_when_the_lost_brokers_return_or_after_an_hour() -> Result<()> {
    let mut cluster = start_with_records().await?;
    let order = cluster.broker(1).data_dir.join("force-recover.json");

    // They return while the survivor is running.
    kill(&mut cluster, &[2, 3])?;
    force_recover(&cluster, 1, "2,3", "--yes")?;
    cluster.start_all().await?;
    await_log(&cluster, 1, "because the cluster has a controller again").await?;
    ensure!(!order.exists());
    write(&cluster, TOPIC, 10..11).await?;

    // One returns before the survivor starts.
    kill(&mut cluster, &[1, 2, 3])?;
    force_recover(&cluster, 1, "2,3", "--yes")?;
    cluster.start_one(2)?;
    await_port(&cluster, 2).await?;
    cluster.restart(1).await?;
    await_log(&cluster, 1, "broker 2 is listed as lost, but it responds").await?;
    await_log(&cluster, 1, r#""reason":"the order was cancelled""#).await?;
    write(&cluster, TOPIC, 11..12).await?;

    // They have run without the survivor, and are down when it starts.
    kill(&mut cluster, &[1, 2])?;
    force_recover(&cluster, 1, "2,3", "--yes")?;
    let two_hours_ago = SystemTime::now() - Duration::from_secs(7_200);
    File::options()
        .write(true)
        .open(&order)?
        .set_modified(two_hours_ago)?;
    cluster.start_one(1)?;
    await_log(&cluster, 1, "it was ordered more than an hour ago").await?;
    cluster.start_all().await?;
    expect_values(&cluster, TOPIC, &[1, 2, 3], 0..12).await
}

/// Waits until the broker has started, which does not need a controller.
async fn await_port(cluster: &Cluster, id: i32) -> Result<()> {
    wait::until("the broker responds", RECOVERY_TIMEOUT, async || {
        http_status(cluster.broker(id).http, "/healthz")
            .await
            .map(Some)
    })
    .await
    .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/run slow"]
async fn a_survivor_waits_for_one_that_has_joined_after_it_stopped() -> Result<()> {
    let mut cluster = start_with_records().await?;
    kill(&mut cluster, &[1])?;
    cluster.join(4).await?;
    create_on(&cluster, "late", "2,3,4").await?;
    write(&cluster, "late", 0..5).await?;
    expect_values(&cluster, "late", &[4], 0..5).await?;
    await_durable(&cluster, 4).await?;
    kill(&mut cluster, &[4])?;
    take_disk(&mut cluster, 2)?;
    take_disk(&mut cluster, 3)?;

    let plan = force_recover(&cluster, 1, "2,3", "--dry-run")?;
    ensure!(plan["survivors"] == json!([1]), "{plan}");
    let flags = format!("--yes --survivors 4@{}", cluster.broker(4).peer);
    for (id, flags) in [(1, &*flags), (4, "--yes")] {
        let plan = force_recover(&cluster, id, "2,3", flags)?;
        ensure!(plan["survivors"] == json!([1, 4]), "{plan}");
    }
    cluster.start_one(1)?;
    await_log(&cluster, 1, "broker 4 does not respond").await?;
    cluster.restart(4).await?;
    cluster.broker_mut(1).wait_ready(RECOVERY_TIMEOUT).await?;
    let report = force_recover(&cluster, 1, "2,3", "--yes")?;
    ensure!(entry(&report, "late", 0)["end_offset"] == 5, "{report}");
    expect_values(&cluster, TOPIC, &[1], 0..10).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/run slow"]
async fn the_history_of_brokers_that_were_declared_lost_can_be_chosen_after_all() -> Result<()> {
    let mut cluster = start_with_records().await?;
    kill(&mut cluster, &[1])?;
    write(&cluster, TOPIC, 10..15).await?;
    kill(&mut cluster, &[2, 3])?;
    recover_alone(&mut cluster, 1, "2,3").await?;
    for id in [2, 3] {
        let logged = start_failing(&mut cluster, id).await?;
        ensure!(logged.contains("declared this one lost"), "{logged}");
    }
    take_disk(&mut cluster, 1)?;
    for id in [2, 3] {
        let plan = force_recover(&cluster, id, "1", "--yes")?;
        ensure!(plan["may_have_lost"] == true, "{plan}");
    }
    cluster.start_all().await?;
    expect_values(&cluster, TOPIC, &[1, 2, 3], 0..15).await
}
