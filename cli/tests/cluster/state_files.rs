//! The small state files of a data directory, when they are empty, corrupt or missing.

use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidelog_tests::{Cluster, ClusterOptions, dev};

use crate::amqp::same;
use crate::lost_disk::{checksums, start_failing};

const IDENTITY: &str = "broker.json";
const COPY: &str = "broker.json.copy";

/// A single broker that has a record, and is stopped.
async fn stopped_broker() -> Result<Cluster> {
    let mut cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        ..ClusterOptions::default()
    })
    .await?;
    cluster.command(&["topic", "create", "orders", "--partitions=1"])?;
    cluster.command(&["produce", "orders", "kept"])?;
    cluster.broker_mut(1).stop().await?;
    Ok(cluster)
}

/// The names of the files that `log verify` reports.
fn corrupt_files(cluster: &Cluster) -> Result<Vec<String>> {
    let data = cluster.broker(1).data_dir.to_string_lossy();
    let output = dev::run(&["log", "verify", &data, "--json"])?;
    let report: Value = serde_json::from_slice(&output.stdout)?;
    let findings = report["findings"].as_array().context("findings")?;
    same(output.status.success(), findings.is_empty())?;
    let names = findings
        .iter()
        .filter_map(|it| it["place"].as_str()?.rsplit('/').next());
    Ok(names.map(str::to_owned).collect())
}

/// The broker starts, serves its record, and leaves intact files.
async fn expect_start(cluster: &mut Cluster) -> Result<()> {
    cluster.restart(1).await?;
    same(cluster.command(&["consume", "orders"])?, "kept\n")?;
    cluster.broker_mut(1).stop().await?;
    same(corrupt_files(cluster)?, [""; 0])
}

#[tokio::test(flavor = "multi_thread")]
async fn each_file_of_the_identity_is_restored_from_the_other() -> Result<()> {
    let mut cluster = stopped_broker().await?;
    let data = cluster.broker(1).data_dir.clone();
    let intact = fs::read_to_string(data.join(IDENTITY))?;
    let flipped = intact.replace("\"broker_id\": 1", "\"broker_id\": 3");
    for (name, contents) in [
        (IDENTITY, Some("")),
        (COPY, Some("{")),
        (IDENTITY, Some(&flipped)),
        (IDENTITY, None),
    ] {
        match contents {
            Some(text) => fs::write(data.join(name), text)?,
            None => fs::remove_file(data.join(name))?,
        }
        same(corrupt_files(&cluster)?, [name])?;
        expect_start(&mut cluster).await?;
        same(&fs::read_to_string(data.join(name))?, &intact)?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_identity_is_written_again_from_the_log() -> Result<()> {
    let mut cluster = stopped_broker().await?;
    let data = cluster.broker(1).data_dir.clone();
    let intact = fs::read_to_string(data.join(IDENTITY))?;
    let log = fs::read_to_string(&cluster.broker(1).log_path)?;
    fs::write(data.join(IDENTITY), "")?;
    fs::write(data.join(COPY), "{")?;
    let before = checksums(&data)?;
    same(corrupt_files(&cluster)?, [IDENTITY, COPY])?;
    let error = start_failing(&mut cluster, 1).await?;
    let cause = "broker.json: the file is empty, and broker.json.copy is corrupt";
    ensure!(
        error.contains(cause) && error.contains("recovery.md"),
        "{error}"
    );
    same(checksums(&data)?, before)?;

    let after = |words: &str| log.split_once(words)?.1.split_whitespace().next();
    let written = json!({
        "format_version": 1,
        "broker_id": 1,
        "incarnation": after("the data directory has the incarnation"),
        "cluster_id": after("registered as broker 1 of cluster"),
    });
    fs::write(data.join(IDENTITY), written.to_string())?;
    expect_start(&mut cluster).await?;
    same(fs::read_to_string(data.join(COPY))?, intact)
}

#[tokio::test(flavor = "multi_thread")]
async fn other_empty_files_are_named_with_a_remedy() -> Result<()> {
    let mut cluster = stopped_broker().await?;
    let data = cluster.broker(1).data_dir.clone();
    for (name, remedy) in [
        ("peers.json", "delete the file"),
        ("recoveries.json", "copy it from"),
        ("force-recover.json", "delete it"),
        ("set-aside.json", "delete this file"),
    ] {
        fs::write(data.join(name), "")?;
        same(corrupt_files(&cluster)?, [name])?;
        let error = start_failing(&mut cluster, 1).await?;
        ensure!(error.contains(name) && error.contains(remedy), "{error}");
        fs::remove_file(data.join(name))?;
    }
    fs::write(data.join("timelines"), "no slot")?;
    same(corrupt_files(&cluster)?, ["timelines"])?;
    expect_start(&mut cluster).await
}
