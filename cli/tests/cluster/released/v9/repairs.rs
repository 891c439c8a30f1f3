//! A released cluster with a lost journal, a cordoned and an unregistered broker, and an older copy.

use anyhow::{Result, ensure};
use serde_json::json;
use tidelog_tests::{Cluster, wait};

use super::VERSION;
use crate::RECOVERY_TIMEOUT;
use crate::amqp::same;
use crate::lost_disk::status;
use crate::released::steps::{raise_and_kill, run};
use crate::released::{Fixture, peers, tiering};

/// Broker 3 sets the directory `third` aside, and is rebuilt.
async fn check(third: &str) -> Result<()> {
    let fixture = Fixture::unpack(VERSION)?;
    let _ports = peers::reserve_peer_ports(&fixture)?;
    let mut options = peers::options(&fixture, &["released-1", "released-2", third])?;
    let store = tiering::broker_settings(&fixture.directory("released-store"));
    options.settings.extend(store);
    let mut cluster = Cluster::start_with(options).await?;
    let kept = fixture.directory(third).join("older-copy-1/broker.json");
    wait::until("the older copy", RECOVERY_TIMEOUT, async || {
        Ok(kept.exists().then_some(()))
    })
    .await?;
    cluster.broker_mut(3).wait_ready(RECOVERY_TIMEOUT).await?;
    raise_and_kill(&mut cluster, VERSION).await?;
    peers::expect_values(&cluster, "invoices", &["waiting", "after the copy"]).await?;
    wait::until("the lost partition", RECOVERY_TIMEOUT, async || {
        same(
            &status(&cluster)?["partitions_without_leader"],
            &json!(["lost-0"]),
        )
        .map(Some)
    })
    .await?;
    same(
        run(&cluster, "broker list --all --json")?.lines().count(),
        3,
    )?;
    let settings = run(&cluster, "broker describe 2")?;
    ensure!(settings.contains("cordoned.log.dirs"), "{settings}");

    // A held cluster would upload nothing.
    run(&cluster, "produce orders new")?;
    tiering::wait_until_dropped(&cluster, ("orders", 0), 4).await?;
    let orders = "before the snapshots\nwhile held\nafter the release\nnew\n";
    same(run(&cluster, "consume orders")?, orders)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_timelines_of_version_9_reveal_an_older_copy() -> Result<()> {
    check("older").await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_older_copy_is_set_aside_as_version_9_ordered() -> Result<()> {
    check("set-aside").await
}
