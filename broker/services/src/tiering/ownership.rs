//! Decides whether this cluster may change the store.
//!
//! A cluster claims a store only once. An empty store that it meets later is an unmounted file
//! system or a wrong prefix, where uploaded records would be lost.

use super::replica::TaskError;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::controller::changes;
use tidelog_broker_cluster::remote::{Bucket, RemoteError};
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::command::Command;
use tidelog_broker_metadata::metadata::remote::ClaimStore;
use uuid::Uuid;

/// Whether the cluster has no objects of its own.
fn is_unused(image: &MetadataImage) -> bool {
    image.unpurged.is_empty() && !image.topics.values().any(|topic| topic.owns_objects())
}

/// The periodic check of the store. A cluster without objects of its own may only be there to read
/// those of another, so it claims no store that has topics.
pub async fn probe(cluster: &Cluster, bucket: &Bucket) -> Result<(), TaskError> {
    let image = cluster.metadata.load_full();
    if is_unused(&image) {
        let owner = bucket.owner().await?;
        let is_own = owner.as_ref() == Some(&image.cluster_id);
        bucket.is_owned.fetch_and(is_own, Ordering::Relaxed);
        if !is_own && image.topics.values().any(|topic| topic.is_read_only()) {
            return Ok(());
        }
        if owner.is_none() {
            let prefixes = bucket.list("").await?.prefixes;
            if prefixes.iter().any(|name| Uuid::try_parse(name).is_ok()) {
                return Ok(());
            }
        }
    }
    check_for_reading(cluster, bucket).await
}

/// As [`check`], but a held cluster only verifies that the store is the one of its original.
pub async fn check_for_reading(cluster: &Cluster, bucket: &Bucket) -> Result<(), TaskError> {
    if !cluster.is_held() {
        return check(cluster, bucket).await;
    }
    let image = cluster.metadata.load_full();
    let cluster_id = image.cluster_id.clone();
    match bucket.owner().await? {
        Some(owner) if owner != cluster_id => Err(RemoteError::OtherOwner { owner }.into()),
        None if !may_claim(&image) => Err(RemoteError::Unclaimed { cluster_id }.into()),
        _ => Ok(()),
    }
}

fn may_claim(image: &MetadataImage) -> bool {
    !image.has_claimed_store || is_unused(image)
}

/// How long a forced recovery waits for a sign that it was made on a copy of a running cluster. The
/// release of a restored cluster has answered that question.
fn wait_for_original(cluster: &Cluster) -> Duration {
    let latest = cluster.node.metadata_recoveries().pop();
    match latest.is_some_and(|r| !r.is_restored) {
        true => Duration::from_millis(cluster.config.fixed.remote_storage_takeover_wait_ms),
        false => Duration::ZERO,
    }
}

/// Checks the store's owner. Call it before each upload and deletion.
pub async fn check(cluster: &Cluster, bucket: &Bucket) -> Result<(), TaskError> {
    // Read before loading the image, so that it holds for that image.
    let is_current = cluster.node.facts().is_registered;
    let image = cluster.metadata.load_full();
    let may_claim = may_claim(&image);
    let stale = || {
        Err(TaskError::Interrupted(
            "the metadata may be stale".to_owned(),
        ))
    };
    let (cluster_id, recovery) = (&image.cluster_id, image.store_fence());
    let recovery = (recovery, wait_for_original(cluster));
    let checked = bucket.check_owner(cluster_id, recovery, may_claim && is_current);
    let checked = checked.await;
    if !matches!(checked, Err(RemoteError::Unavailable { .. })) {
        bucket.is_owned.store(checked.is_ok(), Ordering::Relaxed);
    }
    match checked {
        Err(RemoteError::Unclaimed { .. }) if may_claim => return stale(),
        Err(RemoteError::Recovered) if !is_current => return stale(),
        checked => checked?,
    }
    if !image.has_claimed_store && !image.cluster_id.is_empty() {
        let recorded = changes::propose(cluster, Command::ClaimStore(ClaimStore {})).await;
        recorded.map_err(|error| TaskError::Interrupted(error.message))?;
    }
    Ok(())
}
