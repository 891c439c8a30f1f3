//! Seed brokers that have all lost their disks form no second cluster beside a survivor.

use std::fs::{self, File};
use std::io::Write;

use anyhow::{Result, ensure};
use tidelog_tests::{BrokerId, Cluster, dev, topics, wait};

use super::{await_reason, checksums, return_disk, start, start_failing, take_disk};
use crate::reassignment::metadata_voters;

const SEEDS: [BrokerId; 3] = [1, 2, 3];

/// Three seed brokers that are down and have lost their disks, and broker 4, which has joined them.
async fn with_wiped_seeds(setting: &str) -> Result<Cluster> {
    let mut cluster = start(3).await?;
    cluster.join(4).await?;
    for id in SEEDS {
        take_disk(&mut cluster, id)?;
        let config = &cluster.broker(id).config_path;
        writeln!(File::options().append(true).open(config)?, "{setting}")?;
    }
    Ok(cluster)
}

fn start_seeds(cluster: &mut Cluster) -> Result<()> {
    SEEDS.into_iter().try_for_each(|id| cluster.start_one(id))
}

/// Runs `tidelog cluster form` with the configuration of broker 2. Returns its success and output.
fn form(cluster: &Cluster, more: &[&str]) -> Result<(bool, String)> {
    let config = cluster.broker(2).config_path.to_string_lossy();
    let output = dev::run(&[&["cluster", "form", "--config", &config], more].concat())?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    Ok((output.status.success(), text))
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn seed_brokers_on_other_hosts_form_a_cluster_only_on_request() -> Result<()> {
    let mut cluster = start(3).await?.configure_twin()?;
    for broker in &cluster.brokers {
        // The resolver takes this name for 127.0.0.1, and the broker for another host.
        let config = fs::read_to_string(&broker.config_path)?.replace("@127.0.0.1", "@127.1");
        fs::write(&broker.config_path, config)?;
    }
    cluster.start_one(1)?;
    cluster.start_one(2)?;
    await_reason(&cluster, 1, "tidelog cluster form").await?;
    let (is_ok, text) = form(&cluster, &["--wait", "0"])?;
    ensure!(!is_ok && text.contains("broker 3"), "{text}");
    let other_seeds = format!("seed.brokers=1@{},2@127.1:1", cluster.broker(1).peer);
    let (is_ok, text) = form(&cluster, &["--set", &other_seeds, "--set", "broker.id=4"])?;
    ensure!(!is_ok && text.contains("other seed brokers"), "{text}");
    cluster.start_one(3)?;
    let (is_ok, text) = form(&cluster, &[])?;
    ensure!(is_ok && text.starts_with("formed cluster"), "{text}");
    cluster.start_all().await?;
    cluster.command(&["produce", "orders", "kept"])?;

    // All volumes are mounted late.
    let disks = SEEDS.map(|id| take_disk(&mut cluster, id));
    start_seeds(&mut cluster)?;
    for id in SEEDS {
        await_reason(&cluster, id, "mount this broker's volume").await?;
    }
    for id in SEEDS {
        cluster.broker_mut(id).kill()?;
    }
    for (id, disk) in SEEDS.into_iter().zip(disks) {
        return_disk(&mut cluster, id, &disk?)?;
    }
    cluster.start_all().await?;
    let (is_ok, again) = form(&cluster, &[])?;
    let id = text.trim().rsplit(' ').next().unwrap_or_default();
    ensure!(
        is_ok && again == format!("cluster {id} exists already\n"),
        "{again}"
    );
    ensure!(cluster.command(&["consume", "orders"])? == "kept\n");
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn seed_brokers_that_have_met_the_survivor_never_form_a_cluster() -> Result<()> {
    // Far above the default, so that a busy machine cannot delay the survivor for longer.
    let mut cluster = with_wiped_seeds("cluster.formation.delay.ms = 60000").await?;
    start_seeds(&mut cluster)?;
    for id in SEEDS {
        await_reason(&cluster, id, "lost-majority.md").await?;
    }
    // Only one seed broker remembers the cluster now.
    cluster.broker_mut(4).kill()?;
    take_disk(&mut cluster, 1)?;
    take_disk(&mut cluster, 2)?;
    cluster.broker_mut(3).kill()?;
    start_seeds(&mut cluster)?;
    await_reason(&cluster, 3, "has not admitted it yet").await?;
    await_reason(&cluster, 1, "broker 3 has met an existing cluster").await?;
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_setting_keeps_seed_brokers_from_forming_a_cluster() -> Result<()> {
    let mut cluster = with_wiped_seeds("cluster.formation.enable = false").await?;
    cluster.broker_mut(4).kill()?;
    start_seeds(&mut cluster)?;
    for id in SEEDS {
        await_reason(&cluster, id, "cluster.formation.enable is false").await?;
    }
    let (is_ok, text) = form(&cluster, &[])?;
    ensure!(!is_ok && text.contains("remove that setting"), "{text}");
    cluster.start_one(4)?;
    await_reason(&cluster, 1, "broker 4 reports").await?;
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_survivor_that_was_down_rejects_a_second_cluster_and_keeps_its_identity() -> Result<()> {
    let mut cluster = with_wiped_seeds("").await?;
    cluster.broker_mut(4).kill()?;
    start_seeds(&mut cluster)?;
    for id in SEEDS {
        let broker = cluster.broker_mut(id);
        broker.wait_ready(crate::RECOVERY_TIMEOUT).await?;
    }
    let identity = |cluster: &Cluster| {
        let mut files = checksums(&cluster.broker(4).data_dir)?;
        files.retain(|path, _| path.extension().is_some_and(|kind| kind == "json"));
        anyhow::Ok(files)
    };
    let before = identity(&cluster)?;
    let logged = start_failing(&mut cluster, 4).await?;
    ensure!(
        logged.contains("the only copy of the data: keep it"),
        "{logged}"
    );
    ensure!(identity(&cluster)? == before);
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_seed_broker_that_was_stopped_while_it_waited_still_forms_the_cluster() -> Result<()> {
    let mut cluster = start(3).await?;
    for id in SEEDS {
        take_disk(&mut cluster, id)?;
    }
    cluster.start_one(1)?;
    await_reason(&cluster, 1, "not formed yet").await?;
    cluster.broker_mut(1).stop().await?;
    cluster.start_all().await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_only_seed_broker_is_rebuilt_from_the_brokers_that_have_joined_it() -> Result<()> {
    let mut cluster = start(1).await?;
    for id in [2, 3] {
        cluster.join(id).await?;
    }
    wait::until("three voters", crate::RECOVERY_TIMEOUT, async || {
        Ok((metadata_voters(&cluster, 2).await?.len() == 3).then_some(()))
    })
    .await?;
    topics::create(&cluster, "orders", 1, 3).await?;
    cluster.broker_mut(1).kill()?;
    std::fs::remove_dir_all(cluster.broker(1).data_dir.join("journal"))?;
    cluster.restart(1).await?;
    topics::leader_of(&cluster, "orders", 0).await?;

    // Without the setting it forms a cluster of its own, which must not stop the others.
    take_disk(&mut cluster, 1)?;
    [2, 3]
        .into_iter()
        .try_for_each(|id| cluster.broker(id).pause())?;
    cluster.restart(1).await?;
    [2, 3]
        .into_iter()
        .try_for_each(|id| cluster.broker(id).resume())?;
    let logged = cluster.broker_mut(1).wait_for_failed_exit().await?;
    ensure!(logged.contains("belongs to cluster"), "{logged}");
    take_disk(&mut cluster, 1)?;
    let mut config = File::options()
        .append(true)
        .open(&cluster.broker(1).config_path)?;
    writeln!(config, "cluster.formation.enable = false")?;
    cluster.start_all().await?;
    ensure!(topics::leaders(&cluster, 1, "orders").await?.len() == 1);
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_would_form_a_cluster_by_itself_admits_no_other() -> Result<()> {
    let mut cluster = start(1).await?;
    cluster.broker_mut(1).kill()?;
    let (path, peer) = (
        cluster.broker(1).config_path.clone(),
        cluster.broker(1).peer,
    );
    let with_seeds = fs::read_to_string(&path)?;
    // The resolver takes this name for 127.0.0.1, and the broker for another host.
    let lone = with_seeds
        .replace(&format!("1@{peer}"), "")
        .replace(&peer.to_string(), &format!("127.1:{}", peer.port()));
    fs::write(&path, lone)?;
    cluster.restart(1).await?;
    cluster.start_joining(2)?;
    await_reason(&cluster, 2, "broker 1 has no seed.brokers").await?;
    cluster.broker_mut(1).kill()?;
    fs::write(&path, with_seeds)?;
    cluster.start_all().await
}
