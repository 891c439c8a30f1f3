//! The harness's wait for a log line, on which the other tests rely.

use std::fs;

use anyhow::{Result, ensure};

use super::{RECOVERY_TIMEOUT, lost_disk};

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_for_a_log_line_sees_only_the_current_run() -> Result<()> {
    const LISTENING: &str = "listens for clients";
    let mut cluster = lost_disk::start(1).await?;
    cluster.broker(1).wait_for_log(LISTENING).await?;
    cluster.broker_mut(1).kill()?;

    // The second run exits before it listens.
    fs::write(&cluster.broker(1).config_path, "broker.id = [")?;
    cluster.start_one(1)?;
    let broker = cluster.broker_mut(1);
    let seen = broker
        .wait_until_log("any line", RECOVERY_TIMEOUT, |log| !log.is_empty())
        .await?;
    ensure!(!seen.contains(LISTENING), "{seen}");
    let second_run = broker.wait_for_failed_exit().await?;
    ensure!(!second_run.contains(LISTENING), "{second_run}");

    let all = broker.log_of_all_runs()?;
    ensure!(
        all.contains(LISTENING) && all.ends_with(&second_run),
        "{all}"
    );
    Ok(())
}
