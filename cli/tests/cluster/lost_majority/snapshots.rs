//! The procedure of docs/runbooks/restore-snapshots.md, on copies beside the running original.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::CreateTopicsRequest;
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use tidelog_tests::load::Load;
use tidelog_tests::txn::TxnProducer;
use tidelog_tests::wire::Wire;
use tidelog_tests::{BrokerId, Cluster, ClusterOptions, dev, group, read, topics, wait};

use super::{TOPIC, commit, committed, entry, expect_values, force_recover};
use super::{await_commit_on, refusal, wait_until_healed, write};
use crate::RECOVERY_TIMEOUT;
use crate::journal_dir::wait_until_outdated;
use crate::transactions::wait_until_stable;

const PARTITIONS: i32 = 3;
/// The acknowledgements between two snapshots.
const STEP: u64 = 100;
/// This broker has a journal volume.
const WITH_VOLUME: BrokerId = 3;

fn volume(cluster: &Cluster) -> PathBuf {
    cluster
        .broker(WITH_VOLUME)
        .data_dir
        .with_extension("volume")
}

fn configure_volume(cluster: &Cluster) -> Result<()> {
    let config = &cluster.broker(WITH_VOLUME).config_path;
    let mut file = fs::File::options().append(true).open(config)?;
    Ok(writeln!(file, "journal.dir = {:?}", volume(cluster))?)
}

/// Three seed brokers, and one that has joined.
async fn start() -> Result<Cluster> {
    let settings = [
        ("balance.enable", "false"),
        ("journal.file.bytes", "1048576"),
        ("offsets.topic.num.partitions", "2"),
        ("transaction.state.log.num.partitions", "2"),
    ];
    let mut cluster = Cluster::start_with(ClusterOptions {
        settings: settings
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
        ..ClusterOptions::default()
    })
    .await?;
    cluster.broker_mut(WITH_VOLUME).stop().await?;
    configure_volume(&cluster)?;
    let config = cluster
        .broker(WITH_VOLUME)
        .config_path
        .to_str()
        .context("a path")?;
    let moved = dev::run(&["journal", "move", "--config", config])?;
    ensure!(moved.status.success(), "{moved:?}");
    cluster.restart(WITH_VOLUME).await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 3).await?;
    // Creates the topic of the committed offsets on the seed brokers.
    group::coordinator(&cluster, "billing").await?;
    cluster.join(4).await?;
    Ok(cluster)
}

/// Creates a topic of one partition on these brokers, without a reassignment.
async fn create(cluster: &Cluster, topic: &str, brokers: &[BrokerId]) -> Result<()> {
    let replicas = Vec::from_iter(brokers.iter().map(|id| (*id).into()));
    let assignment = CreatableReplicaAssignment::default().with_broker_ids(replicas);
    let new_topic = CreatableTopic::default()
        .with_name(read::topic_name(topic))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_assignments(vec![assignment]);
    let request = CreateTopicsRequest::default().with_topics(vec![new_topic]);
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    let response = wire.call(&request, 7).await?;
    ensure!(response.topics[0].error_code == 0, "{response:?}");
    Ok(())
}

/// Copies a directory of a running broker as it is at one moment.
async fn snapshot(cluster: &Cluster, id: BrokerId, from: &Path, to: &Path) -> Result<()> {
    let broker = cluster.broker(id);
    broker.pause()?;
    let threads = format!("/proc/{}/task", broker.pid().context("a process")?);
    wait::until("all threads have stopped", RECOVERY_TIMEOUT, async || {
        for thread in fs::read_dir(&threads)? {
            ensure!(fs::read_to_string(thread?.path().join("status"))?.contains("(stopped)"));
        }
        Ok(Some(()))
    })
    .await?;
    let copied = Command::new("cp").arg("-a").args([from, to]).status();
    broker.resume()?;
    ensure!(copied?.success());
    Ok(())
}

/// Takes the snapshots under `load`, with changes of the cluster between them.
async fn take_snapshots(original: &Cluster, copy: &Cluster, load: &Load) -> Result<()> {
    let take = async |id| {
        load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
        snapshot(
            original,
            id,
            &original.broker(id).data_dir,
            &copy.broker(id).data_dir,
        )
        .await
    };
    for topic in ["single", "moved"] {
        create(original, topic, &[1]).await?;
        write(original, topic, 0..10).await?;
    }
    create(original, "pending", &[1, 2, 3]).await?;
    write(original, "pending", 0..1).await?;
    let mut producer = TxnProducer::init(original, "payer", 600_000, false).await?;
    ensure!(producer.produce(original, "pending", 0, &["open"]).await?.0 == 0);
    snapshot(original, WITH_VOLUME, &volume(original), &volume(copy)).await?;
    take(4).await?;
    take(1).await?;

    original.command(&["topic", "move", "moved", "--to", "4", "--wait", "60"])?;
    create(original, "late", &[1, 2, 4]).await?;
    write(original, "late", 0..5).await?;
    expect_values(original, "late", &[2], 0..5).await?;
    write(original, "single", 10..15).await?;
    commit(original, "billing", "single", 15).await?;
    await_commit_on(original, 2).await?;
    wait_until_outdated(&original.broker(WITH_VOLUME).data_dir, &volume(copy)).await?;
    take(2).await?;
    take(WITH_VOLUME).await
}

/// The records of the loaded topic, which must be the same on all its replicas.
async fn read_replicas(cluster: &Cluster) -> Result<Vec<Vec<(i64, u64)>>> {
    let all = read::read_by_client(&cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    for (partition, records) in (0..).zip(&all) {
        for id in 1..=3 {
            let (address, end) = (cluster.broker(id).kafka, records.len() as i64);
            let replica = read::read_replica(address, TOPIC, partition, end).await?;
            ensure!(
                replica == *records,
                "broker {id} differs in partition {partition}"
            );
        }
    }
    Ok(all)
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn snapshots_from_different_moments_become_one_history_beside_their_original() -> Result<()> {
    let original = start().await?;
    let mut copy = original.configure_twin()?;
    configure_volume(&copy)?;
    let load = Load::start(&original.bootstrap(), TOPIC, PARTITIONS).await?;
    take_snapshots(&original, &copy, &load).await?;
    load.finish().await?;
    let logs = || {
        original
            .brokers
            .iter()
            .map(|b| fs::read_to_string(&b.log_path))
    };
    let logged = logs().collect::<Result<Vec<_>, _>>()?;

    let running = force_recover(&original, 1, "", "--restored --yes");
    ensure!(running.is_err_and(|error| error.to_string().contains("broker 1 is running")));
    let refused = refusal(&copy, WITH_VOLUME, "4")?;
    ensure!(refused.contains("older copy"), "{refused}");
    for id in 1..=4 {
        let plan = force_recover(&copy, id, "", "--restored --yes")?;
        ensure!(
            plan["restored"] == true && plan["may_have_lost"] == true,
            "{plan}"
        );
    }
    copy.start_all().await?;
    wait_until_healed(&copy).await?;
    let report = force_recover(&copy, 2, "", "--restored --dry-run")?;
    let single = entry(&report, "single", 0);
    ensure!(
        report["state"] == "finished" && single["may_have_lost"] == true,
        "{report}"
    );
    ensure!(
        single["end_offset"] == 10 && single["highest_committed_offset"] == 15,
        "{single}"
    );
    ensure!(committed(&copy, "billing", "single").await? == Some(10));
    let transaction = &report["transactions"][0];
    ensure!(
        transaction["outcome"] == "aborted"
            && transaction["transactional_id"] == "payer"
            && transaction["ended_in"][0] == "pending-0",
        "{report}"
    );
    ensure!(wait_until_stable(&copy, "pending", 0).await?.values == ["0"]);
    expect_values(&copy, "late", &[1, 2, 4], 0..5).await?;
    ensure!(entry(&report, "moved", 0)["broker"] == 1, "{report}");
    expect_values(&copy, "moved", &[4], 0..10).await?;

    let (restored, whole) = (read_replicas(&copy).await?, read_replicas(&original).await?);
    ensure!(restored.iter().map(Vec::len).sum::<usize>() >= 3 * STEP as usize);
    ensure!(
        restored
            .iter()
            .zip(&whole)
            .all(|(part, all)| all.starts_with(part))
    );
    let load = Load::start_at(&copy.bootstrap(), TOPIC, PARTITIONS, 1 << 40).await?;
    copy.broker_mut(2).kill()?;
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    copy.restart(2).await?;
    load.finish().await?;
    let continued = read_replicas(&copy).await?;
    ensure!(
        continued
            .iter()
            .zip(&restored)
            .all(|(all, part)| all.starts_with(part))
    );

    for (log, before) in logs().zip(logged) {
        let added = log?.split_off(before.len());
        ensure!(!added.contains("rejected a peer"), "{added}");
    }
    original.command(&["cluster", "status"]).map(drop)
}
