//! The balancer's rules for disks, racks and leaders, and its moves around dead brokers.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use tidelog_client::{Admin, NewTopic};
use tidelog_proto_kafka::DescribeLogDirsRequest;
use tidelog_tests::broker::http_get;
use tidelog_tests::client_suite::ground::client;
use tidelog_tests::load::Load;
use tidelog_tests::produce::{PRODUCE_VERSION, batch, request};
use tidelog_tests::small_disk::SmallDisk;
use tidelog_tests::wire::Wire;
use tidelog_tests::{BrokerId, Cluster, ClusterOptions, read, topics, wait};

use super::RECOVERY_TIMEOUT;
use super::lost_disk::status_with_controller;
use super::placement::kill;
use super::reassignment::{
    PARTITIONS, TOPIC, check_history, list_reassignments, reassign_topic, replicas,
};

const KAFKA_STORAGE_ERROR: i16 = 56;
const INVALID_REPLICA_ASSIGNMENT: i16 = 39;
pub const MIB: u64 = 1 << 20;
pub const BULK: &str = "bulk";
pub const BULK_PARTITIONS: i32 = 12;

pub fn four_brokers(settings: &[(&str, &str)]) -> ClusterOptions {
    let settings = settings.iter().chain(&[("balance.interval.ms", "100")]);
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    ClusterOptions {
        brokers: 4,
        settings: settings.map(owned).collect(),
        ..ClusterOptions::default()
    }
}

pub fn run(cluster: &Cluster, line: &str) -> Result<String> {
    cluster.command(&Vec::from_iter(line.split(' ')))
}

pub fn expect_failure(cluster: &Cluster, line: &str, expected: &str) -> Result<()> {
    let error = cluster.failing_command(&Vec::from_iter(line.split(' ')))?;
    ensure!(error.contains(expected), "{line}: {error}");
    Ok(())
}

pub fn report(cluster: &Cluster) -> Result<Value> {
    let output = run(cluster, "cluster balance --dry-run --json")?;
    Ok(serde_json::from_str(&output)?)
}

pub async fn wait_for_report(
    cluster: &Cluster,
    what: &str,
    is_met: fn(&Value) -> bool,
) -> Result<()> {
    wait::until(what, RECOVERY_TIMEOUT, async || {
        let report = report(cluster)?;
        ensure!(is_met(&report), "{report}");
        Ok(Some(()))
    })
    .await
}

pub async fn controller(cluster: &Cluster) -> Result<BrokerId> {
    let status = status_with_controller(cluster).await?;
    Ok(status["controller"].as_i64().context("an id")?.try_into()?)
}

pub async fn create_on(cluster: &Cluster, name: &str, assignments: Vec<Vec<i32>>) -> Result<()> {
    let topic = NewTopic {
        name: name.to_owned(),
        assignments,
        ..NewTopic::default()
    };
    let admin = Admin::new(client(&cluster.bootstrap())).await?;
    admin.create_topic(&topic, false).await?;
    Ok(())
}

async fn wait_for_replicas(cluster: &Cluster, is_met: fn(&[i32]) -> bool) -> Result<()> {
    wait::until("the replicas", RECOVERY_TIMEOUT, async || {
        let all = replicas(cluster, 1).await?;
        ensure!(
            !all.is_empty() && all.values().all(|set| is_met(set)),
            "{all:?}"
        );
        Ok(list_reassignments(cluster, 1)
            .await?
            .is_empty()
            .then_some(()))
    })
    .await
}

async fn wait_for_leader(cluster: &Cluster, leader: BrokerId) -> Result<()> {
    wait::until("the pinned leaders", RECOVERY_TIMEOUT, async || {
        let leaders = topics::leaders(cluster, 1, TOPIC).await?;
        let led = leaders.values().filter(|id| **id == leader).count();
        ensure!(led == PARTITIONS as usize, "{leaders:?}");
        Ok(Some(()))
    })
    .await
}

/// Restarts the brokers in the racks a, b, c and c.
pub async fn assign_racks(cluster: &mut Cluster) -> Result<()> {
    for (broker, rack) in cluster.brokers.iter_mut().zip(["a", "b", "c", "c"]) {
        broker.kill()?;
        let config = std::fs::read_to_string(&broker.config_path)?;
        std::fs::write(
            &broker.config_path,
            format!("{config}broker.rack = \"{rack}\"\n"),
        )?;
    }
    cluster.start_all().await?;
    let has_racks = |report: &Value| (0..4).all(|at| report["brokers"][at]["rack"].is_string());
    wait_for_report(cluster, "the racks", has_racks).await
}

async fn check_cordon(cluster: &Cluster) -> Result<()> {
    expect_failure(
        cluster,
        "broker alter all --config cordoned.log.dirs=*",
        "single broker",
    )?;
    expect_failure(
        cluster,
        "broker alter 4 --config cordoned.log.dirs=/other",
        "must be *",
    )?;
    let dir = cluster.broker(4).data_dir.display();
    run(
        cluster,
        &format!("broker alter 4 --config cordoned.log.dirs={dir}"),
    )?;
    for broker in &cluster.brokers {
        // A broker responds once it has applied the command, and so the setting before it.
        wait::until("the cordon", RECOVERY_TIMEOUT, async || {
            let target = [(0, Some(vec![1, 2, 4]))];
            let codes = reassign_topic(cluster, broker.id, "single", &target).await?;
            Ok((codes == [INVALID_REPLICA_ASSIGNMENT]).then_some(()))
        })
        .await?;
    }
    expect_failure(cluster, "topic create wide -p 1 -r 4", "cordoned")?;
    expect_failure(
        cluster,
        "topic move single --replication-factor 4",
        "cordoned",
    )?;
    create_on(cluster, "triple", vec![vec![1, 2, 3]]).await?;
    wait::until(
        "all brokers to know the topic",
        RECOVERY_TIMEOUT,
        async || {
            for broker in &cluster.brokers {
                ensure!(
                    !topics::leaders(cluster, broker.id, "triple")
                        .await?
                        .is_empty()
                );
            }
            Ok(Some(()))
        },
    )
    .await?;
    expect_failure(cluster, "broker decommission 3 --no-wait", "cordoned")?;
    run(cluster, "topic delete triple")?;
    ensure!(create_on(cluster, "manual", vec![vec![4]]).await.is_err());
    let mut wire = Wire::connect(cluster.broker(4).kafka).await?;
    let dirs = wire.call(&DescribeLogDirsRequest::default(), 5).await?;
    ensure!(dirs.results[0].is_cordoned, "{dirs:?}");
    run(cluster, "broker alter 4 --config cordoned.log.dirs=")?;
    Ok(())
}

/// Racks are repaired only on request. Pinned leaders leave their rack while it is down, and return.
#[slow("run by .ci/full balancing")]
#[tokio::test(flavor = "multi_thread")]
async fn racks_are_repaired_and_leaders_follow_their_pins() -> Result<()> {
    let options = four_brokers(&[("leader.imbalance.check.interval.seconds", "1")]);
    let mut cluster = Cluster::start_with(options).await?;
    assign_racks(&mut cluster).await?;
    run(&cluster, "broker alter all --config balance.enable=false")?;
    create_on(&cluster, "single", vec![vec![1]]).await?;
    check_cordon(&cluster).await?;
    create_on(&cluster, TOPIC, vec![vec![3, 4, 1]; PARTITIONS as usize]).await?;
    let load = Load::start(&cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    run(
        &cluster,
        "broker alter all --config balance.continuous=true",
    )?;
    wait_for_report(&cluster, "a plan that waits", |report| {
        let is_paused = report["obstacles"]
            .to_string()
            .contains("balance.enable is false");
        is_paused && report["planned"][0]["to"] == json!([3, 2, 1]) && report["moves"] == json!([])
    })
    .await?;
    // Unlike setting it to true, this requests no spread.
    run(&cluster, "broker alter all --delete-config balance.enable")?;
    wait_for_replicas(&cluster, |set| set.contains(&1) && set.contains(&2)).await?;

    run(
        &cluster,
        &format!("topic alter {TOPIC} --config leader.racks=b,a"),
    )?;
    wait_for_replicas(&cluster, |set| set.starts_with(&[2, 1])).await?;
    wait_for_leader(&cluster, 2).await?;
    kill(&mut cluster, 2).await?;
    load.wait_for_acks(100, RECOVERY_TIMEOUT).await?;
    cluster.restart(2).await?;
    wait_for_leader(&cluster, 2).await?;
    let text = run(&cluster, "cluster balance")?;
    ensure!(text.contains("moves in progress: none"), "{text}");
    let written = load.finish().await?;
    check_history(&cluster, 1, written.history).await
}

/// Eighty partitions without a majority, half of them with a reassignment that cannot end, do not keep
/// the others from being repaired. A reassignment to the dead broker is cancelled.
#[slow("run by .ci/full balancing")]
#[tokio::test(flavor = "multi_thread")]
async fn a_dead_broker_blocks_no_move_for_ever() -> Result<()> {
    let mut cluster = Cluster::start_with(four_brokers(&[("balance.enable", "false")])).await?;
    create_on(&cluster, "alone", vec![vec![4]; 80]).await?;
    create_on(&cluster, "growing", vec![vec![1, 2, 3]]).await?;
    create_on(&cluster, TOPIC, vec![vec![4, 1, 2]; PARTITIONS as usize]).await?;
    let load = Load::start(&cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    load.wait_for_acks(100, RECOVERY_TIMEOUT).await?;
    kill(&mut cluster, 4).await?;
    let stuck = Vec::from_iter((0..40).map(|partition| (partition, Some(vec![3]))));
    ensure!(reassign_topic(&cluster, 1, "alone", &stuck).await? == [0; 40]);
    let growth = [(0, Some(vec![1, 2, 3, 4]))];
    ensure!(reassign_topic(&cluster, 1, "growing", &growth).await? == [0]);
    run(
        &cluster,
        "broker alter all --config broker.dead.timeout.ms=1000",
    )?;
    wait_for_report(&cluster, "only the moves that cannot end", |report| {
        let moves = report["moves"].as_array().map_or(0, Vec::len);
        moves == 40
            && report["obstacles"]
                .to_string()
                .contains("80 partitions cannot move")
            && report["brokers"][3]["replicas"] == 40
    })
    .await?;
    wait::until("the repair", RECOVERY_TIMEOUT, async || {
        Ok(replicas(&cluster, 1)
            .await?
            .values()
            .all(|set| *set == [3, 1, 2])
            .then_some(()))
    })
    .await?;
    let written = load.finish().await?;
    check_history(&cluster, 1, written.history).await
}

/// Writes `value` in a record of 256 KiB, and returns its offset.
pub async fn write_bulk(cluster: &Cluster, partition: i32, value: u64) -> Result<i64> {
    let text = format!("{value} {}", "x".repeat(256 << 10));
    let request = request(BULK, partition, batch([text.into()])?);
    let (code, offset) = wait::until("a write", RECOVERY_TIMEOUT, async || {
        let leader = topics::leader_of(cluster, BULK, partition).await?;
        let mut wire = Wire::connect(cluster.broker(leader).kafka).await?;
        let response = wire.call(&request, PRODUCE_VERSION).await?;
        let response = &response.responses[0].partition_responses[0];
        let is_final = [0, KAFKA_STORAGE_ERROR].contains(&response.error_code);
        Ok(is_final.then_some((response.error_code, response.base_offset)))
    })
    .await?;
    ensure!(code == 0, "a storage error for record {value}");
    Ok(offset)
}

/// Fills the disk of broker 1 with a file, which no move can relieve, and empties it again.
async fn check_unrelieved(cluster: &Cluster, disk: &SmallDisk) -> Result<()> {
    for other in 2..=4 {
        run(
            cluster,
            &format!("broker alter {other} --config cordoned.log.dirs=*"),
        )?;
    }
    disk.fill_except(12 * MIB)?;
    for expected in [1, 0] {
        wait::until("the finding and the metric", RECOVERY_TIMEOUT, async || {
            let http = cluster.broker(controller(cluster).await?).http;
            let (_, metrics) = http_get(http, "/metrics").await?;
            let line = format!("tidelog_balance_unrelieved_disks {expected}");
            ensure!(metrics.lines().any(|found| found == line));
            let admin = Admin::new(client(&cluster.bootstrap())).await?;
            let mut findings = admin.check_cluster().await?;
            findings.retain(|finding| finding.problem.contains("balance.disk.max.percent"));
            ensure!(findings.len() == expected, "{findings:?}");
            Ok(findings
                .iter()
                .all(|finding| finding.brokers == [1])
                .then_some(()))
        })
        .await?;
        if expected == 1 {
            disk.free()?;
        }
    }
    Ok(())
}

/// A producer writes more than the smallest of four disks holds, and the controller is killed while
/// that disk is being relieved.
#[slow("run by .ci/full balancing")]
#[tokio::test(flavor = "multi_thread")]
async fn a_small_disk_is_relieved_before_it_is_full() -> Result<()> {
    let disks = [160, 160, 160, 80].map(SmallDisk::mount);
    let Some(disks) = disks.into_iter().collect::<Result<Option<Vec<_>>>>()? else {
        eprintln!("SKIPPED: this test needs permission to mount small disks");
        return Ok(());
    };
    let mut cluster = Cluster::start_with(ClusterOptions {
        data_dirs: (1..).zip(disks.iter().map(SmallDisk::data_dir)).collect(),
        ..four_brokers(&[
            ("journal.file.bytes", "1048576"),
            ("log.segment.bytes", "1048576"),
            // The records have old timestamps.
            ("log.retention.ms", "-1"),
            ("disk.reserve.bytes", "2097152"),
            ("replication.throttled.rate", "4194304"),
        ])
    })
    .await?;
    let on_the_small_disk = |partition: i32| vec![1 + partition % 3, 1 + (partition + 1) % 3, 4];
    create_on(
        &cluster,
        BULK,
        (0..BULK_PARTITIONS).map(on_the_small_disk).collect(),
    )
    .await?;
    let (mut acknowledged, mut was_killed) = (BTreeSet::new(), false);
    for (value, partition) in (0..4 * 90).zip((0..BULK_PARTITIONS).cycle()) {
        // The balancer competes with the producer for the processor.
        wait::until("relief", RECOVERY_TIMEOUT, async || {
            Ok((disks[3].free_bytes()? > 8 * MIB).then_some(()))
        })
        .await?;
        acknowledged.insert((
            partition,
            write_bulk(&cluster, partition, value).await?,
            value,
        ));
        if !was_killed && disks[3].free_bytes()? < 14 * MIB {
            let is_moving = |report: &Value| report["moves"][0]["reason"] == "disk";
            wait_for_report(&cluster, "a move", is_moving).await?;
            let controller = controller(&cluster).await?;
            kill(&mut cluster, controller).await?;
            cluster.restart(controller).await?;
            was_killed = true;
        }
    }
    ensure!(was_killed);
    let logs = read::read_by_client(&cluster.bootstrap(), BULK, BULK_PARTITIONS).await?;
    for (partition, records) in (0..).zip(logs) {
        for (offset, value) in records {
            acknowledged.remove(&(partition, offset, value));
        }
    }
    ensure!(acknowledged.is_empty(), "lost: {acknowledged:?}");
    check_unrelieved(&cluster, &disks[0]).await
}
