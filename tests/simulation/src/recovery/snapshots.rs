//! A cluster of any shape is restored from snapshots of different moments, as in
//! docs/runbooks/restore-snapshots.md. The copy runs in place of its original or beside it. It is held, and
//! so leaves the object store alone until it is released.

use super::load::Load;
use super::{GROUP, entry};
use crate::script::{Protocol, Site, Testbed, TxnProducer, until};
use crate::shape::{BROKERS_MAX, Shape};
use crate::world::copy_dir;
use anyhow::{Result, ensure};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::NewTopic;
use tidelog_jepsen::run::tiering::BROKER_SETTINGS;
use tidelog_proto_recovery::release::ReleaseRequest;
use tidelog_proto_recovery::{Recovery, Stage};
use tidelog_remote::ObjectStore as _;
use tidelog_remote::memory::MemoryStore;
use tokio::time::sleep;

/// Has one replica, on the broker with the first snapshot.
const SINGLE: &str = "single";
/// Has an open transaction.
const PENDING: &str = "pending";
/// Only the last snapshot has it.
const LATE: &str = "late";
/// Only the restored cluster writes to it.
const TIERED: &str = "tiered";
/// A cluster that is not held closes and uploads a segment within this time.
const UPLOAD_TIME: Duration = Duration::from_secs(2);

pub async fn run(testbed: Arc<Testbed>) -> Result<()> {
    let mut random = testbed.random();
    let largest = if random.one_in(4) { BROKERS_MAX } else { 5 };
    let store = MemoryStore::default();
    let original = start(testbed, Shape::draw(&mut random, 1..=largest), &store).await?;
    let load = Load::create(&original).await?;
    original.start_all().await?;
    let mut copied = random.shuffled(original.brokers());
    let lost = match random.one_in(3) {
        true => copied.split_off(1 + random.below(copied.len())),
        false => Vec::new(),
    };
    let is_beside = random.one_in(2);
    println!("the snapshots are of {copied:?}; beside the original: {is_beside}");
    create_topics(&original, copied[0]).await?;
    load.during(&original, take_snapshots(&original, &copied, &load))
        .await?;

    let copy = match is_beside {
        true => original.twin().await,
        false => {
            original.lose_disks(&original.brokers()).await?;
            original.clone()
        }
    };
    original.begin_history(&original.brokers());
    let (objects, rejected) = (contents(&store).await?, rejections(&original)?);
    let report = restore(&copy, &copied, &lost).await?;
    let kept = load.check_report(&copy, &report).await?;
    copy.write(TIERED, 0..10).await?;
    copy.start_all().await?;
    copy.await_healed().await?;
    load.check_replicas(&copy, &kept).await?;
    check_repairs(&copy, &copied, &report).await?;

    copy.kill(&[copy.any_broker()?]).await;
    copy.start_all().await?;
    sleep(UPLOAD_TIME).await;
    ensure!(
        contents(&store).await? == objects,
        "a held cluster has changed the store: {:?}",
        store.keys()
    );
    if is_beside {
        ensure!(
            rejections(&original)? == rejected,
            "the copy has contacted its original"
        );
        ensure!(original.write(SINGLE, 15..16).await? == 15);
        original.await_healed().await?;
        original.kill(&original.brokers()).await;
    }
    release(&copy, &store).await
}

async fn start(testbed: Arc<Testbed>, shape: Shape, store: &MemoryStore) -> Result<Site> {
    let mut site = Site::new(testbed, shape);
    site.store = Some(store.clone());
    // Only validated: the brokers are started with the store in memory.
    site.set("remote.storage.url", "file:///unused");
    site.set("balance.enable", "false");
    // The release must respond within the timeout of a simulated call.
    site.set("remote.storage.takeover.wait.ms", "500");
    for (setting, value) in BROKER_SETTINGS {
        site.set(setting, value);
    }
    site.form().await?;
    site.set("cluster.formation.enable", "false");
    Ok(site)
}

async fn create_topics(site: &Site, first: i32) -> Result<()> {
    let configs = [("remote.storage.enable", "true"), ("segment.ms", "500")];
    let configs = configs.map(|(name, value)| (name.to_owned(), value.to_owned()));
    site.create(&NewTopic {
        name: TIERED.to_owned(),
        configs: configs.into(),
        ..NewTopic::default()
    })
    .await?;
    for topic in [SINGLE, PENDING] {
        site.create_on(topic, &[first]).await?;
        site.write(topic, 0..10).await?;
    }
    site.commit(GROUP, SINGLE, 10).await?;
    let protocol = [Protocol::V1, Protocol::V2][site.testbed.random().below(2)];
    TxnProducer::begin(site, "payer", protocol, &[PENDING]).await?;
    site.await_healed().await
}

fn snapshot(site: &Site, broker: i32) -> PathBuf {
    site.testbed.dir.join(format!("snapshot-{broker}"))
}

/// Copies the directories of running brokers in turn, with changes of the cluster in between.
async fn take_snapshots(site: &Site, brokers: &[i32], load: &Load) -> Result<()> {
    for broker in brokers {
        if brokers.last() == Some(broker) {
            site.create_on(LATE, &late_replicas(brokers)).await?;
            site.write(LATE, 0..5).await?;
        }
        sleep(site.testbed.random().millis(0, 200)).await;
        load.expect_to_survive_on(site, *broker).await;
        copy_dir(&site.data_dir(*broker), &snapshot(site, *broker));
        site.testbed
            .note(&format!("the directory of {broker} is copied"));
        if brokers.first() == Some(broker) {
            site.write(SINGLE, 10..15).await?;
            site.commit(GROUP, SINGLE, 15).await?;
        }
    }
    Ok(())
}

fn late_replicas(copied: &[i32]) -> Vec<i32> {
    copied.iter().rev().take(3).copied().collect()
}

/// Starts the `copied` brokers on their snapshots, and returns the final report.
async fn restore(site: &Site, copied: &[i32], lost: &[i32]) -> Result<Recovery> {
    let mut command = site.force_recover(lost).restored();
    // Brokers at new addresses otherwise find each other through a seed broker.
    if !copied
        .iter()
        .any(|b| site.shape.seeds.contains(&(*b as usize)))
    {
        command = command.with_survivor(copied[0]);
    }
    for broker in copied {
        std::fs::rename(snapshot(site, *broker), site.data_dir(*broker))?;
        let plan = command.order(*broker).await?;
        ensure!(plan.is_plan && plan.recovery.is_restored, "{plan:?}");
    }
    site.spawn_missing(copied).await;
    site.crash_some(1_500).await?;
    site.start(copied).await?;
    until("the recovery has finished", async || {
        let report = command
            .local_plan(site.any_broker()?)
            .await?
            .response
            .recovery;
        ensure!(report.stage() == Stage::Finished, "{report:?}");
        Ok(report)
    })
    .await
}

async fn check_repairs(site: &Site, copied: &[i32], report: &Recovery) -> Result<()> {
    ensure!(
        report.partitions.iter().all(|p| p.may_have_lost),
        "{report:?}"
    );
    site.expect_values(SINGLE, &copied[..1], 0..10).await?;
    site.expect_values(LATE, &late_replicas(copied), 0..5)
        .await?;
    // The group's offset is gone if all its replicas were on lost brokers.
    let has_offset = report.lost.len() < site.shape.replicas
        || entry(report, SINGLE, 0)?.highest_commit.is_some();
    ensure!(site.committed(GROUP, SINGLE).await? == has_offset.then_some(10));
    ensure!(
        matches!(&report.transactions[..], [only] if !only.is_committed),
        "{report:?}"
    );
    ensure!(site.stable_values(PENDING).await? == Vec::from_iter((0..10).map(|n| n.to_string())));
    Ok(())
}

async fn release(site: &Site, store: &MemoryStore) -> Result<()> {
    let plan = site
        .release(ReleaseRequest {
            is_dry_run: true,
            ..ReleaseRequest::default()
        })
        .await?;
    ensure!(plan.was_held && plan.tiered_topics == [TIERED], "{plan:?}");
    ensure!(site.findings().await? == ["held"]);
    for was_held in [true, false] {
        let response = site.release(ReleaseRequest::default()).await?;
        ensure!(response.was_held == was_held, "{response:?}");
    }
    until("the released cluster uploads", async || {
        let keys = store.keys();
        ensure!(keys.iter().any(|key| key.ends_with(".seg")), "{keys:?}");
        Ok(())
    })
    .await?;
    site.kill(&[site.any_broker()?]).await;
    site.start_all().await?;
    let findings = site.findings().await?;
    ensure!(findings.is_empty(), "{findings:?}");
    Ok(())
}

async fn contents(store: &MemoryStore) -> Result<BTreeMap<String, Bytes>> {
    let mut contents = BTreeMap::new();
    for key in store.keys() {
        let object = store.get(&key, None).await?;
        contents.insert(key, object);
    }
    Ok(contents)
}

/// How often the started brokers have logged that they rejected a peer.
fn rejections(site: &Site) -> Result<usize> {
    let count = |broker| Ok(site.log(broker)?.matches("rejected a peer").count());
    site.started().into_iter().map(count).sum()
}
