//! `cluster.json` names the only cluster that may write to a store. A cluster checks it before each
//! upload and deletion, so it stops changing a store that another cluster has taken over.

use super::bucket::{Bucket, RemoteError};
use crate::escape::printable;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

const KEY: &str = "cluster.json";

#[derive(Serialize, Deserialize)]
struct Owner {
    cluster_id: String,
}

fn document(cluster_id: &str) -> Bytes {
    let cluster_id = cluster_id.to_owned();
    let json = serde_json::to_vec(&Owner { cluster_id });
    json.expect("a struct of strings is serializable").into()
}

impl Bucket {
    /// The id of the cluster that owns the store, if any.
    pub async fn owner(&self) -> Result<Option<String>, RemoteError> {
        let Some(bytes) = self.get_document(KEY).await? else {
            return Ok(None);
        };
        let owner = serde_json::from_slice(&bytes).map(|owner: Owner| printable(&owner.cluster_id));
        Ok(Some(
            owner.unwrap_or_else(|_| format!("unknown ({KEY} is invalid)")),
        ))
    }

    /// Checks that this cluster may write to the store, and claims a store without an owner if
    /// `may_claim` is set.
    ///
    /// # Errors
    /// Returns [`RemoteError::OtherOwner`], [`RemoteError::Unclaimed`], or the error of a request.
    pub async fn check_owner(&self, cluster_id: &str, may_claim: bool) -> Result<(), RemoteError> {
        let owner = match self.owner().await? {
            Some(owner) => owner,
            None if !may_claim => {
                let cluster_id = cluster_id.to_owned();
                return Err(RemoteError::Unclaimed { cluster_id });
            }
            None => {
                let create = self.store.create(KEY, document(cluster_id));
                match self.send(KEY, 0, create).await {
                    Ok(()) => return Ok(()),
                    // Another broker may have been first.
                    Err(error) => self.owner().await?.ok_or(error)?,
                }
            }
        };
        match owner == cluster_id {
            true => Ok(()),
            false => Err(RemoteError::OtherOwner { owner }),
        }
    }

    /// Makes this cluster the owner.
    pub async fn take_over(&self, cluster_id: &str) -> Result<(), RemoteError> {
        self.put_document(KEY, document(cluster_id)).await
    }
}
