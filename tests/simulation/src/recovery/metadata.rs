//! The metadata group has lost its majority, so the survivors recover at their next start.

use super::{GROUP, TOPIC, entry, sorted, start, start_with_records};
use crate::history::Reports;
use crate::script::{Testbed, WAIT_TIMEOUT, until};
use anyhow::{Result, ensure};
use kafka_protocol::error::ResponseError;
use serde_json::{Value, json};
use std::fs;
use std::sync::Arc;
use tidelog_client::{
    ConfigChange, ConfigResource, Consumer, ConsumerConfig, Error, OffsetReset, StartPosition,
};
use tidelog_replication::forced::RecoveryOrder;
use tidelog_tests::produce::{self, PRODUCE_VERSION};
use tokio::time::{sleep, timeout};

pub async fn a_consumer_detects_the_lost_tail_also_after_the_log_has_passed_it(
    testbed: Arc<Testbed>,
) -> Result<()> {
    let (site, [survivor, lost @ ..]) = start_with_records(testbed).await?;
    site.take_down(survivor).await?;
    site.write(TOPIC, 10..15).await?;
    let mut consumers = Vec::new();
    for _ in 0..2 {
        let config = ConsumerConfig::default().with_offset_reset(OffsetReset::Fail);
        let mut consumer = Consumer::new(site.client(&site.brokers()), config).await?;
        consumer
            .assign([(TOPIC, 0, StartPosition::Earliest)])
            .await?;
        for _ in 0..15 {
            timeout(WAIT_TIMEOUT, consumer.next_record()).await??;
        }
        consumers.push(consumer);
    }
    site.lose_disks(&lost).await?;
    site.force_recover(&lost).run_alone(survivor).await?;
    for mut consumer in consumers {
        let error = timeout(WAIT_TIMEOUT, consumer.next_record()).await?.err();
        let is_detected = matches!(
            error,
            Some(Error::Truncated {
                divergent_offset: 10,
                ..
            })
        );
        ensure!(is_detected, "{error:?}");
        site.write(TOPIC, 20..30).await?;
    }
    Ok(())
}

pub async fn min_insync_replicas_does_not_shrink_with_the_voters(
    testbed: Arc<Testbed>,
) -> Result<()> {
    let (site, [survivor, lost @ ..]) = start_with_records(testbed).await?;
    let topic = ConfigResource::Topic(TOPIC.to_owned());
    let change = ConfigChange::Set("min.insync.replicas".to_owned(), "2".to_owned());
    site.admin()
        .await?
        .alter_configs(&topic, &[change], false)
        .await?;
    site.write(TOPIC, 10..11).await?;
    site.await_durable().await;
    site.lose_disks(&lost).await?;
    site.await_no_controller().await?;
    // The order can be stored while the survivor is running.
    site.force_recover(&lost).order(survivor).await?;
    site.take_down(survivor).await?;
    site.start(&[survivor]).await?;
    let request = produce::request(TOPIC, 0, produce::batch(["0".into()])?);
    let produced = site.produce(&request, PRODUCE_VERSION).await?;
    ensure!(
        produced.error_code == ResponseError::NotEnoughReplicas.code(),
        "{produced:?}"
    );
    // One lost broker can return while the other stays down.
    site.start(&[lost[0]]).await?;
    ensure!(site.write(TOPIC, 11..12).await? == 11);
    site.expect_values(TOPIC, &[survivor, lost[0]], 0..12).await
}

pub async fn two_survivors_wait_for_each_other_and_continue_with_the_better_log(
    testbed: Arc<Testbed>,
) -> Result<()> {
    let (site, [worse, better, lost @ ..]) = start::<5>(testbed).await?;
    site.create_on(TOPIC, &site.brokers()).await?;
    site.write(TOPIC, 0..10).await?;
    site.kill(&[worse]).await;
    site.create_on("late", &[better, lost[0], lost[1]]).await?;
    site.write(TOPIC, 10..15).await?;
    site.expect_values(TOPIC, &[better], 0..15).await?;
    site.take_down(better).await?;
    site.lose_disks(&lost).await?;

    let command = site.force_recover(&lost);
    command.order(worse).await?;
    site.spawn(worse).await;
    site.await_log(worse, &format!("broker {better} does not respond"))
        .await?;
    site.stop(worse).await?;
    let mistaken = site.force_recover(&[&lost[..], &[worse]].concat());
    mistaken.order(better).await?;
    site.spawn(worse).await;
    site.await_log(worse, "the forced recovery is waiting")
        .await?;
    let refused = mistaken.order(better).await;
    let reason = format!("broker {worse} is running");
    ensure!(refused.is_err_and(|error| error.to_string().contains(&reason)));
    command.order(better).await?;
    site.start(&[worse, better]).await?;

    let report = command.report().await?;
    for topic in [TOPIC, "late"] {
        ensure!(
            entry(&report, topic, 0)?.chosen == Some(better),
            "{report:?}"
        );
    }
    site.write(TOPIC, 15..16).await?;
    site.expect_values(TOPIC, &[worse, better], 0..16).await?;
    site.start_all().await?;
    site.await_healed().await?;
    site.expect_values(TOPIC, &lost, 0..16).await
}

/// One broker loses its journal, and another is lost before the rebuild has asked it.
pub async fn a_survivor_that_is_being_rebuilt_takes_part(testbed: Arc<Testbed>) -> Result<()> {
    let (site, [intact, rebuilt, lost]) = start_with_records(testbed).await?;
    site.lose_disks(&[lost]).await?;
    site.kill(&[rebuilt]).await;
    fs::remove_dir_all(site.data_dir(rebuilt).join("journal"))?;
    site.spawn(rebuilt).await;
    site.await_log(rebuilt, "will be rebuilt from its peers")
        .await?;
    for survivor in [intact, rebuilt] {
        site.take_down(survivor).await?;
        site.force_recover(&[lost]).order(survivor).await?;
    }
    site.start(&[intact, rebuilt]).await?;
    site.write(TOPIC, 10..11).await?;
    site.start_all().await?;
    site.await_healed().await?;
    site.expect_values(TOPIC, &site.brokers(), 0..11).await
}

pub async fn a_survivor_that_is_killed_at_any_step_recovers_at_its_next_start(
    testbed: Arc<Testbed>,
) -> Result<()> {
    let mut random = testbed.random();
    let (site, [survivor, lost @ ..]) = start_with_records(testbed).await?;
    site.commit(GROUP, TOPIC, 12).await?;
    site.await_healed().await?;
    site.take_down(survivor).await?;
    site.lose_disks(&lost).await?;
    site.force_recover(&lost).order(survivor).await?;
    let data_dir = site.data_dir(survivor);
    site.spawn(survivor).await;
    let order = fs::read(RecoveryOrder::path(&data_dir))?;
    site.await_log(survivor, "forced the metadata group")
        .await?;
    sleep(random.millis(0, 8)).await;
    site.kill(&[survivor]).await;
    for stage in ["inspecting", "repairing"] {
        if !RecoveryOrder::path(&data_dir).exists() {
            // As after a crash before the order was removed.
            fs::write(RecoveryOrder::path(&data_dir), &order)?;
            RecoveryOrder::renew(&data_dir)?;
        }
        site.spawn(survivor).await;
        site.await_log(survivor, &format!("the forced recovery is {stage}"))
            .await?;
        site.kill(&[survivor]).await;
    }
    site.start(&[survivor]).await?;
    ensure!(site.write(TOPIC, 10..11).await? == 10);
    ensure!(site.committed(GROUP, TOPIC).await? == Some(10));
    let recoveries: Vec<Value> =
        serde_json::from_slice(&fs::read(data_dir.join("recoveries.json"))?)?;
    ensure!(
        recoveries.len() == 1 && recoveries[0]["lost"] == json!(sorted(&lost)),
        "{recoveries:?}"
    );
    site.expect_values(TOPIC, &[survivor], 0..11).await
}

pub async fn survivors_that_were_recovered_separately_reject_each_other(
    testbed: Arc<Testbed>,
) -> Result<()> {
    let (site, [first, second, lost]) = start_with_records(testbed).await?;
    site.lose_disks(&[lost]).await?;
    site.kill(&[second]).await;
    site.force_recover(&[second, lost]).run_alone(first).await?;
    site.write(TOPIC, 10..11).await?;
    site.kill(&[first]).await;
    site.force_recover(&[first, lost]).run_alone(second).await?;
    site.write(TOPIC, 20..21).await?;
    site.testbed.history.lock().allowed_reports = Reports::Conflicts;
    site.start(&[first]).await?;
    for (broker, last) in [(first, 10), (second, 20)] {
        site.await_log(broker, "were recovered separately").await?;
        site.expect_values(TOPIC, &[broker], (0..10).chain([last]))
            .await?;
    }
    Ok(())
}

pub async fn an_absent_broker_blocks_no_rebuild_and_an_unknown_one_returns(
    testbed: Arc<Testbed>,
) -> Result<()> {
    const UNKNOWN: i32 = 4;
    let (site, [survivor, returning, absent]) = start_with_records(testbed).await?;
    site.take_down(survivor).await?;
    site.start(&[UNKNOWN]).await?;
    let lost = [returning, absent, UNKNOWN];
    site.lose_disks(&lost).await?;
    site.force_recover(&lost).run_alone(survivor).await?;
    site.start(&[returning]).await?;
    site.await_in_sync(TOPIC).await?;
    until("the returned broker is a voter again", async || {
        ensure!(site.voters().await? == sorted(&[survivor, returning]));
        Ok(())
    })
    .await?;
    site.write(TOPIC, 10..11).await?;

    site.await_durable().await;
    site.lose_disks(&[survivor]).await?;
    for broker in [survivor, UNKNOWN, absent] {
        site.start(&[broker]).await?;
    }
    site.await_healed().await?;
    site.expect_values(TOPIC, &site.brokers(), 0..11).await
}
