//! Brokers that start on a copy of a data directory.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use tidelog_tests::broker::{Broker, http_get};
use tidelog_tests::cluster::{binary, free_port};
use tidelog_tests::{BrokerId, Cluster, dev, read, topics, wait};

use super::RECOVERY_TIMEOUT;
use super::journal_dir::{configure, copy, volume};
use super::lost_disk::{return_disk, start, start_failing, status_with_controller, take_disk};
use super::lost_majority::{create_on, expect_values, force_recover, write};

const TOPIC: &str = "orders";

async fn start_with_records() -> Result<Cluster> {
    let cluster = start(3).await?;
    topics::create(&cluster, TOPIC, 1, 3).await?;
    write(&cluster, TOPIC, 0..10).await?;
    expect_values(&cluster, TOPIC, &[1, 2, 3], 0..10).await?;
    Ok(cluster)
}

/// Copies a directory of a broker that is not running, and returns the copy.
fn snapshot(dir: &Path) -> Result<PathBuf> {
    let snapshot = PathBuf::from(format!("{}.snapshot", dir.display()));
    copy(dir, &snapshot).map(|()| snapshot)
}

/// Runs a command that takes the configuration of `broker`, and returns its output.
fn run_local(broker: &Broker, command: &str) -> Result<String> {
    let config = broker.config_path.to_str().context("a path")?;
    let args = Vec::from_iter(command.split(' ').chain(["--config", config]));
    let output = dev::run(&args)?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{errors}");
    Ok(String::from_utf8(output.stdout)?)
}

/// Waits until `/readyz` has this status code and text.
pub async fn await_readiness(broker: &Broker, code: u16, expected: &str) -> Result<()> {
    let what = format!("broker {} reports \"{expected}\"", broker.id);
    wait::until(&what, RECOVERY_TIMEOUT, async || {
        let (status, text) = http_get(broker.http, "/readyz").await?;
        ensure!(status == code && text.contains(expected), "{text}");
        Ok(Some(()))
    })
    .await
}

async fn has_conflicts(broker: &Broker) -> Result<bool> {
    let (_, metrics) = http_get(broker.http, "/metrics").await?;
    let mut lines = metrics.lines();
    let value = lines.find_map(|line| line.strip_prefix("tidelog_history_conflicts "));
    Ok(value.context("the metric")? != "0")
}

/// The findings of `cluster status`, each as its check and its first broker.
async fn findings(cluster: &Cluster) -> Result<Vec<String>> {
    let status = status_with_controller(cluster).await?;
    let findings = status["recovery"].as_array().context("findings")?.iter();
    let name =
        |f: &serde_json::Value| Some(format!("{} {}", f["check"].as_str()?, f["brokers"][0]));
    Ok(findings.filter_map(name).collect())
}

/// Another machine that has a copy of the directory of broker `id`, and can reach the other brokers.
fn clone_of(cluster: &Cluster, id: BrokerId) -> Result<Broker> {
    let original = &cluster.broker(id).data_dir;
    let host = original.with_extension("clone");
    fs::create_dir(&host)?;
    let clone = Broker::new(id, &host, [free_port()?, free_port()?, free_port()?]);
    copy(original, &clone.data_dir)?;
    let brokers = cluster.brokers.iter().filter(|other| other.id != id);
    let seeds = Vec::from_iter(brokers.map(|other| format!("{}@{}", other.id, other.peer)));
    clone.write_config(&seeds.join(","), &[])?;
    Ok(clone)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_older_copy_of_both_volumes_is_set_aside_and_rebuilt_with_consent() -> Result<()> {
    let mut cluster = start_with_records().await?;
    create_on(&cluster, "sole", "3").await?;
    cluster.broker_mut(3).kill()?;
    let dirs = [cluster.broker(3).data_dir.clone(), volume(&cluster, 3)];
    configure(&cluster, 3, Some(&dirs[1]))?;
    run_local(cluster.broker(3), "journal move")?;
    let config = &cluster.broker(3).config_path;
    let consent = "\nbroker.replacement.consent = true\n";
    fs::write(config, fs::read_to_string(config)? + consent)?;
    cluster.restart(3).await?;

    // The copy is from the run that the broker crashes in, so only its journal's position is older.
    // Broker 2 learns of the later state only from broker 1.
    cluster.broker_mut(2).kill()?;
    cluster.broker(3).pause()?;
    let snapshots = [snapshot(&dirs[0])?, snapshot(&dirs[1])?];
    cluster.broker(3).resume()?;
    write(&cluster, "sole", 0..5).await?;
    write(&cluster, TOPIC, 10..20).await?;
    expect_values(&cluster, TOPIC, &[3], 0..20).await?;
    cluster.broker_mut(3).kill()?;
    ensure!(run_local(cluster.broker(3), "directory admit").is_err());
    for (snapshot, dir) in snapshots.iter().zip(&dirs) {
        copy(snapshot, dir)?;
    }
    cluster.restart(2).await?;
    cluster.start_one(3)?;
    await_readiness(cluster.broker(3), 503, "tidelog directory admit").await?;
    ensure!(!dirs[0].join("older-copy-1").exists());

    run_local(cluster.broker(3), "directory admit")?;
    await_readiness(cluster.broker(3), 200, "older-copy-1").await?;
    ensure!(dirs[0].join("older-copy-1/partitions/sole-0").exists());
    ensure!(dirs[1].join("older-copy-1/journal").exists());
    expect_values(&cluster, TOPIC, &[3], 0..20).await?;
    assert_eq!(findings(&cluster).await?, ["lost 3"]);

    // The consent has been used up.
    take_disk(&mut cluster, 3)?;
    fs::remove_dir_all(&dirs[1])?;
    cluster.start_one(3)?;
    await_readiness(cluster.broker(3), 503, "tidelog directory admit").await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_no_reachable_peer_knows_is_revealed_by_a_later_contact() -> Result<()> {
    let mut cluster = start_with_records().await?;
    cluster.broker_mut(2).kill()?;
    cluster.broker_mut(3).kill()?;
    let older = snapshot(&cluster.broker(3).data_dir)?;
    cluster.restart(3).await?;
    write(&cluster, TOPIC, 10..20).await?;
    cluster.broker_mut(1).kill()?;
    return_disk(&mut cluster, 3, &older)?;

    // Broker 1 knows, but a rebuild without broker 2 would not be safe.
    cluster.start_one(1)?;
    await_readiness(cluster.broker(1), 503, "no majority").await?;
    cluster.start_one(3)?;
    await_readiness(cluster.broker(3), 503, "could lose acknowledged data").await?;
    ensure!(!cluster.broker(3).data_dir.join("older-copy-1").exists());
    cluster.broker_mut(1).kill()?;
    cluster.broker_mut(3).kill()?;

    // The directory remembers that it is a copy, until the operator overrules that.
    cluster.start_one(3)?;
    await_readiness(cluster.broker(3), 503, "is an older copy").await?;
    cluster.broker_mut(3).kill()?;
    let refused = run_local(cluster.broker(3), "cluster force-recover --lost 1,2 --yes");
    ensure!(refused.is_err_and(|error| error.to_string().contains("with --restored")));
    run_local(cluster.broker(3), "directory reinstate")?;

    cluster.start_one(2)?;
    cluster.restart(3).await?;
    assert_eq!(write(&cluster, TOPIC, 50..60).await?, 10);
    cluster.start_one(1)?;
    await_readiness(cluster.broker(1), 503, "has halted").await?;
    let served = read::read_replica_once(cluster.broker(1).kafka, TOPIC, 0, 1);
    ensure!(served.await.is_err());
    assert_eq!(http_get(cluster.broker(1).http, "/ui/").await?.0, 503);
    for id in [2, 3] {
        await_readiness(cluster.broker(id), 200, "conflicting histories").await?;
    }
    ensure!(has_conflicts(cluster.broker(1)).await? && has_conflicts(cluster.broker(2)).await?);
    assert_eq!(findings(&cluster).await?, ["conflict 1"]);

    // The operator chooses the history of broker 1, which has kept its records.
    for id in 1..=3 {
        cluster.broker_mut(id).kill()?;
    }
    force_recover(&cluster, 1, "2,3", "--yes")?;
    cluster.restart(1).await?;
    expect_values(&cluster, TOPIC, &[1], 0..20).await?;

    // A broker that is marked as lost stays down until it is reinstated.
    start_failing(&mut cluster, 2).await?;
    cluster.broker_mut(1).kill()?;
    ensure!(start_failing(&mut cluster, 2).await?.contains("reinstate"));
    run_local(cluster.broker(2), "directory reinstate")?;
    cluster.start_one(3)?;
    cluster.restart(2).await?;
    expect_values(&cluster, TOPIC, &[2], (0..10).chain(50..60)).await?;
    cluster.broker_mut(3).kill()?;
    cluster.start_one(1)?;
    await_readiness(cluster.broker(2), 503, "was reinstated").await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn neither_a_second_process_nor_a_recovery_on_a_copy_harms_the_cluster() -> Result<()> {
    let mut cluster = start_with_records().await?;
    for id in 1..=3 {
        cluster.broker_mut(id).kill()?;
    }
    let (mut recovered, mut second) = (clone_of(&cluster, 1)?, clone_of(&cluster, 3)?);
    run_local(&recovered, "cluster force-recover --lost 2,3 --yes")?;
    recovered.start(binary()?)?;
    recovered.wait_ready(RECOVERY_TIMEOUT).await?;
    recovered.kill()?;
    cluster.start_all().await?;
    write(&cluster, TOPIC, 10..20).await?;

    second.start(binary()?)?;
    await_readiness(
        &second,
        503,
        "broker 3 is running on another data directory",
    )
    .await?;
    await_readiness(cluster.broker(2), 200, "two processes have broker.id = 3").await?;
    cluster.broker_mut(3).kill()?;
    second.kill()?;
    second.start(binary()?)?;
    await_readiness(&second, 503, "tidelog directory admit").await?;
    second.kill()?;
    cluster.restart(3).await?;

    // Only their timelines tell the others that the recovery is not that of broker 1.
    cluster.broker_mut(1).kill()?;
    recovered.start(binary()?)?;
    for id in [2, 3] {
        await_readiness(cluster.broker(id), 200, "was recovered on a copy").await?;
    }
    cluster.restart(1).await?;
    write(&cluster, TOPIC, 20..30).await?;
    expect_values(&cluster, TOPIC, &[1, 2, 3], 0..30).await
}
