//! Decides whether this cluster may change the store.
//!
//! A cluster claims a store only once. An empty store that it meets later is an unmounted file
//! system or a wrong prefix, where uploaded records would be lost.

use super::replica::TaskError;
use crate::cluster::Cluster;
use crate::controller::changes;
use crate::metadata::command::Command;
use crate::metadata::remote::ClaimStore;
use crate::metadata::version::FIRST_WITH_TIERING;
use crate::remote::{Bucket, RemoteError};

/// Checks the store's owner. Call it before each upload and deletion.
pub async fn check(cluster: &Cluster, bucket: &Bucket) -> Result<(), TaskError> {
    // Read before loading the image, so that it holds for that image.
    let is_current = *cluster.registered.borrow();
    let image = cluster.metadata.load_full();
    let is_unused = image.unpurged.is_empty() && image.topics.values().all(|t| t.remote.is_none());
    let may_claim = !image.has_claimed_store || is_unused;
    let stale = || {
        Err(TaskError::Interrupted(
            "the metadata may be stale".to_owned(),
        ))
    };
    let (cluster_id, recovery) = (&image.cluster_id, image.recoveries.epoch());
    match bucket
        .check_owner(cluster_id, recovery, may_claim && is_current)
        .await
    {
        Err(RemoteError::Unclaimed { .. }) if may_claim => return stale(),
        Err(RemoteError::Recovered) if !is_current => return stale(),
        checked => checked?,
    }
    if !image.has_claimed_store && image.metadata_version() >= FIRST_WITH_TIERING {
        let recorded = changes::propose(cluster, Command::ClaimStore(ClaimStore {})).await;
        recorded.map_err(|error| TaskError::Interrupted(error.message))?;
    }
    Ok(())
}
