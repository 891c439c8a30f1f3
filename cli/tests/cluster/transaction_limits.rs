//! Transaction timeouts, transactional ID expiration and unresponsive coordinators.

use anyhow::{Result, ensure};
use kafka_protocol::error::ResponseError;
use tidelog_client::{Admin, TransactionFilters};
use tidelog_tests::client_suite::ground::client;
use tidelog_tests::txn::{self, TxnProducer, read_committed};
use tidelog_tests::wire::Wire;
use tidelog_tests::{BrokerId, Cluster, ClusterOptions, topics, wait};

use super::RECOVERY_TIMEOUT;
use super::transactions::{code, wait_until_stable};

/// Creates a single-partition topic whose leader is not `broker`.
async fn create_topic_not_led_by(
    cluster: &Cluster,
    name: &str,
    broker: BrokerId,
) -> Result<String> {
    for n in 0..6 {
        let topic = format!("{name}-{n}");
        topics::create(cluster, &topic, 1, 3).await?;
        if topics::leader_of(cluster, &topic, 0).await? != broker {
            return Ok(topic);
        }
    }
    anyhow::bail!("{broker} leads every topic")
}

/// The coordinator hangs (its process is paused and its connections stay open), once with a
/// transaction open and once with a decided transaction whose markers are unwritten. A new
/// coordinator completes the transaction, so consumers advance.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_that_hangs_does_not_hold_the_last_stable_offset() -> Result<()> {
    for decided in [false, true] {
        // Each case has its own cluster, because leadership moves back to a resumed broker.
        let cluster = Cluster::start().await?;
        let id = format!("hangs-{decided}");
        // Only the open transaction must time out, and not before it has been observed.
        let timeout_ms = if decided { 60_000 } else { 8_000 };
        let mut producer = TxnProducer::init(&cluster, &id, timeout_ms, false).await?;
        let coordinator = txn::coordinator(&cluster, &id).await?;
        let topic = create_topic_not_led_by(&cluster, &id, coordinator.id).await?;
        let topic = topic.as_str();
        ensure!(producer.produce(&cluster, topic, 0, &["x"]).await?.0 == 0);
        let leader = topics::leader_of(&cluster, topic, 0).await?;
        let blocked = read_committed(cluster.broker(leader), topic, 0).await?;
        ensure!(
            blocked.last_stable_offset < blocked.high_watermark,
            "{blocked:?}"
        );
        if decided {
            let mut wire = Wire::connect(coordinator.kafka).await?;
            let request = producer.end_request(true);
            let response = wire.call(&request, producer.end_version()).await?;
            ensure!(response.error_code == 0, "{response:?}");
        }
        coordinator.pause()?;
        let read = wait::until("the last stable offset", RECOVERY_TIMEOUT, async || {
            let read = read_committed(cluster.broker(leader), topic, 0).await?;
            Ok((read.last_stable_offset == read.high_watermark).then_some(read))
        })
        .await;
        coordinator.resume()?;
        let expected: &[&str] = if decided { &["x"] } else { &[] };
        ensure!(
            read.as_ref().is_ok_and(|r| r.values == expected),
            "{read:?}"
        );
        // The resumed old coordinator does not change the outcome.
        let again = producer.end(&cluster, true).await?;
        let error_code = if decided {
            0
        } else {
            code(ResponseError::ProducerFenced)
        };
        ensure!(again == error_code, "{again}");
        let read = wait_until_stable(&cluster, topic, 0).await?;
        ensure!(read.values == expected, "{read:?}");
    }
    Ok(())
}

/// A transactional ID that is idle for `transactional.id.expiration.ms` is removed, and stays
/// removed after a coordinator failover.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn idle_transactional_ids_expire() -> Result<()> {
    let mut cluster = Cluster::start_with(ClusterOptions {
        settings: vec![("transactional.id.expiration.ms".into(), "8000".into())],
        ..ClusterOptions::default()
    })
    .await?;
    topics::create(&cluster, "idle", 1, 3).await?;
    let mut producer = TxnProducer::init(&cluster, "idle", 60_000, false).await?;
    ensure!(producer.produce(&cluster, "idle", 0, &["x"]).await?.0 == 0);
    // An ID with an open transaction outlives the expiration time.
    let mut open = TxnProducer::init(&cluster, "open", 60_000, false).await?;
    ensure!(open.produce(&cluster, "idle", 0, &["y"]).await?.0 == 0);
    let admin = Admin::new(client(&cluster.bootstrap())).await?;
    let listed = async || -> Result<Vec<String>> {
        let all = TransactionFilters::default();
        let listed = admin.list_transactions(&all).await?;
        Ok(listed.into_iter().map(|t| t.transactional_id).collect())
    };
    ensure!(producer.end(&cluster, true).await? == 0);
    ensure!(
        listed().await?.contains(&"idle".to_owned()),
        "the ID expired immediately"
    );
    wait::until("the idle ID to expire", RECOVERY_TIMEOUT, async || {
        Ok((listed().await? == ["open"]).then_some(()))
    })
    .await?;
    let coordinator = txn::coordinator(&cluster, "idle").await?.id;
    cluster.broker_mut(coordinator).kill()?;
    let error_code = producer.end(&cluster, true).await?;
    ensure!(
        error_code == code(ResponseError::InvalidProducerIdMapping),
        "{error_code}"
    );
    ensure!(open.end(&cluster, true).await? == 0);
    // A producer that reuses the expired ID gets a new producer ID.
    let again = TxnProducer::init(&cluster, "idle", 60_000, false).await?;
    ensure!(
        again.epoch == 0 && again.producer_id != producer.producer_id,
        "{} {}",
        again.producer_id,
        again.epoch
    );
    Ok(())
}

/// KIP-890: a late batch from the epoch of a committed or aborted transaction does not open a new
/// transaction.
#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_batch_after_the_end_of_its_transaction_is_rejected() -> Result<()> {
    let cluster = Cluster::start().await?;
    topics::create(&cluster, "late", 2, 3).await?;
    for commit in [true, false] {
        let id = format!("late-{commit}");
        let mut producer = TxnProducer::init(&cluster, &id, 60_000, false).await?;
        ensure!(producer.produce(&cluster, "late", 0, &["in"]).await?.0 == 0);
        // One late batch for a partition with a marker of this transaction, and one for a partition
        // without.
        let late = [0, 1].map(|partition| producer.request("late", partition, &["late"]));
        ensure!(producer.end(&cluster, commit).await? == 0);
        wait_until_stable(&cluster, "late", 0).await?;
        for (partition, request) in (0..).zip(&late) {
            let leader = topics::leader_of(&cluster, "late", partition).await?;
            let mut wire = Wire::connect(cluster.broker(leader).kafka).await?;
            let response = wire.call(request, producer.produce_version()).await?;
            let error_code = response.responses[0].partition_responses[0].error_code;
            ensure!(
                error_code == code(ResponseError::InvalidProducerEpoch),
                "{partition}: {error_code}"
            );
            let read = read_committed(cluster.broker(leader), "late", partition).await?;
            ensure!(read.last_stable_offset == read.high_watermark, "{read:?}");
            ensure!(!read.values.contains(&"late".to_owned()), "{read:?}");
        }
    }
    Ok(())
}
