//! The metadata group has lost its majority, so the survivors recover at their next start.

use std::fs;

use anyhow::{Result, ensure};
use kafka_protocol::error::ResponseError;
use serde_json::json;
use tidelog_client::{ClientConfig, Consumer, ConsumerConfig, Error, OffsetReset, StartPosition};
use tidelog_tests::wire::Wire;
use tidelog_tests::{produce, topics, wait};
use tokio::time::timeout;

use super::{TOPIC, await_log, refusal, start_with_records, wait_until_healed, write};
use super::{await_commit_on, await_controller, await_durable, await_log_after};
use super::{commit, committed, create_on, entry, expect_values, force_recover, recover_alone};
use crate::RECOVERY_TIMEOUT;
use crate::corruption::broker_log_bytes;
use crate::lost_disk::{checksums, return_disk, start, start_failing, take_disk};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/run slow"]
async fn one_survivor_serves_again_and_the_lost_brokers_return_with_empty_disks() -> Result<()> {
    let mut cluster = start_with_records().await?;
    create_on(&cluster, "pairs", "1,2").await?;
    write(&cluster, "pairs", 0..4).await?;
    commit(&cluster, "billing", TOPIC, 7).await?;
    await_commit_on(&cluster, 1).await?;
    await_durable(&cluster, 1).await?;
    cluster.broker_mut(1).kill()?;
    write(&cluster, TOPIC, 10..15).await?;
    topics::create(&cluster, "late", 1, 2).await?;
    let old = [take_disk(&mut cluster, 2)?, take_disk(&mut cluster, 3)?];

    let data_dir = cluster.broker(1).data_dir.clone();
    let before = checksums(&data_dir)?;
    let plan = force_recover(&cluster, 1, "3,2", "--dry-run")?;
    ensure!(checksums(&data_dir)? == before);
    let report = recover_alone(&mut cluster, 1, "2,3").await?;
    for report in [&plan, &report] {
        let (orders, pairs) = (entry(report, TOPIC, 0), entry(report, "pairs", 0));
        ensure!(report["metadata"] == "may_have_lost", "{report}");
        ensure!(report["may_have_lost"] == true, "{report}");
        ensure!(
            orders["end_offset"] == 10 && orders["may_have_lost"] == true,
            "{orders}"
        );
        ensure!(
            orders["last_timestamp_ms"] == *tidelog_tests::batch::TIMESTAMP_MS,
            "{orders}"
        );
        ensure!(
            pairs["end_offset"] == 4 && pairs["may_have_lost"] == false,
            "{pairs}"
        );
    }
    for result in ["allowed", "done"] {
        let event = format!(r#""event":"change","result":"{result}","principal":"Uid:"#);
        await_log(&cluster, 1, &event).await?;
    }
    ensure!(entry(&report, TOPIC, 0)["highest_committed_offset"] == 7);
    ensure!(write(&cluster, TOPIC, 20..22).await? == 10);
    ensure!(committed(&cluster, "billing", TOPIC).await? == Some(7));
    topics::create(&cluster, "late", 1, 3).await?;
    write(&cluster, "late", 0..3).await?;
    let status = cluster.command(&["cluster", "status"])?;
    ensure!(status.contains("absent:"), "{status}");

    // Together the old directories are a majority of the old cluster.
    for (id, old) in (2..).zip(&old) {
        fs::create_dir(&cluster.broker(id).data_dir)?;
        return_disk(&mut cluster, id, old)?;
        let logged = start_failing(&mut cluster, id).await?;
        ensure!(logged.contains("declared this one lost"), "{logged}");
        take_disk(&mut cluster, id)?;
    }
    cluster.broker_mut(1).kill()?;
    cluster.start_all().await?;
    wait_until_healed(&cluster).await?;
    cluster.broker_mut(1).kill()?;
    ensure!(write(&cluster, TOPIC, 22..23).await? == 12);
    expect_values(&cluster, TOPIC, &[2, 3], (0..10).chain(20..23)).await?;
    expect_values(&cluster, "late", &[2, 3], 0..3).await?;
    let voters = await_controller(&cluster, 2).await?;
    ensure!(voters == [1, 2, 3], "{voters:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/run slow"]
async fn a_consumer_detects_the_lost_tail_also_after_the_log_has_passed_it() -> Result<()> {
    let mut cluster = start_with_records().await?;
    cluster.broker_mut(1).kill()?;
    write(&cluster, TOPIC, 10..15).await?;
    let mut consumers = Vec::new();
    for _ in 0..2 {
        let config = ConsumerConfig::default().with_offset_reset(OffsetReset::Fail);
        let client = ClientConfig::new(&cluster.bootstrap());
        let mut consumer = Consumer::new(client, config).await?;
        consumer
            .assign([(TOPIC, 0, StartPosition::Earliest)])
            .await?;
        for _ in 0..15 {
            timeout(RECOVERY_TIMEOUT, consumer.next_record()).await??;
        }
        consumers.push(consumer);
    }
    take_disk(&mut cluster, 2)?;
    take_disk(&mut cluster, 3)?;
    recover_alone(&mut cluster, 1, "2,3").await?;
    for mut consumer in consumers {
        let result = timeout(RECOVERY_TIMEOUT, consumer.next_record()).await?;
        let error = result.err();
        ensure!(
            matches!(
                error,
                Some(Error::Truncated {
                    divergent_offset: 10,
                    ..
                })
            ),
            "{error:?}"
        );
        write(&cluster, TOPIC, 20..30).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/run slow"]
async fn min_insync_replicas_does_not_shrink_with_the_voters() -> Result<()> {
    let mut cluster = start_with_records().await?;
    cluster.command(&["topic", "alter", TOPIC, "--config", "min.insync.replicas=2"])?;
    write(&cluster, TOPIC, 10..11).await?;
    cluster.broker_mut(1).stop().await?;
    cluster.restart(1).await?;
    take_disk(&mut cluster, 2)?;
    take_disk(&mut cluster, 3)?;
    // The order can be stored while the survivor is running.
    force_recover(&cluster, 1, "2,3", "--yes")?;
    cluster.broker_mut(1).stop().await?;
    cluster.restart(1).await?;
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    let result = produce::produce(&mut wire, TOPIC, 0, produce::batch(["0".into()])?).await?;
    ensure!(
        result.error_code == ResponseError::NotEnoughReplicas.code(),
        "{result:?}"
    );
    // One lost broker can return while the other stays away.
    cluster.restart(3).await?;
    ensure!(write(&cluster, TOPIC, 11..12).await? == 11);
    expect_values(&cluster, TOPIC, &[1, 3], 0..12).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/run slow"]
async fn two_survivors_wait_for_each_other_and_continue_with_the_better_log() -> Result<()> {
    let mut cluster = start(5).await?;
    create_on(&cluster, TOPIC, "1,2,3,4,5").await?;
    write(&cluster, TOPIC, 0..10).await?;
    cluster.broker_mut(1).kill()?;
    create_on(&cluster, "late", "2,3,4").await?;
    write(&cluster, TOPIC, 10..15).await?;
    expect_values(&cluster, TOPIC, &[2], 0..15).await?;
    cluster.broker_mut(2).stop().await?;
    for id in 3..=5 {
        take_disk(&mut cluster, id)?;
    }

    force_recover(&cluster, 1, "3,4,5", "--yes")?;
    cluster.start_one(1)?;
    await_log(&cluster, 1, "broker 2 does not respond").await?;
    cluster.broker_mut(1).stop().await?;
    force_recover(&cluster, 2, "1,3,4,5", "--yes")?;
    let logged = broker_log_bytes(cluster.broker(1));
    cluster.start_one(1)?;
    await_log_after(&cluster, 1, logged, "the forced recovery is waiting").await?;
    ensure!(refusal(&cluster, 2, "1,3,4,5")?.contains("broker 1 is running"));
    force_recover(&cluster, 2, "3,4,5", "--yes")?;
    cluster.restart(2).await?;
    cluster.broker_mut(1).wait_ready(RECOVERY_TIMEOUT).await?;

    let report = force_recover(&cluster, 1, "3,4,5", "--yes")?;
    ensure!(entry(&report, TOPIC, 0)["broker"] == 2, "{report}");
    ensure!(entry(&report, "late", 0)["broker"] == 2, "{report}");
    write(&cluster, TOPIC, 15..16).await?;
    expect_values(&cluster, TOPIC, &[1, 2], 0..16).await?;
    cluster.start_all().await?;
    wait_until_healed(&cluster).await?;
    expect_values(&cluster, TOPIC, &[3, 4, 5], 0..16).await
}

/// One broker is wiped and admitted, and another dies before the rebuild has asked it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/run slow"]
async fn a_survivor_that_is_being_rebuilt_takes_part() -> Result<()> {
    let mut cluster = start_with_records().await?;
    take_disk(&mut cluster, 3)?;
    cluster.broker_mut(2).kill()?;
    fs::remove_dir_all(cluster.broker(2).data_dir.join("journal"))?;
    cluster.start_one(2)?;
    await_log(&cluster, 2, "will be rebuilt from its peers").await?;
    for id in [1, 2] {
        cluster.broker_mut(id).stop().await?;
        force_recover(&cluster, id, "3", "--yes")?;
    }
    cluster.start_one(1)?;
    cluster.restart(2).await?;
    write(&cluster, TOPIC, 10..11).await?;
    cluster.start_all().await?;
    wait_until_healed(&cluster).await?;
    expect_values(&cluster, TOPIC, &[1, 2, 3], 0..11).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/run slow"]
async fn a_survivor_that_is_killed_at_any_step_recovers_at_its_next_start() -> Result<()> {
    let mut cluster = start_with_records().await?;
    commit(&cluster, "billing", TOPIC, 12).await?;
    await_commit_on(&cluster, 1).await?;
    cluster.broker_mut(1).stop().await?;
    take_disk(&mut cluster, 2)?;
    take_disk(&mut cluster, 3)?;
    force_recover(&cluster, 1, "2,3", "--yes")?;
    let data_dir = cluster.broker(1).data_dir.clone();
    let order = fs::read(data_dir.join("force-recover.json"))?;
    cluster.start_one(1)?;
    await_log(&cluster, 1, "forced the metadata group").await?;
    cluster.broker_mut(1).kill()?;
    // As after a crash before the order was removed.
    fs::write(data_dir.join("force-recover.json"), order)?;
    for stage in ["inspecting", "repairing"] {
        cluster.start_one(1)?;
        await_log(&cluster, 1, &format!("the forced recovery is {stage}")).await?;
        cluster.broker_mut(1).kill()?;
    }
    cluster.restart(1).await?;
    ensure!(write(&cluster, TOPIC, 10..11).await? == 10);
    ensure!(committed(&cluster, "billing", TOPIC).await? == Some(10));
    let recoveries = fs::read(data_dir.join("recoveries.json"))?;
    let recoveries: Vec<serde_json::Value> = serde_json::from_slice(&recoveries)?;
    ensure!(recoveries.len() == 1 && recoveries[0]["lost"] == json!([2, 3]));
    expect_values(&cluster, TOPIC, &[1], 0..11).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/run slow"]
async fn survivors_that_were_recovered_separately_reject_each_other() -> Result<()> {
    let mut cluster = start_with_records().await?;
    take_disk(&mut cluster, 3)?;
    cluster.broker_mut(2).kill()?;
    recover_alone(&mut cluster, 1, "2,3").await?;
    write(&cluster, TOPIC, 10..11).await?;
    cluster.broker_mut(1).kill()?;
    recover_alone(&mut cluster, 2, "1,3").await?;
    write(&cluster, TOPIC, 20..21).await?;
    cluster.restart(1).await?;
    for (id, last) in [(1, 10), (2, 20)] {
        await_log(&cluster, id, "were recovered separately").await?;
        expect_values(&cluster, TOPIC, &[id], (0..10).chain([last])).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/run slow"]
async fn a_refused_command_changes_nothing() -> Result<()> {
    let mut cluster = start_with_records().await?;
    ensure!(refusal(&cluster, 1, "2,3")?.contains("Broker 2 is running"));
    ensure!(refusal(&cluster, 1, "7")?.contains("Broker 7 is not registered"));
    cluster.broker_mut(3).kill()?;
    write(&cluster, TOPIC, 10..11).await?;
    wait::until("broker 3 is suspected", RECOVERY_TIMEOUT, async || {
        Ok(refusal(&cluster, 1, "3")?
            .contains("No partition has lost")
            .then_some(()))
    })
    .await?;

    cluster.restart(3).await?;
    cluster.broker_mut(1).kill()?;
    write(&cluster, TOPIC, 11..12).await?;
    let data_dir = cluster.broker(1).data_dir.clone();
    let before = checksums(&data_dir)?;
    ensure!(refusal(&cluster, 1, "1,2")?.contains("which the list has as lost"));
    ensure!(refusal(&cluster, 1, "2,3")?.contains("broker 2 is running"));
    await_controller(&cluster, 2).await?;
    ensure!(refusal(&cluster, 1, "7")?.contains("the cluster has a controller"));
    cluster.broker_mut(2).kill()?;
    cluster.broker_mut(3).kill()?;
    ensure!(refusal(&cluster, 1, "7")?.contains("none of the listed brokers"));
    let unconfirmed = force_recover(&cluster, 1, "2,3", "--color=never");
    ensure!(unconfirmed.is_err_and(|error| error.to_string().contains("pass --yes")));
    ensure!(checksums(&data_dir)? == before);

    // An order can be withdrawn until the broker starts.
    force_recover(&cluster, 1, "2,3", "--yes")?;
    fs::remove_file(data_dir.join("force-recover.json"))?;
    cluster.start_all().await?;
    expect_values(&cluster, TOPIC, &[1, 2, 3], 0..12).await
}
