//! Automatic moves and rebuilds on small disks: they leave space for producers, and are undone.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::fs;
use tidelog_tests::small_disk::SmallDisk;
use tidelog_tests::{Cluster, ClusterOptions, dev, read, topics, wait};

use super::RECOVERY_TIMEOUT;
use super::balance_rules::{
    BULK, BULK_PARTITIONS, MIB, assign_racks, controller, create_on, expect_failure, four_brokers,
    report, run, wait_for_report, write_bulk,
};
use super::copies::await_readiness;
use super::journal_dir::copy;
use super::lost_disk::status_with_controller;
use super::placement::kill;

/// Four brokers on disks of these sizes in MiB. `None` without the permission to mount them.
async fn start(sizes: [u32; 4]) -> Result<Option<(Vec<SmallDisk>, Cluster)>> {
    let disks = sizes.into_iter().map(SmallDisk::mount);
    let Some(disks) = disks.collect::<Result<Option<Vec<_>>>>()? else {
        eprintln!("SKIPPED: this test needs permission to mount small disks");
        return Ok(None);
    };
    let options = ClusterOptions {
        data_dirs: (1..).zip(disks.iter().map(SmallDisk::data_dir)).collect(),
        ..four_brokers(&[
            ("journal.file.bytes", "1048576"),
            ("log.segment.bytes", "1048576"),
            // The records have old timestamps.
            ("log.retention.ms", "-1"),
            ("disk.reserve.bytes", "2097152"),
        ])
    };
    Ok(Some((disks, Cluster::start_with(options).await?)))
}

fn set(cluster: &Cluster, setting: &str) -> Result<String> {
    run(cluster, &format!("broker alter all --config {setting}"))
}

fn all_on(replicas: &[i32]) -> Vec<Vec<i32>> {
    vec![replicas.to_vec(); BULK_PARTITIONS as usize]
}

/// Each round writes 256 KiB to each partition, which is 3 MiB in total.
async fn write(cluster: &Cluster, rounds: std::ops::Range<u64>) -> Result<()> {
    for round in rounds {
        for partition in 0..BULK_PARTITIONS {
            write_bulk(cluster, partition, round).await?;
        }
    }
    Ok(())
}

async fn expect_rounds(cluster: &Cluster, rounds: u64) -> Result<()> {
    for log in read::read_by_client(&cluster.bootstrap(), BULK, BULK_PARTITIONS).await? {
        let mut values = Vec::from_iter(log.into_iter().map(|(_, value)| value));
        // A write is repeated after a change of the leader.
        values.dedup();
        ensure!(values == Vec::from_iter(0..rounds), "{values:?}");
    }
    Ok(())
}

async fn await_placement(
    cluster: &Cluster,
    topic: &str,
    is_met: impl Fn(&[Vec<i32>]) -> bool,
) -> Result<()> {
    wait::until("the placement", RECOVERY_TIMEOUT, async || {
        let response = topics::metadata(cluster, 1, topic).await?;
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let sets = partitions.map(|p| Vec::from_iter(p.replica_nodes.iter().map(|id| id.0)));
        let sets = Vec::from_iter(sets);
        ensure!(!sets.is_empty() && is_met(&sets), "{sets:?}");
        Ok(Some(()))
    })
    .await
}

/// Waits until `cluster status` has a finding of this check while no move runs.
async fn await_finding(cluster: &Cluster, check: &str) -> Result<Value> {
    wait::until(check, RECOVERY_TIMEOUT, async || {
        let status = status_with_controller(cluster).await?;
        let mut findings = status["recovery"].as_array().context("findings")?.iter();
        let found = findings.find(|finding| finding["check"] == check);
        let found = found.with_context(|| status.to_string())?.clone();
        Ok((report(cluster)?["moves"] == json!([])).then_some(found))
    })
    .await
}

/// The standard output and the standard error of a command that may fail.
fn output_of(cluster: &Cluster, line: &str) -> Result<String> {
    let line = format!("{line} --bootstrap {}", cluster.bootstrap());
    let output = dev::run(&Vec::from_iter(line.split(' ')))?;
    Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
}

/// Broker 2 is the only one in its rack, and the other rack's two brokers could take all its replicas
/// only by filling their disks.
#[slow("run by .ci/full balancing")]
#[tokio::test(flavor = "multi_thread")]
async fn the_drain_of_a_rack_leaves_space_for_producers_and_is_undone() -> Result<()> {
    let Some((disks, mut cluster)) = start([160, 160, 80, 80]).await? else {
        return Ok(());
    };
    assign_racks(&mut cluster).await?;
    let placed = Vec::from_iter((0..BULK_PARTITIONS).map(|index| vec![1, 2, 3 + index % 2]));
    create_on(&cluster, BULK, placed.clone()).await?;
    // The broker is not empty when it returns.
    create_on(&cluster, "sole", vec![vec![2]]).await?;
    write(&cluster, 0..24).await?;

    expect_failure(
        &cluster,
        "broker alter 1 --config balance.pause=true",
        "all brokers",
    )?;
    set(&cluster, "balance.pause=true")?;
    ensure!(output_of(&cluster, "cluster check")?.contains("moves-paused"));
    kill(&mut cluster, 2).await?;
    set(&cluster, "broker.dead.timeout.ms=3000")?;
    await_finding(&cluster, "moves-paused").await?;
    cluster
        .broker(controller(&cluster).await?)
        .wait_for_log("cannot balance the cluster")
        .await?;
    await_placement(&cluster, BULK, |sets| sets == placed).await?;

    set(&cluster, "balance.pause=false")?;
    await_placement(&cluster, BULK, |sets| {
        sets.iter().any(|set| !set.contains(&2))
    })
    .await?;
    ensure!(await_finding(&cluster, "space").await?["brokers"] == json!([3, 4]));
    write(&cluster, 24..26).await?;
    ensure!(disks[2].free_bytes()?.min(disks[3].free_bytes()?) > 4 * MIB);
    run(&cluster, "topic create later -p 2 -r 3")?;

    // The next controller knows the displaced replicas only from the metadata.
    set(&cluster, "broker.dead.timeout.ms=900000")?;
    for id in [1, 3, 4] {
        cluster.broker_mut(id).kill()?;
    }
    cluster.start_all().await?;
    await_placement(&cluster, BULK, |sets| sets == placed).await?;
    await_placement(&cluster, "later", |sets| {
        sets.iter().all(|set| set.contains(&2))
    })
    .await?;
    expect_rounds(&cluster, 26).await
}

#[slow("run by .ci/full balancing")]
#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_beside_an_older_copy_waits_names_it_and_moves_elsewhere() -> Result<()> {
    let Some((disks, mut cluster)) = start([160, 160, 100, 160]).await? else {
        return Ok(());
    };
    set(&cluster, "balance.pause=true")?;
    create_on(&cluster, BULK, all_on(&[1, 2, 3])).await?;
    write(&cluster, 0..18).await?;
    wait::until("the third replicas", RECOVERY_TIMEOUT, async || {
        Ok((disks[2].free_bytes()? < 46 * MIB).then_some(()))
    })
    .await?;
    let (dir, older) = (
        disks[2].data_dir(),
        cluster.broker(3).config_path.with_extension("older"),
    );
    cluster.broker_mut(3).kill()?;
    copy(&dir, &older)?;
    cluster.restart(3).await?;
    write(&cluster, 18..19).await?;
    cluster.broker_mut(3).kill()?;
    copy(&older, &dir)?;
    cluster.start_one(3)?;

    let finding = await_finding(&cluster, "space").await?;
    ensure!(
        finding["remedy"].to_string().contains("older-copy-1"),
        "{finding}"
    );
    ensure!(output_of(&cluster, "cluster check")?.contains("older-copy-1"));
    await_readiness(cluster.broker(3), 503, "wait for disk space").await?;
    ensure!(disks[2].free_bytes()? > 4 * MIB);

    set(&cluster, "balance.pause=false")?;
    await_readiness(cluster.broker(3), 200, "older-copy-1").await?;
    fs::remove_dir_all(dir.join("older-copy-1"))?;
    await_placement(&cluster, BULK, |sets| sets == all_on(&[1, 2, 3])).await?;
    expect_rounds(&cluster, 19).await
}

#[slow("run by .ci/full balancing")]
#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_that_a_majority_needs_uses_the_margin_but_not_the_reserve() -> Result<()> {
    let Some((disks, mut cluster)) = start([160; 4]).await? else {
        return Ok(());
    };
    set(&cluster, "balance.pause=true")?;
    // With two replicas, a majority needs both.
    create_on(&cluster, BULK, vec![vec![1, 3]; 2]).await?;
    for value in 0..240 {
        write_bulk(&cluster, 0, value).await?;
    }
    kill(&mut cluster, 3).await?;
    fs::remove_dir_all(disks[2].data_dir())?;
    disks[2].fill_except(40 * MIB)?;
    cluster.start_one(3)?;
    ensure!(await_finding(&cluster, "space").await?["brokers"] == json!([3]));
    write_bulk(&cluster, 1, 0).await?;

    // The 60 MiB then fit, but without the margin.
    kill(&mut cluster, 3).await?;
    disks[2].free()?;
    disks[2].fill_except(74 * MIB)?;
    cluster.restart(3).await?;
    write_bulk(&cluster, 0, 240).await?;
    Ok(())
}

#[slow("run by .ci/full balancing")]
#[tokio::test(flavor = "multi_thread")]
async fn relief_moves_only_what_helps_and_returns_what_no_operator_has_placed() -> Result<()> {
    let Some((disks, cluster)) = start([160; 4]).await? else {
        return Ok(());
    };
    let mut placed = all_on(&[1, 2, 3]);
    create_on(&cluster, BULK, placed.clone()).await?;
    write(&cluster, 0..1).await?;
    disks[2].fill_except(24 * MIB)?;
    cluster
        .broker(controller(&cluster).await?)
        .wait_for_log("no move relieves")
        .await?;
    await_placement(&cluster, BULK, |sets| sets == placed).await?;

    // Even without any replica, less than twice the reserve is free.
    disks[2].fill()?;
    await_placement(&cluster, BULK, |sets| sets == all_on(&[1, 2, 4])).await?;
    run(&cluster, "topic move bulk:0 --to 1,2,4")?;
    placed[0] = vec![1, 2, 4];
    disks[2].free()?;
    await_placement(&cluster, BULK, |sets| sets == placed).await?;
    wait_for_report(&cluster, "no pending return", |report| {
        report["obstacles"] == json!([])
    })
    .await?;
    expect_rounds(&cluster, 1).await
}

#[slow("run by .ci/full balancing")]
#[tokio::test(flavor = "multi_thread")]
async fn a_move_that_does_not_fit_is_cancelled_if_automatic_and_warns_if_manual() -> Result<()> {
    let Some((disks, cluster)) = start([160; 4]).await? else {
        return Ok(());
    };
    create_on(&cluster, BULK, vec![vec![1, 2, 3]]).await?;
    for value in 0..240 {
        write_bulk(&cluster, 0, value).await?;
    }
    set(&cluster, "replication.throttled.rate=1048576")?;
    run(&cluster, "broker decommission 3 --no-wait")?;
    wait_for_report(&cluster, "the drain", |report| {
        report["moves"][0]["reason"] == "drain"
    })
    .await?;
    disks[3].fill_except(24 * MIB)?;
    ensure!(await_finding(&cluster, "space").await?["brokers"] == json!([4]));
    let output = output_of(&cluster, "broker decommission 3 --wait 1")?;
    ensure!(output.contains("waits for disk space"), "{output}");

    // The 60 MiB then fit, but without the margin.
    set(&cluster, "balance.pause=true")?;
    let partial = disks[3].data_dir().join("partitions/bulk-0");
    wait::until(
        "the removal of the partial copy",
        RECOVERY_TIMEOUT,
        async || Ok((!partial.exists()).then_some(())),
    )
    .await?;
    disks[3].free()?;
    disks[3].fill_except(74 * MIB)?;
    let output = wait::until("the manual move", RECOVERY_TIMEOUT, async || {
        let output = output_of(&cluster, "topic move bulk --to 1,2,4")?;
        Ok((!output.contains("still removing")).then_some(output))
    })
    .await?;
    ensure!(
        output.contains("too little space for growth on broker 4"),
        "{output}"
    );
    set(&cluster, "replication.throttled.rate=1073741824")?;
    await_placement(&cluster, BULK, |sets| sets == [vec![1, 2, 4]]).await
}

#[slow("run by .ci/full balancing")]
#[tokio::test(flavor = "multi_thread")]
async fn the_restart_of_an_empty_cordoned_broker_changes_nothing() -> Result<()> {
    let mut cluster = Cluster::start_with(four_brokers(&[])).await?;
    run(&cluster, "broker alter 4 --config cordoned.log.dirs=*")?;
    create_on(&cluster, BULK, all_on(&[1, 2, 3])).await?;
    kill(&mut cluster, 4).await?;
    cluster.restart(4).await?;
    // A spread would be either planned or done.
    wait_for_report(&cluster, "an empty plan", |report| {
        report["planned"] == json!([])
            && report["brokers"][0]["preferred_leaders"] == BULK_PARTITIONS
    })
    .await
}
