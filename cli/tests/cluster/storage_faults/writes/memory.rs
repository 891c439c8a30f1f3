//! One bound for the entries that wait for the data disk, whatever they wait for, and at a start.

use super::*;
use crate::journal_dir::configure;
use crate::verify_topic_history;
use anyhow::ensure;
use tidelog_tests::faulty_disk::{FaultyDisk, Lasting, Operation, Options, State};

/// The bound, the entries that are applied but not purged, and those that are not committed yet.
const LOG_BYTES_MAX: u64 = (96 + 24 + 10) * MIB;
const WRITTEN_MIB: u64 = 160;
/// No batch goes to its segment only.
const IN_JOURNAL: (&str, &str) = ("journal.reference.bytes", "1073741824");

/// The journal has a volume of its own, which works.
async fn memory_is_bounded_during(fault: impl Fn(&FaultyDisk) -> Result<()>) -> Result<()> {
    let Some(disk) = FaultyDisk::mount(Options::default())? else {
        return Ok(());
    };
    let mut cluster = start(vec![(FAULTY, disk.data_dir())], &[IN_JOURNAL]).await?;
    demote(&cluster)?;
    cluster.broker_mut(FAULTY).stop().await?;
    let volume = cluster.broker(FAULTY).config_path.with_extension("volume");
    configure(&cluster, FAULTY, Some(&volume))?;
    let config = cluster.broker(FAULTY).config_path.to_string_lossy();
    ensure!(
        dev::run(&["journal", "move", "--config", &config])?
            .status
            .success()
    );
    cluster.restart(FAULTY).await?;
    wait_for_sync(&cluster, true).await?;
    let mut history = History::default();
    fault(&disk)?;
    write(&cluster, WRITTEN_MIB, &mut history).await?;
    let bytes = metric(&cluster, FAULTY, "raft_log_bytes").await?;
    ensure!(bytes <= LOG_BYTES_MAX, "{bytes} bytes are in memory");
    wait_for_sync(&cluster, false).await?;
    disk.heal()?;
    wait_for_sync(&cluster, true).await?;
    verify_topic_history(&cluster, TOPIC, 1, history).await?;
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn memory_is_bounded_while_the_data_disk_is_full() -> Result<()> {
    memory_is_bounded_during(|disk| disk.leave_free(0)).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn memory_is_bounded_while_the_data_disk_rejects_writes() -> Result<()> {
    let files = "data/partitions/*";
    memory_is_bounded_during(|disk| disk.fail_files(Operation::Write, files, Lasting::ForGood))
        .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn memory_is_bounded_while_the_data_disk_hangs() -> Result<()> {
    memory_is_bounded_during(|disk| disk.set_state(State::WritesHang)).await
}

/// The records are only in the journal of broker 1, which must send them to broker 3 before it can
/// commit and apply them.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_start_loads_only_the_bound_and_loses_no_entry() -> Result<()> {
    let settings = [IN_JOURNAL, ("journal.file.bytes", "268435456")];
    let mut cluster = Cluster::start_with(ClusterOptions {
        settings: settings
            .map(|(name, value)| (name.into(), value.into()))
            .into(),
        ..ClusterOptions::default()
    })
    .await?;
    topics::create(&cluster, TOPIC, 1, 3).await?;
    demote(&cluster)?;
    cluster.broker_mut(3).kill()?;
    let mut history = History::default();
    write(&cluster, 200, &mut history).await?;
    cluster.broker_mut(2).kill()?;
    cluster.broker_mut(1).kill()?;
    cluster.start_one(1)?;
    wait::until("the start", RECOVERY_TIMEOUT, async || {
        Ok(metric(&cluster, 1, "raft_groups")
            .await
            .ok()
            .filter(|groups| *groups > 0))
    })
    .await?;
    let pid = cluster.broker(1).pid().context("a process")?;
    if let Ok(status) = std::fs::read_to_string(format!("/proc/{pid}/status")) {
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let kib: u64 = line
            .context("the memory")?
            .replace("kB", "")
            .trim()
            .parse()?;
        // The bound, its copy in a checkpoint, and an idle broker.
        ensure!(kib < 400 << 10, "the start has taken {kib} KiB");
    }
    // The checkpoint of this stop references the batches that were not loaded.
    cluster.broker_mut(1).stop().await?;
    cluster.start_one(1)?;
    cluster.start_one(3)?;
    wait_for_sync(&cluster, true).await?;
    cluster.start_all().await?;
    verify_topic_history(&cluster, TOPIC, 1, history).await?;
    let journal = cluster.broker(1).data_dir.join("journal");
    wait::until(
        "the release of the old file",
        RECOVERY_TIMEOUT,
        async || {
            let mut files = std::fs::read_dir(&journal)?.flatten();
            let is_kept = files.any(|file| file.path().extension().is_some_and(|e| e == "kept"));
            Ok((!is_kept).then_some(()))
        },
    )
    .await
}
