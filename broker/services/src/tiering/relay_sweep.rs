//! Deletes the objects that the replication through the store has left behind, after a crash or a
//! failed request.
//!
//! Such an object is needed for seconds. The controller deletes those that two successive listings
//! contain, so no clock is compared with the store's. A deletion that comes too early only makes the
//! leader send the batches directly.

use super::ownership;
use super::replica::TaskError;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::remote::{Activity, Bucket, relay};

/// Listings cost money, so they end after this many empty ones while no topic has the setting.
const IDLE_LISTINGS: u32 = 3;
const CONCURRENT_DELETIONS: usize = 16;

/// Runs until it is dropped.
pub async fn run(cluster: &Cluster, bucket: &Bucket) {
    let fixed = &cluster.config.fixed;
    let interval_ms = fixed.remote_log_manager_task_interval_ms.unsigned_abs();
    let interval = Duration::from_millis(interval_ms.max(fixed.remote_replication_timeout_ms));
    let (mut listed, mut idle_listings) = (BTreeSet::new(), 0);
    loop {
        tokio::time::sleep(interval).await;
        let is_in_charge = cluster.node.metadata_leader() == Some(cluster.id)
            && bucket.is_owned.load(Ordering::Relaxed)
            && !cluster.is_held();
        if !is_in_charge || !listed.is_empty() || cluster.settings().has_relayed_topic() {
            idle_listings = 0;
        }
        if !is_in_charge || idle_listings >= IDLE_LISTINGS {
            continue;
        }
        match sweep(cluster, bucket, &mut listed).await {
            Ok(()) => idle_listings += 1,
            // The probe reports a store that fails altogether.
            Err(TaskError::Remote(error)) if !listed.is_empty() => {
                bucket.status.record_failure(Activity::Maintenance, &error);
            }
            Err(error) => tracing::debug!("cannot look for leftover replicated objects: {error}"),
        }
    }
}

/// Deletes all objects that exist now, after their transfers have had the time to end.
///
/// # Errors
/// Fails if the store does not respond, or belongs to another cluster.
pub async fn clear(cluster: &Cluster, bucket: &Bucket) -> Result<(), TaskError> {
    let mut listed = BTreeSet::new();
    sweep(cluster, bucket, &mut listed).await?;
    if !listed.is_empty() {
        let timeout_ms = cluster.config.fixed.remote_replication_timeout_ms;
        tokio::time::sleep(Duration::from_millis(timeout_ms)).await;
        sweep(cluster, bucket, &mut listed).await?;
    }
    Ok(())
}

/// Deletes the objects that are still `listed`, and replaces that with the new listing.
async fn sweep(
    cluster: &Cluster,
    bucket: &Bucket,
    listed: &mut BTreeSet<String>,
) -> Result<(), TaskError> {
    let earlier = std::mem::take(listed);
    let objects = bucket.list(relay::PREFIX).await?.objects.into_iter();
    let names = objects.map(|object| object.name);
    listed.extend(names.filter(|name| relay::is_object_name(name)));
    let keys = Vec::from_iter(listed.intersection(&earlier).map(|name| relay::key(name)));
    if keys.is_empty() {
        return Ok(());
    }
    ownership::check(cluster, bucket).await?;
    let deletions = stream::iter(keys).map(|key: String| async move { bucket.delete(&key).await });
    Ok(deletions
        .buffer_unordered(CONCURRENT_DELETIONS)
        .try_collect()
        .await?)
}
