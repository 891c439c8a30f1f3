//! A broker whose volume blocks every write keeps responding, and sends its clients to other brokers.

use super::report;
use crate::{RECOVERY_TIMEOUT, journal_dir, verify_topic_history};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tidelog_tests::broker::http_get;
use tidelog_tests::load::Load;
use tidelog_tests::produce::{PRODUCE_VERSION, batch, produce, request};
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions, dev, read, topics, wait};
use tokio::time::timeout;

const TOPIC: &str = "orders";
const PROBES: &str = "probes";
const PARTITIONS: i32 = 6;
const NOT_LEADER_OR_FOLLOWER: i16 = 6;
/// How long clients may be stalled.
const STALL_MAX: Duration = Duration::from_secs(15);
/// Sizes of batches that go to the journal, and that are written speculatively to their segment.
const SMALL_BYTES: usize = 100;
const LARGE_BYTES: usize = 500_000;

fn run(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("{command:?}"))?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?}: {error}");
    Ok(())
}

/// An ext4 file system on a loop device. Drop it after the brokers that use it.
struct LoopDisk(TempDir);

impl LoopDisk {
    /// Returns `None` if the current user may not mount.
    fn mount() -> Result<Option<LoopDisk>> {
        let disk = LoopDisk(TempDir::with_prefix("tidelog-frozen-")?);
        let image = disk.0.path().join("image");
        File::create(&image)?.set_len(4 << 30)?;
        fs::create_dir(disk.path())?;
        let mounted = run(Command::new("mkfs.ext4").arg("-q").arg(&image)).and_then(|()| {
            run(Command::new("mount")
                .arg("-oloop")
                .args([image, disk.path()]))
        });
        if let Err(error) = &mounted {
            eprintln!("SKIPPED: this test needs permission to mount a loop device: {error}");
        }
        Ok(mounted.ok().map(|()| disk))
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("mount")
    }

    fn freeze(&self) -> Result<Frozen<'_>> {
        run(Command::new("fsfreeze").arg("--freeze").arg(self.path()))?;
        Ok(Frozen(self))
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        let _ = run(Command::new("umount").arg("-l").arg(self.path()));
    }
}

/// Thaws the disk when it is dropped. Until then, a broker that uses the disk cannot be killed.
struct Frozen<'a>(&'a LoopDisk);

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        let _ = run(Command::new("fsfreeze")
            .arg("--unfreeze")
            .arg(self.0.path()));
    }
}

/// What broker 1 keeps on the disk that freezes.
#[derive(Clone, Copy, PartialEq)]
enum Contents {
    Everything,
    Data,
    Journal,
}

async fn start(disk: &Path, contents: Contents) -> Result<Cluster> {
    let data_dir = (contents != Contents::Journal).then(|| (1, disk.join("data")));
    let mut cluster = Cluster::start_with(ClusterOptions {
        data_dirs: data_dir.into_iter().collect(),
        ..ClusterOptions::default()
    })
    .await?;
    let journal = match contents {
        Contents::Everything => return Ok(cluster),
        Contents::Data => cluster.broker(1).config_path.with_extension("volume"),
        Contents::Journal => disk.join("volume"),
    };
    cluster.broker_mut(1).stop().await?;
    journal_dir::configure(&cluster, 1, Some(&journal))?;
    let config = cluster.broker(1).config_path.to_str().context("a path")?;
    let moved = dev::run(&["journal", "move", "--config", config])?;
    ensure!(moved.status.success(), "{moved:?}");
    cluster.restart(1).await?;
    Ok(cluster)
}

/// Waits until broker 1 has acknowledged a write to a partition of [`PROBES`], which it returns.
async fn led_partition(cluster: &Cluster) -> Result<i32> {
    wait::until("broker 1 to lead", RECOVERY_TIMEOUT, async || {
        let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
        for partition in 0..PARTITIONS {
            let produced = produce(&mut wire, PROBES, partition, batch(["x".into()])?).await?;
            if produced.error_code == 0 {
                return Ok(Some(partition));
            }
        }
        Ok(None)
    })
    .await
}

/// Writes to broker 1 until it redirects the producer, and checks what else it responds to.
async fn expect_responses(cluster: &Cluster, partition: i32, bytes: usize) -> Result<()> {
    let broker = cluster.broker(1);
    let mut wire = Wire::connect(broker.kafka).await?;
    let records = batch([vec![b'x'; bytes].into()])?;
    let request = request(PROBES, partition, records).with_timeout_ms(60_000);
    // While only its journal hangs, the leader commits with its two followers.
    let error = wait::until("an error", STALL_MAX, async || {
        let response = wire.call(&request, PRODUCE_VERSION).await?;
        let error = response.responses[0].partition_responses[0].error_code;
        Ok((error != 0).then_some(error))
    })
    .await?;
    ensure!(error == NOT_LEADER_OR_FOLLOWER, "error {error}");
    let end = read::fetch(&mut wire, PROBES, partition, 0)
        .await?
        .high_watermark;
    wait::until("a consumer to be redirected", STALL_MAX, async || {
        let fetched = read::fetch(&mut wire, PROBES, partition, end).await?;
        let has_grown = fetched.high_watermark > end;
        Ok((has_grown || fetched.error_code == NOT_LEADER_OR_FOLLOWER).then_some(()))
    })
    .await?;
    let (_, readiness) = http_get(broker.http, "/readyz").await?;
    ensure!(readiness.contains("of this broker hang"), "{readiness}");
    let (_, metrics) = http_get(broker.http, "/metrics").await?;
    ensure!(metrics.contains("\ntidelog_disk_syncs_hang 1"));
    Ok(())
}

async fn clients_are_served(contents: Contents, bytes: usize) -> Result<()> {
    let Some(disk) = LoopDisk::mount()? else {
        return Ok(());
    };
    let cluster = start(&disk.path(), contents).await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 3).await?;
    topics::create(&cluster, PROBES, PARTITIONS, 3).await?;
    let load = Load::start(&cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;
    let partition = led_partition(&cluster).await?;

    let frozen = disk.freeze()?;
    let responded = timeout(STALL_MAX, expect_responses(&cluster, partition, bytes)).await;
    responded.context("the frozen broker does not respond")??;
    let since = Instant::now();
    wait::until("writes to all partitions", STALL_MAX, async || {
        let has_resumed = |partition| load.first_ack_after(partition, since).is_some();
        Ok((0..PARTITIONS).all(has_resumed).then_some(()))
    })
    .await?;
    wait::until(
        "the status to name the disk",
        RECOVERY_TIMEOUT,
        async || {
            let (_, mut lines) = report(&cluster, "status")?;
            Ok(lines
                .pop()
                .filter(|status| status["disks"][0]["brokers"] == json!([1])))
        },
    )
    .await?;
    cluster.command(&["queue", "create", "jobs"])?;
    for broker in &cluster.brokers {
        let has_waited = broker.log()?.contains("a live broker has not applied");
        ensure!(!has_waited, "a declaration waits for the frozen broker");
    }

    drop(frozen);
    led_partition(&cluster).await?;
    cluster.command(&["cluster", "status", "--wait", "60"])?;
    let history = load.finish().await?.history;
    verify_topic_history(&cluster, TOPIC, PARTITIONS, history).await?;
    Ok(())
}

#[slow("needs root, and waits until a disk counts as hanging; run by .ci/full years")]
#[tokio::test(flavor = "multi_thread")]
async fn clients_are_served_while_the_only_volume_is_frozen() -> Result<()> {
    clients_are_served(Contents::Everything, LARGE_BYTES).await
}

#[slow("needs root, and waits until a disk counts as hanging; run by .ci/full years")]
#[tokio::test(flavor = "multi_thread")]
async fn clients_are_served_while_the_data_volume_is_frozen() -> Result<()> {
    clients_are_served(Contents::Data, SMALL_BYTES).await
}

#[slow("needs root, and waits until a disk counts as hanging; run by .ci/full years")]
#[tokio::test(flavor = "multi_thread")]
async fn clients_are_served_while_the_data_volume_of_large_batches_is_frozen() -> Result<()> {
    clients_are_served(Contents::Data, LARGE_BYTES).await
}

#[slow("needs root, and waits until a disk counts as hanging; run by .ci/full years")]
#[tokio::test(flavor = "multi_thread")]
async fn clients_are_served_while_the_journal_volume_is_frozen() -> Result<()> {
    clients_are_served(Contents::Journal, SMALL_BYTES).await
}
