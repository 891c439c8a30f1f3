//! Finds out whether the store's owner is alive, before another cluster takes the store over.
//!
//! That cluster writes `takeover.json`, and the owner's brokers delete the object when they see it.
//! Unlike a heartbeat, this compares no clocks, and an idle cluster writes nothing.

use super::bucket::{Bucket, RemoteError};
use std::time::Duration;
use tokio::time::Instant;

const KEY: &str = "takeover.json";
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

    /// Deletes a challenge, if there is one and the cluster owns the store.
    pub async fn respond_to_challenge(&self, cluster_id: &str) -> Result<(), RemoteError> {
        if self.get_document(KEY).await?.is_some()
            && self.owner().await?.as_deref() == Some(cluster_id)
        {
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
                .respond_to_challenge(responder)
                .await
                .expect("a store");
        });
        verdict.expect("a store")
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_response_of_another_owner_counts() {
        assert!(is_alive("old", "old").await);
        assert!(!is_alive("old", "new").await);
        assert!(!is_alive("old", "reader").await);
        assert!(!is_alive("new", "new").await);
    }
}
