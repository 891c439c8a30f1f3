//! Rolling upgrade under load from the last release without tiered storage and the schema registry.
//! At its end, the records that both builds have written are tiered.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use tidelog_tests::broker::BrokerId;
use tidelog_tests::cluster::binary;
use tidelog_tests::{Cluster, ClusterOptions};

use super::loaded_cluster::{LoadedCluster, STEPS};
use super::{PARTITIONS, TOPIC, ensure_release_rejected, raise_metadata_version, rolling_restart};
use crate::registry::{Registry, avro};
use crate::released::tiering::{self, LAST_WITHOUT};

/// Gives a broker remote storage and the schema registry from its next start on. Older builds
/// reject the settings.
fn add_store(cluster: &Cluster, id: BrokerId, store: &Path) -> Result<()> {
    let path = &cluster.broker(id).config_path;
    let lines = tiering::broker_settings(store).map(|(name, value)| format!("{name} = {value}\n"));
    // Segments of a busy partition are closed by age only at these checks.
    let checks = "log.retention.check.interval.ms = 200\nschema.registry.enable = true\n";
    let config = fs::read_to_string(path)?;
    Ok(fs::write(path, lines.concat() + checks + &config)?)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an older release; run by .ci/full upgrades"]
async fn version_6_upgrades_and_rolls_back_under_load_and_is_then_tiered() -> Result<()> {
    let store = TempDir::new()?;
    let mut loaded = LoadedCluster::start(LAST_WITHOUT, ClusterOptions::default()).await?;
    for step in STEPS {
        loaded.roll(step).await.context(step.name)?;
    }

    loaded.kill_a_new_broker().await?;
    let cluster = loaded.cluster_mut();
    cluster.use_binary(binary()?);
    add_store(cluster, 2, store.path())?;
    cluster.restart(2).await?;
    add_store(cluster, 1, store.path())?;
    rolling_restart(cluster, 1).await?;
    loaded.ensure_version_unchanged().await?;

    let cluster = loaded.cluster_mut();
    let (registry, schema) = (Registry::of(cluster, 1), avro("R", &[]));
    let message = registry
        .fails("POST /subjects/r/versions", &schema, 42205)
        .await?;
    ensure!(message.contains("metadata.version 7"), "{message}");
    raise_metadata_version(cluster).await?;
    ensure_release_rejected(cluster, 3, LAST_WITHOUT).await?;
    add_store(cluster, 3, store.path())?;
    rolling_restart(cluster, 3).await?;
    tiering::enable(cluster, TOPIC)?;
    registry.register("r", &schema).await?;
    for partition in 0..PARTITIONS {
        tiering::wait_until_dropped(cluster, (TOPIC, partition), 1).await?;
    }
    loaded.finish().await
}
