//! A lost tail leaves no transaction hanging, and makes no aborted record visible.

use super::{GROUP, TOPIC, start};
use crate::script::Protocol::{V1, V2};
use crate::script::{Testbed, TxnProducer};
use anyhow::{Result, ensure};
use std::sync::Arc;
use tidelog_broker_metadata::topic_name::TRANSACTION_STATE;
use tidelog_proto_recovery::Recovery;

/// The transactional id of each listed transaction, and whether it is committed. Sorted.
fn outcomes(report: &Recovery) -> Vec<(&str, bool)> {
    let listed = report.transactions.iter();
    let mut outcomes = Vec::from_iter(listed.map(|t| (&*t.transactional_id, t.is_committed)));
    outcomes.sort_unstable();
    outcomes
}

pub async fn an_intact_coordinator_decides_only_what_it_can_attribute(
    testbed: Arc<Testbed>,
) -> Result<()> {
    let (site, [first, second, lagging, lost @ ..]) = start::<5>(testbed).await?;
    site.create_on("doubtful", &[lost[0], lost[1], lagging])
        .await?;
    site.create_on("intact", &[first, second, lagging]).await?;
    TxnProducer::begin(&site, "first", V2, &[]).await?;
    site.reassign(TRANSACTION_STATE, &[first, second, lagging])
        .await?;
    let mut committed = TxnProducer::begin(&site, "committed", V2, &["doubtful"]).await?;
    let mut reused = TxnProducer::begin(&site, "reused", V1, &["doubtful"]).await?;
    let mut ongoing = TxnProducer::begin(&site, "ongoing", V2, &["doubtful", "intact"]).await?;
    let mut unrelated = TxnProducer::begin(&site, "unrelated", V2, &["intact"]).await?;
    site.take_down(lagging).await?;

    // The survivor misses these markers. The second producer commits another transaction in its epoch.
    ensure!(committed.commit().await? == 0);
    ensure!(reused.abort().await? == 0);
    reused.write("intact", "second").await?;
    ensure!(reused.commit().await? == 0);
    site.lose_disks(&lost).await?;
    site.spawn(lagging).await;
    let report = site.force_recover(&lost).run_online().await?;
    let expected = [("committed", true), ("ongoing", false), ("reused", false)];
    ensure!(outcomes(&report) == expected, "{report:?}");

    ensure!(ongoing.commit().await? != 0);
    ensure!(reused.add("doubtful").await? != 0);
    ensure!(unrelated.commit().await? == 0);
    committed.write("doubtful", "next").await?;
    ensure!(committed.commit().await? == 0);
    ensure!(site.stable_values("doubtful").await? == ["committed", "next"]);
    ensure!(site.stable_values("intact").await? == ["unrelated", "second"]);
    Ok(())
}

pub async fn a_coordinator_that_was_set_back_fences_its_producers(
    testbed: Arc<Testbed>,
) -> Result<()> {
    let (site, [first, second, lagging, lost @ ..]) = start::<5>(testbed).await?;
    site.create_on("intact", &[first, second]).await?;
    let mut known = TxnProducer::begin(&site, "known", V2, &[]).await?;
    site.reassign(TRANSACTION_STATE, &[lost[0], lost[1], lagging])
        .await?;
    site.take_down(lagging).await?;
    // The partition learns epochs and a producer that the surviving coordinator never sees.
    for value in ["a", "b"] {
        known.write("intact", value).await?;
        ensure!(known.commit().await? == 0);
    }
    known.write("intact", "open").await?;
    TxnProducer::begin(&site, "unknown", V1, &["intact"]).await?;
    site.lose_disks(&lost).await?;
    site.spawn(lagging).await;
    let report = site.force_recover(&lost).run_online().await?;
    ensure!(
        outcomes(&report) == [("", false), ("known", false)],
        "{report:?}"
    );
    for transaction in &report.transactions {
        let ended_in = transaction
            .open
            .iter()
            .map(|open| (&*open.topic, open.partition));
        ensure!(ended_in.eq([("intact", 0)]), "{transaction:?}");
    }

    ensure!(known.commit().await? != 0);
    let mut next = TxnProducer::begin(&site, "known", V2, &["intact"]).await?;
    ensure!(next.producer_id != known.producer_id);
    ensure!(next.commit().await? == 0);
    ensure!(site.stable_values("intact").await? == ["a", "b", "known"]);
    Ok(())
}

pub async fn a_single_survivor_aborts_open_transactions_and_their_offsets(
    testbed: Arc<Testbed>,
) -> Result<()> {
    let (site, [survivor, lost @ ..]) = start::<3>(testbed).await?;
    site.create_on(TOPIC, &site.brokers()).await?;
    let mut done = TxnProducer::begin(&site, "done", V1, &[TOPIC]).await?;
    ensure!(done.commit().await? == 0);
    site.stable_values(TOPIC).await?;
    let open = TxnProducer::begin(&site, "open", V2, &[TOPIC]).await?;
    open.commit_offset(GROUP, TOPIC, 1).await?;
    site.await_healed().await?;
    site.take_down(survivor).await?;
    let late = TxnProducer::begin(&site, "late", V2, &[]).await?;
    site.lose_disks(&lost).await?;
    let report = site.force_recover(&lost).run_alone(survivor).await?;
    ensure!(outcomes(&report).contains(&("open", false)), "{report:?}");

    let mut next = TxnProducer::begin(&site, "next", V2, &[TOPIC]).await?;
    ensure!(next.producer_id > late.producer_id + 1_000_000);
    ensure!(next.commit().await? == 0);
    ensure!(site.stable_values(TOPIC).await? == ["done", "next"]);
    ensure!(site.committed(GROUP, TOPIC).await?.is_none());
    Ok(())
}
