//! Repeats a call until the leader of a topic's partition has served it.

use super::Core;
use super::access::not_found;
use super::target::{UNREACHABLE_TIMEOUT, backoff};
use futures_util::future::BoxFuture;
use std::time::Duration;
use tidelog_messaging::catalog::Kind;
use tidelog_messaging::{Error, Result};
use tidelog_replication::{BrokerId, LeaderInfo};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

pub const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a call in flight checks that its broker is still the leader.
const LEADER_CHECK: Duration = Duration::from_millis(500);

impl Core {
    pub(super) fn has_topic(&self, id: [u8; 16]) -> bool {
        self.broker
            .cluster
            .metadata
            .load()
            .topic_by_id(Uuid::from_bytes(id))
            .is_some()
    }

    pub(super) fn topic_leader(&self, id: [u8; 16], partition: usize) -> Option<LeaderInfo> {
        let cluster = &self.broker.cluster;
        let image = cluster.metadata.load();
        let topic = image.topic_by_id(Uuid::from_bytes(id))?;
        cluster
            .node
            .leader_of(topic.partitions.get(partition)?.group)
    }

    /// Calls `attempt` with the partition's leader until it yields a result. It yields `None` if
    /// the call must be repeated.
    pub(super) async fn call_leader<'a, T>(
        &self,
        (name, id): (&str, [u8; 16]),
        partition: usize,
        attempt: &(dyn Fn(BrokerId) -> BoxFuture<'a, Option<T>> + Sync),
    ) -> Result<T> {
        let (deadline, mut failures) = (Instant::now() + UNREACHABLE_TIMEOUT, 0);
        while Instant::now() < deadline {
            if let Some(known) = self.topic_leader(id, partition) {
                let mut reply = attempt(known.leader);
                while self.topic_leader(id, partition) == Some(known) && Instant::now() < deadline {
                    match timeout(LEADER_CHECK, &mut reply).await {
                        Ok(Some(reply)) => return Ok(reply),
                        Ok(None) => break,
                        Err(_) => {}
                    }
                }
            }
            if !self.has_topic(id) {
                return Err(not_found(Kind::Queue, name));
            }
            failures += 1;
            sleep(backoff(failures)).await;
        }
        Err(Error::Unavailable(format!(
            "partition {partition} of topic {name} is unavailable"
        )))
    }
}
