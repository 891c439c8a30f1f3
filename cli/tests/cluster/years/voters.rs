//! The seats of the metadata quorum spread over the racks, and leave dead brokers.

use super::report;
use crate::RECOVERY_TIMEOUT;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::io::Write as _;
use tidelog_tests::{BrokerId, Cluster, topics, wait};

/// Restarts a broker in `rack`.
async fn move_to(cluster: &mut Cluster, id: BrokerId, rack: char) -> Result<()> {
    cluster.broker_mut(id).stop().await?;
    let path = &cluster.broker(id).config_path;
    let mut config = std::fs::File::options().append(true).open(path)?;
    writeln!(config, "broker.rack = \"{rack}\"")?;
    cluster.restart(id).await
}

/// Waits for a healthy status that satisfies `is_expected`.
async fn wait_for_status(cluster: &Cluster, is_expected: impl Fn(&Value) -> bool) -> Result<Value> {
    wait::until("the expected status", RECOVERY_TIMEOUT, async || {
        let (is_healthy, mut lines) = report(cluster, "status")?;
        Ok(lines
            .pop()
            .filter(|status| is_healthy && is_expected(status)))
    })
    .await
}

fn set_timeout(cluster: &Cluster, ms: u64) -> Result<String> {
    let setting = format!("broker.dead.timeout.ms={ms}");
    cluster.command(&["broker", "alter", "all", "--config", &setting])
}

#[slow("starts seven brokers; run by .ci/full years")]
#[tokio::test(flavor = "multi_thread")]
async fn voters_spread_over_the_racks_and_dead_ones_are_replaced() -> Result<()> {
    const RACKS: &str = "abcaabc";
    let mut cluster = Cluster::start().await?;
    for (id, rack) in (1..).zip(RACKS.chars()) {
        if id > 3 {
            cluster.join(id).await?;
        }
        move_to(&mut cluster, id, rack).await?;
    }
    let voters_of = |status: &Value| -> Vec<BrokerId> {
        serde_json::from_value(status["voters"].clone()).unwrap_or_default()
    };
    let in_a = |voters: &[BrokerId]| -> Vec<BrokerId> {
        let is_in_a = |id: &BrokerId| [1, 4, 5].contains(id);
        voters.iter().copied().filter(is_in_a).collect()
    };
    let status = wait_for_status(&cluster, |status| {
        let voters = voters_of(status);
        voters.len() == 5 && in_a(&voters).len() == 2
    });
    let lost = in_a(&voters_of(&status.await?));

    for id in [1, 4, 5] {
        cluster.broker_mut(id).kill()?;
    }
    wait_for_status(&cluster, |status| status["voters_down"] == json!(lost)).await?;
    let (_, findings) = report(&cluster, "check")?;
    let quorum = findings.iter().find(|found| found["check"] == "quorum");
    ensure!(quorum.context("no reserve")?["brokers"] == json!(lost));

    set_timeout(&cluster, 1_000)?;
    let status = wait_for_status(&cluster, |status| voters_of(status) == [2, 3, 6, 7]).await?;
    let brokers = status["brokers"].as_array().context("brokers")?;
    ensure!(brokers.len() == RACKS.len(), "the dead brokers are listed");
    cluster.broker_mut(2).kill()?;
    wait_for_status(&cluster, |status| voters_of(status) == [3, 6, 7]).await?;

    cluster.start_all().await?;
    wait_for_status(&cluster, |status| voters_of(status).len() == 5).await?;
    Ok(())
}

#[slow("restarts brokers until a timeout has passed; run by .ci/full years")]
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_is_declared_dead_although_the_controller_keeps_restarting() -> Result<()> {
    const TIMEOUT_MS: u64 = 10_000;
    let mut cluster = Cluster::start().await?;
    cluster.join(4).await?;
    topics::create(&cluster, "orders", 4, 3).await?;
    wait_for_status(&cluster, |status| status["voters"] == json!([1, 2, 3, 4])).await?;
    set_timeout(&cluster, TIMEOUT_MS)?;
    cluster.broker_mut(4).kill()?;
    // Each round lasts a quarter of the timeout, and ends with a crash of all brokers.
    for _ in 0..40 {
        let status = wait_for_status(&cluster, |_| true).await?;
        if status["voters"] == json!([1, 2, 3]) {
            return Ok(());
        }
        tokio::time::sleep(std::time::Duration::from_millis(TIMEOUT_MS / 4)).await;
        for id in 1..=3 {
            cluster.broker_mut(id).kill()?;
        }
        (1..=3).try_for_each(|id| cluster.start_one(id))?;
    }
    anyhow::bail!("broker 4 has kept its seat")
}
