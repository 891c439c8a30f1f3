//! The steps that the checks of several versions take on a running cluster.

use anyhow::{Result, ensure};
use tidelog_tests::{Cluster, wait};

use crate::RECOVERY_TIMEOUT;
use crate::amqp::same;
use crate::features::{FLOOR, METADATA, NEWEST, level};

/// Runs a command whose arguments have no spaces.
pub(super) fn run(cluster: &Cluster, line: &str) -> Result<String> {
    cluster.command(&Vec::from_iter(line.split(' ')))
}

pub(super) fn fails(cluster: &Cluster, line: &str, reason: &str) -> Result<()> {
    let error = cluster.failing_command(&Vec::from_iter(line.split(' ')))?;
    ensure!(error.contains(reason), "{line}: {error}");
    Ok(())
}

/// A released directory of a single broker runs at another peer address than its release did, so its
/// links, webhooks and store are held.
pub(super) fn release_moved(cluster: &Cluster) -> Result<()> {
    run(cluster, "cluster release").map(drop)
}

async fn version_of(cluster: &Cluster) -> Result<u32> {
    Ok(u32::try_from(level(cluster, 1, METADATA).await?.0)?)
}

/// The data of a `version` below the floor is migrated before it is served. Any other keeps its level.
pub(super) async fn expect_first_level(cluster: &Cluster, version: u32) -> Result<()> {
    let expected = if version < FLOOR { NEWEST } else { version };
    same(version_of(cluster).await?, expected)
}

pub(super) async fn raise(cluster: &Cluster) -> Result<()> {
    // A broker reports its supported levels shortly after its start.
    wait::until("the newest level", RECOVERY_TIMEOUT, async || {
        if version_of(cluster).await? < NEWEST {
            run(cluster, &format!("cluster feature set {METADATA} {NEWEST}"))?;
            return Ok(None);
        }
        Ok(Some(()))
    })
    .await
}

/// Brings the data of `version` to the newest level, and then kills and restarts broker 1.
pub(super) async fn raise_and_kill(cluster: &mut Cluster, version: u32) -> Result<()> {
    expect_first_level(cluster, version).await?;
    raise(cluster).await?;
    if cluster.brokers.len() == 1 {
        release_moved(cluster)?;
    }
    cluster.broker_mut(1).kill()?;
    cluster.restart(1).await
}
