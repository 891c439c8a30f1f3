//! A copy of a cluster's directories changes nothing outside itself.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use serde_json::json;
use tidelog_tests::broker::http_get;
use tidelog_tests::cluster::free_port;
use tidelog_tests::{BrokerId, Cluster, ClusterOptions, wait};

use crate::RECOVERY_TIMEOUT;
use crate::lost_disk::{await_reason, checksums, take_disk};
use crate::released::tiering;
use crate::rest::client::Rest;
use crate::rest::receiver::{Receiver, status};

fn run(cluster: &Cluster, line: &str) -> Result<String> {
    cluster.command(&Vec::from_iter(line.split(' ')))
}

async fn start(brokers: BrokerId, settings: Vec<(String, String)>) -> Result<Cluster> {
    Cluster::start_with(ClusterOptions {
        brokers,
        settings,
        ..ClusterOptions::default()
    })
    .await
}

/// Stops the cluster, copies its directories, and starts both it and the copy.
async fn clone(original: &mut Cluster) -> Result<Cluster> {
    let mut copy = original.configure_twin()?;
    for broker in &mut original.brokers {
        broker.kill()?;
    }
    for (from, to) in original.brokers.iter().zip(&copy.brokers) {
        let mut cp = Command::new("cp");
        ensure!(
            cp.arg("-a")
                .args([&from.data_dir, &to.data_dir])
                .status()?
                .success()
        );
    }
    original.start_all().await?;
    copy.start_all().await?;
    Ok(copy)
}

async fn expect_hold(cluster: &Cluster, is_held: bool) -> Result<()> {
    wait::until("the hold", RECOVERY_TIMEOUT, async || {
        for broker in &cluster.brokers {
            let (code, page) = http_get(broker.http, "/readyz").await?;
            ensure!(code == 200 && page.contains("is held") == is_held, "{page}");
        }
        Ok(Some(()))
    })
    .await
}

fn count_objects(store: &Path) -> Result<usize> {
    let files = checksums(store)?.into_keys();
    Ok(files
        .filter(|path| path.extension().is_some_and(|end| end == "seg"))
        .count())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_clone_leaves_the_store_to_its_running_original() -> Result<()> {
    let store = tempfile::tempdir()?;
    let mut settings = tiering::broker_settings(store.path()).to_vec();
    settings.push(("log.retention.check.interval.ms".into(), "100".into()));
    settings.push(("log.segment.delete.delay.ms".into(), "0".into()));
    let mut original = start(1, settings).await?;
    run(&original, "topic create events --partitions 1")?;
    tiering::enable(&original, "events")?;
    run(&original, "produce events tiered")?;
    tiering::wait_until_dropped(&original, ("events", 0), 1).await?;

    let mut copy = clone(&mut original).await?;
    expect_hold(&copy, true).await?;
    ensure!(run(&copy, "consume events")? == "tiered\n");
    run(&copy, "topic delete events")?;
    copy.broker_mut(1).kill()?;
    copy.restart(1).await?;
    let refusal = copy.failing_command(&["cluster", "release"])?;
    ensure!(refusal.contains("original cluster is running"), "{refusal}");
    copy.start_joining(2)?;
    await_reason(&copy, 2, "is held").await?;
    ensure!(count_objects(store.path())? == 1);
    ensure!(run(&original, "consume events")? == "tiered\n");
    expect_hold(&original, false).await?;

    run(&copy, "cluster release --force")?;
    expect_hold(&copy, false).await?;
    wait::until("the purge", RECOVERY_TIMEOUT, async || {
        Ok((count_objects(store.path())? == 0).then_some(()))
    })
    .await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_clone_calls_no_webhook_until_its_release() -> Result<()> {
    let receiver = Receiver::start(|_| status(200)).await?;
    let settings = [
        ("rest.enable", "true"),
        ("webhook.targets", "'127.0.0.1:*'"),
    ];
    let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let mut original = start(3, settings.into()).await?;
    run(&original, "topic create events --partitions 1")?;
    let rest = Rest::of(&original, 1);
    receiver.subscribe(&rest, "w", "events", json!({})).await?;

    let mut copy = clone(&mut original).await?;
    run(&copy, "produce events 1")?;
    // Neither does a rebuilt broker end the hold.
    take_disk(&mut copy, 3)?;
    copy.restart(3).await?;
    expect_hold(&copy, true).await?;
    run(&original, "produce events 2")?;
    let calls = receiver.answered(200, 1).await?;
    ensure!(calls.len() == 1 && calls[0]["body"] == 2, "{calls:?}");

    // One broker that moves meets the others, so their cluster is no copy.
    let moving = original.broker_mut(3);
    moving.kill()?;
    let (old, new) = (
        moving.peer.to_string(),
        format!("127.0.0.1:{}", free_port()?),
    );
    let config = fs::read_to_string(&moving.config_path)?.replace(&old, &new);
    fs::write(&moving.config_path, config)?;
    original.restart(3).await?;
    expect_hold(&original, false).await?;
    drop(original);

    copy.broker_mut(2).kill()?;
    run(&copy, "cluster status --wait 60")?;
    run(&copy, "cluster release")?;
    copy.restart(2).await?;
    expect_hold(&copy, false).await?;
    wait::until("the waiting event", RECOVERY_TIMEOUT, async || {
        let calls = receiver.answered(200, 0).await?;
        Ok(calls.iter().any(|call| call["body"] == 1).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clone_that_reaches_nothing_outside_is_not_held() -> Result<()> {
    let mut original = start(1, Vec::new()).await?;
    let copy = clone(&mut original).await?;
    ensure!(run(&copy, "cluster release")?.contains("is not held"));
    Ok(())
}
