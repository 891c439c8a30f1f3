//! A lost tail leaves no transaction hanging, and makes no aborted record visible.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tidelog_tests::txn::TxnProducer;
use tidelog_tests::{Cluster, read, topics, wait};

use super::{create_on, recover_alone, recover_online, wait_until_healed};
use crate::RECOVERY_TIMEOUT;
use crate::lost_disk::{start, take_disk};
use crate::transactions::wait_until_stable;

/// Far above the length of a test, so that no timeout ends a transaction.
const TIMEOUT_MS: i32 = 600_000;

async fn begin(cluster: &Cluster, id: &str, legacy: bool, topics: &[&str]) -> Result<TxnProducer> {
    let mut producer = TxnProducer::init(cluster, id, TIMEOUT_MS, legacy).await?;
    for topic in topics {
        ensure!(producer.produce(cluster, topic, 0, &[id]).await?.0 == 0);
    }
    Ok(producer)
}

async fn await_end(cluster: &Cluster, broker: i32, topic: &str, end: i64) -> Result<()> {
    wait::until(
        "the replica has the records",
        RECOVERY_TIMEOUT,
        async || {
            let mut wire = tidelog_tests::wire::Wire::connect(cluster.broker(broker).kafka).await?;
            let data = read::fetch(&mut wire, topic, 0, 0).await?;
            Ok((data.high_watermark >= end).then_some(()))
        },
    )
    .await
}

/// Each listed transaction as `ID OUTCOME`.
fn outcomes(report: &Value) -> Vec<String> {
    let listed = report["transactions"].as_array().into_iter().flatten();
    let outcome =
        |t: &Value| format!("{} {}", t["transactional_id"], t["outcome"]).replace('"', "");
    let mut outcomes = Vec::from_iter(listed.map(outcome));
    outcomes.sort();
    outcomes
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/run slow"]
async fn an_intact_coordinator_decides_only_what_it_can_attribute() -> Result<()> {
    let mut cluster = start(5).await?;
    create_on(&cluster, "doubtful", "4,5,3").await?;
    create_on(&cluster, "intact", "1,2,3").await?;
    begin(&cluster, "first", false, &[]).await?;
    cluster.command(&[
        "topic",
        "move",
        "__transaction_state",
        "--to",
        "1,2,3",
        "--wait",
        "60",
    ])?;
    let mut committed = begin(&cluster, "committed", false, &["doubtful"]).await?;
    let mut reused = begin(&cluster, "reused", true, &["doubtful"]).await?;
    let mut ongoing = begin(&cluster, "ongoing", false, &["doubtful", "intact"]).await?;
    let mut unrelated = begin(&cluster, "unrelated", false, &["intact"]).await?;
    await_end(&cluster, 3, "doubtful", 3).await?;
    cluster.broker_mut(3).stop().await?;

    // Broker 3 misses these markers. The second producer commits another transaction in its epoch.
    ensure!(committed.end(&cluster, true).await? == 0);
    ensure!(reused.end(&cluster, false).await? == 0);
    ensure!(reused.produce(&cluster, "intact", 0, &["second"]).await?.0 == 0);
    ensure!(reused.end(&cluster, true).await? == 0);
    take_disk(&mut cluster, 4)?;
    take_disk(&mut cluster, 5)?;
    cluster.start_one(3)?;
    let report = recover_online(&cluster, "4,5").await?;
    let expected = ["committed committed", "ongoing aborted", "reused aborted"];
    ensure!(outcomes(&report) == expected, "{report}");

    ensure!(ongoing.end(&cluster, true).await? != 0);
    ensure!(reused.add(&cluster, "doubtful", 0).await? != 0);
    ensure!(unrelated.end(&cluster, true).await? == 0);
    ensure!(
        committed
            .produce(&cluster, "doubtful", 0, &["next"])
            .await?
            .0
            == 0
    );
    ensure!(committed.end(&cluster, true).await? == 0);
    ensure!(wait_until_stable(&cluster, "doubtful", 0).await?.values == ["committed", "next"]);
    ensure!(wait_until_stable(&cluster, "intact", 0).await?.values == ["unrelated", "second"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/run slow"]
async fn a_coordinator_that_was_set_back_fences_its_producers_in_every_partition() -> Result<()> {
    let mut cluster = start(5).await?;
    create_on(&cluster, "intact", "1,2").await?;
    let mut known = begin(&cluster, "known", false, &[]).await?;
    cluster.command(&[
        "topic",
        "move",
        "__transaction_state",
        "--to",
        "4,5,3",
        "--wait",
        "60",
    ])?;
    cluster.broker_mut(3).stop().await?;
    // The partition learns epochs and a producer that the surviving coordinator never sees.
    for value in ["a", "b", "open"] {
        ensure!(known.produce(&cluster, "intact", 0, &[value]).await?.0 == 0);
        ensure!(value == "open" || known.end(&cluster, true).await? == 0);
    }
    begin(&cluster, "unknown", true, &["intact"]).await?;
    take_disk(&mut cluster, 4)?;
    take_disk(&mut cluster, 5)?;
    cluster.start_one(3)?;
    let report = recover_online(&cluster, "4,5").await?;
    ensure!(
        outcomes(&report) == ["known aborted", "null aborted"],
        "{report}"
    );
    ensure!(report["transactions"][0]["ended_in"] == json!(["intact-0"]));

    ensure!(known.end(&cluster, true).await? != 0);
    let mut next = begin(&cluster, "known", false, &["intact"]).await?;
    ensure!(next.producer_id != known.producer_id && next.end(&cluster, true).await? == 0);
    ensure!(wait_until_stable(&cluster, "intact", 0).await?.values == ["a", "b", "known"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/run slow"]
async fn a_single_survivor_aborts_open_transactions_and_their_offsets() -> Result<()> {
    let mut cluster = start(3).await?;
    topics::create(&cluster, "orders", 1, 3).await?;
    let mut done = begin(&cluster, "done", true, &["orders"]).await?;
    ensure!(done.end(&cluster, true).await? == 0);
    wait_until_stable(&cluster, "orders", 0).await?;
    let open = begin(&cluster, "open", false, &["orders"]).await?;
    ensure!(
        open.commit_offset(&cluster, "billing", ("orders", 0), 1)
            .await?
            == 0
    );
    wait_until_healed(&cluster).await?;
    await_end(&cluster, 1, "orders", 3).await?;
    cluster.broker_mut(1).stop().await?;
    let late = TxnProducer::init(&cluster, "late", TIMEOUT_MS, false).await?;
    take_disk(&mut cluster, 2)?;
    take_disk(&mut cluster, 3)?;
    let report = recover_alone(&mut cluster, 1, "2,3").await?;
    ensure!(
        outcomes(&report).contains(&"open aborted".to_owned()),
        "{report}"
    );

    let mut next = begin(&cluster, "next", false, &["orders"]).await?;
    ensure!(
        next.producer_id > late.producer_id + 1_000_000 && next.end(&cluster, true).await? == 0
    );
    ensure!(wait_until_stable(&cluster, "orders", 0).await?.values == ["done", "next"]);
    let offset = tidelog_tests::txn_offsets::stable_offset(&cluster, "billing", ("orders", 0));
    ensure!(offset.await? == 0);
    Ok(())
}
