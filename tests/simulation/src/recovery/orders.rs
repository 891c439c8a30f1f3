//! An order is carried out only while its assumptions hold, and with all survivors.

use super::{TOPIC, entry, start_with_records};
use crate::script::Testbed;
use anyhow::{Result, ensure};
use std::fs::{self, File};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tidelog_proto_recovery::MetadataOutcome;
use tidelog_replication::forced::RecoveryOrder;

pub async fn an_order_is_cancelled_when_the_lost_brokers_return_or_after_an_hour(
    testbed: Arc<Testbed>,
) -> Result<()> {
    let (site, [survivor, lost @ ..]) = start_with_records(testbed).await?;
    let (command, order) = (
        site.force_recover(&lost),
        RecoveryOrder::path(&site.data_dir(survivor)),
    );

    // They return while the survivor is running.
    site.kill(&lost).await;
    site.await_no_controller().await?;
    command.order(survivor).await?;
    site.start_all().await?;
    site.await_log(survivor, "because the cluster has a controller again")
        .await?;
    ensure!(!order.exists());
    site.write(TOPIC, 10..11).await?;

    // One returns before the survivor starts.
    site.kill(&site.brokers()).await;
    command.order(survivor).await?;
    site.spawn(lost[0]).await;
    site.await_running(lost[0]).await?;
    let (mut audited, audit_log) = (site.clone(), site.testbed.dir.join("audit.log"));
    audited.set("audit.log.file", &audit_log.to_string_lossy());
    audited.start(&[survivor]).await?;
    let reason = format!("broker {} is listed as lost, but it responds", lost[0]);
    site.await_log(survivor, &reason).await?;
    site.write(TOPIC, 11..12).await?;
    // A real thread writes the audit log, and only a graceful shutdown waits for it.
    site.stop(survivor).await?;
    let events = fs::read_to_string(audit_log)?;
    ensure!(
        events.contains(r#""reason":"the order was cancelled""#),
        "{events}"
    );

    // They may have run without the survivor, and are down when it starts.
    site.kill(&lost).await;
    command.order(survivor).await?;
    let age = Duration::from_secs(site.testbed.random().between(3_601, 7_200));
    File::options()
        .write(true)
        .open(&order)?
        .set_modified(SystemTime::now() - age)?;
    site.spawn(survivor).await;
    site.await_log(survivor, "it was ordered more than an hour ago")
        .await?;
    site.start_all().await?;
    site.expect_values(TOPIC, &site.brokers(), 0..12).await
}

pub async fn a_survivor_waits_for_one_that_has_joined_after_it_stopped(
    testbed: Arc<Testbed>,
) -> Result<()> {
    const JOINED: i32 = 4;
    let (site, [survivor, lost @ ..]) = start_with_records(testbed).await?;
    site.take_down(survivor).await?;
    site.start(&[JOINED]).await?;
    site.create_on("late", &[lost[0], lost[1], JOINED]).await?;
    site.write("late", 0..5).await?;
    site.expect_values("late", &[JOINED], 0..5).await?;
    site.take_down(JOINED).await?;
    site.lose_disks(&lost).await?;

    let command = site.force_recover(&lost);
    let plan = command.local_plan(survivor).await?.response;
    ensure!(plan.survivors == [survivor], "{plan:?}");
    let completed = site.force_recover(&lost).with_survivor(JOINED);
    for plan in [
        completed.order(survivor).await?,
        command.order(JOINED).await?,
    ] {
        ensure!(plan.survivors == [survivor, JOINED], "{plan:?}");
    }
    site.spawn(survivor).await;
    site.await_log(survivor, &format!("broker {JOINED} does not respond"))
        .await?;
    site.start(&[survivor, JOINED]).await?;
    let report = command.report().await?;
    let records = entry(&report, "late", 0)?.records;
    ensure!(
        records.is_some_and(|records| records.end_offset == 5),
        "{report:?}"
    );
    site.expect_values(TOPIC, &[survivor], 0..10).await
}

pub async fn the_history_of_brokers_that_were_declared_lost_can_be_chosen_after_all(
    testbed: Arc<Testbed>,
) -> Result<()> {
    let (site, [lagging, others @ ..]) = start_with_records(testbed).await?;
    site.take_down(lagging).await?;
    site.write(TOPIC, 10..15).await?;
    site.kill(&others).await;
    site.force_recover(&others).run_alone(lagging).await?;
    for broker in others {
        let error = site.start_failing(broker).await?;
        ensure!(error.contains("declared this one lost"), "{error}");
    }
    site.lose_disks(&[lagging]).await?;
    for broker in others {
        let plan = site.force_recover(&[lagging]).order(broker).await?;
        ensure!(
            plan.recovery.metadata() == MetadataOutcome::SetBack,
            "{plan:?}"
        );
    }
    site.begin_history(&[]);
    site.start_all().await?;
    site.expect_values(TOPIC, &site.brokers(), 0..15).await
}
