//! The conditions of a disk are independent, and a broker with any of them holds up no other.

use super::*;
use anyhow::ensure;
use tidelog_tests::batch::Batch;
use tidelog_tests::faulty_disk::{FaultyDisk, Options, State};
use tidelog_tests::load::Load;
use tidelog_tests::produce::produce;
use tidelog_tests::small_disk::SmallDisk;
use tidelog_tests::wire::Wire;

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_that_hangs_is_reported_as_both() -> Result<()> {
    let Some(disk) = FaultyDisk::mount(Options::default())? else {
        return Ok(());
    };
    let cluster = start(vec![(FAULTY, disk.data_dir())], &[]).await?;
    let load = Load::start(&cluster.bootstrap(), TOPIC, 1).await?;
    disk.leave_free(RESERVE_BYTES / 2)?;
    wait_for_findings(&cluster, &["disk-full"]).await?;
    disk.set_state(State::WritesHang)?;
    wait_for_findings(&cluster, &["disk-full", "disk-hangs", "quorum"]).await?;
    wait_for_metric(&cluster, FAULTY, "disk_syncs_hang", 1).await?;
    let (_, readiness) = http_get(cluster.broker(FAULTY).http, "/readyz").await?;
    ensure!(readiness.contains("nearly full") && readiness.contains("hang"));
    wait::until("shedding", RECOVERY_TIMEOUT, async || {
        let (_, readiness) = http_get(cluster.broker(FAULTY).http, "/readyz").await?;
        Ok(readiness.contains("shedding clients").then_some(()))
    })
    .await?;
    load.wait_for_acks(100, RECOVERY_TIMEOUT).await?;
    disk.heal()?;
    wait_for_sync(&cluster, true).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_cannot_evict_producers_blocks_no_new_ones() -> Result<()> {
    let Some(disk) = FaultyDisk::mount(Options::default())? else {
        return Ok(());
    };
    let limits = [
        ("max.broker.producer.states", "3"),
        ("producer.id.retry.period.ms", "10000"),
    ];
    let cluster = start(vec![(FAULTY, disk.data_dir())], &limits).await?;
    demote(&cluster)?;
    let leader = topics::leader_of(&cluster, TOPIC, 0).await?;
    let mut wire = Wire::connect(cluster.broker(leader).kafka).await?;
    let mut is_admitted = async |id| {
        let batch = Batch::of(&[b"x"]).with_producer(id, 0, 0).encode();
        anyhow::Ok(produce(&mut wire, TOPIC, 0, batch).await?.error_code == 0)
    };
    for id in 0..3 {
        wait::until("a write", RECOVERY_TIMEOUT, async || {
            Ok(is_admitted(id).await?.then_some(()))
        })
        .await?;
    }
    wait_for_metric(&cluster, FAULTY, "producer_states", 3).await?;
    disk.set_state(State::WritesHang)?;
    // The evictions wait behind these records.
    write(&cluster, 1, &mut History::default()).await?;
    wait::until("a new producer's write", RECOVERY_TIMEOUT, async || {
        Ok(is_admitted(3).await?.then_some(()))
    })
    .await?;
    ensure!(metric(&cluster, FAULTY, "producer_states").await? == 3);
    disk.heal()
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_full_follower_blocks_no_move_of_another_replica() -> Result<()> {
    let Some(disk) = SmallDisk::mount(64)? else {
        return Ok(());
    };
    let mut cluster = start(vec![(FAULTY, disk.data_dir())], &[]).await?;
    demote(&cluster)?;
    disk.fill()?;
    write(&cluster, 8, &mut History::default()).await?;
    wait_for_sync(&cluster, false).await?;
    cluster.join(4).await?;
    cluster.command(&["topic", "move", TOPIC, "--to", "1,4,3"])?;
    wait::until("the move", RECOVERY_TIMEOUT, async || {
        let metadata = topics::metadata(&cluster, 1, TOPIC).await?;
        let replicas = &metadata.topics[0].partitions[0].replica_nodes;
        Ok(replicas.iter().all(|id| id.0 != 2).then_some(()))
    })
    .await
}
