//! Rolling upgrade from the latest release under load, with queues, inter-broker TLS, users, ACLs,
//! quotas, a tiered topic, and unfinished work in every messaging protocol. The test applies
//! whether or not the current build has a newer `metadata.version`.

use anyhow::{Context, Result};
use tempfile::TempDir;
use tidelog_tests::cluster::binary;
use tidelog_tests::{Cluster, ClusterOptions, read, topics, wait};

use super::loaded_cluster::{LoadedCluster, STEPS};
use super::messaging::{self, Messaging};
use super::{PARTITIONS, TOPIC, ensure_release_rejected, raise_metadata_version, rolling_restart};
use crate::RECOVERY_TIMEOUT;
use crate::features::NEWEST;
use crate::released::tiering;

/// The `metadata.version` of the latest release, as in `.ci/run`.
const LATEST: u32 = 10;

/// Moves the records that the topic has now to the store. Later ones follow in larger objects,
/// because each object costs the final reads a download on every broker.
async fn tier_present_records(cluster: &Cluster) -> Result<()> {
    tiering::enable(cluster, TOPIC)?;
    let mut ends = Vec::new();
    for partition in 0..PARTITIONS {
        let end = wait::until("the end offset", RECOVERY_TIMEOUT, async || {
            let leader = cluster.broker(topics::leader_of(cluster, TOPIC, partition).await?);
            Ok(Some(
                read::end_offset(leader.kafka, TOPIC, partition).await?,
            ))
        })
        .await?;
        ends.push((partition, end));
    }
    for (partition, end) in ends {
        tiering::wait_until_dropped(cluster, (TOPIC, partition), end).await?;
    }
    let slower = ["--config=segment.ms=5s", "--config=local.retention.ms=5s"];
    cluster.command(&[&["topic", "alter", TOPIC][..], &slower].concat())?;
    Ok(())
}

#[slow("needs the latest release; run by .ci/run upgrade")]
#[tokio::test(flavor = "multi_thread")]
async fn the_latest_release_upgrades_and_rolls_back_under_load() -> Result<()> {
    let store = TempDir::new()?;
    let messaging = Messaging::new().await?;
    let mut settings = messaging.settings();
    settings.extend(tiering::broker_settings(store.path()));
    // Segments of a busy partition are closed by age only at these checks.
    settings.push(("log.retention.check.interval.ms".into(), "200".into()));
    let options = ClusterOptions {
        settings,
        listeners: messaging::LISTENERS,
        ..ClusterOptions::default()
    };
    let mut loaded = LoadedCluster::start(LATEST, options).await?;
    messaging.declare(loaded.cluster()).await?;
    tier_present_records(loaded.cluster()).await?;

    for step in STEPS {
        let rolled = async {
            let work = messaging.begin(loaded.cluster(), step.name, step.broker);
            let work = work.await?;
            loaded.roll(step).await?;
            work.finish(loaded.cluster()).await
        };
        rolled.await.context(step.name)?;
    }

    let work = messaging.begin(loaded.cluster(), "killed", 2).await?;
    loaded.kill_a_new_broker().await?;
    let cluster = loaded.cluster_mut();
    cluster.use_binary(binary()?);
    cluster.restart(2).await?;
    work.finish(cluster).await.context("after the kill")?;

    let work = messaging.begin(cluster, "raised", 1).await?;
    rolling_restart(cluster, 1).await?;
    loaded.ensure_version_unchanged().await?;
    let cluster = loaded.cluster_mut();
    if NEWEST > LATEST {
        raise_metadata_version(cluster).await?;
        ensure_release_rejected(cluster, 1, LATEST).await?;
    }
    work.finish(cluster).await.context("after the upgrade")?;
    tier_present_records(cluster).await?;
    loaded.finish().await
}
