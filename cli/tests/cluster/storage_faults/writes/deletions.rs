//! Freeing space never waits for space.

use super::*;
use crate::verify_topic_history;
use anyhow::ensure;
use tidelog_tests::load::Load;
use tidelog_tests::small_disk::SmallDisk;

async fn wait_for_free(disk: &SmallDisk, mebibytes: u64) -> Result<()> {
    wait::until("free space", RECOVERY_TIMEOUT, async || {
        Ok((disk.free_bytes()? >= mebibytes * MIB).then_some(()))
    })
    .await
}

fn delete_records(cluster: &Cluster) -> Result<()> {
    let command = ["topic", "delete-records", TOPIC, "--before", "-10"];
    cluster.command(&command).map(drop)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_full_follower_keeps_its_reserve_restarts_and_applies_deletions() -> Result<()> {
    let Some(disk) = SmallDisk::mount(96)? else {
        return Ok(());
    };
    let mut cluster = start(vec![(FAULTY, disk.data_dir())], &[]).await?;
    demote(&cluster)?;
    let mut history = History::default();
    // The follower is refused appends in the first round, and a copy in the second.
    for is_killed in [false, true] {
        write(&cluster, 100, &mut history).await?;
        wait_for_sync(&cluster, false).await?;
        ensure!(disk.free_bytes()? > 0, "the reserve is used up");
        if is_killed {
            cluster.broker_mut(FAULTY).kill()?;
            cluster.restart(FAULTY).await?;
            write(&cluster, 40, &mut history).await?;
        }
        delete_records(&cluster)?;
        wait_for_free(&disk, 60).await?;
        wait_for_sync(&cluster, true).await?;
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_needs_no_more_space_than_the_retention() -> Result<()> {
    let Some(disk) = SmallDisk::mount(108)? else {
        return Ok(());
    };
    let interval = [("log.retention.check.interval.ms", "200")];
    let mut cluster = start(vec![(FAULTY, disk.data_dir())], &interval).await?;
    demote(&cluster)?;
    cluster.command(&["topic", "alter", TOPIC, "--config", "retention.bytes=64MiB"])?;
    let mut history = History::default();
    write(&cluster, 64, &mut history).await?;
    cluster.broker_mut(FAULTY).stop().await?;
    wait_for_sync(&cluster, false).await?;
    write(&cluster, 56, &mut history).await?;
    let first = format!("partitions/{TOPIC}-0/{:020}.log", 0);
    let first = cluster.broker(1).data_dir.join(first);
    wait::until("retention", RECOVERY_TIMEOUT, async || {
        Ok((!first.exists()).then_some(()))
    })
    .await?;
    cluster.start_one(FAULTY)?;
    wait_for_sync(&cluster, true).await
}

/// The disks fill up one after another, to the last byte, while records are in flight.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_is_committed_when_most_or_all_disks_are_full() -> Result<()> {
    let disks: Result<Option<Vec<_>>> = (0..3).map(|_| SmallDisk::mount(96)).collect();
    let Some(disks) = disks? else {
        return Ok(());
    };
    let cluster = start(
        (1..).zip(disks.iter().map(SmallDisk::data_dir)).collect(),
        &[],
    )
    .await?;
    topics::create(&cluster, "kept", 1, 3).await?;
    let load = Load::start(&cluster.bootstrap(), "kept", 1).await?;
    for full in [&disks[1..], &disks[..]] {
        cluster.command(&["cluster", "status", "--replicated", "--wait", "60"])?;
        let mut history = History::default();
        wait::until("a stable leader", RECOVERY_TIMEOUT, async || {
            Ok(write(&cluster, 36, &mut history).await.ok())
        })
        .await?;
        for disk in full {
            load.wait_for_acks(50, std::time::Duration::from_secs(1))
                .await
                .ok();
            disk.fill()?;
        }
        wait_for_findings(&cluster, &["disk-full"]).await?;
        wait::until("the deletion", RECOVERY_TIMEOUT, async || {
            Ok(delete_records(&cluster).ok())
        })
        .await?;
        for disk in full {
            wait_for_free(disk, RESERVE_BYTES / MIB).await?;
        }
        load.wait_for_acks(200, RECOVERY_TIMEOUT).await?;
        full.iter().try_for_each(SmallDisk::free)?;
    }
    verify_topic_history(&cluster, "kept", 1, load.finish().await?.history).await?;
    Ok(())
}

/// Without a reserve, the broker fills the disk to the last byte, mostly with batches that are only in
/// their segment.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_starts_after_a_crash_on_a_disk_that_it_has_filled() -> Result<()> {
    crash_on_filled_disk(100, "1", "0").await?;
    // New journal files take the space of the records that the journal must write again.
    crash_on_filled_disk(185, "1073741824", "33554432").await
}

async fn crash_on_filled_disk(mebibytes: u32, reference_bytes: &str, reserve: &str) -> Result<()> {
    let Some(disk) = SmallDisk::mount(mebibytes)? else {
        return Ok(());
    };
    let settings = [
        ("journal.file.bytes", "33554432"),
        ("log.segment.bytes", "33554432"),
        ("journal.reference.bytes", reference_bytes),
        ("disk.reserve.bytes", reserve),
        ("request.timeout.ms", "2000"),
    ];
    let mut cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        data_dirs: vec![(1, disk.data_dir())],
        settings: settings
            .map(|(name, value)| (name.into(), value.into()))
            .into(),
        ..ClusterOptions::default()
    })
    .await?;
    topics::create(&cluster, TOPIC, 1, 1).await?;
    let mut history = History::default();
    ensure!(
        write(&cluster, mebibytes.into(), &mut history)
            .await
            .is_err()
    );
    for _ in 0..2 {
        cluster.broker_mut(1).kill()?;
        cluster.restart(1).await?;
    }
    wait::until("the deletion", RECOVERY_TIMEOUT, async || {
        Ok(delete_records(&cluster).ok())
    })
    .await?;
    // The broker notices the free space with its next check of the disk.
    wait::until("a write", RECOVERY_TIMEOUT, async || {
        write(&cluster, 1, &mut history).await.map(Some)
    })
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_on_a_tight_disk_keeps_the_only_intact_batch() -> Result<()> {
    let Some(disk) = SmallDisk::mount(110)? else {
        return Ok(());
    };
    let mut cluster = start(vec![(FAULTY, disk.data_dir())], &[]).await?;
    let mut history = History::default();
    // The old and the new replica would not fit side by side.
    write(&cluster, 50, &mut history).await?;
    wait_for_sync(&cluster, true).await?;
    let leader = cluster.broker(topics::leader_of(&cluster, TOPIC, 0).await?);
    let end = tidelog_tests::read::end_offset(leader.kafka, TOPIC, 0).await?;
    tidelog_tests::read::read_replica(cluster.broker(FAULTY).kafka, TOPIC, 0, end).await?;
    for id in 1..=3 {
        cluster.broker_mut(id).stop().await?;
    }
    for id in [1, 2] {
        let dir = tidelog_tests::segments::partition_dir(cluster.broker(id), TOPIC, 0);
        let first = std::fs::File::options()
            .write(true)
            .open(dir.join(format!("{:020}.log", 0)))?;
        std::os::unix::fs::FileExt::write_all_at(&first, b"same", 500)?;
    }
    std::fs::remove_dir_all(disk.data_dir().join("journal"))?;
    cluster.start_all().await?;
    for broker in &cluster.brokers {
        tidelog_tests::read::read_replica(broker.kafka, TOPIC, 0, end).await?;
    }
    Ok(())
}
