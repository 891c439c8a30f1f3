//! Three brokers that were restored from snapshots, with a tiered topic and a webhook.

use anyhow::{Result, ensure};
use serde_json::json;
use tidelog_tests::{Cluster, wait};

use super::{VERSION, finished_report};
use crate::RECOVERY_TIMEOUT;
use crate::amqp::same;
use crate::lost_disk::checksums;
use crate::released::commands::contains_documented;
use crate::released::steps::{raise_and_kill, run};
use crate::released::{Fixture, peers, tiering};
use crate::rest::client::Rest;
use crate::rest::receiver::{Receiver, status};

/// The brokers may call only `receiver`, and therefore never the stored URL.
async fn open(fixture: &Fixture, directories: &[&str], receiver: &Receiver) -> Result<Cluster> {
    let mut options = peers::options(fixture, directories)?;
    let store = tiering::broker_settings(&fixture.directory("held-store"));
    options.settings.extend(store);
    let targets = format!("'{}'", receiver.address);
    options.settings.push(("webhook.targets".into(), targets));
    Cluster::start_with(options).await
}

async fn expect_held(cluster: &Cluster) -> Result<()> {
    for broker in &cluster.brokers {
        let rest = Rest::of(cluster, broker.id);
        rest.until("/webhooks/billing", "/state", json!("held"))
            .await?;
    }
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_version_9_restored_is_held_until_its_release() -> Result<()> {
    let fixture = Fixture::unpack(VERSION)?;
    let _ports = peers::reserve_peer_ports(&fixture)?;
    let receiver = Receiver::start(|_| status(200)).await?;
    let store = fixture.directory("held-store");
    let objects = checksums(&store)?;
    let mut cluster = open(&fixture, &["held-1", "held-2", "held-3"], &receiver).await?;
    let report = finished_report(&cluster).await?;
    ensure!(
        contains_documented(&report, fixture.value("hold.report")?),
        "{report}"
    );
    let (rest, target) = (Rest::of(&cluster, 1), json!({"url": receiver.url}));
    rest.post("/webhooks/billing", target).await?;
    expect_held(&cluster).await?;
    raise_and_kill(&mut cluster, VERSION).await?;
    expect_held(&cluster).await?;
    let orders = "before the snapshots\nwhile held\n";
    same(run(&cluster, "consume orders")?, orders)?;
    same(checksums(&store)?, objects)?;
    same(receiver.answered(200, 0).await?.len(), 0)?;

    run(&cluster, "cluster release")?;
    same(&receiver.answered(200, 1).await?[0]["body"], "waiting")?;
    // The original has uploaded another record with offset 1.
    tiering::wait_until_dropped(&cluster, ("orders", 0), 2).await?;
    same(run(&cluster, "consume orders")?, orders)?;
    wait::until("the original's object", RECOVERY_TIMEOUT, async || {
        let mut paths = checksums(&store)?.into_keys();
        Ok(paths
            .find(|path| path.to_string_lossy().contains("/lost-"))
            .map(drop))
    })
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_version_9_ordered_is_carried_out() -> Result<()> {
    let fixture = Fixture::unpack(VERSION)?;
    let _ports = peers::reserve_peer_ports(&fixture)?;
    let receiver = Receiver::start(|_| status(200)).await?;
    let directories = ["ordered-1", "ordered-2", "ordered-3"];
    let cluster = open(&fixture, &directories, &receiver).await?;
    finished_report(&cluster).await?;
    expect_held(&cluster).await?;
    same(run(&cluster, "consume orders")?, "before the snapshots\n")
}
