//! `cluster.json` names the only cluster that may write to a store. A cluster checks it before each
//! upload and deletion, so it stops changing a store that another cluster has taken over. It also
//! has the cluster's latest forced recovery, which stops the brokers that were declared lost.

use super::bucket::{Bucket, RemoteError};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::time::Duration;
use tidelog_values::escape::printable;

const KEY: &str = "cluster.json";

#[derive(Serialize, Deserialize)]
struct Owner {
    cluster_id: String,
    /// Rises with each forced recovery.
    #[serde(default, skip_serializing_if = "is_zero")]
    recovery: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

fn document(cluster_id: &str, recovery: u64) -> Bytes {
    let cluster_id = cluster_id.to_owned();
    let json = serde_json::to_vec(&Owner {
        cluster_id,
        recovery,
    });
    json.expect("a string and a number are serializable").into()
}

impl Bucket {
    /// The id of the cluster that owns the store, if any.
    pub async fn owner(&self) -> Result<Option<String>, RemoteError> {
        Ok(self.read_owner().await?.map(|owner| owner.cluster_id))
    }

    /// The recovery that the store has recorded for this cluster. 0 if it is not the owner.
    pub async fn recorded_recovery(&self, cluster_id: &str) -> Result<u64, RemoteError> {
        let owner = self.read_owner().await?;
        let own = owner.filter(|owner| owner.cluster_id == cluster_id);
        Ok(own.map_or(0, |owner| owner.recovery))
    }

    pub(super) async fn is_owner(
        &self,
        cluster_id: &str,
        recovery: u64,
    ) -> Result<bool, RemoteError> {
        let owner = self.read_owner().await?;
        Ok(owner.is_some_and(|owner| owner.cluster_id == cluster_id && owner.recovery == recovery))
    }

    async fn read_owner(&self) -> Result<Option<Owner>, RemoteError> {
        let Some(bytes) = self.get_document(KEY).await? else {
            return Ok(None);
        };
        let (cluster_id, recovery) = match serde_json::from_slice::<Owner>(&bytes) {
            Ok(owner) => (printable(&owner.cluster_id), owner.recovery),
            Err(_) => (format!("unknown ({KEY} is invalid)"), 0),
        };
        Ok(Some(Owner {
            cluster_id,
            recovery,
        }))
    }

    /// Checks that this cluster may write to the store, and claims a store without an owner if
    /// `may_claim` is set. A `recovery` that is later than the store's is recorded there, unless
    /// brokers without it respond within `wait`.
    ///
    /// # Errors
    /// Returns [`RemoteError::OtherOwner`], [`RemoteError::Unclaimed`], [`RemoteError::Recovered`],
    /// [`RemoteError::StillRunning`], or the error of a request.
    pub async fn check_owner(
        &self,
        cluster_id: &str,
        (recovery, wait): (u64, Duration),
        may_claim: bool,
    ) -> Result<(), RemoteError> {
        let owner = match self.read_owner().await? {
            Some(owner) => owner,
            None if !may_claim => {
                let cluster_id = cluster_id.to_owned();
                return Err(RemoteError::Unclaimed { cluster_id });
            }
            None => {
                let create = self.store.create(KEY, document(cluster_id, recovery));
                match self.send(KEY, 0, create).await {
                    Ok(()) => return Ok(()),
                    // Another broker may have been first.
                    Err(error) => self.read_owner().await?.ok_or(error)?,
                }
            }
        };
        if owner.cluster_id != cluster_id {
            let owner = owner.cluster_id;
            return Err(RemoteError::OtherOwner { owner });
        }
        let mut recorded = owner.recovery;
        if recorded < recovery && !wait.is_zero() {
            if self.is_history_alive(cluster_id, recorded, wait).await? {
                return Err(RemoteError::StillRunning);
            }
            recorded = self.recorded_recovery(cluster_id).await?;
        }
        match recorded.cmp(&recovery) {
            Ordering::Less => self.take_over(cluster_id, recovery).await,
            Ordering::Equal => Ok(()),
            Ordering::Greater => Err(RemoteError::Recovered),
        }
    }

    /// Makes this cluster the owner.
    pub async fn take_over(&self, cluster_id: &str, recovery: u64) -> Result<(), RemoteError> {
        self.put_document(KEY, document(cluster_id, recovery)).await
    }
}
