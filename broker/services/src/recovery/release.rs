//! An operator's request to end the hold of a cluster that was restored or has moved.

use kafka_protocol::error::ResponseError;
use std::time::Duration;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::controller::changes::{CATCH_UP_TIMEOUT, propose};
use tidelog_broker_cluster::controller::registration::confirm_move;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::metadata::command::Command;
use tidelog_broker_metadata::metadata::releases::ReleaseCluster;
use tidelog_proto_recovery::release::{ReleaseRequest, ReleaseResponse};

/// Describes what the release starts, and releases the cluster unless the request is a dry run.
/// `deliveries` lists the webhooks and subscriptions that would begin to send.
///
/// # Errors
/// Says why the release is refused, in which case the cluster stays held.
pub async fn handle(
    cluster: &Cluster,
    deliveries: Vec<String>,
    request: &ReleaseRequest,
) -> Result<ReleaseResponse, ApiError> {
    let caught_up = cluster.node.catch_up_with_metadata(CATCH_UP_TIMEOUT).await;
    caught_up.map_err(|_| {
        ApiError::new(
            ResponseError::NotController,
            "the cluster has no controller",
        )
    })?;
    if request.reclaims_store {
        return Ok(ReleaseResponse {
            was_reclaimed: Some(Box::pin(reclaim_store(cluster)).await?),
            ..ReleaseResponse::default()
        });
    }
    // Another request may release the cluster while this one waits for the original.
    let restore = cluster.unreleased_restore();
    if restore.is_none() && cluster.former_address().is_none() {
        return Ok(ReleaseResponse::default());
    }
    let image = cluster.metadata.load_full();
    let tiered = image.topics.values().filter(|topic| topic.owns_objects());
    let links = image
        .links
        .values()
        .filter(|link| !link.is_paused && !link.has_ended);
    let response = ReleaseResponse {
        was_held: true,
        has_store: cluster.remote.is_some(),
        tiered_topics: tiered.map(|topic| topic.name.clone()).collect(),
        purged_topics: image.unpurged.len() as u64,
        links: links.map(|link| link.name.clone()).collect(),
        deliveries,
        ..ReleaseResponse::default()
    };
    if request.is_dry_run {
        return Ok(response);
    }
    if cluster.is_recovering(&image) {
        return Err(ApiError::new(
            ResponseError::InvalidRequest,
            "The forced recovery has not finished; see `tidelog cluster status`.",
        ));
    }
    let stored_fence = stored_fence(cluster, &image.cluster_id).await?;
    let is_owner = owns_store(cluster, &image.cluster_id).await?;
    if is_owner
        && !request.is_forced
        && is_owner_running(cluster, &image.cluster_id, stored_fence).await?
    {
        return Err(ApiError::new(
            ResponseError::InvalidRequest,
            "The original cluster is running: one of its brokers has just responded through the \
             object store. Stop it first, and never release a rehearsal. With --force, this cluster \
             shuts the original out of the store regardless, and can then delete its records.",
        ));
    }
    match restore {
        Some(number) => {
            let command = Command::ReleaseCluster(ReleaseCluster {
                number,
                stored_fence,
                reclaims_store: false,
            });
            propose(cluster, command).await?;
        }
        None => {
            if is_owner || image.has_claimed_store {
                // A copy begins with the fence of its original, so it must go beyond its own too.
                take_store(cluster, stored_fence.max(image.store_fence() + 1)).await?;
            }
            Box::pin(confirm_move(cluster)).await?;
        }
    }
    tracing::warn!("the cluster is released, and takes the place of its original");
    Ok(response)
}

/// Shuts a copy out of the store, and makes the leaders match the objects with their logs. Returns
/// false if no copy has the store.
async fn reclaim_store(cluster: &Cluster) -> Result<bool, ApiError> {
    let invalid = |reason: &str| ApiError::new(ResponseError::InvalidRequest, reason.to_owned());
    let image = cluster.metadata.load_full();
    if cluster.is_held() || cluster.is_recovering(&image) {
        return Err(invalid(
            "The cluster is held or recovering; see `tidelog cluster status`.",
        ));
    }
    let stored_fence = stored_fence(cluster, &image.cluster_id).await?;
    if stored_fence <= image.store_fence() {
        return Ok(false);
    }
    if is_owner_running(cluster, &image.cluster_id, stored_fence).await? {
        return Err(invalid(
            "The brokers that have taken the store over are running. Stop them first.",
        ));
    }
    take_store(cluster, stored_fence).await?;
    tracing::warn!("the cluster takes remote storage back from a copy");
    Ok(true)
}

/// Raises the fence above `stored_fence`, and makes the leaders match the objects with their logs.
async fn take_store(cluster: &Cluster, stored_fence: u64) -> Result<(), ApiError> {
    let command = Command::ReleaseCluster(ReleaseCluster {
        number: 0,
        stored_fence,
        reclaims_store: true,
    });
    propose(cluster, command).await.map(drop)
}

/// Whether other brokers with this cluster's id and the store's fence respond through the store.
async fn is_owner_running(
    cluster: &Cluster,
    cluster_id: &str,
    stored_fence: u64,
) -> Result<bool, ApiError> {
    let wait = Duration::from_millis(cluster.config.fixed.remote_storage_takeover_wait_ms);
    let Some(remote) = cluster.remote.as_ref().filter(|_| !wait.is_zero()) else {
        return Ok(false);
    };
    Ok(remote
        .bucket
        .is_history_alive(cluster_id, stored_fence, wait)
        .await?)
}

/// Whether the store names this cluster's id, which its copies and its original share.
async fn owns_store(cluster: &Cluster, cluster_id: &str) -> Result<bool, ApiError> {
    let Some(remote) = &cluster.remote else {
        return Ok(false);
    };
    Ok(remote.bucket.owner().await?.as_deref() == Some(cluster_id))
}

async fn stored_fence(cluster: &Cluster, cluster_id: &str) -> Result<u64, ApiError> {
    let Some(remote) = &cluster.remote else {
        return Ok(0);
    };
    remote
        .bucket
        .recorded_recovery(cluster_id)
        .await
        .map_err(|error| {
            let reason = format!("The release must take remote storage over, but {error}.");
            ApiError::new(ResponseError::InvalidRequest, reason)
        })
}
