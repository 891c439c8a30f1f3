//! A replica that missed many writes catches up without blocking producers or growing the leader's
//! memory, and ends up byte-identical to the others.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tidelog_jepsen::{History, check};
use tidelog_tests::load::{Ack, Load, key_of};
use tidelog_tests::{
    Broker, BrokerId, Cluster, ClusterOptions, bulk, read, segments, topics, wait,
};

use super::RECOVERY_TIMEOUT;

const PARTITIONS: i32 = 3;
const STEP: u64 = 200;

/// The maximum memory growth of a leader with a replica that lags far behind.
const MEMORY_MAX: u64 = 256 << 20;

/// The bytes written while the replica is down. Override with, for example,
/// `TIDELOG_CATCH_UP_MIB=5120`.
fn missed_bytes(default_mib: u64) -> Result<u64> {
    let mib = match std::env::var("TIDELOG_CATCH_UP_MIB") {
        Ok(text) => text.parse().context("TIDELOG_CATCH_UP_MIB")?,
        Err(_) => default_mib,
    };
    Ok(mib << 20)
}

/// Tracks the peak growth of the brokers' anonymous memory.
struct Memory {
    /// The PID and initial bytes of each process.
    first: Vec<(u32, u64)>,
    grown: u64,
}

impl Memory {
    fn of<'a>(brokers: impl Iterator<Item = &'a Broker>) -> Result<Self> {
        let mut first = Vec::new();
        for broker in brokers {
            let pid = broker.pid().context("the broker is running")?;
            first.push((pid, anonymous_bytes(pid)?));
        }
        Ok(Self { first, grown: 0 })
    }

    fn sample(&mut self) -> Result<()> {
        for (pid, first) in &self.first {
            let now = anonymous_bytes(*pid)?;
            self.grown = self.grown.max(now.saturating_sub(*first));
        }
        Ok(())
    }
}

fn anonymous_bytes(pid: u32) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let field = |name: &str| -> Result<u64> {
        let line = status.lines().find_map(|line| line.strip_prefix(name));
        let text = line.context("a memory field")?.trim_end_matches("kB");
        Ok(text.trim().parse::<u64>()? << 10)
    };
    Ok(field("VmRSS:")?.saturating_sub(field("RssFile:")?))
}

/// Writes `bytes` evenly to all partitions of a topic.
async fn write_all_partitions(
    cluster: &Cluster,
    topic: &str,
    bytes: u64,
    round: u64,
    history: &mut History,
) -> Result<()> {
    let each = bytes / u64::from(PARTITIONS.cast_unsigned());
    for partition in 0..PARTITIONS {
        let leader = topics::leader_of(cluster, topic, partition).await?;
        let address = cluster.broker(leader).kafka;
        bulk::write(address, topic, partition, each, round, history).await?;
    }
    Ok(())
}

/// The high watermark of each partition on a broker.
async fn ends(broker: &Broker, topic: &str) -> Result<BTreeMap<i32, i64>> {
    let mut ends = BTreeMap::new();
    for partition in 0..PARTITIONS {
        ends.insert(
            partition,
            read::end_offset(broker.kafka, topic, partition).await?,
        );
    }
    Ok(ends)
}

/// Waits until `behind` has everything that `ahead` has now, calling `on_poll` meanwhile.
async fn caught_up(
    behind: &Broker,
    ahead: &Broker,
    topic: &str,
    limit: Duration,
    mut on_poll: impl FnMut() -> Result<()>,
) -> Result<()> {
    // A newly elected leader does not respond yet.
    let target = wait::until("the end offsets", RECOVERY_TIMEOUT, async || {
        Ok(Some(ends(ahead, topic).await?))
    })
    .await?;
    wait::until("the replica has caught up", limit, async || {
        on_poll()?;
        let now = ends(behind, topic).await?;
        Ok(target.iter().all(|(p, end)| now[p] >= *end).then_some(()))
    })
    .await
}

/// The longest time between two acknowledgements of a partition after `since`.
fn worst_pause(acks: &[Ack], since: Instant) -> Duration {
    let mut last: BTreeMap<i32, Instant> = (0..PARTITIONS).map(|p| (p, since)).collect();
    let mut worst = Duration::ZERO;
    for ack in acks.iter().filter(|ack| ack.at > since) {
        let before = last.insert(ack.partition, ack.at).unwrap_or(since);
        worst = worst.max(ack.at.saturating_duration_since(before));
    }
    worst
}

fn small_files() -> Vec<(String, String)> {
    let setting = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    vec![
        setting("journal.file.bytes", "8388608"),
        setting("log.segment.bytes", "16777216"),
    ]
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_replica_catches_up_without_blocking_producers() -> Result<()> {
    let mut settings = small_files();
    // Bulk writes do not follow a leadership that returns to the replica once it has caught up.
    settings.push(("auto.leader.rebalance.enable".into(), "false".into()));
    let mut cluster = Cluster::start_with(ClusterOptions {
        settings,
        ..ClusterOptions::default()
    })
    .await?;
    let topic = "far-behind";
    let bytes = missed_bytes(240)?;
    let limit = RECOVERY_TIMEOUT * 10;
    topics::create(&cluster, topic, PARTITIONS, 3).await?;
    let leader = topics::leader_of(&cluster, topic, 0).await?;
    let lagging = leader % 3 + 1;
    cluster.broker_mut(lagging).kill()?;
    let mut memory = Memory::of(cluster.brokers.iter().filter(|b| b.id != lagging))?;
    let mut history = History::default();
    let started = Instant::now();
    write_all_partitions(&cluster, topic, bytes, 0, &mut history).await?;
    println!("{} MiB written in {:?}", bytes >> 20, started.elapsed());
    memory.sample()?;

    let load = Load::start(&cluster.bootstrap(), topic, PARTITIONS).await?;
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    let started = Instant::now();
    // Do not wait for readiness: the broker is ready only after it has caught up.
    cluster.start_one(lagging)?;
    let behind = cluster.broker(lagging);
    let ahead = cluster.broker(leader);
    let is_copying = |log: &str| log.contains("copying from peers");
    behind
        .wait_until_log("a snapshot transfer", limit, is_copying)
        .await?;
    // Writes do not wait for the transfer, however long it takes.
    behind.pause()?;
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    behind.resume()?;
    let (written, caught) = tokio::join!(
        write_all_partitions(&cluster, topic, bytes / 8, 1, &mut history),
        caught_up(behind, ahead, topic, limit, || memory.sample()),
    );
    written?;
    caught?;
    println!("caught up in {:?}", started.elapsed());
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    memory.sample()?;
    let grown = memory.grown;
    let written = load.finish().await?;
    let pause = worst_pause(&written.acks, started);
    println!("memory grew by {} MiB, worst pause {pause:?}", grown >> 20);
    ensure!(grown < MEMORY_MAX, "memory grew by {grown} bytes");
    history.events.extend(written.history.events);

    // The recovered replica must now replace another in the majority.
    cluster.broker_mut(leader).kill()?;
    let load = Load::start_at(&cluster.bootstrap(), topic, PARTITIONS, 1_000_000_000).await?;
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    history.events.extend(load.finish().await?.history.events);
    cluster.restart(leader).await?;
    assert_replicas_identical(&cluster, topic, bytes).await?;
    check_history_on(&cluster, lagging, topic, history).await
}

/// Found by jepsen, seed 48201. After its restart the source does not know which of its entries are
/// committed, and of two replicas it cannot commit without the one that is copying.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_transfer_between_two_replicas_survives_a_crash_of_its_source() -> Result<()> {
    let mut cluster = Cluster::start_with(ClusterOptions {
        // Bulk writes do not follow a leader change.
        settings: vec![("auto.leader.rebalance.enable".into(), "false".into())],
        ..ClusterOptions::default()
    })
    .await?;
    let topic = "pair";
    topics::create(&cluster, topic, 1, 2).await?;
    let response = topics::metadata(&cluster, 1, topic).await?;
    let replicas = &response.topics[0].partitions[0].replica_nodes;
    let source = topics::leader_of(&cluster, topic, 0).await?;
    let mut others = replicas.iter().map(|id| id.0).filter(|id| *id != source);
    let copying = others.next().context("a follower")?;
    let mut history = History::default();
    let address = cluster.broker(source).kafka;
    bulk::write(address, topic, 0, 64 << 20, 0, &mut history).await?;

    cluster.broker_mut(copying).kill()?;
    let data_dir = &cluster.broker(copying).data_dir;
    fs::write(data_dir.join("journal.rebuild"), "")?;
    fs::remove_dir_all(data_dir.join("journal"))?;
    cluster.start_one(copying)?;
    cluster
        .broker(copying)
        .wait_for_log("copying from peers")
        .await?;
    cluster.broker(copying).pause()?;
    cluster.broker_mut(source).kill()?;
    cluster.start_one(source)?;
    cluster.broker(copying).resume()?;
    wait::until("the source has restarted", RECOVERY_TIMEOUT, async || {
        let response = topics::metadata(&cluster, source, topic).await?;
        Ok((response.controller_id.0 > 0).then_some(()))
    })
    .await?;

    let load = Load::start_at(&cluster.bootstrap(), topic, 1, 1_000_000_000).await?;
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    history.events.extend(load.finish().await?.history.events);
    let read = read::read_by_client(&cluster.bootstrap(), topic, 1).await?;
    let key = key_of(topic, 0);
    history.assign(1_000, &[&key]);
    history.poll_ok(1_000, &key, read.into_iter().next().context("a partition")?);
    let report = check::all(&history);
    ensure!(report.is_valid(), "{report}");
    Ok(())
}

/// Checks that all brokers store identical data, at least `bytes` of it.
async fn assert_replicas_identical(cluster: &Cluster, topic: &str, bytes: u64) -> Result<()> {
    for broker in &cluster.brokers {
        for other in &cluster.brokers {
            caught_up(broker, other, topic, RECOVERY_TIMEOUT, || Ok(())).await?;
        }
    }
    let (one, rest) = cluster.brokers.split_first().context("brokers")?;
    let ends = wait::until("the end offsets", RECOVERY_TIMEOUT, async || {
        Ok(Some(ends(one, topic).await?))
    })
    .await?;
    for other in rest {
        let mut same = 0;
        for (partition, end) in &ends {
            same += segments::compare(one, other, topic, *partition, *end)?;
        }
        ensure!(same >= bytes, "only {same} bytes match between two brokers");
    }
    Ok(())
}

/// Checks a history against one broker's replicas. The other brokers store the same bytes.
async fn check_history_on(
    cluster: &Cluster,
    broker: BrokerId,
    topic: &str,
    mut history: History,
) -> Result<()> {
    let broker = cluster.broker(broker);
    for (partition, end) in ends(broker, topic).await? {
        let key = key_of(topic, partition);
        let records = read::read_replica(broker.kafka, topic, partition, end).await?;
        history.assign(1_000, &[&key]);
        history.poll_ok(1_000, &key, records);
    }
    let report = check::all(&history);
    ensure!(report.is_valid(), "{report}");
    Ok(())
}

/// A replica is repeatedly killed and restarted during a snapshot transfer, and then the transfer's
/// source is killed. Each time, enough data remains to be transferred.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn kills_during_catch_up_lose_and_duplicate_nothing() -> Result<()> {
    let mut cluster = Cluster::start_with(ClusterOptions {
        settings: small_files(),
        ..ClusterOptions::default()
    })
    .await?;
    let topic = "interrupted";
    let bytes = 120 << 20;
    topics::create(&cluster, topic, PARTITIONS, 3).await?;
    let leader = topics::leader_of(&cluster, topic, 0).await?;
    let lagging = leader % 3 + 1;
    let mut history = History::default();
    cluster.broker_mut(lagging).kill()?;
    write_all_partitions(&cluster, topic, bytes, 0, &mut history).await?;
    let load = Load::start(&cluster.bootstrap(), topic, PARTITIONS).await?;
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    for round in 0..4 {
        cluster.start_one(lagging)?;
        let some = (round + 1) * bytes / 10;
        wait::until("a partial transfer", RECOVERY_TIMEOUT, async || {
            let stored = stored_bytes(cluster.broker(lagging), topic)?;
            Ok((stored >= some).then_some(()))
        })
        .await?;
        cluster.broker_mut(lagging).kill()?;
    }
    let stored = stored_bytes(cluster.broker(lagging), topic)?;
    ensure!(
        stored < bytes,
        "the transfer finished before the broker could be killed"
    );
    cluster.start_one(lagging)?;
    let leader = topics::leader_of(&cluster, topic, 0).await?;
    cluster.broker_mut(leader).kill()?;
    // The only remaining majority includes the replica that is still receiving its snapshot.
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    cluster.restart(leader).await?;
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    history.events.extend(load.finish().await?.history.events);
    assert_replicas_identical(&cluster, topic, bytes).await?;
    check_history_on(&cluster, lagging, topic, history).await
}

/// Bytes of a topic's batches in the segment files of a broker.
fn stored_bytes(broker: &Broker, topic: &str) -> Result<u64> {
    let mut bytes = 0;
    for partition in 0..PARTITIONS {
        let dir = segments::partition_dir(broker, topic, partition);
        for file in segments::files(&dir)? {
            bytes += fs::metadata(file)?.len();
        }
    }
    Ok(bytes)
}
