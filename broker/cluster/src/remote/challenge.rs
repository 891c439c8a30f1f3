//! Finds out whether the store's owner is alive, before another cluster or a forced recovery takes the
//! store over.
//!
//! That cluster writes `takeover.json`, and the owner's brokers delete the object when they see it.
//! Unlike a heartbeat, this compares no clocks, and an idle cluster writes nothing.

use super::bucket::{Bucket, RemoteError};
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

pub(super) const KEY: &str = "takeover.json";
/// How often each broker looks for a challenge.
pub const RESPONSE_INTERVAL: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl Bucket {
    /// Whether an owner other than `cluster_id` responds within `wait`. A challenge without a response
    /// stays in the store until the next owner deletes it.
    pub async fn is_owner_alive(
        &self,
        cluster_id: &str,
        wait: Duration,
    ) -> Result<bool, RemoteError> {
        let challenge = serde_json::json!({ "cluster_id": cluster_id }).to_string();
        self.put_document(KEY, challenge.into()).await?;
        let deadline = Instant::now() + wait;
        while Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
            if self.get_document(KEY).await?.is_none() {
                // The recovery of another topic may have made this cluster the owner meanwhile.
                return Ok(self.owner().await?.as_deref() != Some(cluster_id));
            }
        }
        Ok(false)
    }

    /// Whether brokers of this cluster that have the store's `recovery` respond within `wait`. All
    /// brokers that ask share one challenge, so that none hides the response from another.
    pub async fn is_history_alive(
        &self,
        cluster_id: &str,
        recovery: u64,
        wait: Duration,
    ) -> Result<bool, RemoteError> {
        let own = serde_json::json!({ "cluster_id": cluster_id, "id": Uuid::new_v4().to_string() });
        let created = self.store.create(KEY, own.to_string().into());
        let challenge = match self.send(KEY, 0, created).await {
            Ok(()) => own.to_string().into(),
            Err(error) => self.get_document(KEY).await?.ok_or(error)?,
        };
        let deadline = Instant::now() + wait;
        while Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
            if self.get_document(KEY).await?.as_ref() != Some(&challenge) {
                // Another broker of the recovery may have taken the store over meanwhile.
                return self.is_owner(cluster_id, recovery).await;
            }
        }
        Ok(false)
    }

    /// Deletes a challenge, if there is one and the cluster owns the store with this `recovery`.
    pub async fn respond_to_challenge(
        &self,
        cluster_id: &str,
        recovery: u64,
    ) -> Result<(), RemoteError> {
        if self.get_document(KEY).await?.is_some() && self.is_owner(cluster_id, recovery).await? {
            self.send(KEY, 0, self.store.delete(KEY)).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use tidelog_remote::memory::MemoryStore;

    const WAIT: Duration = Duration::from_secs(10);

    /// The verdict of the cluster `new`, if the cluster `responder` looks for the challenge after
    /// `owner` has become the owner.
    async fn is_alive(owner: &str, responder: &str) -> bool {
        let bucket = Bucket::new(Arc::new(MemoryStore::default()), WAIT);
        bucket.take_over("old", 0).await.expect("an owner");
        let (verdict, ()) = tokio::join!(bucket.is_owner_alive("new", WAIT), async {
            tokio::time::sleep(RESPONSE_INTERVAL).await;
            bucket.take_over(owner, 0).await.expect("an owner");
            bucket
                .respond_to_challenge(responder, 0)
                .await
                .expect("a store");
        });
        verdict.expect("a store")
    }

    #[tokio::test(start_paused = true)]
    async fn a_recovery_leaves_the_store_to_brokers_that_continue_without_it() {
        for (responder, expected) in [(0, 0), (7, 7)] {
            let bucket = Bucket::new(Arc::new(MemoryStore::default()), WAIT);
            bucket.take_over("c", 0).await.expect("an owner");
            let check = || bucket.check_owner("c", (7, WAIT), false);
            let (first, second, responded) = tokio::join!(check(), check(), async {
                tokio::time::sleep(RESPONSE_INTERVAL).await;
                bucket.respond_to_challenge("c", responder).await
            });
            responded.expect("a store");
            assert_eq!([first.is_ok(), second.is_ok()], [expected == 7; 2]);
            assert_eq!(bucket.recorded_recovery("c").await.ok(), Some(expected));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_response_of_another_owner_counts() {
        assert!(is_alive("old", "old").await);
        assert!(!is_alive("old", "new").await);
        assert!(!is_alive("old", "reader").await);
        assert!(!is_alive("new", "new").await);
    }
}
