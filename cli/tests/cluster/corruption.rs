//! Corrupt, missing and foreign files are reported and never served as valid data.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use tidelog_jepsen::History;
use tidelog_jepsen::history::ProcessId;
use tidelog_tests::broker::http_get;
use tidelog_tests::load::{Load, key_of};
use tidelog_tests::{
    Broker, BrokerId, Cluster, ClusterOptions, bulk, dev, read, segments, topics, wait,
};

use super::reassignment::{metadata_voters, reassign_topic};
use super::{RECOVERY_TIMEOUT, verify_topic_history};

const STEP: u64 = 300;
const READER: ProcessId = 1;

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_data_dir_of_another_broker_or_cluster_is_rejected() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let mut other = Cluster::start().await?;
    let in_use = cluster.broker(1).data_dir.display().to_string();
    let stderr = start_on_other_ports(1, &in_use)?;
    ensure!(
        stderr.contains("in use by another broker process"),
        "{stderr}"
    );
    for id in [1, 2] {
        cluster.broker_mut(id).stop().await?;
    }
    // A directory that reaches its own cluster would rejoin it, whatever its seeds are.
    for id in [1, 2, 3] {
        other.broker_mut(id).stop().await?;
    }
    let stderr = start_on_other_ports(2, &in_use)?;
    ensure!(
        stderr.contains("belongs to broker 1, not to broker 2"),
        "{stderr}"
    );

    cluster.restart(1).await?;
    let own = cluster.broker(2).data_dir.clone();
    let kept = own.with_extension("kept");
    fs::rename(&own, &kept)?;
    fs::rename(&other.broker(2).data_dir, &own)?;
    cluster.start_one(2)?;
    let logged = cluster.broker_mut(2).wait_for_failed_exit().await?;
    println!("log of a broker with another cluster's data directory: {logged}");
    ensure!(
        logged.contains("tidelog: ") && logged.contains("cluster"),
        "{logged}"
    );
    fs::rename(&own, &other.broker(2).data_dir)?;
    fs::rename(&kept, &own)?;
    cluster.restart(2).await?;
    other.start_all().await
}

#[tokio::test(flavor = "multi_thread")]
async fn another_cluster_that_calls_a_reused_address_does_not_stop_its_broker() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let mut other = Cluster::start().await?;
    for id in [1, 2, 3] {
        cluster.broker_mut(id).stop().await?;
    }
    // Broker 2 of the other cluster uses the address for a while.
    other.broker_mut(2).stop().await?;
    other.broker_mut(2).peer = cluster.broker(2).peer;
    super::addresses::set_seeds(&other, 2, &[1, 2, 3])?;
    other.restart(2).await?;
    other.broker_mut(2).stop().await?;

    cluster.start_one(2)?;
    let has_both = |log: &str| log.matches("rejected a peer").count() >= 2;
    cluster
        .broker(2)
        .wait_until_log("the rejections of both callers", RECOVERY_TIMEOUT, has_both)
        .await?;
    cluster.start_one(1)?;
    cluster.broker_mut(2).wait_ready(RECOVERY_TIMEOUT).await
}

/// Starts a broker with `data_dir` on other ports, expects it to fail and returns its error output.
fn start_on_other_ports(id: BrokerId, data_dir: &str) -> Result<String> {
    let id = format!("broker.id={id}");
    let data_dir = format!("data.dir={data_dir}");
    let mut args = vec!["start", "--set", &id, "--set", &data_dir];
    for listener in ["listeners", "peer.listener", "http.listener"] {
        args.push("--set");
        args.push(match listener {
            "listeners" => "listeners=127.0.0.1:0",
            "peer.listener" => "peer.listener=127.0.0.1:0",
            _ => "http.listener=127.0.0.1:0",
        });
    }
    let output = dev::run(&args)?;
    ensure!(!output.status.success(), "the broker started");
    Ok(String::from_utf8_lossy(&output.stderr).into_owned())
}

/// Changes one byte of a file.
fn flip_bit(path: &Path, at: u64) -> Result<()> {
    let file = fs::File::options().read(true).write(true).open(path)?;
    let mut byte = [0];
    file.read_exact_at(&mut byte, at)?;
    file.write_all_at(&[byte[0] ^ 0x40], at)?;
    Ok(file.sync_all()?)
}

/// Returns the journal file with the most data, and a position in the middle of that data.
fn middle_of_the_journal(broker: &Broker) -> Result<(PathBuf, u64)> {
    let mut best: Option<(usize, PathBuf, u64)> = None;
    for entry in fs::read_dir(broker.data_dir.join("journal"))? {
        let path = entry?.path();
        if path.extension().is_none_or(|suffix| suffix != "journal") {
            continue;
        }
        let bytes = fs::read(&path)?;
        let used: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
        if used.len() > best.as_ref().map_or(0, |best| best.0) {
            best = Some((used.len(), path, used[used.len() / 2] as u64));
        }
    }
    let (_, path, at) = best.context("a journal file")?;
    Ok((path, at))
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_journal_is_reported_and_never_served() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let topic = "damaged-journal";
    topics::create(&cluster, topic, 3, 3).await?;
    let load = Load::start(&cluster.bootstrap(), topic, 3).await?;
    load.wait_for_acks(10 * STEP, RECOVERY_TIMEOUT).await?;
    cluster.broker_mut(2).kill()?;
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    let (path, at) = middle_of_the_journal(cluster.broker(2))?;
    flip_bit(&path, at)?;
    cluster.start_one(2)?;
    let broker = cluster.broker_mut(2);
    let exited = wait::until(
        "the broker becomes ready or exits",
        RECOVERY_TIMEOUT,
        async || {
            if let Some(status) = broker.take_exit_status()? {
                ensure!(!status.success(), "the broker exited successfully");
                return Ok(Some(true));
            }
            Ok(broker.is_ready().await.then_some(false))
        },
    )
    .await?;
    let logged = broker.log()?;
    println!("log with a corrupt journal (exited: {exited}): {logged}");
    ensure!(
        logged.contains("corrupt"),
        "the log does not report the corruption: {logged}"
    );
    let file = path.file_name().and_then(|name| name.to_str());
    ensure!(
        logged.contains(file.context("a name")?),
        "the log does not name the file: {logged}"
    );
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    if exited {
        // The broker has not modified the unreadable file, so undoing the corruption restores all
        // data.
        flip_bit(&path, at)?;
        cluster.restart(2).await?;
    }
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    verify_topic_history(&cluster, topic, 3, load.finish().await?.history).await?;
    Ok(())
}

/// The seed brokers alone are a majority of the five voters, but they lack the metadata that the
/// corrupt broker committed with the two later ones.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_keeps_the_metadata_that_only_later_voters_have() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    cluster.join(4).await?;
    cluster.join(5).await?;
    wait::until("five voters", RECOVERY_TIMEOUT, async || {
        Ok((metadata_voters(&cluster, 1).await?.len() == 5).then_some(()))
    })
    .await?;
    topics::create(&cluster, "known-to-all", 1, 5).await?;
    for id in [2, 3] {
        cluster.broker_mut(id).kill()?;
    }
    let exists = async |cluster: &Cluster, broker| {
        let topics = topics::metadata(cluster, broker, "kept").await?.topics;
        anyhow::Ok((topics[0].partitions.len() == 1).then_some(()))
    };
    let create = ["topic", "create", "kept", "-p", "1", "-r", "3"];
    wait::until("the topic is created", RECOVERY_TIMEOUT, async || {
        // The controller may have been killed, and an attempt may have an unknown outcome.
        let _ = cluster.command(&create);
        exists(&cluster, 1).await
    })
    .await?;
    for id in [1, 4, 5] {
        cluster.broker_mut(id).kill()?;
    }
    let (path, at) = middle_of_the_journal(cluster.broker(1))?;
    flip_bit(&path, at)?;

    for id in 1..=3 {
        cluster.start_one(id)?;
    }
    let outcomes = ["still being rebuilt", "rebuilt from the other replicas"];
    let has_outcome = |log: &str| outcomes.iter().any(|outcome| log.contains(outcome));
    cluster
        .broker(1)
        .wait_until_log("the rebuild waits or ends", RECOVERY_TIMEOUT, has_outcome)
        .await?;
    cluster.start_all().await?;
    for broker in 1..=5 {
        let what = format!("broker {broker} has the topic");
        wait::until(&what, RECOVERY_TIMEOUT, async || {
            exists(&cluster, broker).await
        })
        .await?;
    }
    let marker = cluster.broker(1).data_dir.join("journal.rebuild");
    wait::until("the rebuild ends", RECOVERY_TIMEOUT, async || {
        Ok((!marker.exists()).then_some(()))
    })
    .await
}

/// The stored metadata may lack a replica that the rebuild must hear from, or list one that is
/// deleted.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_rebuild_opens_partitions_only_with_current_metadata() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let topic = "interrupted";
    topics::create(&cluster, topic, 3, 3).await?;
    let load = Load::start(&cluster.bootstrap(), topic, 3).await?;
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    let history = load.finish().await?.history;
    cluster.broker_mut(1).stop().await?;
    for id in [2, 3] {
        cluster.broker_mut(id).kill()?;
    }
    let marker = cluster.broker(1).data_dir.join("journal.rebuild");
    fs::write(&marker, "")?;
    cluster.start_one(1)?;
    cluster
        .broker(1)
        .wait_for_log("still being rebuilt")
        .await?;
    let (_, metrics) = http_get(cluster.broker(1).http, "/metrics").await?;
    let rebuilding = metrics
        .lines()
        .find_map(|line| line.strip_prefix("tidelog_rebuilding_replicas "));
    assert_eq!(rebuilding, Some("1"), "only the metadata is being rebuilt");

    cluster.start_all().await?;
    wait::until("the rebuild ends", RECOVERY_TIMEOUT, async || {
        Ok((!marker.exists()).then_some(()))
    })
    .await?;
    verify_topic_history(&cluster, topic, 3, history).await?;
    Ok(())
}

/// With two replicas, a majority needs both. The replica that lost its log votes for the other,
/// which has every acknowledged record, even though a third replica is being added meanwhile.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_journal_on_one_of_two_replicas_loses_nothing() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let topic = "damaged-pair";
    topics::create(&cluster, topic, 3, 2).await?;
    let load = Load::start(&cluster.bootstrap(), topic, 3).await?;
    load.wait_for_acks(10 * STEP, RECOVERY_TIMEOUT).await?;
    let leaders = topics::leaders(&cluster, 1, topic).await?;
    let lost = leaders.iter().find(|(_, leader)| **leader == 2);
    let lost = *lost.context("a partition that broker 2 leads")?.0;
    cluster.broker_mut(2).kill()?;
    let all = [(lost, Some(vec![3, 1, 2]))];
    ensure!(reassign_topic(&cluster, 1, topic, &all).await? == [0]);
    let (path, at) = middle_of_the_journal(cluster.broker(2))?;
    flip_bit(&path, at)?;
    cluster.start_one(2)?;
    let restarted_at = Instant::now();
    wait::until(
        "writes resume in all partitions",
        RECOVERY_TIMEOUT,
        async || {
            let mut partitions = 0..3;
            let all = partitions.all(|p| load.first_ack_after(p, restarted_at).is_some());
            Ok(all.then_some(()))
        },
    )
    .await?;
    let logged = cluster.broker(2).log()?;
    ensure!(logged.contains("the journal is corrupt"), "{logged}");
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    let mut history = load.finish().await?.history;
    let read = read::read_by_client(&cluster.bootstrap(), topic, 3).await?;
    for (partition, records) in read.into_iter().enumerate() {
        let key = key_of(topic, partition as i32);
        history.assign(READER, &[&key]);
        history.poll_ok(READER, &key, records);
    }
    let report = tidelog_jepsen::check::all(&history);
    ensure!(report.is_valid(), "{report}");
    Ok(())
}

/// A byte is corrupted in a closed segment. A replica that needs a snapshot gets it from another
/// broker, and a consumer gets a retriable error until the segment is repaired.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_segment_is_neither_replicated_nor_served_and_is_repaired() -> Result<()> {
    let setting = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    let mut cluster = Cluster::start_with(ClusterOptions {
        settings: vec![
            setting("log.segment.bytes", "1048576"),
            setting("journal.file.bytes", "4194304"),
            // The first leader must receive all writes.
            setting("auto.leader.rebalance.enable", "false"),
        ],
        ..ClusterOptions::default()
    })
    .await?;
    let topic = "damaged-segment";
    topics::create(&cluster, topic, 1, 3).await?;
    let leader = topics::leader_of(&cluster, topic, 0).await?;
    let lagging = leader % 3 + 1;
    let third = lagging % 3 + 1;
    cluster.broker_mut(lagging).kill()?;
    let mut history = History::default();
    let at = cluster.broker(leader).kafka;
    bulk::write(at, topic, 0, 40 << 20, 0, &mut history).await?;

    corrupt_segment(&cluster, leader, topic)?;
    let end = read::end_offset(at, topic, 0).await?;
    cluster.restart(lagging).await?;
    // The leader offers a snapshot, but its data fails the checksum.
    let copied = read::read_replica(cluster.broker(lagging).kafka, topic, 0, end).await?;
    history.assign(1, &["damaged-segment-0"]);
    history.poll_ok(1, "damaged-segment-0", copied.clone());
    let report = tidelog_jepsen::check::all(&history);
    ensure!(report.is_valid(), "{report}");
    let same = segments::compare(
        cluster.broker(lagging),
        cluster.broker(third),
        topic,
        0,
        end,
    )?;
    ensure!(same >= 40 << 20, "only {same} bytes match");
    let logged = cluster.broker(lagging).log()?;
    ensure!(
        logged.contains("checksum"),
        "the transfer did not report the corrupt data: {logged}"
    );
    wait_until_repaired(&cluster, leader, topic, 1).await?;

    // The same for a consumer.
    corrupt_segment(&cluster, third, topic)?;
    let third_at = cluster.broker(third).kafka;
    let served = read::read_replica(third_at, topic, 0, end).await?;
    ensure!(served == copied, "the consumer has got other records");
    wait_until_repaired(&cluster, third, topic, 1).await?;
    read::read_replica_once(third_at, topic, 0, end).await?;
    for other in [leader, lagging] {
        let same = segments::compare(cluster.broker(other), cluster.broker(third), topic, 0, end)?;
        ensure!(same >= 40 << 20, "only {same} bytes match");
    }
    Ok(())
}

/// Corrupts a byte in the middle of one of a broker's closed segments.
fn corrupt_segment(cluster: &Cluster, broker: BrokerId, topic: &str) -> Result<()> {
    let dir = segments::partition_dir(cluster.broker(broker), topic, 0);
    let files = segments::files(&dir)?;
    let closed = files.get(files.len() / 2).context("closed segments")?;
    flip_bit(closed, fs::metadata(closed)?.len() / 2)
}

/// Waits until a broker has logged `times` repairs of the partition.
async fn wait_until_repaired(
    cluster: &Cluster,
    broker: BrokerId,
    topic: &str,
    times: usize,
) -> Result<()> {
    let what = format!("the repair of its segment of {topic}");
    let is_repaired = |log: &str| {
        let count = log.matches("corrupt records at offset").count();
        count >= times && log.contains("repaired from broker")
    };
    cluster
        .broker(broker)
        .wait_until_log(&what, RECOVERY_TIMEOUT, is_repaired)
        .await?;
    Ok(())
}
