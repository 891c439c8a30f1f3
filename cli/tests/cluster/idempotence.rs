//! A partition's producer state survives failovers, snapshots and restarts.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::InitProducerIdRequest;
use tidelog_client::{Admin, ConfigChange, ConfigResource, TopicPartition};
use tidelog_jepsen::History;
use tidelog_tests::batch::Batch;
use tidelog_tests::client_suite::ground::client;
use tidelog_tests::load::connect;
use tidelog_tests::produce::{Produced, produce, produce_to};
use tidelog_tests::wire::Wire;
use tidelog_tests::{BrokerId, Cluster, bulk, topics, wait};
use tokio::time::Instant;

use super::RECOVERY_TIMEOUT;

const BATCHES: i32 = 7;
/// How long a leader waits for a majority before it fails the batches it has accepted.
const MAJORITY_TIMEOUT: Duration = Duration::from_millis(400);
/// More than a leader retains for a lagging follower.
const MISSED_BYTES: u64 = 32 << 20;

async fn producer_id(cluster: &Cluster) -> Result<i64> {
    let init = InitProducerIdRequest::default()
        .with_transactional_id(None)
        .with_transaction_timeout_ms(60_000);
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    let response = wire.call(&init, 4).await?;
    ensure!(response.error_code == 0, "{response:?}");
    Ok(response.producer_id.0)
}

/// Sends batch `number` to the partition's leader, retrying transient errors.
async fn send(cluster: &Cluster, topic: &str, id: i64, number: i32) -> Result<Produced> {
    let batch = Batch::of(&[b"x", b"y"])
        .with_producer(id, 0, 2 * number)
        .encode();
    wait::until("a Produce response", RECOVERY_TIMEOUT, async || {
        let leader = topics::leader_of(cluster, topic, 0).await?;
        let mut wire = Wire::connect(cluster.broker(leader).kafka).await?;
        let produced = produce(&mut wire, topic, 0, batch.clone()).await?;
        let transient = [
            ResponseError::NotLeaderOrFollower,
            ResponseError::RequestTimedOut,
        ];
        let transient = transient.iter().any(|e| e.code() == produced.error_code);
        Ok((!transient).then_some(produced))
    })
    .await
}

/// Resends all batches. The last five return their original offsets, older ones are out of order,
/// and nothing is appended.
async fn assert_duplicates_detected(cluster: &Cluster, topic: &str, id: i64) -> Result<()> {
    for number in 0..BATCHES {
        let produced = send(cluster, topic, id, number).await?;
        let expected = if number < BATCHES - 5 {
            (ResponseError::OutOfOrderSequenceNumber.code(), -1)
        } else {
            (0, i64::from(2 * number))
        };
        ensure!(
            (produced.error_code, produced.base_offset) == expected,
            "batch {number}: {produced:?}"
        );
    }
    Ok(())
}

/// Waits until `broker` leads the partition, as a preferred leader does once it has caught up.
async fn wait_for_leader(cluster: &Cluster, topic: &str, broker: BrokerId) -> Result<()> {
    wait::until("the preferred leader", RECOVERY_TIMEOUT, async || {
        let leader = topics::leader_of(cluster, topic, 0).await?;
        Ok((leader == broker).then_some(()))
    })
    .await
}

/// Redpanda #5356 and #3039: every possible leader detects duplicates, whether it was elected after
/// a failover, received a snapshot after the batches were deleted, or recovered from its disk.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn duplicates_are_detected_after_failover_snapshot_and_restart() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let topic = "repeated";
    topics::create(&cluster, topic, 1, 3).await?;
    let id = producer_id(&cluster).await?;
    let preferred = topics::leader_of(&cluster, topic, 0).await?;
    for number in 0..BATCHES {
        let produced = send(&cluster, topic, id, number).await?;
        ensure!(produced.error_code == 0, "{produced:?}");
        ensure!(
            produced.base_offset == i64::from(2 * number),
            "{produced:?}"
        );
    }
    assert_duplicates_detected(&cluster, topic, id).await?;

    // Another leader.
    cluster.broker_mut(preferred).kill()?;
    assert_duplicates_detected(&cluster, topic, id).await?;

    // Delete the records. The Raft log that held them is purged too.
    let leader = topics::leader_of(&cluster, topic, 0).await?;
    let at = cluster.broker(leader).kafka;
    bulk::write(at, topic, 0, MISSED_BYTES, 0, &mut History::default()).await?;
    let admin = Admin::new(client(&at.to_string())).await?;
    let topic_partition = TopicPartition::new(topic, 0);
    let start = admin
        .delete_records(&[(topic_partition.clone(), None)].into())
        .await?;
    ensure!(
        start[&topic_partition] > i64::from(2 * BATCHES),
        "{start:?}"
    );
    assert_duplicates_detected(&cluster, topic, id).await?;

    // A leader whose producer state came only from a snapshot.
    cluster.restart(preferred).await?;
    wait_for_leader(&cluster, topic, preferred).await?;
    let log = cluster.broker(preferred).log()?;
    ensure!(
        log.contains("copying from peers"),
        "the broker caught up without a snapshot"
    );
    assert_duplicates_detected(&cluster, topic, id).await?;

    // All brokers recover from their disks.
    for broker in 1..=3 {
        cluster.broker_mut(broker).kill()?;
    }
    cluster.start_all().await?;
    assert_duplicates_detected(&cluster, topic, id).await?;
    let next = send(&cluster, topic, id, BATCHES).await?;
    ensure!(next.error_code == 0, "{next:?}");
    Ok(())
}

/// `producer.id.expiration.ms`: all replicas expire the same producers, so the next leader does not
/// know them either.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn idle_producers_expire_on_all_replicas() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let topic = "forgotten";
    topics::create(&cluster, topic, 1, 3).await?;
    let id = producer_id(&cluster).await?;
    ensure!(send(&cluster, topic, id, 0).await?.error_code == 0);
    let topic_partition = TopicPartition::new(topic, 0);
    let known = async |cluster: &Cluster| -> Result<bool> {
        let admin = Admin::new(client(&cluster.bootstrap())).await?;
        let producers = admin.describe_producers(&topic_partition).await?;
        Ok(producers.iter().any(|p| p.producer_id == id))
    };
    // The expiration is short only while the test waits for it, so that no other step has to be
    // faster.
    let expire_after = |ms: u32| {
        let setting = format!("producer.id.expiration.ms={ms}");
        cluster.command(&["broker", "alter", "all", "--config", &setting])
    };
    ensure!(known(&cluster).await?, "the producer expired immediately");
    expire_after(2_000)?;
    wait::until("the producer to expire", RECOVERY_TIMEOUT, async || {
        Ok((!known(&cluster).await?).then_some(()))
    })
    .await?;
    expire_after(3_600_000)?;
    let leader = topics::leader_of(&cluster, topic, 0).await?;
    cluster.broker_mut(leader).kill()?;
    // A sequence gap would be rejected if the producer were still known.
    let produced = send(&cluster, topic, id, 5).await?;
    ensure!(
        (produced.error_code, produced.base_offset) == (0, 2),
        "{produced:?}"
    );
    known(&cluster)
        .await?
        .then_some(())
        .context("the producer is not known after its new batch")
}

/// A pipelining producer has its second batch in flight when the first is rejected. The partition
/// does not know the producer yet, and must not accept the second batch as its first.
#[tokio::test(flavor = "multi_thread")]
async fn a_batch_does_not_overtake_a_rejected_one() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let topic = "overtaking";
    topics::create(&cluster, topic, 1, 3).await?;
    let admin = Admin::new(client(&cluster.bootstrap())).await?;
    let min_isr = ConfigChange::Set("min.insync.replicas".to_owned(), "3".to_owned());
    admin
        .alter_configs(&ConfigResource::Topic(topic.into()), &[min_isr], false)
        .await?;
    let id = producer_id(&cluster).await?;
    let leader = topics::leader_of(&cluster, topic, 0).await?;
    let mut wire = Wire::connect(cluster.broker(leader).kafka).await?;
    let mut produced = async |batch: Batch| produce(&mut wire, topic, 0, batch.encode()).await;
    let numbered = |number: i32| Batch::of(&[b"x", b"y"]).with_producer(id, 0, 2 * number);

    let follower = (1..=3).find(|b| *b != leader).context("a follower")?;
    cluster.broker_mut(follower).kill()?;
    let rejected = ResponseError::NotEnoughReplicas.code();
    wait::until("too few replicas", RECOVERY_TIMEOUT, async || {
        let probe = produced(Batch::of(&[b"probe"])).await?;
        Ok((probe.error_code == rejected).then_some(()))
    })
    .await?;
    ensure!(produced(numbered(0)).await?.error_code == rejected);
    cluster.restart(follower).await?;
    let end = wait::until("all replicas", RECOVERY_TIMEOUT, async || {
        let probe = produced(Batch::of(&[b"probe"])).await?;
        Ok((probe.error_code == 0).then_some(probe.base_offset + 1))
    })
    .await?;

    for number in [1, 2] {
        let late = produced(numbered(number)).await?;
        let expected = ResponseError::OutOfOrderSequenceNumber.code();
        ensure!(late.error_code == expected, "batch {number}: {late:?}");
    }
    for number in [0, 1, 2] {
        let written = produced(numbered(number)).await?;
        let expected = (0, end + i64::from(2 * number));
        ensure!(
            (written.error_code, written.base_offset) == expected,
            "batch {number}: {written:?}"
        );
    }
    Ok(())
}

/// A broker that is reported as leader accepts batches immediately, so a producer's first batch is
/// not rejected.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_accepts_batches_as_soon_as_it_is_reported() -> Result<()> {
    const TOPICS: usize = 20;
    const PARTITIONS: i32 = 12;
    let cluster = Cluster::start().await?;
    let kafka = connect(&cluster.bootstrap()).await?;
    for number in 0..TOPICS {
        let topic = format!("new-{number}");
        let creation = topics::create_without_waiting(&kafka, &topic, PARTITIONS, 3);
        let writers = (1..=3).map(|broker| write_once_leader(&cluster, broker, &topic, PARTITIONS));
        let (created, written) = tokio::join!(creation, try_join_all(writers));
        created?;
        let written: i32 = written?.iter().sum();
        ensure!(written == PARTITIONS, "{topic}: {written}");
    }
    Ok(())
}

/// Writes to each partition of a topic as soon as the broker reports itself as its leader, until
/// all partitions have leaders.
async fn write_once_leader(
    cluster: &Cluster,
    broker: BrokerId,
    topic: &str,
    partitions: i32,
) -> Result<i32> {
    let mut wire = Wire::connect(cluster.broker(broker).kafka).await?;
    let mut left: BTreeSet<i32> = (0..partitions).collect();
    let mut written = 0;
    let until = Instant::now() + RECOVERY_TIMEOUT;
    while !left.is_empty() {
        ensure!(Instant::now() < until, "{topic}: {left:?} have no leaders");
        let known = topics::leaders(cluster, broker, topic).await?;
        let named = known.into_iter().filter(|(p, _)| left.remove(p));
        let led: Vec<i32> = named
            .filter(|(_, l)| *l == broker)
            .map(|(p, _)| p)
            .collect();
        if led.is_empty() {
            continue;
        }
        let batch = Batch::of(&[b"x"]).encode();
        let sent_at = Instant::now();
        for (partition, produced) in produce_to(&mut wire, topic, &led, &batch).await? {
            // On a loaded machine, the leader may need longer than this to reach a majority.
            let rejected = produced.error_code == ResponseError::NotLeaderOrFollower.code();
            if rejected && sent_at.elapsed() >= MAJORITY_TIMEOUT {
                left.insert(partition);
                continue;
            }
            ensure!(
                produced.error_code == 0,
                "{topic}-{partition}: {produced:?}"
            );
            written += 1;
        }
    }
    Ok(written)
}
