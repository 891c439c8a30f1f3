//! Brokers that return with an empty data directory.

mod formation;
mod rebuild;
mod refusals;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use serde_json::Value;
use tidelog_jepsen::{History, check};
use tidelog_tests::broker::http_get;
use tidelog_tests::load::key_of;
use tidelog_tests::{BrokerId, Cluster, ClusterOptions, read, topics, wait};

use super::RECOVERY_TIMEOUT;

/// The number of acknowledgements that show that a load makes progress.
const STEP: u64 = 200;

pub async fn start(brokers: BrokerId) -> Result<Cluster> {
    let options = ClusterOptions {
        brokers,
        // The tests place replicas themselves.
        settings: vec![("balance.enable".to_owned(), "false".to_owned())],
        ..ClusterOptions::default()
    };
    Cluster::start_with(options).await
}

/// Kills a broker and takes its data directory away. Returns where that is now.
pub fn take_disk(cluster: &mut Cluster, id: BrokerId) -> Result<PathBuf> {
    let broker = cluster.broker_mut(id);
    if broker.is_started() {
        broker.kill()?;
    }
    let paths = (1..).map(|number| broker.data_dir.with_extension(format!("old-{number}")));
    let old = paths.into_iter().find(|path| !path.exists());
    let old = old.expect("some number is unused");
    fs::rename(&broker.data_dir, &old)?;
    Ok(old)
}

/// Kills a broker and gives it the data directory at `old`. Returns where its present one is now.
pub fn return_disk(cluster: &mut Cluster, id: BrokerId, old: &Path) -> Result<PathBuf> {
    let present = take_disk(cluster, id)?;
    fs::rename(old, &cluster.broker(id).data_dir)?;
    Ok(present)
}

/// Starts a broker that must exit with a failure, and returns what it has logged.
pub async fn start_failing(cluster: &mut Cluster, id: BrokerId) -> Result<String> {
    cluster.start_one(id)?;
    cluster.broker_mut(id).wait_for_failed_exit().await
}

/// Consents to the loss of a broker's sole replicas, once the broker waits for that.
pub async fn admit(cluster: &Cluster, id: BrokerId) -> Result<()> {
    await_reason(cluster, id, "tidelog directory admit").await?;
    let config = cluster.broker(id).config_path.to_string_lossy();
    let output = tidelog_tests::dev::run(&["directory", "admit", "--config", &config])?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

/// Waits until a broker is not ready for a reason that contains `expected`, and returns all reasons.
pub async fn await_reason(cluster: &Cluster, id: BrokerId, expected: &str) -> Result<String> {
    let what = format!("broker {id} reports \"{expected}\"");
    wait::until(&what, RECOVERY_TIMEOUT, async || {
        let (status, reasons) = http_get(cluster.broker(id).http, "/readyz").await?;
        ensure!(status != 200 && reasons.contains(expected), "{reasons}");
        Ok(Some(reasons))
    })
    .await
}

/// The output of `tidelog cluster status`, which is printed also if the cluster is unhealthy.
pub fn status(cluster: &Cluster) -> Result<Value> {
    let bootstrap = cluster.bootstrap();
    let args = [
        "cluster",
        "status",
        "--output",
        "json",
        "--bootstrap",
        &bootstrap,
    ];
    Ok(serde_json::from_slice(
        &tidelog_tests::dev::run(&args)?.stdout,
    )?)
}

/// The status, once the metadata quorum has a leader. The command lists no recoveries before that.
pub async fn status_with_controller(cluster: &Cluster) -> Result<Value> {
    wait::until("a controller", RECOVERY_TIMEOUT, async || {
        let status = status(cluster)?;
        ensure!(!status["controller"].is_null(), "{status}");
        Ok(Some(status))
    })
    .await
}

/// The generation of a broker's data directory.
fn generation(cluster: &Cluster, id: BrokerId) -> Result<Value> {
    let roster = fs::read(cluster.broker(id).data_dir.join("peers.json"))?;
    Ok(serde_json::from_slice::<Value>(&roster)?["own"]["generation"].take())
}

/// The checksum of every file below `dir`, except the one that names the last process.
pub fn checksums(dir: &Path) -> Result<BTreeMap<PathBuf, u64>> {
    use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(checksums(&path)?);
        } else if !path.ends_with("broker.pid") {
            let checksum = BuildHasherDefault::<DefaultHasher>::new().hash_one(fs::read(&path)?);
            found.insert(path, checksum);
        }
    }
    Ok(found)
}

/// Reads a topic of three partitions with a client and from each replica, and checks the history.
pub async fn verify_replicas(cluster: &Cluster, topic: &str, mut history: History) -> Result<()> {
    let seen = read::read_by_client(&cluster.bootstrap(), topic, 3).await?;
    let metadata = topics::metadata(cluster, 1, topic).await?;
    for (partition, records) in (0..).zip(seen) {
        let key = key_of(topic, partition);
        let end = records.last().map_or(0, |(offset, _)| offset + 1);
        history.assign(1_000, &[&key]);
        history.poll_ok(1_000, &key, records);
        let partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
        let described = partitions.filter(|p| p.partition_index == partition);
        for replica in described.flat_map(|p| &p.replica_nodes) {
            let (address, reader) = (cluster.broker(replica.0).kafka, 1_000 + replica.0 as u32);
            let records = read::read_replica(address, topic, partition, end).await?;
            history.assign(reader, &[&key]);
            history.poll_ok(reader, &key, records);
        }
    }
    let report = check::all(&history);
    ensure!(report.is_valid(), "{report}");
    Ok(())
}
