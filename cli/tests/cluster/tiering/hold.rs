//! A restored cluster changes nothing outside itself until it is released.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tidelog_tests::broker::http_get;
use tidelog_tests::{Cluster, ClusterOptions, read, topics, wait};

use super::store::Store;
use super::{EARLIEST_PENDING_UPLOAD, Tiered, command, has, json_of, offsets_of, verify};
use crate::RECOVERY_TIMEOUT;
use crate::lost_disk::{status_with_controller, take_disk};
use crate::lost_majority::{force_recover, wait_until_healed};
use crate::rest::client::Rest;
use crate::rest::receiver::{Receiver, status};

async fn await_end(cluster: &Cluster, topic: &str, end: i64) -> Result<()> {
    wait::until("the end of the log", RECOVERY_TIMEOUT, async || {
        let leader = cluster.broker(topics::leader_of(cluster, topic, 0).await?);
        let found = read::end_offset(leader.kafka, topic, 0).await?;
        ensure!(found == end, "{topic} ends at {found}");
        Ok(Some(()))
    })
    .await
}

/// A cluster with the tiered topics `t` and `gone`, the link `l` of the topic `mirrored`, and the
/// webhook `w` of the topic `events`. The second cluster is the link's source.
async fn start_original(receiver: &Receiver, audit: &str) -> Result<(Tiered, Cluster)> {
    let store = Store::new().await?;
    let settings = [
        ("rest.enable", "true"),
        ("webhook.targets", "'127.0.0.1:*'"),
        ("offsets.topic.num.partitions", "1"),
        ("audit.log.file", audit),
        super::SHORT_TAKEOVER_WAIT,
    ];
    let single = ClusterOptions {
        brokers: 1,
        ..ClusterOptions::default()
    };
    let [cluster, source] =
        Cluster::start_linked([Tiered::options(&store, 3, &settings), single]).await?;
    let tiered = Tiered { cluster, store };
    let cluster = &tiered.cluster;
    topics::create(&source, "mirrored", 1, 1).await?;
    command(cluster, "link create l --source c1 --topics mirrored")?;
    await_end(cluster, "mirrored", 0).await?;
    topics::create(cluster, "events", 1, 3).await?;
    receiver
        .subscribe(&Rest::of(cluster, 1), "w", "events", json!({}))
        .await?;
    for (topic, end) in [("gone", 10), ("t", 20)] {
        tiered.create(topic, 3).await?;
        tiered.write(topic, 0..end + 5).await?;
        tiered.wait_until_dropped(topic, end).await?;
    }
    verify(cluster.broker(1), "t", 20..25).await?;
    Ok((tiered, source))
}

async fn expect_hold(cluster: &Cluster, is_held: bool) -> Result<()> {
    let state = if is_held { "held" } else { "active" };
    wait::until(state, RECOVERY_TIMEOUT, async || {
        for broker in &cluster.brokers {
            let (code, page) = http_get(broker.http, "/readyz").await?;
            ensure!(code == 200 && page.contains("is held") == is_held, "{page}");
        }
        let (link, webhook) = (
            json_of(cluster, "link describe l")?,
            Rest::of(cluster, 3).get("/webhooks/w").await?,
        );
        ensure!(
            link["state"] == state && webhook["state"] == state,
            "{link} {webhook}"
        );
        ensure!(status_with_controller(cluster).await?["held"] == is_held);
        Ok(Some(()))
    })
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_restored_cluster_only_reads_until_it_is_released() -> Result<()> {
    let receiver = Receiver::start(|_| status(200)).await?;
    let dir = tempfile::tempdir()?;
    let audit = dir.path().join("audit.log");
    let (mut tiered, source) = start_original(&receiver, &format!("{audit:?}")).await?;
    has(
        &command(&tiered.cluster, "cluster release")?,
        &["is not held"],
    )?;
    // Broker 1 becomes the copy. The original continues, and has a recovery of its own.
    tiered.cluster.broker_mut(1).stop().await?;
    tiered.write("t", 25..45).await?;
    tiered
        .wait_for_offset("t", EARLIEST_PENDING_UPLOAD, 40)
        .await?;
    take_disk(&mut tiered.cluster, 2)?;
    take_disk(&mut tiered.cluster, 3)?;
    let mut owner: Value = serde_json::from_slice(&tiered.store.read("cluster.json").await?)?;
    owner["recovery"] = json!(5_000_000_000_u64);
    tiered
        .store
        .write("cluster.json", owner.to_string())
        .await?;
    tiered.store.write("takeover.json", "{}").await?;
    let original = tiered.store.contents().await?;
    let mut later = tiered.objects().await?;
    later.retain(|object| offsets_of(object).is_ok_and(|offsets| offsets.end > 25));
    command(&source, "produce mirrored 1")?;

    force_recover(&tiered.cluster, 1, "2,3", "--restored --yes")?;
    tiered.cluster.restart(1).await?;
    tiered.write("t", 25..45).await?;
    command(&tiered.cluster, "topic delete gone")?;
    command(&tiered.cluster, "produce events 1")?;
    tiered.cluster.broker_mut(1).kill()?;
    tiered.cluster.start_all().await?;
    let cluster = &tiered.cluster;
    wait_until_healed(cluster).await?;
    command(cluster, "topic move t --to 2,3,1 --wait 60")?;
    expect_hold(cluster, true).await?;
    has(
        &cluster.failing_command(&["cluster", "check"])?,
        &["finding"],
    )?;
    let tested = Rest::of(cluster, 2)
        .post("/webhooks/w/test", json!({}))
        .await?;
    has(&tested.to_string(), &["is held"])?;
    let plan = command(cluster, "cluster release --dry-run")?;
    has(
        &plan,
        &[
            "1 deleted topics",
            "tiered topics t links l",
            "webhook.w to",
        ],
    )?;
    verify(cluster.broker(3), "t", 0..45).await?;
    await_end(cluster, "mirrored", 0).await?;
    ensure!(receiver.answered(200, 0).await?.is_empty());
    ensure!(tiered.store.contents().await? == original);

    ensure!(json_of(cluster, "cluster release")?["was_held"] == true);
    ensure!(json_of(cluster, "cluster release")?["was_held"] == false);
    ensure!(receiver.answered(200, 1).await?[0]["body"] == 1);
    await_end(cluster, "mirrored", 1).await?;
    tiered.wait_until_dropped("t", 40).await?;
    let objects = wait::until(
        "the deleted topic is purged",
        RECOVERY_TIMEOUT,
        async || {
            let objects = tiered.objects().await?;
            Ok(objects
                .iter()
                .all(|key| key[..36] == later[0][..36])
                .then_some(objects))
        },
    )
    .await?;
    for object in &later {
        ensure!(!objects.contains(object), "{objects:?}");
        ensure!(
            objects.contains(&object.replace("/0/", "/0/lost-1/")),
            "{objects:?}"
        );
    }
    let fenced: Value = serde_json::from_slice(&tiered.store.read("cluster.json").await?)?;
    ensure!(
        fenced["recovery"].as_u64() > owner["recovery"].as_u64(),
        "{fenced}"
    );
    has(
        &fs::read_to_string(&audit)?,
        &["release the restored cluster"],
    )?;
    tiered.cluster.broker_mut(2).kill()?;
    tiered.cluster.restart(2).await?;
    expect_hold(&tiered.cluster, false).await?;
    verify(tiered.cluster.broker(2), "t", 0..45).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_original_reclaims_the_store_that_a_copy_has_changed() -> Result<()> {
    let tiered = Tiered::start(1).await?;
    let (cluster, store) = (&tiered.cluster, &tiered.store);
    tiered.create("t", 1).await?;
    tiered.write("t", 0..11).await?;
    tiered.wait_until_dropped("t", 10).await?;
    let reclaim = || json_of(cluster, "cluster release --reclaim-store");
    ensure!(reclaim()?["reclaimed"] == false);

    // These are the changes that the forced recovery of an earlier copy makes.
    let mut owner: Value = serde_json::from_slice(&store.read("cluster.json").await?)?;
    owner["recovery"] = json!(5_000_000_000_u64);
    store.write("cluster.json", owner.to_string()).await?;
    let object = tiered.objects().await?.remove(0);
    let content = store.read(&object).await?;
    store
        .write(&object.replace("/0/", "/0/lost-1/"), content)
        .await?;
    store.remove(&object).await?;

    ensure!(reclaim()?["reclaimed"] == true);
    tiered.write("t", 11..21).await?;
    tiered.wait_until_dropped("t", 20).await?;
    verify(cluster.broker(1), "t", 0..21).await
}
