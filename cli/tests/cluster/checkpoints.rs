//! Checkpoints of much state, on a journal volume of the documented size.

use std::fs;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use anyhow::{Result, ensure};
use tidelog_tests::batch::Batch;
use tidelog_tests::broker::http_get;
use tidelog_tests::cluster::binary;
use tidelog_tests::small_disk::SmallDisk;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, produce, topics, wait};

use super::RECOVERY_TIMEOUT;
use super::journal_dir::{configure, start_plain};

const TOPIC: &str = "jobs";
const PARTITIONS: i32 = 30;
/// Two copies of their states exceed the volume.
const PRODUCERS: i64 = 6_000;

/// One broker whose journal volume has eight times the size of a file.
async fn start(previous: Option<u32>) -> Result<Option<(SmallDisk, Cluster)>> {
    let Some(disk) = SmallDisk::mount(8)? else {
        eprintln!("SKIPPED: this test needs permission to mount a small disk");
        return Ok(None);
    };
    let mut cluster = start_plain(1, previous).await?;
    cluster.broker_mut(1).kill()?;
    fs::remove_dir_all(&cluster.broker(1).data_dir)?;
    configure(&cluster, 1, Some(&disk.data_dir()))?;
    cluster.restart(1).await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 1).await?;
    Ok(Some((disk, cluster)))
}

/// A producer sends its only record to each partition, where the offset must equal its id.
async fn send(wire: &mut Wire, id: i64) -> Result<()> {
    let batch = Batch::of(&[b"job"]).with_producer(id, 0, 0).encode();
    for (_, result) in
        produce::produce_to(wire, TOPIC, &Vec::from_iter(0..PARTITIONS), &batch).await?
    {
        ensure!(
            (result.error_code, result.base_offset) == (0, id),
            "producer {id}: {result:?}"
        );
    }
    Ok(())
}

async fn send_all(cluster: &Cluster, ids: Range<i64>) -> Result<()> {
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    for id in ids {
        wait::until("the record is stored once", RECOVERY_TIMEOUT, async || {
            send(&mut wire, id).await.map(Some)
        })
        .await?;
    }
    Ok(())
}

/// The names of the partitions' state files.
fn state_files(cluster: &Cluster) -> Result<Vec<String>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(cluster.broker(1).data_dir.join("checkpoints"))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.ends_with(".state") && !name.starts_with("0-") {
            files.push(name);
        }
    }
    Ok(files)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_states_of_many_producers_fit_a_small_volume_and_survive_a_crash() -> Result<()> {
    let Some((_disk, mut cluster)) = start(None).await? else {
        return Ok(());
    };
    send_all(&cluster, 0..PRODUCERS).await?;
    cluster.broker_mut(1).kill()?;
    cluster.restart(1).await?;
    send_all(&cluster, 0..10).await?;
    send_all(&cluster, PRODUCERS - 10..PRODUCERS + 1).await?;
    ensure!(state_files(&cluster)?.len() >= PARTITIONS as usize);

    cluster.command(&["topic", "delete", TOPIC])?;
    wait::until("the files are deleted", RECOVERY_TIMEOUT, async || {
        Ok(state_files(&cluster)?.is_empty().then_some(()))
    })
    .await
}

#[slow("needs an older release; run by .ci/full upgrades")]
#[tokio::test(flavor = "multi_thread")]
async fn a_journal_volume_that_a_release_has_filled_is_migrated() -> Result<()> {
    let Some((_disk, mut cluster)) = start(Some(9)).await? else {
        return Ok(());
    };
    send_all(&cluster, 0..1).await?;
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    let mut stored = 1;
    while send(&mut wire, stored).await.is_ok() {
        stored += 1;
        ensure!(stored < PRODUCERS, "the volume is not full");
    }
    cluster.broker_mut(1).kill()?;
    cluster.use_binary(binary()?);
    cluster.restart(1).await?;
    send_all(&cluster, stored - 1..PRODUCERS).await?;
    cluster.broker_mut(1).kill()?;
    cluster.restart(1).await?;
    send_all(&cluster, 0..10).await?;
    send_all(&cluster, PRODUCERS - 10..PRODUCERS + 1).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_start_that_lacks_space_is_not_ready_and_names_the_volume() -> Result<()> {
    let Some(disk) = SmallDisk::mount(32)? else {
        eprintln!("SKIPPED: this test needs permission to mount a small disk");
        return Ok(());
    };
    let mut cluster = start_plain(1, None).await?;
    cluster.broker_mut(1).kill()?;
    let (data_dir, http) = (cluster.broker(1).data_dir.clone(), cluster.broker(1).http);
    fs::remove_dir_all(&data_dir)?;
    configure(&cluster, 1, Some(&disk.data_dir()))?;
    cluster.restart(1).await?;
    topics::create(&cluster, TOPIC, 2_000, 1).await?;
    cluster.broker_mut(1).kill()?;
    // The journal is left with the space of its smallest file, and cannot move files away.
    let files = disk.data_dir().join("journal");
    for entry in fs::read_dir(&files)? {
        let path = entry?.path();
        let kept = data_dir.join(path.strip_prefix(&files)?);
        fs::copy(&path, &kept)?;
        fs::remove_file(&path)?;
        std::os::unix::fs::symlink(&kept, &path)?;
    }
    disk.fill_except(80 * 1024)?;
    cluster.start_one(1)?;
    wait::until("the volume is named", RECOVERY_TIMEOUT, async || {
        let (status, text) = http_get(http, "/readyz").await?;
        ensure!(
            status == 503 && text.contains("no space on the volume of journal.dir"),
            "{text}"
        );
        Ok(Some(()))
    })
    .await?;
    disk.free()?;
    cluster.broker_mut(1).wait_ready(RECOVERY_TIMEOUT).await?;
    send_all(&cluster, 0..1).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_stop_replaces_the_corrupt_state_files_of_idle_partitions() -> Result<()> {
    let Some((_disk, mut cluster)) = start(None).await? else {
        return Ok(());
    };
    send_all(&cluster, 0..50).await?;
    // These writes exceed the volume, so checkpoints follow the last change of the states.
    topics::create(&cluster, "other", 1, 1).await?;
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    let batch = Batch::of(&[&[b'x'; 8_000]]).encode();
    for _ in 0..2_000 {
        wait::until("the record is stored", RECOVERY_TIMEOUT, async || {
            for (_, result) in produce::produce_to(&mut wire, "other", &[0], &batch).await? {
                ensure!(result.error_code == 0, "{result:?}");
            }
            Ok(Some(()))
        })
        .await?;
    }
    let names = state_files(&cluster)?;
    ensure!(names.len() >= PARTITIONS as usize);
    for name in names {
        let path = cluster.broker(1).data_dir.join("checkpoints").join(name);
        let file = fs::File::options().write(true).open(path)?;
        file.write_all_at(&vec![0xff; usize::try_from(file.metadata()?.len())?], 0)?;
    }
    cluster.broker_mut(1).stop().await?;
    cluster.restart(1).await?;
    send_all(&cluster, 0..51).await
}
