//! A cluster of three brokers before, after and long after a forced recovery without brokers 2 and 3.

use std::fs::File;
use std::time::SystemTime;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tidelog_tests::{Cluster, wait};

use super::{VERSION, raise_and_kill, run};
use crate::RECOVERY_TIMEOUT;
use crate::amqp::same;
use crate::lost_disk::{return_disk, start_failing, status};
use crate::lost_majority::force_recover;
use crate::released::Fixture;
use crate::released::commands::contains_documented;
use crate::released::peers::{self, expect_values, reserve_peer_ports};

const ORDERS: [&str; 4] = [
    "before the loss",
    "after the recovery",
    "after the rebuild",
    "new",
];

async fn open(fixture: &Fixture, directories: &[&str]) -> Result<Cluster> {
    Cluster::start_with(peers::options(fixture, directories)?).await
}

/// The current build carries out the order that the release has stored.
async fn check_order(fixture: &Fixture) -> Result<()> {
    // An order expires an hour after its file was written.
    let order = fixture.directory("ordered").join("force-recover.json");
    File::open(order)?.set_modified(SystemTime::now())?;
    let cluster = open(fixture, &["ordered"]).await?;
    run(&cluster, "produce orders new")?;
    expect_values(&cluster, "orders", &[ORDERS[0], "new"]).await
}

/// The survivor has the release's report, rejects a lost directory, and rebuilds its broker.
async fn check_survivor(fixture: &Fixture) -> Result<()> {
    let mut cluster = open(fixture, &["survivor"]).await?;
    let report = force_recover(&cluster, 1, "2,3", "--dry-run")?;
    let released = fixture.value("recovery.report")?;
    ensure!(contains_documented(&report, released), "{report}");
    run(&cluster, "produce reopened new")?;
    expect_values(&cluster, "reopened", &["new"]).await?;
    cluster.join(2).await?;
    expect_values(&cluster, "orders", &ORDERS[..2]).await
}

/// Broker 3 finishes the rebuild that the release has begun.
async fn check_rebuilt(fixture: &Fixture) -> Result<()> {
    let mut cluster = open(fixture, &["rebuilt-1", "rebuilt-2", "rebuilt-3"]).await?;
    raise_and_kill(&mut cluster, VERSION).await?;
    wait::until("the lost partition", RECOVERY_TIMEOUT, async || {
        let status = status(&cluster)?;
        same(&status["partitions_without_leader"], &json!(["lost-0"]))?;
        same(&status["recovery"][0]["topics"], &json!(["lost"])).map(Some)
    })
    .await?;
    let rebuilt = return_disk(&mut cluster, 2, &fixture.directory("replaced"))?;
    let logged = start_failing(&mut cluster, 2).await?;
    ensure!(logged.contains("has been replaced"), "{logged}");
    return_disk(&mut cluster, 2, &rebuilt)?;
    cluster.restart(2).await?;

    // The two rebuilt brokers are a majority.
    cluster.broker_mut(1).kill()?;
    cluster.brokers.remove(0);
    run(&cluster, "produce orders new")?;
    expect_values(&cluster, "orders", &ORDERS).await
}

/// The steps run one after the other, because they use the same ports.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_forced_recovery_and_the_rebuilds_of_version_8_continue() -> Result<()> {
    let fixture = Fixture::unpack(VERSION)?;
    let _ports = reserve_peer_ports(&fixture)?;
    check_order(&fixture).await.context("the order")?;
    check_survivor(&fixture).await.context("the survivor")?;
    check_rebuilt(&fixture).await.context("the rebuilt brokers")
}
