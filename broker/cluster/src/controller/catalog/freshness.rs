//! Keeps a broker from routing by a catalog that misses confirmed changes.
//!
//! A change does not wait for a broker that has been silent for `peer.suspicion.timeout.ms`. Such a
//! broker may not notice, if it was paused. Each broker therefore trusts its catalog only for half
//! of that time after it last caught up with the metadata leader.

use super::{RETRY_BACKOFF, deadline};
use crate::cluster::Cluster;
use crate::controller::changes::CATCH_UP_TIMEOUT;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tidelog_messaging::{Error, Result};
use tidelog_replication::tasks;
use tokio::time::{Instant, sleep, timeout_at};

#[derive(Default)]
pub struct Freshness {
    /// The time at which the latest successful catch-up began.
    confirmed: Mutex<Option<Instant>>,
    confirming: Arc<tokio::sync::Mutex<()>>,
}

impl Freshness {
    /// Waits until the catalog can be trusted. Returns at once while the catalog is in steady use,
    /// because it catches up in the background.
    ///
    /// # Errors
    /// Returns `Unavailable` after `request.timeout.ms` without a metadata leader.
    pub async fn ensure(self: &Arc<Self>, cluster: &Arc<Cluster>) -> Result<()> {
        let trusted = Duration::from_millis(cluster.config.fixed.peer_suspicion_timeout_ms) / 2;
        let now = Instant::now();
        let age = self.age_at(now);
        if age >= trusted {
            return Box::pin(self.wait(cluster, now, trusted)).await;
        }
        if age >= trusted / 2
            && let Ok(turn) = self.confirming.clone().try_lock_owned()
        {
            let (freshness, cluster) = (self.clone(), cluster.clone());
            // The task needs no owner that stops it, because it ends within two timeouts.
            tasks::spawn(async move {
                freshness.confirm(&cluster).await;
                drop(turn);
            });
        }
        Ok(())
    }

    fn age_at(&self, time: Instant) -> Duration {
        let confirmed = *self.confirmed.lock();
        confirmed.map_or(Duration::MAX, |then| time.saturating_duration_since(then))
    }

    async fn wait(&self, cluster: &Cluster, since: Instant, trusted: Duration) -> Result<()> {
        let confirmed = timeout_at(deadline(cluster), async {
            let _turn = self.confirming.lock().await;
            while self.age_at(since) >= trusted {
                self.confirm(cluster).await;
            }
        });
        confirmed.await.map_err(|_| {
            Error::Unavailable("this broker cannot reach the leader of the metadata".to_owned())
        })
    }

    /// Tries once to catch up with the metadata leader, and pauses after a failure.
    async fn confirm(&self, cluster: &Cluster) {
        let (began, node) = (Instant::now(), &cluster.node);
        if cluster.wait_for_metadata(CATCH_UP_TIMEOUT).await
            && node.catch_up_with_metadata(CATCH_UP_TIMEOUT).await.is_ok()
        {
            *self.confirmed.lock() = Some(began);
        } else {
            sleep(RETRY_BACKOFF).await;
        }
    }
}
