//! The cluster has a controller, and only some partitions have lost their majority.

use super::{GROUP, TOPIC, entry, start};
use crate::script::{Testbed, until};
use anyhow::{Result, ensure};
use std::fs;
use std::sync::Arc;
use std::time::Duration;
use tidelog_proto_recovery::Stage;
use tidelog_tests::batch::Batch;
use tokio::time::sleep;

/// A survivor that is down is never skipped, because it may have the best log.
pub async fn a_frozen_replica_stays_closed_until_every_survivor_has_reported(
    testbed: Arc<Testbed>,
) -> Result<()> {
    const BEST: i32 = 6;
    let (site, [lagging, _, _, lost @ ..]) = start::<5>(testbed).await?;
    site.start(&[BEST]).await?;
    site.create_on(TOPIC, &[lagging, lost[0], lost[1], BEST])
        .await?;
    site.write(TOPIC, 0..10).await?;
    site.expect_values(TOPIC, &[lagging], 0..10).await?;
    site.kill(&[lagging]).await;
    site.write(TOPIC, 10..12).await?;
    site.take_down(BEST).await?;
    site.lose_disks(&lost).await?;
    site.spawn(lagging).await;
    let command = site.force_recover(&lost);
    until("the plan names the survivor that is down", async || {
        let reason = command.dry_run().await?.waiting_for;
        ensure!(
            reason.starts_with(&format!("broker {BEST} does not respond")),
            "{reason}"
        );
        Ok(())
    })
    .await?;

    command.begin().await?;
    site.await_durable().await;
    site.kill(&[lagging]).await;
    site.start(&[lagging]).await?;
    let findings = site.findings().await?;
    ensure!(
        findings.first().is_some_and(|check| check == "recovery"),
        "{findings:?}"
    );
    let running = until("the controller reports", async || command.dry_run().await).await?;
    ensure!(
        !running.is_plan && running.recovery.stage() == Stage::Choosing,
        "{running:?}"
    );
    site.start(&[BEST]).await?;
    let report = command.report().await?;
    let recovered = entry(&report, TOPIC, 0)?;
    ensure!(
        recovered.chosen == Some(BEST) && !recovered.may_have_lost,
        "{recovered:?}"
    );
    site.write(TOPIC, 12..13).await?;
    site.expect_values(TOPIC, &[lagging, BEST], 0..13).await
}

/// The rebuild must not end just because the recovery has closed the replica that it waits for.
pub async fn a_frozen_replica_that_is_not_rebuilt_is_not_reported_as_intact(
    testbed: Arc<Testbed>,
) -> Result<()> {
    // These brokers are not among the five voters of the metadata, whose rebuild therefore ends.
    const LOST: i32 = 6;
    const DELAYED: i32 = 7;
    // In this simulated time, a broker checks several times whether its rebuild may end.
    const END_OF_REBUILD: Duration = Duration::from_secs(1);
    let (site, [rebuilt, uninvolved, ..]) = start::<5>(testbed).await?;
    site.start(&[LOST, DELAYED]).await?;
    site.create_on(TOPIC, &[LOST, rebuilt, DELAYED]).await?;
    site.write(TOPIC, 0..10).await?;
    site.expect_values(TOPIC, &[rebuilt, DELAYED], 0..10)
        .await?;
    site.await_durable().await;
    site.take_down(DELAYED).await?;
    site.lose_disks(&[LOST]).await?;
    site.stop(rebuilt).await?;
    // An interrupted rebuild leaves the marker, and a log that may lack acknowledged entries.
    let marker = site.data_dir(rebuilt).join("journal.rebuild");
    fs::write(&marker, "")?;
    site.spawn(rebuilt).await;
    site.await_log(rebuilt, "still being rebuilt").await?;

    let command = site.force_recover(&[LOST]);
    until("the recovery begins", async || command.begin().await).await?;
    sleep(END_OF_REBUILD).await;
    // After a restart, the broker does not open the frozen replica at all.
    site.kill(&[rebuilt]).await;
    site.spawn(rebuilt).await;
    site.await_log(rebuilt, "the broker has opened its").await?;
    sleep(END_OF_REBUILD).await;
    ensure!(marker.exists(), "the rebuild has ended during the recovery");
    site.await_unready(rebuilt, "the rebuild waits for the forced recovery")
        .await?;

    // A broker without a frozen replica finishes its own rebuild, and becomes ready.
    site.stop(uninvolved).await?;
    fs::write(site.data_dir(uninvolved).join("journal.rebuild"), "")?;
    site.start(&[uninvolved]).await?;
    site.await_log(uninvolved, "all replicas are rebuilt")
        .await?;

    site.start(&[DELAYED]).await?;
    let report = command.report().await?;
    ensure!(entry(&report, TOPIC, 0)?.may_have_lost, "{report:?}");
    site.write(TOPIC, 10..11).await?;
    until("the rebuild ends", async || {
        ensure!(!marker.exists());
        Ok(())
    })
    .await
}

pub async fn a_sole_replica_that_was_lost_with_a_disk_is_reopened(
    testbed: Arc<Testbed>,
) -> Result<()> {
    let committed = testbed.random().between(1, 10) as i64;
    let (site, [owner, other, _]) = start(testbed).await?;
    site.create_on(TOPIC, &[owner]).await?;
    site.write(TOPIC, 0..10).await?;
    site.commit(GROUP, TOPIC, committed).await?;
    site.lose_disks(&[owner]).await?;
    site.start_admitted(owner).await?;
    let report = site.force_recover(&[owner]).run_online().await?;
    ensure!(
        report.partitions.len() == 1 && entry(&report, TOPIC, 0)?.chosen == Some(owner),
        "{report:?}"
    );

    // A producer continues its sequence.
    let batch = Batch::of(&[b"10"]).with_producer(7, 0, 10).encode();
    ensure!(site.write_batch(TOPIC, 0, batch).await? == committed);
    site.kill(&[owner]).await;
    site.start(&[owner]).await?;
    site.reassign(TOPIC, &[other]).await?;
    ensure!(site.write(TOPIC, 11..12).await? == committed + 1);
    site.await_healed().await
}

pub async fn a_sole_replica_of_a_lost_journal_is_marked_as_lost(
    testbed: Arc<Testbed>,
) -> Result<()> {
    let (site, [owner, _, _]) = start(testbed).await?;
    site.create_on(TOPIC, &[owner]).await?;
    site.write(TOPIC, 0..10).await?;
    site.commit(GROUP, TOPIC, 6).await?;
    site.stop(owner).await?;
    fs::remove_dir_all(site.data_dir(owner).join("journal"))?;
    site.start(&[owner]).await?;
    site.kill(&[owner]).await;
    site.start(&[owner]).await?;
    ensure!(site.findings().await? == ["lost"]);
    ensure!(site.partitions(TOPIC).await?[0].leader.is_none());

    let report = site.force_recover(&[owner]).run_online().await?;
    ensure!(entry(&report, TOPIC, 0)?.may_have_lost, "{report:?}");
    ensure!(site.write(TOPIC, 0..1).await? >= 6);
    ensure!(
        site.data_dir(owner)
            .join(format!("lost/1/{TOPIC}-0"))
            .is_dir()
    );
    site.await_healed().await
}
