//! The destination of a publisher's batches, which is a queue or a plain topic.

use crate::target::unavailable;
use crate::{Core, serve_topic};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use tidelog_broker_cluster::rpc::topics::TopicCall;
use tidelog_broker_cluster::rpc::{QueueCall, QueueReply, QueueStatus};
use tidelog_messaging::catalog::{Queue, QueueId};
use tidelog_messaging::{Error, Topic};
use tidelog_replication::LeaderInfo;

#[derive(Clone)]
pub enum Sink {
    Queue(Arc<Queue>),
    Topic(Topic),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SinkId {
    Queue(QueueId),
    Topic([u8; 16]),
}

impl From<Arc<Queue>> for Sink {
    fn from(queue: Arc<Queue>) -> Sink {
        Sink::Queue(queue)
    }
}

impl From<Topic> for Sink {
    fn from(topic: Topic) -> Sink {
        Sink::Topic(topic)
    }
}

impl Sink {
    pub fn id(&self) -> SinkId {
        match self {
            Sink::Queue(queue) => SinkId::Queue(queue.id),
            Sink::Topic(topic) => SinkId::Topic(topic.id),
        }
    }

    pub fn topic_id(&self) -> [u8; 16] {
        match self {
            Sink::Queue(queue) => queue.topic_id,
            Sink::Topic(topic) => topic.id,
        }
    }

    pub fn name(&self) -> &str {
        match self {
            Sink::Queue(queue) => &queue.definition.name,
            Sink::Topic(topic) => &topic.name,
        }
    }

    pub fn queue(&self) -> Option<&Queue> {
        match self {
            Sink::Queue(queue) => Some(queue),
            Sink::Topic(_) => None,
        }
    }

    pub fn is_deleted_topic(&self, core: &Core) -> bool {
        matches!(self, Sink::Topic(topic) if !core.has_topic(topic.id))
    }

    pub fn unavailable(&self, reason: &str) -> Error {
        match self {
            Sink::Queue(queue) => unavailable(queue, reason),
            Sink::Topic(topic) => {
                Error::Unavailable(format!("topic {} is unavailable: {reason}", topic.name))
            }
        }
    }

    pub fn leader(&self, core: &Core, partition: i32) -> Option<LeaderInfo> {
        match self {
            Sink::Queue(queue) => core.leader_of(queue, partition),
            Sink::Topic(topic) => core.topic_leader(topic.id, partition as usize),
        }
    }

    pub fn append(
        &self,
        core: &Core,
        leader: Option<LeaderInfo>,
        partition: i32,
        batch: Bytes,
    ) -> BoxFuture<'static, QueueReply> {
        match (self, leader) {
            (Sink::Queue(queue), _) => {
                core.send(leader, (queue, partition), QueueCall::Append(batch))
            }
            (Sink::Topic(topic), Some(known)) => serve_topic::send(
                &core.broker,
                known.leader,
                (topic.id, partition),
                TopicCall::Append(batch),
            ),
            (Sink::Topic(_), None) => {
                QueueReply::of(QueueStatus::Retry, "its partition has no leader").ready()
            }
        }
    }
}
