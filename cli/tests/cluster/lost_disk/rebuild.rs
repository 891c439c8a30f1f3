//! An empty data directory is admitted and rebuilt without any command.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::json;
use tidelog_tests::load::Load;
use tidelog_tests::{Cluster, topics, wait};

use super::{STEP, await_reason, checksums, generation, return_disk, start, start_failing};
use super::{admit, status, status_with_controller, take_disk, verify_replicas};
use crate::RECOVERY_TIMEOUT;
use crate::reassignment::{metadata_voters, reassign_topic};

const TOPIC: &str = "orders";

async fn start_load(cluster: &Cluster, topic: &str, replicas: i16) -> Result<Load> {
    topics::create(cluster, topic, 3, replicas).await?;
    let load = Load::start(&cluster.bootstrap(), topic, 3).await?;
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    Ok(load)
}

/// Checks that every replica has every acknowledged record.
async fn verify(cluster: &Cluster, topic: &str, load: Load) -> Result<()> {
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    verify_replicas(cluster, topic, load.finish().await?.history).await
}

/// In the end no record is on the disk that it was first written to.
#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn every_seed_broker_is_wiped_in_turn_under_load() -> Result<()> {
    let mut cluster = start(3).await?;
    let of_three = start_load(&cluster, TOPIC, 3).await?;
    let of_two = start_load(&cluster, "pairs", 2).await?;
    for id in [1, 2, 3, 1] {
        take_disk(&mut cluster, id)?;
        cluster.restart(id).await?;
        ensure!(!cluster.broker(id).data_dir.join("journal.rebuild").exists());
        of_two.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    }
    ensure!(generation(&cluster, 1)? == 2);
    for broker in &mut cluster.brokers {
        broker.kill()?;
    }
    cluster.start_all().await?;
    verify(&cluster, TOPIC, of_three).await?;
    verify(&cluster, "pairs", of_two).await
}

/// The survivor can commit nothing, and after its restart it has applied nothing either.
#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn each_of_two_brokers_is_rebuilt_from_the_other() -> Result<()> {
    let mut cluster = start(2).await?;
    let load = start_load(&cluster, TOPIC, 2).await?;
    take_disk(&mut cluster, 1)?;
    cluster.restart(1).await?;
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;
    take_disk(&mut cluster, 2)?;
    cluster.broker_mut(1).kill()?;
    cluster.start_all().await?;
    verify(&cluster, TOPIC, load).await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_missing_journal_is_rebuilt_and_a_journal_without_its_identity_is_refused() -> Result<()>
{
    let mut cluster = start(3).await?;
    let load = start_load(&cluster, TOPIC, 3).await?;
    cluster.broker_mut(2).kill()?;
    let data_dir = cluster.broker(2).data_dir.clone();
    let identity = fs::read(data_dir.join("broker.json"))?;
    fs::remove_file(data_dir.join("broker.json"))?;
    fs::remove_file(data_dir.join("broker.json.copy"))?;
    let before = checksums(&data_dir)?;
    let logged = start_failing(&mut cluster, 2).await?;
    ensure!(
        logged.contains("has a journal but no broker.json"),
        "{logged}"
    );
    ensure!(checksums(&data_dir)? == before);

    fs::write(data_dir.join("broker.json"), identity)?;
    fs::remove_dir_all(data_dir.join("journal"))?;
    // A member would be ready with broker 1 alone, but a rebuild needs all.
    cluster.broker_mut(3).kill()?;
    cluster.start_one(2)?;
    await_reason(&cluster, 2, "this broker is being rebuilt").await?;
    cluster.start_all().await?;
    verify(&cluster, TOPIC, load).await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_paused_process_exits_once_its_directory_has_been_replaced() -> Result<()> {
    let mut cluster = start(3).await?;
    let load = start_load(&cluster, TOPIC, 3).await?;
    // The two processes need different ports, which a seed broker cannot have.
    cluster.join(4).await?;
    cluster.command(&["topic", "move", TOPIC, "--to", "1,2,4", "--wait", "60"])?;
    cluster.broker(4).pause()?;
    let mut old = cluster.brokers.remove(3);
    cluster.join_from_new_host(4).await?;
    load.wait_for_acks(STEP, RECOVERY_TIMEOUT).await?;

    old.resume()?;
    let logged = old.wait_for_failed_exit().await?;
    ensure!(logged.contains("has been replaced"), "{logged}");
    verify(&cluster, TOPIC, load).await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_old_disk_is_rejected_by_one_restarted_peer_and_then_by_itself() -> Result<()> {
    let mut cluster = start(3).await?;
    let load = start_load(&cluster, TOPIC, 3).await?;
    let old = take_disk(&mut cluster, 3)?;
    cluster.restart(3).await?;
    for id in [1, 2] {
        cluster.broker_mut(id).kill()?;
    }
    let new = return_disk(&mut cluster, 3, &old)?;
    cluster.start_one(1)?;
    let logged = start_failing(&mut cluster, 3).await?;
    ensure!(logged.contains("has been replaced"), "{logged}");

    cluster.broker_mut(1).kill()?;
    let before = checksums(&cluster.broker(3).data_dir)?;
    let logged = start_failing(&mut cluster, 3).await?;
    ensure!(logged.contains("has been replaced"), "{logged}");
    ensure!(checksums(&cluster.broker(3).data_dir)? == before);

    return_disk(&mut cluster, 3, &new)?;
    cluster.start_all().await?;
    verify(&cluster, TOPIC, load).await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_sole_replica_is_reported_as_lost_and_never_restarts_empty() -> Result<()> {
    let mut cluster = start(3).await?;
    topics::create(&cluster, "single", 3, 1).await?;
    let lost = topics::leader_of(&cluster, "single", 0).await?;
    take_disk(&mut cluster, lost)?;
    cluster.start_one(lost)?;
    admit(&cluster, lost).await?;
    cluster.start_all().await?;
    cluster.broker_mut(lost).kill()?;
    cluster.restart(lost).await?;
    wait::until("the lost partition", RECOVERY_TIMEOUT, async || {
        let status = status(&cluster)?;
        ensure!(
            status["partitions_without_leader"] == json!(["single-0"]),
            "{status}"
        );
        let finding = &status["recovery"][0];
        ensure!(
            finding["check"] == "lost" && finding["topics"] == json!(["single"]),
            "{status}"
        );
        Ok(Some(()))
    })
    .await?;
    ensure!(
        !cluster
            .broker(lost)
            .data_dir
            .join("partitions/single-0")
            .exists()
    );

    let target = (lost % 3 + 1).to_string();
    let refused = cluster.failing_command(&["topic", "move", "single:0", "--to", &target])?;
    ensure!(refused.contains("only replica was lost"), "{refused}");

    cluster.command(&["topic", "delete", "single"])?;
    topics::create(&cluster, "single", 3, 1).await?;
    ensure!(status(&cluster)?["recovery"] == json!([]));
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_waits_for_a_dead_voter_of_five_until_it_is_decommissioned() -> Result<()> {
    let mut cluster = start(5).await?;
    let load = start_load(&cluster, TOPIC, 5).await?;
    cluster.broker_mut(5).kill()?;
    take_disk(&mut cluster, 4)?;
    cluster.start_one(4)?;
    await_reason(&cluster, 4, "being rebuilt: the metadata is being copied").await?;
    let finding = &status_with_controller(&cluster).await?["recovery"][0];
    ensure!(
        finding["check"] == "rebuild" && finding["brokers"] == json!([4]),
        "{finding}"
    );
    let remedy = "run `tidelog broker decommission 5`";
    cluster.broker(4).wait_for_log(remedy).await?;
    // The rebuild is interrupted, and so is the one of the next directory.
    take_disk(&mut cluster, 4)?;
    cluster.start_one(4)?;
    await_reason(&cluster, 4, "being rebuilt").await?;
    cluster.broker_mut(4).kill()?;
    cluster.start_one(4)?;
    // The decommission counts only live brokers, and the killed process may still seem to be one.
    await_reason(&cluster, 4, "being rebuilt").await?;
    wait::until("broker 4 is alive", RECOVERY_TIMEOUT, async || {
        for id in 1..=3 {
            let brokers = topics::metadata(&cluster, id, TOPIC).await?.brokers;
            ensure!(brokers.iter().any(|it| it.node_id == 4), "{brokers:?}");
        }
        Ok(Some(()))
    })
    .await?;

    cluster.command(&[
        "topic",
        "move",
        TOPIC,
        "--to",
        "1,2,3,4",
        "--replication-factor",
        "4",
    ])?;
    cluster.command(&["broker", "decommission", "5"])?;
    cluster.broker_mut(4).wait_ready(RECOVERY_TIMEOUT).await?;
    cluster.brokers.pop();
    verify(&cluster, TOPIC, load).await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_unregistered_id_returns_with_an_empty_directory_only() -> Result<()> {
    let mut cluster = start(3).await?;
    cluster.join(4).await?;
    let load = start_load(&cluster, TOPIC, 3).await?;
    cluster.command(&["broker", "decommission", "4"])?;
    cluster.broker_mut(4).kill()?;
    cluster.command(&["broker", "unregister", "4"])?;
    let logged = start_failing(&mut cluster, 4).await?;
    ensure!(logged.contains("was unregistered"), "{logged}");

    take_disk(&mut cluster, 4)?;
    cluster.restart(4).await?;
    cluster.command(&["topic", "move", TOPIC, "--to", "2,3,4", "--wait", "60"])?;
    wait::until("four voters", RECOVERY_TIMEOUT, async || {
        Ok((metadata_voters(&cluster, 4).await?.len() == 4).then_some(()))
    })
    .await?;
    cluster.broker_mut(4).kill()?;
    cluster.restart(4).await?;
    verify(&cluster, TOPIC, load).await
}

/// The metadata cannot tell whether the wiped broker had become the only voter.
#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_target_of_a_move_to_one_replica_is_rebuilt_if_the_others_have_a_leader() -> Result<()>
{
    let mut cluster = start(3).await?;
    let load = start_load(&cluster, TOPIC, 3).await?;
    take_disk(&mut cluster, 3)?;
    let targets = Vec::from_iter((0..3).map(|partition| (partition, Some(vec![3]))));
    wait::until("the reassignment", RECOVERY_TIMEOUT, async || {
        let codes = reassign_topic(&cluster, 1, TOPIC, &targets).await?;
        Ok(codes.iter().all(|code| *code == 0).then_some(()))
    })
    .await?;
    // The metadata cannot tell whether the move had left broker 3 as the only voter.
    cluster.start_one(3)?;
    admit(&cluster, 3).await?;
    cluster.start_all().await?;
    wait::until("the end of the move", RECOVERY_TIMEOUT, async || {
        let status = status_with_controller(&cluster).await?;
        let is_done = status["partitions_moving"] == json!([]) && status["recovery"] == json!([]);
        ensure!(is_done, "{status}");
        Ok(Some(()))
    })
    .await?;
    verify(&cluster, TOPIC, load).await
}
