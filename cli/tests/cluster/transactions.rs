//! Transactions under failures of producers, coordinators and partition leaders.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use kafka_protocol::error::ResponseError;
use tidelog_tests::read::leader_end_offset;
use tidelog_tests::txn::{self, Committed, TxnProducer, read_committed};
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, topics, wait};

use super::RECOVERY_TIMEOUT;

const TIMEOUT_MS: i32 = 60_000;
/// A timeout that a test waits for. It still lets a transaction commit on a busy machine.
const SHORT_TIMEOUT_MS: i32 = 5_000;

pub(super) fn code(error: ResponseError) -> i16 {
    error.code()
}

/// Waits until the partition's leader has no open transaction, and returns the committed records.
pub(super) async fn wait_until_stable(
    cluster: &Cluster,
    topic: &str,
    partition: i32,
) -> Result<Committed> {
    let what = format!("no open transaction in {topic}-{partition}");
    wait::until(&what, RECOVERY_TIMEOUT, async || {
        let leader = topics::leader_of(cluster, topic, partition).await?;
        let broker = cluster.broker(leader);
        // Only a leader returns the end offset. A leader that was just replaced may not know the
        // commit point yet.
        let end = leader_end_offset(broker.kafka, topic, partition).await?;
        let read = read_committed(broker, topic, partition).await?;
        let is_complete = read.high_watermark >= end;
        Ok((is_complete && read.last_stable_offset == read.high_watermark).then_some(read))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_replica_shows_committed_transactions_only() -> Result<()> {
    let cluster = Cluster::start().await?;
    topics::create(&cluster, "seen", 1, 3).await?;
    let mut expected = Vec::new();
    for old in [true, false] {
        let mut producer = TxnProducer::init(&cluster, "seen", TIMEOUT_MS, old).await?;
        for round in 0..6 {
            let values = [format!("{old}-{round}-a"), format!("{old}-{round}-b")];
            let values = [values[0].as_str(), values[1].as_str()];
            ensure!(producer.produce(&cluster, "seen", 0, &values).await?.0 == 0);
            let leader = topics::leader_of(&cluster, "seen", 0).await?;
            let open = read_committed(cluster.broker(leader), "seen", 0).await?;
            ensure!(open.values == expected, "open: {open:?}");
            ensure!(open.last_stable_offset == open.high_watermark - 2);
            let commit = round % 2 == 0;
            ensure!(producer.end(&cluster, commit).await? == 0);
            if commit {
                expected.extend(values.map(str::to_owned));
            }
            wait_until_stable(&cluster, "seen", 0).await?;
        }
    }
    for broker in &cluster.brokers {
        wait::until("the replica to follow", RECOVERY_TIMEOUT, async || {
            let read = read_committed(broker, "seen", 0).await?;
            let stable = read.last_stable_offset == read.high_watermark;
            Ok((read.values == expected && stable).then_some(()))
        })
        .await?;
    }
    Ok(())
}

/// The topic has partitions on every broker. A broker that is a partition leader but not the
/// coordinator is dead when the transaction commits. The other partitions get their markers
/// immediately, and its partitions get theirs once they have a new leader.
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_killed_between_markers_leaves_no_partial_transaction() -> Result<()> {
    for old in [true, false] {
        let mut cluster = Cluster::start().await?;
        topics::create(&cluster, "half", 6, 3).await?;
        let mut producer = TxnProducer::init(&cluster, "half", TIMEOUT_MS, old).await?;
        for partition in 0..6 {
            let written = producer
                .produce(&cluster, "half", partition, &["x"])
                .await?;
            ensure!(written.0 == 0, "{written:?}");
        }
        let coordinator = txn::coordinator(&cluster, "half").await?.id;
        let victim = (1..=3).find(|id| *id != coordinator).unwrap_or(1);
        cluster.broker_mut(victim).kill()?;
        ensure!(producer.end(&cluster, true).await? == 0);
        for partition in 0..6 {
            let read = wait_until_stable(&cluster, "half", partition).await?;
            ensure!(read.values == ["x"], "{partition}: {read:?}");
        }
        // The next transaction begins once all of this one's markers are written.
        for partition in 0..6 {
            let written = producer
                .produce(&cluster, "half", partition, &["y"])
                .await?;
            ensure!(written.0 == 0, "{written:?}");
        }
        ensure!(producer.end(&cluster, false).await? == 0);
        for partition in 0..6 {
            let read = wait_until_stable(&cluster, "half", partition).await?;
            ensure!(read.values == ["x"], "{partition}: {read:?}");
        }
    }
    Ok(())
}

/// The coordinator is killed right after it responds, and its successor completes the decided
/// transaction. If the coordinator is killed before a decision, the transaction stays open and the
/// producer continues it.
#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_new_coordinator_completes_a_decided_transaction() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    topics::create(&cluster, "decided", 3, 3).await?;
    let mut producer = TxnProducer::init(&cluster, "decided", TIMEOUT_MS, false).await?;
    for partition in 0..3 {
        let written = producer
            .produce(&cluster, "decided", partition, &["x"])
            .await?;
        ensure!(written.0 == 0, "{written:?}");
    }
    let coordinator = txn::coordinator(&cluster, "decided").await?;
    let (id, address) = (coordinator.id, coordinator.kafka);
    let mut wire = Wire::connect(address).await?;
    let request = producer.end_request(true);
    let response = wire.call(&request, producer.end_version()).await?;
    ensure!(response.error_code == 0, "{response:?}");
    cluster.broker_mut(id).kill()?;
    for partition in 0..3 {
        let read = wait_until_stable(&cluster, "decided", partition).await?;
        ensure!(read.values == ["x"], "{partition}: {read:?}");
    }
    // The response might have been lost: on a retry, the new coordinator returns the same result.
    ensure!(producer.end(&cluster, true).await? == 0);
    ensure!(producer.epoch == response.producer_epoch);

    cluster.restart(id).await?;
    let written = producer.produce(&cluster, "decided", 0, &["y"]).await?;
    ensure!(written.0 == 0, "{written:?}");
    let id = txn::coordinator(&cluster, "decided").await?.id;
    cluster.broker_mut(id).kill()?;
    let written = producer.produce(&cluster, "decided", 1, &["y"]).await?;
    ensure!(written.0 == 0, "{written:?}");
    ensure!(producer.end(&cluster, true).await? == 0);
    for partition in 0..2 {
        let read = wait_until_stable(&cluster, "decided", partition).await?;
        ensure!(read.values == ["x", "y"], "{partition}: {read:?}");
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn zombies_are_fenced_and_transactions_time_out() -> Result<()> {
    let cluster = Cluster::start().await?;
    topics::create(&cluster, "fenced", 1, 3).await?;
    for old in [true, false] {
        let mut zombie = TxnProducer::init(&cluster, "fenced", TIMEOUT_MS, old).await?;
        ensure!(zombie.produce(&cluster, "fenced", 0, &["z"]).await?.0 == 0);
        let mut successor = TxnProducer::init(&cluster, "fenced", SHORT_TIMEOUT_MS, old).await?;
        let read = wait_until_stable(&cluster, "fenced", 0).await?;
        ensure!(read.values.is_empty(), "{read:?}");
        ensure!(successor.produce(&cluster, "fenced", 0, &["h"]).await?.0 == 0);
        let written = zombie.produce(&cluster, "fenced", 0, &["z"]).await?.0;
        let fencing_errors = [
            ResponseError::InvalidProducerEpoch,
            ResponseError::ProducerFenced,
        ];
        ensure!(fencing_errors.map(code).contains(&written), "{written}");
        let ended = zombie.end(&cluster, true).await?;
        ensure!(ended == code(ResponseError::ProducerFenced), "{ended}");
        // The successor's transaction times out, so a later commit fails.
        let read = wait_until_stable(&cluster, "fenced", 0).await?;
        ensure!(read.values.is_empty(), "{read:?}");
        let ended = successor.end(&cluster, true).await?;
        ensure!(ended == code(ResponseError::ProducerFenced), "{ended}");
        let aborted = successor.end(&cluster, false).await?;
        if old {
            ensure!(aborted == code(ResponseError::ProducerFenced), "{aborted}");
            continue;
        }
        // An abort succeeds because the transaction is already aborted, and the successor
        // continues.
        ensure!(aborted == 0, "{aborted}");
        ensure!(successor.produce(&cluster, "fenced", 0, &["n"]).await?.0 == 0);
        ensure!(successor.end(&cluster, true).await? == 0);
        let read = wait_until_stable(&cluster, "fenced", 0).await?;
        ensure!(read.values == ["n"], "{read:?}");
    }
    Ok(())
}

/// KAFKA-17754: a delayed EndTxn that was meanwhile retried on another connection must not end the
/// next transaction.
#[tokio::test(flavor = "multi_thread")]
async fn a_delayed_end_txn_does_not_end_the_next_transaction() -> Result<()> {
    let cluster = Cluster::start().await?;
    topics::create(&cluster, "delayed", 1, 3).await?;
    let mut producer = TxnProducer::init(&cluster, "delayed", TIMEOUT_MS, false).await?;
    ensure!(producer.produce(&cluster, "delayed", 0, &["a"]).await?.0 == 0);
    let coordinator = txn::coordinator(&cluster, "delayed").await?;
    let mut delayed = Wire::connect(coordinator.kafka).await?;
    let request = producer.end_request(true);
    let (correlation, bytes) = delayed.encode(&request, producer.end_version())?;
    // The broker has received all but the last byte of the request.
    let mut frame = (bytes.len() as i32).to_be_bytes().to_vec();
    frame.extend_from_slice(&bytes);
    let (last, most) = frame.split_last().expect("the frame is not empty");
    delayed.send_bytes(most).await?;

    ensure!(producer.end(&cluster, true).await? == 0);
    ensure!(producer.produce(&cluster, "delayed", 0, &["b"]).await?.0 == 0);
    delayed.send_bytes(&[*last]).await?;
    let mut response = delayed.receive_frame().await?.expect("the broker responds");
    type End = kafka_protocol::messages::EndTxnRequest;
    let response = Wire::decode::<End>(&mut response, producer.end_version(), correlation)?;
    ensure!(
        response.error_code == code(ResponseError::ProducerFenced),
        "{response:?}"
    );
    let leader = topics::leader_of(&cluster, "delayed", 0).await?;
    let read = read_committed(cluster.broker(leader), "delayed", 0).await?;
    ensure!(read.values == ["a"], "{read:?}");
    ensure!(producer.end(&cluster, false).await? == 0);
    let read = wait_until_stable(&cluster, "delayed", 0).await?;
    ensure!(read.values == ["a"], "{read:?}");
    Ok(())
}

/// Pipelined requests, the first of which begins the transaction, are processed in order.
#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn pipelined_requests_of_a_new_transaction_keep_their_order() -> Result<()> {
    let cluster = Cluster::start().await?;
    topics::create(&cluster, "pipelined", 1, 3).await?;
    let leader = topics::leader_of(&cluster, "pipelined", 0).await?;
    for old in [true, false] {
        let mut producer = TxnProducer::init(&cluster, "pipelined", TIMEOUT_MS, old).await?;
        for _ in 0..3 {
            if old {
                ensure!(producer.add(&cluster, "pipelined", 0).await? == 0);
            }
            let version = producer.produce_version();
            let mut wire = Wire::connect(cluster.broker(leader).kafka).await?;
            let mut sent = Vec::new();
            for i in 0..20 {
                let request = producer.request("pipelined", 0, &[&format!("{i:02}")]);
                let (correlation, bytes) = wire.encode(&request, version)?;
                wire.send_frame(&bytes).await?;
                sent.push(correlation);
            }
            type Produce = kafka_protocol::messages::ProduceRequest;
            for correlation in sent {
                let mut frame = wire.receive_frame().await?.expect("the broker responds");
                let response = Wire::decode::<Produce>(&mut frame, version, correlation)?;
                let response = &response.responses[0].partition_responses[0];
                ensure!(response.error_code == 0, "{response:?}");
            }
            ensure!(producer.end(&cluster, true).await? == 0);
        }
    }
    let read = wait_until_stable(&cluster, "pipelined", 0).await?;
    let once: Vec<String> = (0..20).map(|i| format!("{i:02}")).collect();
    ensure!(read.values == vec![once; 6].concat(), "{read:?}");
    Ok(())
}

/// A batch that belongs to no transaction known to the coordinator is rejected, and nothing is
/// written.
#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn records_outside_of_a_transaction_are_rejected() -> Result<()> {
    let cluster = Cluster::start().await?;
    topics::create(&cluster, "outside", 2, 3).await?;
    let mut producer = TxnProducer::init(&cluster, "outside", TIMEOUT_MS, true).await?;
    ensure!(producer.add(&cluster, "outside", 0).await? == 0);
    let mut codes = BTreeSet::new();
    for version in [10, 11] {
        // Partition 1 was not added to the transaction.
        let request = producer.request("outside", 1, &["lost"]);
        let leader = topics::leader_of(&cluster, "outside", 1).await?;
        let mut wire = Wire::connect(cluster.broker(leader).kafka).await?;
        let response = wire.call(&request, version).await?;
        codes.insert(response.responses[0].partition_responses[0].error_code);
    }
    let expected = [
        ResponseError::InvalidTxnState,
        ResponseError::TransactionAbortable,
    ];
    ensure!(codes == expected.map(code).into(), "{codes:?}");
    let mut unknown_producer = TxnProducer::init(&cluster, "stranger", TIMEOUT_MS, false).await?;
    unknown_producer.producer_id += 1_000_000;
    let written = unknown_producer
        .produce(&cluster, "outside", 1, &["lost"])
        .await?
        .0;
    ensure!(
        written == code(ResponseError::InvalidProducerIdMapping),
        "{written}"
    );
    let read = wait_until_stable(&cluster, "outside", 1).await?;
    ensure!(read.high_watermark == 0, "{read:?}");
    Ok(())
}

/// The marker reaches the new topic, where the producer has written nothing. A producer of
/// transaction version 1 then continues with the sequence that it had in the old topic.
#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_producer_continues_after_its_topic_was_recreated_during_a_transaction() -> Result<()> {
    const TOPIC: &str = "recreated";
    let mut cluster = Cluster::start().await?;
    topics::create(&cluster, TOPIC, 1, 3).await?;
    let mut producer = TxnProducer::init(&cluster, TOPIC, TIMEOUT_MS, true).await?;
    ensure!(producer.produce(&cluster, TOPIC, 0, &["old"]).await?.0 == 0);
    topics::delete(&cluster, 1, TOPIC).await?;
    for broker in 1..=3 {
        wait::until("the deletion", RECOVERY_TIMEOUT, async || {
            let leaders = topics::leaders(&cluster, broker, TOPIC).await?;
            Ok(leaders.is_empty().then_some(()))
        })
        .await?;
    }
    topics::create(&cluster, TOPIC, 1, 3).await?;
    ensure!(producer.end(&cluster, true).await? == 0);

    let written = producer.produce(&cluster, TOPIC, 0, &["first"]).await?;
    ensure!(written == (0, 1), "error code and offset: {written:?}");
    // The followers have decided as the leader has.
    let leader = topics::leader_of(&cluster, TOPIC, 0).await?;
    cluster.broker_mut(leader).kill()?;
    ensure!(producer.produce(&cluster, TOPIC, 0, &["second"]).await? == (0, 2));
    ensure!(producer.end(&cluster, true).await? == 0);
    let read = wait_until_stable(&cluster, TOPIC, 0).await?;
    ensure!(read.values == ["first", "second"], "{read:?}");
    Ok(())
}
