//! Compacted topics on three brokers, each of which compacts independently.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use tidelog_tests::keyed::{self, Replica, Update, Writer};
use tidelog_tests::produce::request;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Broker, Cluster, ClusterOptions, read, segments, topics, wait};

use super::RECOVERY_TIMEOUT;

const KEYS: u32 = 400;
const VALUE_BYTES: usize = 2_000;
const TIMESTAMP: i64 = 1_700_000_000_000;

fn options() -> ClusterOptions {
    let setting = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    ClusterOptions {
        settings: vec![
            setting("log.cleanup.policy", "\"compact\""),
            setting("log.segment.bytes", "1048576"),
            setting("log.cleaner.backoff.ms", "100"),
            setting("log.cleaner.min.cleanable.ratio", "0.2"),
            setting("log.cleaner.delete.retention.ms", "1000"),
            setting("journal.file.bytes", "4194304"),
        ],
        ..ClusterOptions::default()
    }
}

/// The updates of one round. Their values differ from those of every other round.
fn updates(round: u32) -> Vec<Update> {
    let update = |n: u32| {
        let mixed = (round * 20 + n).wrapping_mul(2_654_435_761);
        let key = mixed % KEYS;
        // Values that do not compress well.
        let value = (0..VALUE_BYTES / 4).flat_map(|i| {
            let word = mixed.wrapping_add(i as u32).wrapping_mul(0x9e37_79b9);
            word.to_be_bytes()
        });
        let deletes = mixed.is_multiple_of(11);
        (key, (!deletes).then(|| value.collect()))
    };
    (0..20).map(update).collect()
}

async fn write(cluster: &Cluster, writer: &mut Writer, rounds: std::ops::Range<u32>) -> Result<()> {
    for round in rounds {
        let timestamp = TIMESTAMP + i64::from(round);
        writer.write(cluster, &updates(round), timestamp).await?;
    }
    Ok(())
}

fn log_bytes(dir: &Path) -> u64 {
    let files = segments::files(dir).unwrap_or_default();
    files
        .iter()
        .filter_map(|f| fs::metadata(f).ok())
        .map(|m| m.len())
        .sum()
}

/// Waits until compaction has shrunk a broker's log to fewer than `below` bytes.
async fn wait_until_compacted(broker: &Broker, topic: &str, below: u64) -> Result<()> {
    let dir = segments::partition_dir(broker, topic, 0);
    let what = format!("broker {} has compacted", broker.id);
    wait::until(&what, RECOVERY_TIMEOUT, async || {
        Ok((log_bytes(&dir) < below).then_some(()))
    })
    .await
}

/// Checks that each broker's latest values match the model, however far it has compacted.
async fn check(cluster: &Cluster, topic: &str, writer: &Writer) -> Result<()> {
    let end = writer.end;
    let mut all = Vec::new();
    for broker in &cluster.brokers {
        wait::until("the replica has caught up", RECOVERY_TIMEOUT, async || {
            let now = read::end_offset(broker.kafka, topic, 0).await?;
            Ok((now >= end).then_some(()))
        })
        .await?;
        let replica = Replica::read(broker, topic, 0).await?;
        println!(
            "broker {}: {} records and {} empty batches for {end} offsets",
            broker.id,
            replica.records.len(),
            replica.empty_batches
        );
        ensure!(
            replica.latest() == writer.model,
            "the latest values on broker {} differ from those written",
            broker.id
        );
        all.push(replica.records);
    }
    // A record that two replicas both retain is identical on both.
    for (offset, record) in &all[0] {
        for other in &all[1..] {
            ensure!(
                other.get(offset).is_none_or(|o| o == record),
                "offset {offset}"
            );
        }
    }
    Ok(())
}

/// The leader is killed while all replicas compact, and a replica that was down receives a snapshot
/// of a log with gaps.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn independently_compacted_replicas_agree_through_kills_and_snapshots() -> Result<()> {
    let mut cluster = Cluster::start_with(options()).await?;
    let topic = "compacted";
    topics::create(&cluster, topic, 1, 3).await?;
    let mut writer = Writer::new(topic);
    write(&cluster, &mut writer, 0..150).await?;
    let leader = topics::leader_of(&cluster, topic, 0).await?;
    let lagging = leader % 3 + 1;
    cluster.broker_mut(lagging).kill()?;
    write(&cluster, &mut writer, 150..700).await?;
    let written = writer.written_bytes;
    ensure!(written > 16 << 20, "only {written} bytes");
    wait_until_compacted(cluster.broker(leader), topic, written / 3).await?;
    // By now the leader's Raft log has purged the entries that the replica lacks.
    cluster.restart(lagging).await?;
    write(&cluster, &mut writer, 700..750).await?;
    wait::until(
        "the replica has caught up again",
        RECOVERY_TIMEOUT,
        async || {
            let end = read::end_offset(cluster.broker(leader).kafka, topic, 0).await?;
            let here = read::end_offset(cluster.broker(lagging).kafka, topic, 0).await?;
            Ok((here >= end).then_some(()))
        },
    )
    .await?;
    cluster.broker_mut(leader).kill()?;
    write(&cluster, &mut writer, 750..900).await?;
    cluster.restart(leader).await?;
    write(&cluster, &mut writer, 900..950).await?;
    for broker in &cluster.brokers {
        wait_until_compacted(broker, topic, written / 3).await?;
    }
    check(&cluster, topic, &writer).await?;
    // Kill all brokers at once and restart them.
    for broker in &mut cluster.brokers {
        broker.kill()?;
    }
    cluster.start_all().await?;
    write(&cluster, &mut writer, 950..960).await?;
    check(&cluster, topic, &writer).await
}

/// A former leader keeps running with a batch in its segment that is never committed, while the others drop
/// tombstones. Its journal references that segment, which the snapshot has to replace.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_with_an_uncommitted_batch_in_its_segment_gets_a_snapshot() -> Result<()> {
    let mut options = options();
    (options.settings).push(("journal.reference.bytes".to_owned(), "1".to_owned()));
    let mut cluster = Cluster::start_with(options).await?;
    let topic = "deposed";
    topics::create(&cluster, topic, 1, 3).await?;
    let mut writer = Writer::new(topic);
    // No other update has this key.
    let (created, deleted) = ([(KEYS, Some(vec![1]))], [(KEYS, None)]);
    writer.write(&cluster, &created, TIMESTAMP).await?;
    let leader = topics::leader_of(&cluster, topic, 0).await?;
    let followers = [leader % 3 + 1, (leader + 1) % 3 + 1];
    let dir = segments::partition_dir(cluster.broker(leader), topic, 0);
    let committed_bytes = log_bytes(&dir);

    let mut wire = Wire::connect(cluster.broker(leader).kafka).await?;
    let batch = keyed::batch(&updates(10_000), TIMESTAMP)?;
    let (_, uncommitted) = wire.encode(&request(topic, 0, batch), 9)?;
    (followers.iter()).try_for_each(|id| cluster.broker(*id).pause())?;
    wire.send_frame(&uncommitted).await?;
    wait::until("the batch is written", RECOVERY_TIMEOUT, async || {
        Ok((log_bytes(&dir) > committed_bytes).then_some(()))
    })
    .await?;
    cluster.broker(leader).pause()?;
    for id in followers {
        cluster.broker_mut(id).kill()?;
        cluster.start_one(id)?;
    }

    let mut writer = Writer::new(topic);
    writer.write(&cluster, &deleted, TIMESTAMP).await?;
    write(&cluster, &mut writer, 0..700).await?;
    for id in followers {
        wait::until("the tombstone is dropped", RECOVERY_TIMEOUT, async || {
            let Ok(replica) = Replica::read(cluster.broker(id), topic, 0).await else {
                return Ok(None);
            };
            let has_key = replica.records.values().any(|(key, _)| *key == KEYS);
            Ok((!has_key && !replica.records.is_empty()).then_some(()))
        })
        .await?;
    }
    cluster.broker(leader).resume()?;
    cluster
        .broker(leader)
        .wait_for_log("comparing with")
        .await?;
    check(&cluster, topic, &writer).await
}

/// Repeatedly kills a broker with SIGKILL at arbitrary points of a compaction.
#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_killed_during_compaction_loses_nothing() -> Result<()> {
    let mut cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        ..options()
    })
    .await?;
    let topic = "killed";
    topics::create(&cluster, topic, 1, 1).await?;
    let mut writer = Writer::new(topic);
    for round in 0..6 {
        write(&cluster, &mut writer, round * 100..round * 100 + 100).await?;
        let dir = segments::partition_dir(cluster.broker(1), topic, 0);
        // Wait until a compaction is running or has just finished.
        let written = writer.written_bytes;
        wait::until("a compaction", RECOVERY_TIMEOUT, async || {
            let busy = fs::read_dir(&dir)?.flatten().any(|e| {
                let path = e.path();
                path.extension()
                    .is_some_and(|x| x == "cleaned" || x == "swap")
            });
            Ok((busy || log_bytes(&dir) < written / 2).then_some(()))
        })
        .await?;
        cluster.broker_mut(1).kill()?;
        cluster.restart(1).await?;
        check(&cluster, topic, &writer).await?;
    }
    wait_until_compacted(cluster.broker(1), topic, writer.written_bytes / 3).await
}
