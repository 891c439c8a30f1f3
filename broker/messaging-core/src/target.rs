//! Sends requests to the leaders of queues.

use super::{Core, serve};
use futures_util::future::BoxFuture;
use std::time::Duration;
use tidelog_broker_cluster::rpc::{
    self, PeerCall, QueueCall, QueueReply, QueueRequest, QueueStatus,
};
use tidelog_messaging::catalog::{Kind, Queue};
use tidelog_messaging::{Error, Result};
use tidelog_replication::{GroupId, LeaderInfo};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a broker tries to reach a queue's leader. It is less than the time after which a leader
/// removes a silent consumer.
pub const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the pause after a number of consecutive failures.
pub fn backoff(failures: u32) -> Duration {
    Duration::from_millis((1 << failures.min(7)) - 1)
}

pub fn not_found(queue: &Queue) -> Error {
    Error::NotFound {
        kind: Kind::Queue,
        name: queue.definition.name.clone(),
    }
}

pub fn unavailable(queue: &Queue, reason: &str) -> Error {
    let name = &queue.definition.name;
    Error::Unavailable(format!("queue '{name}' is unavailable: {reason}"))
}

impl Core {
    pub(super) fn is_deleted(&self, queue: &Queue) -> bool {
        let image = self.broker.cluster.metadata.load();
        image.catalog.queue_by_id(queue.id).is_none()
    }

    pub(super) fn raft_group(&self, queue: &Queue, partition: i32) -> Option<GroupId> {
        let image = self.broker.cluster.metadata.load();
        let topic = image.topic_by_id(Uuid::from_bytes(queue.topic_id))?;
        Some(topic.partitions.get(partition as usize)?.group)
    }

    pub fn leader_of(&self, queue: &Queue, partition: i32) -> Option<LeaderInfo> {
        self.broker
            .cluster
            .node
            .leader_of(self.raft_group(queue, partition)?)
    }

    /// Sends a request now. Requests to one leader take effect in the order of these calls.
    pub(super) fn send(
        &self,
        leader: Option<LeaderInfo>,
        (queue, partition): (&Queue, i32),
        call: QueueCall,
    ) -> BoxFuture<'static, QueueReply> {
        let request = QueueRequest {
            queue: queue.id.0,
            partition,
            call: Some(call),
        };
        let cluster = &self.broker.cluster;
        match leader.map(|info| info.leader) {
            None => QueueReply::of(QueueStatus::Retry, "its partition has no leader").ready(),
            Some(leader) if leader == cluster.id => serve::handle(&self.broker, request),
            Some(leader) => {
                rpc::send_in_order(cluster, leader, PeerCall::Queue(request), CALL_TIMEOUT)
            }
        }
    }

    /// Sends a request that may be repeated, until it succeeds.
    pub(super) async fn request(
        &self,
        queue: &Queue,
        partition: i32,
        call: QueueCall,
    ) -> Result<QueueReply> {
        let deadline = Instant::now() + UNREACHABLE_TIMEOUT;
        let mut failures = 0;
        loop {
            let leader = self.leader_of(queue, partition);
            let reply = self.send(leader, (queue, partition), call.clone()).await;
            match reply.status() {
                QueueStatus::Ok => return Ok(reply),
                QueueStatus::Invalid => return Err(Error::Invalid(reply.reason)),
                QueueStatus::LockLost => return Err(Error::Locked(queue.definition.name.clone())),
                _ if self.is_deleted(queue) => return Err(not_found(queue)),
                _ if Instant::now() >= deadline => return Err(unavailable(queue, &reply.reason)),
                _ => failures += 1,
            }
            sleep(backoff(failures)).await;
        }
    }
}
