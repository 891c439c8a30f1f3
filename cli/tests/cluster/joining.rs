//! Brokers that join a cluster through a seed that is not the controller.

use anyhow::{Result, ensure};
use std::fs;
use tidelog_tests::broker::http_get;
use tidelog_tests::{topics, wait};

use super::RECOVERY_TIMEOUT;
use super::features::{METADATA, NEWEST, level};
use super::reassignment::{TOPIC, metadata_voters, start};

/// Found by the simulation, seed 38.
#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_joins_although_the_controller_is_not_among_its_seeds() -> Result<()> {
    let mut cluster = start().await?;
    let controller = topics::metadata(&cluster, 1, TOPIC).await?.controller_id.0;
    cluster
        .join_through(4, if controller == 3 { 2 } else { 3 })
        .await?;
    wait::until("four voters", RECOVERY_TIMEOUT, async || {
        Ok((metadata_voters(&cluster, 4).await?.len() == 4).then_some(()))
    })
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_starts_before_the_cluster_forms_joins_it() -> Result<()> {
    let mut cluster = start().await?;
    for broker in &mut cluster.brokers {
        broker.kill()?;
        fs::remove_dir_all(&broker.data_dir)?;
    }
    // Broker 1 forms the cluster, and is its first controller.
    cluster.start_one(3)?;
    cluster.start_joining_through(4, 3)?;
    wait::until("a connection to the seed", RECOVERY_TIMEOUT, async || {
        let (_, reasons) = http_get(cluster.broker(4).http, "/readyz").await?;
        Ok(reasons.contains("yet: in progress").then_some(()))
    })
    .await?;
    cluster.start_all().await?;
    let (version, _) = level(&cluster, 4, METADATA).await?;
    ensure!(version == i16::try_from(NEWEST)?, "{version}");
    Ok(())
}
