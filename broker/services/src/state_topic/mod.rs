//! Implements [`StateTopic`]: forwards a front end's reads and conditional appends to the leader of
//! the topic's one partition, which [`leader`] serves.

pub mod leader;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_api::{LogPosition, StateError, StateRead, StateRecord, StateTopic};
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::controller::changes::CATCH_UP_TIMEOUT;
use tidelog_broker_cluster::rpc::{
    self, PeerCall, StateAppend, StateFetch, StateReply, StateStatus,
};
use tidelog_broker_coordinator::topic::create_compacted;
use tidelog_broker_metadata::metadata::Topic;
use tidelog_storage::batch::BatchBuilder;
use tidelog_values::clock::now_ms;

/// The longest wait for the leader. The caller then retries, and finds a new leader if there is one.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const REPLICAS_MAX: usize = 3;
/// The settings of a new state topic. A record may hold a request of 1 MiB that has grown through
/// escaping.
const SETTINGS: [(&str, &str); 2] = [
    ("max.message.bytes", "8388608"),
    ("segment.bytes", "104857600"),
];

/// A state topic, reached through this broker.
pub struct StateTopicClient {
    cluster: Arc<Cluster>,
    name: &'static str,
}

impl StateTopicClient {
    pub fn new(cluster: Arc<Cluster>, name: &'static str) -> StateTopicClient {
        StateTopicClient { cluster, name }
    }

    /// The topic, or `None` if it does not exist in the metadata leader's current state.
    async fn topic(&self) -> Result<Option<Arc<Topic>>, StateError> {
        let cluster = &self.cluster;
        let is_known = cluster.metadata.load().topic(self.name).is_some();
        if !is_known {
            let caught_up = cluster.node.catch_up_with_metadata(CATCH_UP_TIMEOUT).await;
            caught_up.map_err(|_| unavailable("the metadata quorum has no leader"))?;
        }
        let image = cluster.metadata.load();
        if image.cluster_id.is_empty() {
            return Err(unavailable("the cluster is still forming"));
        }
        match image.topic(self.name) {
            Some(topic) if topic.partitions.len() != 1 => Err(StateError::Unusable(format!(
                "the topic {} has {} partitions, and must have one",
                self.name,
                topic.partitions.len()
            ))),
            topic => Ok(topic.cloned()),
        }
    }

    /// After a forced recovery or the resync of a link, offsets name other records, as they do in a new
    /// topic.
    fn history_of(&self, topic: &Topic) -> u128 {
        let recovery = self.cluster.metadata.load().recovery_of(topic);
        topic.id.as_u128() ^ (u128::from(topic.partitions[0].group.0) << 64) ^ u128::from(recovery)
    }

    async fn call(&self, topic: &Topic, call: PeerCall) -> Result<StateReply, StateError> {
        let name = self.name;
        let leader = self.cluster.node.leader_of(topic.partitions[0].group);
        let leader = leader.ok_or_else(|| unavailable(format!("{name} has no leader")))?;
        let reply = rpc::send(&self.cluster, leader.leader, call, CALL_TIMEOUT).await;
        let reply = reply.ok().and_then(|reply| reply.state).ok_or_else(|| {
            let id = leader.leader;
            unavailable(format!("broker {id}, the leader of {name}, is unreachable"))
        })?;
        match reply.status() {
            StateStatus::Done => Ok(reply),
            StateStatus::Conflict => Err(StateError::Conflict),
            StateStatus::Unavailable => Err(unavailable(format!("{name}: {}", reply.reason))),
        }
    }

    async fn fetch(&self, from: LogPosition) -> Result<StateRead, StateError> {
        let Some(topic) = self.topic().await? else {
            return Ok(StateRead {
                is_complete: true,
                ..StateRead::default()
            });
        };
        let topic_id = self.history_of(&topic);
        let request = StateFetch {
            group: topic.partitions[0].group.0,
            offset: if topic_id == from.topic_id {
                from.offset
            } else {
                0
            },
        };
        let reply = self.call(&topic, PeerCall::StateFetch(request)).await?;
        let records = reply.records.into_iter().map(|record| StateRecord {
            key: record.key,
            value: record.value,
        });
        Ok(StateRead {
            records: records.collect(),
            next: LogPosition {
                topic_id,
                offset: reply.next_offset,
            },
            is_complete: reply.is_complete,
            has_gaps: reply.has_gaps,
            loss_count: self.cluster.metadata.load().loss_count(&topic),
        })
    }

    async fn append_at(
        &self,
        end: LogPosition,
        records: &[StateRecord],
    ) -> Result<LogPosition, StateError> {
        let Some(topic) = self.topic().await? else {
            // A topic of its own would keep a standby from mirroring that of its source.
            if let Some(reason) = self.cluster.metadata.load().passive_reason() {
                return Err(StateError::Unusable(reason));
            }
            let layout = (1, REPLICAS_MAX);
            let created = create_compacted(&self.cluster, self.name, layout, &SETTINGS).await;
            created
                .map_err(|e| unavailable(format!("cannot create {}: {}", self.name, e.message)))?;
            return Err(StateError::Conflict);
        };
        let mirror = self.cluster.metadata.load().mirrors.get(self.name).cloned();
        if let Some(reason) = mirror.and_then(|mirror| mirror.read_only_reason()) {
            return Err(StateError::Unusable(reason));
        }
        if self.history_of(&topic) != end.topic_id {
            return Err(StateError::Conflict);
        }
        let mut batch = BatchBuilder::new(end.offset, 0, now_ms(), None);
        for record in records {
            batch.push(&record.key, record.value.as_deref());
        }
        self.check_settings(&topic, batch.len())?;
        let request = StateAppend {
            group: topic.partitions[0].group.0,
            batch: batch.finish(),
        };
        let reply = self.call(&topic, PeerCall::StateAppend(request)).await?;
        Ok(LogPosition {
            offset: reply.next_offset,
            ..end
        })
    }

    fn check_settings(&self, topic: &Arc<Topic>, batch_bytes: usize) -> Result<(), StateError> {
        let (name, config) = (self.name, self.cluster.settings().topic(topic));
        if config.delete {
            return Err(StateError::Unusable(format!(
                "retention would delete the records of {name}: run `tidelog topic alter {name} \
                 --config cleanup.policy=compact`, unless a restore is running or was interrupted"
            )));
        }
        if batch_bytes > config.max_message_bytes {
            return Err(StateError::TooLarge(format!(
                "the record has {batch_bytes} bytes, and max.message.bytes of {name} is {}",
                config.max_message_bytes
            )));
        }
        Ok(())
    }
}

impl StateTopic for StateTopicClient {
    fn read(&self, from: LogPosition) -> BoxFuture<'_, Result<StateRead, StateError>> {
        self.fetch(from).boxed()
    }

    fn append<'a>(
        &'a self,
        end: LogPosition,
        records: &'a [StateRecord],
    ) -> BoxFuture<'a, Result<LogPosition, StateError>> {
        self.append_at(end, records).boxed()
    }

    fn yield_turn(&self) -> BoxFuture<'_, ()> {
        async {
            if let Ok(Some(topic)) = self.topic().await {
                let request = StateAppend {
                    group: topic.partitions[0].group.0,
                    batch: Bytes::new(),
                };
                // A turn also expires.
                let _ = self.call(&topic, PeerCall::StateAppend(request)).await;
            }
        }
        .boxed()
    }
}

fn unavailable(reason: impl Into<String>) -> StateError {
    StateError::Unavailable(reason.into())
}
