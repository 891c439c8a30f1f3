//! The objects of a lost history never pass for records of the new one.

use anyhow::{Result, ensure};
use serde_json::Value;

use super::{EARLIEST, EARLIEST_PENDING_UPLOAD, Tiered, offsets_of, verify};
use crate::lost_disk::take_disk;
use crate::lost_majority::{await_commit_on, commit, entry, recover_alone, wait_until_healed};

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_objects_of_a_lost_tail_are_moved_aside() -> Result<()> {
    let mut tiered = Tiered::start(3).await?;
    tiered.create("t", 3).await?;
    tiered.write("t", 0..25).await?;
    tiered.wait_until_dropped("t", 20).await?;
    verify(tiered.cluster.broker(1), "t", 20..25).await?;
    tiered.cluster.broker_mut(1).stop().await?;
    tiered.write("t", 25..45).await?;
    tiered
        .wait_for_offset("t", EARLIEST_PENDING_UPLOAD, 40)
        .await?;
    take_disk(&mut tiered.cluster, 2)?;
    take_disk(&mut tiered.cluster, 3)?;
    // The lost leader has expired the first object.
    let expired = tiered.objects().await?.remove(0);
    tiered.store.remove(&expired).await?;
    // An object may contain several segments.
    let before = tiered.objects().await?;
    let is_lost = |object: &&String| offsets_of(object).is_ok_and(|offsets| offsets.end > 25);
    let lost_count = before.iter().filter(is_lost).count();
    ensure!(lost_count > 0, "{before:?}");

    let report = recover_alone(&mut tiered.cluster, 1, "2,3").await?;
    ensure!(entry(&report, "t", 0)["end_offset"] == 25, "{report}");
    let objects = tiered.objects().await?;
    let is_aside = |object: &&String| object.contains("/lost-1/");
    ensure!(
        objects.len() >= before.len() && objects.iter().filter(is_aside).count() == lost_count,
        "{objects:?}"
    );
    for object in objects.iter().filter(|object| !is_aside(object)) {
        ensure!(offsets_of(object)?.end <= 25, "{object:?}");
    }
    let owner: Value = serde_json::from_slice(&tiered.store.read("cluster.json").await?)?;
    ensure!(owner["recovery"].as_u64() > Some(0), "{owner}");
    let start = offsets_of(&expired)?.end;
    ensure!(tiered.list_offset("t", EARLIEST).await? == start);

    tiered.write("t", 25..45).await?;
    tiered.cluster.start_all().await?;
    wait_until_healed(&tiered.cluster).await?;
    tiered.wait_until_dropped("t", 40).await?;
    verify(tiered.cluster.broker(3), "t", start..45).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_partition_without_a_survivor_adopts_its_objects() -> Result<()> {
    let mut tiered = Tiered::start(3).await?;
    tiered.create("t", 2).await?;
    tiered
        .cluster
        .command(&["topic", "move", "t", "--to", "2,3", "--wait", "60"])?;
    tiered.write("t", 0..25).await?;
    tiered
        .wait_for_offset("t", EARLIEST_PENDING_UPLOAD, 20)
        .await?;
    commit(&tiered.cluster, "billing", "t", 30).await?;
    await_commit_on(&tiered.cluster, 1).await?;
    tiered.cluster.broker_mut(1).stop().await?;
    take_disk(&mut tiered.cluster, 2)?;
    take_disk(&mut tiered.cluster, 3)?;

    let report = recover_alone(&mut tiered.cluster, 1, "2,3").await?;
    let entry = entry(&report, "t", 0);
    ensure!(
        entry["start_offset"] == 0 && entry["end_offset"] == 30,
        "{entry}"
    );
    tiered.write("t", 30..45).await?;
    tiered
        .wait_for_offset("t", EARLIEST_PENDING_UPLOAD, 40)
        .await?;
    verify(tiered.cluster.broker(1), "t", 0..20).await?;
    verify(tiered.cluster.broker(1), "t", 30..45).await
}
