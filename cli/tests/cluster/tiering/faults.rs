//! A store that is down or has lost data causes errors, and never a skipped record.

use std::os::unix::fs::FileExt as _;

use tidelog_tests::small_disk::SmallDisk;

use super::*;

const TOPIC: &str = "events";

/// Waits until a fetch fails, and checks that it does so with a storage error.
async fn expect_storage_error(broker: &Broker, offset: i64) -> Result<()> {
    let data = wait::until("a response", RECOVERY_TIMEOUT, async || {
        let data = fetch(&mut Wire::connect(broker.kafka).await?, TOPIC, 0, offset).await?;
        let is_empty = data.records.as_ref().is_none_or(|bytes| bytes.is_empty());
        Ok((data.error_code != 0 || !is_empty).then_some(data.error_code))
    });
    let error = data.await?;
    ensure!(error == KAFKA_STORAGE_ERROR, "offset {offset}: {error}");
    Ok(())
}

fn flip_byte(path: &Path, position: u64) -> Result<()> {
    let file = fs::File::options().read(true).write(true).open(path)?;
    let mut byte = [0];
    file.read_exact_at(&mut byte, position)?;
    Ok(file.write_all_at(&[!byte[0]], position)?)
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_dropped_or_skipped_while_the_store_is_down() -> Result<()> {
    let tiered = Tiered::start(1).await?;
    let broker = tiered.cluster.broker(1);
    tiered.create(TOPIC, 1).await?;
    tiered.write(TOPIC, 0..11).await?;
    tiered.wait_until_dropped(TOPIC, 10).await?;
    tiered.store.set_down(true)?;
    tiered.write(TOPIC, 11..31).await?;
    wait_for_metric(broker, "remote_upload_errors_total", |count| count > 0).await?;
    wait_for_metric(broker, "remote_upload_lag_bytes", |bytes| bytes > 2_000_000).await?;
    wait_for_metric(broker, "remote_storage_unavailable", |is_set| is_set == 1).await?;
    let (status, health) = http_get(broker.http, "/readyz").await?;
    ensure!(
        status == 200 && health.contains("cannot use remote storage"),
        "{health}"
    );
    expect_storage_error(broker, 0).await?;
    ensure!(tiered.try_list_offset(TOPIC, 0).await?.0 == KAFKA_STORAGE_ERROR);
    ensure!(first_segment(broker, TOPIC)? == Some(10));
    verify(broker, TOPIC, 10..31).await?;
    ensure!(metric(broker, "remote_lost_object_errors_total").await? == 0);

    tiered.store.set_down(false)?;
    tiered.wait_until_dropped(TOPIC, 30).await?;
    verify(broker, TOPIC, 0..31).await?;
    wait_for_metric(broker, "remote_storage_unavailable", |is_set| is_set == 0).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn lost_and_corrupt_objects_are_errors() -> Result<()> {
    let tiered = Tiered::start(1).await?;
    let broker = tiered.cluster.broker(1);
    tiered.create(TOPIC, 1).await?;
    tiered.write(TOPIC, 0..1).await?;
    for end in [10, 20, 30] {
        tiered.write(TOPIC, end - 9..end + 1).await?;
        tiered.wait_until_dropped(TOPIC, end).await?;
    }
    let objects = tiered.objects().await?;
    let store = &tiered.store;
    let (first, second) = (
        store.read(&objects[0]).await?,
        store.read(&objects[1]).await?,
    );
    let mut corrupt = second.to_vec();
    corrupt[500_000] ^= 0xff;
    store.remove(&objects[0]).await?;
    store.write(&objects[1], corrupt).await?;
    expect_storage_error(broker, 0).await?;
    expect_storage_error(broker, 19).await?;
    verify(broker, TOPIC, 20..31).await?;
    ensure!(metric(broker, "remote_lost_object_errors_total").await? >= 2);
    store.write(&objects[0], first).await?;
    store.write(&objects[1], second).await?;
    verify(broker, TOPIC, 0..31).await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_lost_object_is_uploaded_again_before_its_segment_is_dropped() -> Result<()> {
    let tiered = Tiered::start(3).await?;
    tiered.create(TOPIC, 3).await?;
    tiered
        .set(TOPIC, &[("local.retention.bytes", "-1")])
        .await?;
    tiered.write(TOPIC, 0..21).await?;
    tiered.wait_for_offset(TOPIC, LATEST_TIERED, 19).await?;
    tiered.store.remove(&tiered.objects().await?[0]).await?;
    tiered.set(TOPIC, &[("local.retention.bytes", "0")]).await?;
    tiered.wait_until_dropped(TOPIC, 20).await?;
    for broker in &tiered.cluster.brokers {
        verify(broker, TOPIC, 0..21).await?;
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn leaders_that_are_killed_while_uploading_lose_nothing() -> Result<()> {
    let mut tiered = Tiered::start(3).await?;
    tiered.create(TOPIC, 3).await?;
    tiered.write(TOPIC, 0..1).await?;
    for end in [10, 20, 30] {
        // The last record closes a segment, which starts its upload.
        tiered.write(TOPIC, end - 9..end + 1).await?;
        let leader = tiered.leader(TOPIC).await?.id;
        tiered.cluster.broker_mut(leader).kill()?;
        tiered.cluster.restart(leader).await?;
    }
    // After a crash, replicas may roll at different offsets.
    tiered.write(TOPIC, 31..52).await?;
    tiered.wait_until_dropped(TOPIC, 31).await?;
    for broker in &tiered.cluster.brokers {
        verify(broker, TOPIC, 0..52).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_segment_is_repaired_from_the_store() -> Result<()> {
    let mut tiered = Tiered::start(1).await?;
    tiered.create(TOPIC, 1).await?;
    tiered
        .set(TOPIC, &[("local.retention.bytes", "-1")])
        .await?;
    tiered.write(TOPIC, 0..11).await?;
    tiered.wait_for_offset(TOPIC, LATEST_TIERED, 9).await?;
    // A clean stop leaves nothing in the journal that would restore the segment.
    tiered.cluster.broker_mut(1).stop().await?;
    let dir = segments::partition_dir(tiered.cluster.broker(1), TOPIC, 0);
    let segment = segments::files(&dir)?.remove(0);
    let intact = fs::read(&segment)?;
    tiered.cluster.restart(1).await?;
    verify(tiered.cluster.broker(1), TOPIC, 0..11).await?;
    flip_byte(&segment, 450_000)?;
    verify(tiered.cluster.broker(1), TOPIC, 0..11).await?;
    ensure!(fs::read(&segment)? == intact);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_nearly_full_disk_drops_uploaded_segments_and_serves_them() -> Result<()> {
    let Some(disk) = SmallDisk::mount(48)? else {
        eprintln!("SKIPPED: this test needs permission to mount a small disk");
        return Ok(());
    };
    let store = Store::new().await?;
    let settings = [
        ("journal.file.bytes", "262144"),
        ("disk.reserve.bytes", "4194304"),
    ];
    let options = ClusterOptions {
        data_dirs: vec![(1, disk.data_dir())],
        ..Tiered::options(&store, 1, &settings)
    };
    let cluster = Cluster::start_with(options).await?;
    let tiered = Tiered { cluster, store };
    tiered.create(TOPIC, 1).await?;
    tiered
        .set(TOPIC, &[("local.retention.bytes", "-1")])
        .await?;
    tiered.write(TOPIC, 0..21).await?;
    tiered.wait_for_offset(TOPIC, LATEST_TIERED, 19).await?;
    ensure!(tiered.list_offset(TOPIC, EARLIEST_LOCAL).await? == 0);
    disk.fill_except(3 << 20)?;
    tiered.wait_until_dropped(TOPIC, 20).await?;
    verify(tiered.cluster.broker(1), TOPIC, 0..21).await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_second_cluster_does_not_write_to_the_store() -> Result<()> {
    let first = Tiered::start(1).await?;
    first.create(TOPIC, 1).await?;
    first.write(TOPIC, 0..11).await?;
    first.wait_until_dropped(TOPIC, 10).await?;
    let objects = first.objects().await?;
    let second = first.replace_cluster(1).await?;
    let broker = second.cluster.broker(1);
    second.create(TOPIC, 1).await?;
    second.write(TOPIC, 0..11).await?;
    wait_for_metric(broker, "remote_maintenance_errors_total", |count| count > 0).await?;
    broker.wait_for_log("the store belongs to cluster").await?;
    ensure!(second.objects().await? == objects);
    ensure!(first_segment(broker, TOPIC)? == Some(0));
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_recovered_topic_continues_after_its_leader_is_killed() -> Result<()> {
    let old = Tiered::start(1).await?;
    old.create(TOPIC, 1).await?;
    old.write(TOPIC, 0..11).await?;
    old.wait_until_dropped(TOPIC, 10).await?;
    let mut tiered = old.replace_cluster(3).await?;
    let recover = [
        "topic",
        "recover",
        TOPIC,
        "--take-over",
        "--replication-factor",
        "3",
    ];
    tiered.cluster.command(&recover)?;
    let leader = tiered.leader(TOPIC).await?.id;
    tiered.cluster.broker_mut(leader).kill()?;
    tiered.write(TOPIC, 10..22).await?;
    tiered.cluster.restart(leader).await?;
    tiered.wait_until_dropped(TOPIC, 20).await?;
    for broker in &tiered.cluster.brokers {
        verify(broker, TOPIC, 0..22).await?;
    }
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_empty_mount_point_is_not_claimed() -> Result<()> {
    let tiered = Tiered::start_on(Store::in_directory()?, 1, &[]).await?;
    let broker = tiered.cluster.broker(1);
    tiered.create(TOPIC, 1).await?;
    tiered.write(TOPIC, 0..11).await?;
    tiered.wait_until_dropped(TOPIC, 10).await?;
    tiered.store.set_down(true)?;
    fs::create_dir(tiered.store.root())?;
    tiered.write(TOPIC, 11..21).await?;
    wait_for_metric(broker, "remote_upload_errors_total", |count| count > 0).await?;
    broker.wait_for_log("the store has no cluster.json").await?;
    // Only an empty directory can be removed.
    fs::remove_dir(tiered.store.root())?;
    tiered.store.set_down(false)?;
    tiered.wait_until_dropped(TOPIC, 20).await?;
    verify(broker, TOPIC, 0..21).await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_stops_although_the_store_hangs() -> Result<()> {
    let mut tiered = Tiered::start_on(
        Store::in_directory()?,
        1,
        &[("remote.storage.request.timeout.ms", "100")],
    )
    .await?;
    // Opening a pipe without a writer blocks forever.
    let pipe = tiered.store.dir.path().join("pipe");
    let made = std::process::Command::new("mkfifo").arg(&pipe).status()?;
    ensure!(made.success(), "mkfifo: {made}");
    fs::rename(pipe, tiered.store.root().join("cluster.json"))?;
    let broker = tiered.cluster.broker_mut(1);
    wait_for_metric(broker, "remote_storage_unavailable", |is_set| is_set == 1).await?;
    broker.stop().await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn recovery_reports_a_corrupt_object_and_replaces_a_corrupt_owner() -> Result<()> {
    let old = Tiered::start(1).await?;
    old.create(TOPIC, 1).await?;
    old.write(TOPIC, 0..11).await?;
    old.wait_until_dropped(TOPIC, 10).await?;
    old.write(TOPIC, 11..21).await?;
    old.wait_until_dropped(TOPIC, 20).await?;
    let tiered = old.replace_cluster(1).await?;
    tiered
        .store
        .write(&tiered.objects().await?[0], "cut")
        .await?;
    tiered.store.write("cluster.json", "").await?;
    let report =
        tiered
            .cluster
            .command(&["topic", "recover", TOPIC, "--take-over", "--allow-partial"])?;
    ensure!(report.contains("offsets 0 to 9 are lost"), "{report}");
    expect_storage_error(tiered.cluster.broker(1), 0).await?;
    verify(tiered.cluster.broker(1), TOPIC, 10..20).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_replaces_a_lost_object_whose_segment_the_leader_has_dropped() -> Result<()> {
    let mut tiered = Tiered::start(3).await?;
    tiered.create(TOPIC, 3).await?;
    tiered
        .set(TOPIC, &[("local.retention.bytes", "-1")])
        .await?;
    tiered.write(TOPIC, 0..11).await?;
    tiered.wait_for_offset(TOPIC, LATEST_TIERED, 9).await?;
    let follower = if tiered.leader(TOPIC).await?.id == 3 {
        2
    } else {
        3
    };
    verify(tiered.cluster.broker(follower), TOPIC, 0..11).await?;
    tiered.cluster.broker_mut(follower).stop().await?;
    tiered.set(TOPIC, &[("local.retention.bytes", "0")]).await?;
    tiered.wait_until_dropped(TOPIC, 10).await?;
    tiered.store.remove(&tiered.objects().await?[0]).await?;
    tiered.cluster.restart(follower).await?;
    tiered.wait_until_dropped(TOPIC, 10).await?;
    verify(tiered.cluster.broker(1), TOPIC, 0..11).await
}
