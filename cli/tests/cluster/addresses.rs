//! Brokers find each other without their first seed broker, and after they have moved. Copies at
//! other addresses do not find their original.

use anyhow::{Result, ensure};
use std::fs;
use std::net::TcpListener;
use tidelog_tests::broker::http_get;
use tidelog_tests::cluster::free_port;
use tidelog_tests::{BrokerId, Cluster, read, topics, wait};

use super::RECOVERY_TIMEOUT;
use super::copies::await_readiness;
use super::journal_dir::copy;
use super::lost_disk::{start, start_failing};
use super::lost_majority::{create_on, expect_values, write};

const TOPIC: &str = "orders";

/// Gives a stopped broker another peer address.
fn move_broker(cluster: &mut Cluster, id: BrokerId) -> Result<()> {
    cluster.broker_mut(id).peer.set_port(free_port()?);
    Ok(())
}

pub fn set_seeds(cluster: &Cluster, id: BrokerId, seeds: &[BrokerId]) -> Result<()> {
    let seed = |id: &BrokerId| format!("{id}@{}", cluster.broker(*id).peer);
    let seeds = Vec::from_iter(seeds.iter().map(seed)).join(",");
    cluster.broker(id).write_config(&seeds, &[])
}

fn kill_all(cluster: &mut Cluster) -> Result<()> {
    cluster.brokers.iter_mut().try_for_each(|b| b.kill())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_forms_again_without_its_seed_broker_and_at_new_addresses() -> Result<()> {
    let mut cluster = start(1).await?;
    for id in 2..=4 {
        cluster.join(id).await?;
    }
    cluster.command(&["broker", "decommission", "1"])?;
    wait::until("broker 1 is unregistered", RECOVERY_TIMEOUT, async || {
        cluster.command(&["broker", "unregister", "1"]).map(Some)
    })
    .await?;
    cluster.brokers.remove(0);
    topics::create(&cluster, TOPIC, 1, 3).await?;
    kill_all(&mut cluster)?;
    cluster.start_all().await?;
    write(&cluster, TOPIC, 0..10).await?;

    // Brokers 3 and 4 can learn each other's addresses only from broker 2.
    kill_all(&mut cluster)?;
    for id in 2..=4 {
        move_broker(&mut cluster, id)?;
        set_seeds(&cluster, id, &[2])?;
    }
    cluster.start_all().await?;
    write(&cluster, TOPIC, 10..20).await?;

    // One seed broker moves, and only its own list says so.
    cluster.broker_mut(2).kill()?;
    move_broker(&mut cluster, 2)?;
    set_seeds(&cluster, 2, &[2, 3, 4])?;
    cluster.restart(2).await?;
    write(&cluster, TOPIC, 20..30).await?;
    expect_values(&cluster, TOPIC, &[2, 3, 4], 0..30).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_without_the_seeds_of_its_cluster_leaves_the_original_intact() -> Result<()> {
    let mut cluster = start(3).await?;
    create_on(&cluster, "sole", "3").await?;
    write(&cluster, "sole", 0..10).await?;
    cluster.broker_mut(3).stop().await?;
    let (mut twin, mut foreign) = (cluster.configure_twin()?, cluster.configure_twin()?);
    foreign.start_all().await?;

    copy(&cluster.broker(3).data_dir, &twin.broker(3).data_dir)?;
    set_seeds(&twin, 3, &[])?;
    for _ in 0..2 {
        twin.start_one(3)?;
        await_readiness(twin.broker(3), 503, "status: moved").await?;
        let served = read::read_replica_once(twin.broker(3).kafka, "sole", 0, 1);
        ensure!(served.await.is_err(), "the copy serves clients");
        let (_, metrics) = http_get(twin.broker(3).http, "/metrics").await?;
        ensure!(
            metrics.contains("\ntidelog_raft_groups_led 0\n"),
            "the copy leads a partition"
        );
        twin.broker_mut(3).kill()?;
    }

    copy(&cluster.broker(3).data_dir, &twin.broker(3).data_dir)?;
    let seeds = [1, 2].map(|id| format!("{id}@{}", foreign.broker(id).peer));
    twin.broker(3).write_config(&seeds.join(","), &[])?;
    let error = start_failing(&mut twin, 3).await?;
    ensure!(error.contains("belongs to cluster"), "{error}");

    cluster.restart(3).await?;
    ensure!(!cluster.broker(3).data_dir.join("older-copy-1").exists());
    expect_values(&cluster, "sole", &[3], 0..10).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_clone_at_other_addresses_never_calls_its_original() -> Result<()> {
    let mut cluster = start(3).await?;
    topics::create(&cluster, TOPIC, 1, 3).await?;
    write(&cluster, TOPIC, 0..10).await?;
    // The copy of broker 1 learns of broker 4 only after its move.
    cluster.broker_mut(1).kill()?;
    cluster.join(4).await?;
    (2..=4).try_for_each(|id| cluster.broker_mut(id).kill())?;
    let mut clone = cluster.configure_twin()?;
    clone.brokers.truncate(3);
    for id in 1..=3 {
        copy(&cluster.broker(id).data_dir, &clone.broker(id).data_dir)?;
    }
    // This copy knows the addresses only from its metadata, like a directory of an older release.
    fs::remove_file(clone.broker(2).data_dir.join("peers.json"))?;
    let original = TcpListener::bind(cluster.broker(4).peer)?;
    original.set_nonblocking(true)?;

    // At the second start, the brokers are at their last addresses, and their seeds are stored.
    clone.start_all().await?;
    kill_all(&mut clone)?;
    clone.start_all().await?;
    clone.join_through(5, 1).await?;
    clone.command(&["topic", "delete", TOPIC])?;
    ensure!(original.accept().is_err(), "the clone has called broker 4");
    drop(original);

    cluster.start_all().await?;
    write(&cluster, TOPIC, 10..20).await?;
    expect_values(&cluster, TOPIC, &[1, 2, 3], 0..20).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_older_copy_is_detected_after_more_isolated_starts_than_a_timeline_has_runs()
-> Result<()> {
    let mut cluster = start(3).await?;
    let older = cluster.broker(3).data_dir.with_extension("older");
    cluster.broker_mut(3).stop().await?;
    copy(&cluster.broker(3).data_dir, &older)?;
    cluster.restart(3).await?;
    for id in 1..=3 {
        cluster.broker_mut(id).stop().await?;
    }
    copy(&older, &cluster.broker(3).data_dir)?;
    for _ in 0..35 {
        cluster.start_one(3)?;
        await_readiness(cluster.broker(3), 503, "status: registering").await?;
        cluster.broker_mut(3).kill()?;
    }
    cluster.start_one(1)?;
    cluster.restart(2).await?;
    cluster.start_one(3)?;
    await_readiness(cluster.broker(3), 200, "older-copy-1").await
}
