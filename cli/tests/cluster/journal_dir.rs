//! Brokers with `journal.dir`: the refusals, the ordered rebuild, the move and a full volume.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use serde_json::Value;
use tidelog_jepsen::History;
use tidelog_tests::broker::http_get;
use tidelog_tests::load::Load;
use tidelog_tests::small_disk::SmallDisk;
use tidelog_tests::wire::Wire;
use tidelog_tests::{BrokerId, Cluster, ClusterOptions, bulk, dev, produce, topics, wait};

use super::lost_disk::{checksums, start_failing, verify_replicas};
use super::lost_majority::recover_alone;
use super::{RECOVERY_TIMEOUT, verify_topic_history};

const TOPIC: &str = "orders";
/// The number of acknowledgements that show that a load makes progress.
const STEP: u64 = 100;
const KAFKA_STORAGE_ERROR: i16 = 56;

/// Brokers with small journal files, which keep their journals in their data directories.
pub async fn start_plain(brokers: BrokerId, previous: Option<u32>) -> Result<Cluster> {
    Cluster::start_with(ClusterOptions {
        brokers,
        previous,
        settings: vec![("journal.file.bytes".to_owned(), "1048576".to_owned())],
        ..ClusterOptions::default()
    })
    .await
}

/// A new cluster whose brokers have had a `journal.dir` from their first start on.
async fn start(brokers: BrokerId) -> Result<Cluster> {
    let mut cluster = start_plain(brokers, None).await?;
    for id in 1..=brokers {
        cluster.broker_mut(id).kill()?;
        fs::remove_dir_all(&cluster.broker(id).data_dir)?;
        configure(&cluster, id, Some(&volume(&cluster, id)))?;
    }
    cluster.start_all().await?;
    Ok(cluster)
}

pub fn volume(cluster: &Cluster, id: BrokerId) -> PathBuf {
    cluster.broker(id).data_dir.with_extension("volume")
}

/// Sets or removes `journal.dir` in a broker's file.
pub fn configure(cluster: &Cluster, id: BrokerId, dir: Option<&Path>) -> Result<()> {
    let path = &cluster.broker(id).config_path;
    let text = fs::read_to_string(path)?;
    let others = text.lines().filter(|l| !l.starts_with("journal.dir ="));
    let own = dir.map(|dir| format!("journal.dir = {dir:?}"));
    let lines = Vec::from_iter(others.chain(own.as_deref()));
    Ok(fs::write(path, lines.join("\n"))?)
}

/// The output of a command, or its output and its error.
fn run(args: &[&str]) -> Result<String> {
    let output = dev::run(args)?;
    let printed = String::from_utf8(output.stdout)?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{printed}{error}");
    Ok(printed)
}

/// Runs `tidelog journal` with the configuration of a broker.
fn journal(cluster: &Cluster, id: BrokerId, args: &[&str]) -> Result<String> {
    let config = cluster.broker(id).config_path.to_str().context("a path")?;
    run(&[&["journal"], args, &["--config", config]].concat())
}

fn log(command: &str, dir: &Path) -> Result<String> {
    run(&["log", command, dir.to_str().context("a path")?])
}

fn expect_error(result: Result<String>, expected: &str) -> Result<()> {
    let message = result.err().context("the command succeeded")?.to_string();
    ensure!(message.contains(expected), "{message}");
    Ok(())
}

pub fn copy(from: &Path, to: &Path) -> Result<()> {
    let _ = fs::remove_dir_all(to);
    let copied = Command::new("cp").arg("-a").args([from, to]).status()?;
    ensure!(copied.success());
    Ok(())
}

/// Starts a broker that must refuse to, and must leave both directories as they are.
async fn refused(cluster: &mut Cluster, id: BrokerId, expected: &str) -> Result<String> {
    let dirs = [cluster.broker(id).data_dir.clone(), volume(cluster, id)];
    let state = || dirs.each_ref().map(|dir| checksums(dir).ok());
    let before = state();
    let logged = start_failing(cluster, id).await?;
    ensure!(logged.contains(expected), "{logged}");
    ensure!(state() == before, "a directory was changed: {logged}");
    Ok(logged)
}

/// The id in the command that a refusal recommends.
fn lost_id(logged: &str) -> Result<&str> {
    let (_, rest) = logged.split_once("rebuild --lost ").context("an order")?;
    rest.split('`').next().context("an id")
}

/// The last batch that a stamp records.
fn recorded_batch(stamp: &Path) -> Result<Option<u64>> {
    let text = fs::read_to_string(stamp)?;
    let slots = text.lines().filter_map(|line| line.split_once(' '));
    let slots = slots.filter_map(|(_, json)| serde_json::from_str::<Value>(json).ok());
    Ok(slots.filter_map(|slot| slot["batch"].as_u64()).max())
}

/// Waits until the stamp in `data_dir` records a batch that a copy of its journal volume lacks. Only
/// then does the broker refuse that copy. A stamp that is merely newer may record the same batch.
pub async fn wait_until_outdated(data_dir: &Path, copied_volume: &Path) -> Result<()> {
    let reached = tidelog_storage::journal::inspect::progress(&copied_volume.join("journal"))?;
    wait::until("later progress is recorded", RECOVERY_TIMEOUT, async || {
        let recorded = recorded_batch(&data_dir.join("journal"))?;
        Ok((recorded > Some(reached.batch)).then_some(()))
    })
    .await
}

async fn start_load(cluster: &Cluster) -> Result<Load> {
    topics::create(cluster, TOPIC, 3, 3).await?;
    let load = Load::start(&cluster.bootstrap(), TOPIC, 3).await?;
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    Ok(load)
}

async fn verify(cluster: &Cluster, load: Load) -> Result<()> {
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    verify_replicas(cluster, TOPIC, load.finish().await?.history).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_late_or_wrong_volume_is_refused_and_a_crash_is_not() -> Result<()> {
    let mut cluster = start(3).await?;
    let load = start_load(&cluster).await?;
    let (data, own) = (cluster.broker(1).data_dir.clone(), volume(&cluster, 1));
    let away = own.with_extension("away");
    cluster.broker_mut(1).kill()?;

    fs::rename(&own, &away)?;
    refused(&mut cluster, 1, "mount its volume").await?;
    expect_error(log("verify", &data), "mount its volume")?;
    fs::create_dir_all(own.join("lost+found"))?;
    refused(&mut cluster, 1, "mount its volume").await?;
    configure(&cluster, 1, Some(&volume(&cluster, 2)))?;
    refused(&mut cluster, 1, "in use by another process").await?;
    configure(&cluster, 1, Some(&data.join("wal")))?;
    refused(&mut cluster, 1, "inside data.dir").await?;
    configure(&cluster, 1, None)?;
    refused(&mut cluster, 1, "journal.dir is not set").await?;
    configure(&cluster, 1, Some(&own))?;
    for id in [2, 3] {
        cluster.broker_mut(id).kill()?;
    }
    copy(&volume(&cluster, 2), &own)?;
    refused(&mut cluster, 1, "that of broker 2").await?;
    copy(&away, &own)?;

    fs::rename(&data, data.with_extension("late"))?;
    refused(&mut cluster, 1, "mount the data volume").await?;
    fs::rename(data.with_extension("late"), &data)?;
    // Broker 1 writes its batches only to segments, which the tools must find from the journal.
    ensure!(!log("verify", &data)?.contains("journal: 0 files"));
    ensure!(log("journal", &data)? == log("journal", &own)?);
    cluster.start_all().await?;
    verify(&cluster, load).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_older_volume_is_rebuilt_only_on_an_order() -> Result<()> {
    let mut cluster = start(3).await?;
    let load = start_load(&cluster).await?;
    let (data, own) = (cluster.broker(3).data_dir.clone(), volume(&cluster, 3));
    let (old_data, old) = (data.with_extension("old"), own.with_extension("copy"));
    let current = data.with_extension("current");
    cluster.broker_mut(3).kill()?;
    copy(&data, &old_data)?;
    cluster.restart(3).await?;

    // A snapshot from earlier in the run that ends with a crash.
    cluster.broker(3).pause()?;
    copy(&own, &old)?;
    cluster.broker(3).resume()?;
    wait_until_outdated(&data, &old).await?;

    cluster.broker_mut(3).kill()?;

    fs::rename(&data, &current)?;
    fs::rename(&old_data, &data)?;
    refused(&mut cluster, 3, "mount the current data volume").await?;
    copy(&current, &data)?;
    copy(&old, &own)?;
    let logged = refused(&mut cluster, 3, "an older copy of this broker's journal").await?;
    let order = ["rebuild", "--lost", lost_id(&logged)?];
    journal(&cluster, 3, &order)?;
    cluster.restart(3).await?;
    ensure!(
        cluster
            .broker(3)
            .log()?
            .contains("all replicas are rebuilt")
    );

    // The order has no further effect.
    expect_error(journal(&cluster, 3, &order), "stop the broker")?;
    cluster.broker_mut(3).kill()?;
    expect_error(journal(&cluster, 3, &order), "nothing to order")?;

    // The data volume is lost.
    fs::remove_dir_all(&data)?;
    expect_error(journal(&cluster, 3, &order), "refuses another one")?;
    let logged = refused(&mut cluster, 3, "mount the data volume").await?;
    journal(&cluster, 3, &["rebuild", "--lost", lost_id(&logged)?])?;
    cluster.restart(3).await?;
    cluster.broker_mut(3).kill()?;
    // The volume of the earlier incarnation returns.
    copy(&own, &current)?;
    copy(&old, &own)?;
    refused(&mut cluster, 3, "the journal of another data directory").await?;
    copy(&current, &own)?;
    cluster.restart(3).await?;
    verify(&cluster, load).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_journal_is_rebuilt_on_its_volume_and_a_survivor_finds_its_journal() -> Result<()>
{
    let mut cluster = start(3).await?;
    let load = start_load(&cluster).await?;
    cluster.broker_mut(2).kill()?;
    let own = volume(&cluster, 2);
    let files = tidelog_storage::journal::inspect::files(&own.join("journal"))?;
    let first = fs::File::options().write(true).open(&files[0])?;
    first.write_all_at(&[0xff; 64], 4096)?;
    cluster.restart(2).await?;
    let names = Vec::from_iter(fs::read_dir(&own)?.flatten().map(|e| e.file_name()));
    let is_kept = |name: &std::ffi::OsString| name.to_string_lossy().contains("journal.damaged-");
    ensure!(names.iter().any(is_kept), "{names:?}");
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    let history = load.finish().await?.history;
    verify_replicas(&cluster, TOPIC, history).await?;

    for id in [2, 3] {
        cluster.broker_mut(id).kill()?;
    }
    recover_alone(&mut cluster, 1, "2,3").await.map(drop)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_single_broker_moves_its_journal_and_cannot_give_it_up() -> Result<()> {
    let mut cluster = start_plain(1, None).await?;
    let (data, own) = (cluster.broker(1).data_dir.clone(), volume(&cluster, 1));
    let (address, mut history) = (cluster.broker(1).kafka, History::default());
    topics::create(&cluster, TOPIC, 1, 1).await?;
    // A symbolic link in place of the journal works without the setting.
    cluster.broker_mut(1).kill()?;
    fs::rename(data.join("journal"), data.with_extension("linked"))?;
    std::os::unix::fs::symlink(data.with_extension("linked"), data.join("journal"))?;
    cluster.restart(1).await?;

    // A move to another file system has to copy.
    let disk = SmallDisk::mount(16)?;
    let other = (disk.as_ref()).map_or(own.with_extension("other"), SmallDisk::data_dir);
    for (round, target) in (0..).zip([Some(&*other), Some(&*own), None, Some(&*own)]) {
        bulk::write(address, TOPIC, 0, 200 << 10, round, &mut history).await?;
        configure(&cluster, 1, target)?;
        expect_error(journal(&cluster, 1, &["move"]), "stop the broker")?;
        cluster.broker_mut(1).kill()?;
        refused(&mut cluster, 1, "`tidelog journal move`").await?;
        ensure!(journal(&cluster, 1, &["move"])?.starts_with("moved"));
        ensure!(journal(&cluster, 1, &["move"])?.contains("already"));
        ensure!(data.join("journal").is_dir() == target.is_none());
        cluster.restart(1).await?;
    }
    verify_topic_history(&cluster, TOPIC, 1, history).await?;

    // A clean stop records its last batch.
    cluster.broker_mut(1).stop().await?;
    let reached = tidelog_storage::journal::inspect::progress(&own.join("journal"))?;
    ensure!(recorded_batch(&data.join("journal"))? == Some(reached.batch));
    fs::remove_dir_all(&own)?;
    let logged = refused(&mut cluster, 1, "mount its volume").await?;
    let order = ["rebuild", "--lost", lost_id(&logged)?];
    expect_error(journal(&cluster, 1, &order), "no other broker")
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_full_volume_rejects_producers_until_it_has_space() -> Result<()> {
    let Some(disk) = SmallDisk::mount(4)? else {
        eprintln!("SKIPPED: this test needs permission to mount a small disk");
        return Ok(());
    };
    let mut cluster = start_plain(1, None).await?;
    let (address, http) = (cluster.broker(1).kafka, cluster.broker(1).http);
    cluster.broker_mut(1).kill()?;
    configure(&cluster, 1, Some(&disk.data_dir()))?;
    expect_error(journal(&cluster, 1, &["move"]), "enlarge the volume")?;
    // A journal with two files would continue by reusing them, and a new one has only one.
    fs::remove_dir_all(&cluster.broker(1).data_dir)?;
    refused(&mut cluster, 1, "enlarge the volume").await?;
    disk.resize(16)?;
    cluster.restart(1).await?;
    disk.fill()?;
    topics::create(&cluster, TOPIC, 1, 1).await?;
    // The broker samples the free space in the background.
    wait::until("the lack of space is noted", RECOVERY_TIMEOUT, async || {
        let (status, notes) = http_get(http, "/readyz").await?;
        Ok((status == 200 && notes.contains("journal volume")).then_some(()))
    })
    .await?;
    let (_, metrics) = http_get(http, "/metrics").await?;
    ensure!(metrics.contains("tidelog_journal_volume_total_bytes 16777216"));

    // Each record takes a block of the journal. The one that finds none gets no response.
    let batch = produce::batch([Bytes::from_static(b"record")])?;
    let first = batch.clone();
    let filling = tokio::spawn(async move {
        let mut wire = Wire::connect(address).await?;
        while produce::produce(&mut wire, TOPIC, 0, first.clone())
            .await
            .is_ok()
        {}
        anyhow::Ok(())
    });
    wait::until("the volume is full", RECOVERY_TIMEOUT, async || {
        let (_, notes) = http_get(http, "/readyz").await?;
        Ok(notes.contains("the journal volume is full").then_some(()))
    })
    .await?;
    filling.abort();
    let mut wire = Wire::connect(address).await?;
    let result = produce::produce(&mut wire, TOPIC, 0, batch.clone()).await?;
    ensure!(result.error_code == KAFKA_STORAGE_ERROR, "{result:?}");

    disk.free()?;
    wait::until("a record is accepted", RECOVERY_TIMEOUT, async || {
        let result = produce::produce(&mut wire, TOPIC, 0, batch.clone()).await?;
        Ok((result.error_code == 0).then_some(()))
    })
    .await?;
    wait::until("the free space is noted", RECOVERY_TIMEOUT, async || {
        let (_, notes) = http_get(http, "/readyz").await?;
        Ok((!notes.contains("journal volume")).then_some(()))
    })
    .await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn dev_gives_each_broker_a_journal_dir_of_its_own() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (root, port) = (dir.path().display(), dev::free_base_port()?);
    let args = format!(
        "--brokers 2 --base-port {port} --data {root}/data --set journal.dir={root}/journals \
         --set journal.file.bytes=1048576"
    );
    let mut cluster = dev::Dev::start(&Vec::from_iter(args.split(' ')), &dir.path().join("out"))?;
    wait::until(
        "both brokers have a journal",
        RECOVERY_TIMEOUT,
        async || {
            for id in [1, 2] {
                let printed = log("journal", &dir.path().join(format!("data/{id}")))?;
                ensure!(printed.contains(&format!("journals/{id}/")), "{printed}");
            }
            Ok(Some(()))
        },
    )
    .await?;
    cluster.stop().await.map(drop)
}
