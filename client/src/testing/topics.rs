//! Creates, deletes and describes topics.

use super::log::Log;
use super::state::{Outcome, State, Topic, code, text};
use crate::ErrorCode;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{
    BrokerId, CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, MetadataRequest,
    MetadataResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

const PARTITIONS_MAX: i32 = 100_000;

/// The beginnings of the settings of retention, compaction and replication, which are accepted without effect.
const WITHOUT_EFFECT: [&str; 9] = [
    "retention.",
    "local.retention.",
    "delete.retention.",
    "segment.ms",
    "cleanup.policy",
    "min.compaction.",
    "min.cleanable.",
    "max.compaction.",
    "min.insync.replicas",
];

/// Explains why a setting is rejected, unless it is accepted.
fn unsupported(name: &str, value: Option<&str>) -> Option<StrBytes> {
    let holds = (name, value) == ("share.auto.offset.reset", Some("earliest"))
        || WITHOUT_EFFECT.iter().any(|start| name.starts_with(start));
    (!holds).then(|| {
        text(&format!(
            "a TestCluster cannot apply {name}; use a broker for this test"
        ))
    })
}

pub(super) fn alter_configs(
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let results = request.resources.into_iter().map(|resource| {
        let message = resource
            .configs
            .iter()
            .find_map(|it| unsupported(&it.name, it.value.as_deref()));
        AlterConfigsResourceResponse::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name)
            .with_error_code(message.as_ref().map_or(0, |_| ErrorCode::INVALID_CONFIG.0))
            .with_error_message(message)
    });
    IncrementalAlterConfigsResponse::default().with_responses(results.collect())
}

impl State {
    fn check_new_topic(&self, name: &str, partitions: i32) -> Outcome {
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        if matches!(name, "" | "." | "..") || name.len() > 249 || !name.bytes().all(is_legal) {
            return Err(ErrorCode(ResponseError::InvalidTopicException.code()));
        }
        if self.topics.contains_key(name) {
            return Err(ErrorCode::TOPIC_ALREADY_EXISTS);
        }
        if !(1..=PARTITIONS_MAX).contains(&partitions) {
            return Err(ErrorCode(ResponseError::InvalidPartitions.code()));
        }
        Ok(())
    }

    pub(super) fn create_topic(&mut self, name: &str, partitions: i32) -> Outcome {
        self.check_new_topic(name, partitions)?;
        let logs = (0..partitions).map(|_| Log::default()).collect();
        self.topics.insert(
            name.to_owned(),
            Topic {
                id: Uuid::new_v4(),
                logs,
            },
        );
        Ok(())
    }

    pub(super) fn create_topics(&mut self, request: CreateTopicsRequest) -> CreateTopicsResponse {
        let results = request.topics.into_iter().map(|topic| {
            let result = CreatableTopicResult::default().with_name(topic.name.clone());
            if let Some(message) = topic
                .configs
                .iter()
                .find_map(|it| unsupported(&it.name, it.value.as_deref()))
            {
                return result
                    .with_error_code(ErrorCode::INVALID_CONFIG.0)
                    .with_error_message(Some(message));
            }
            let partitions = if topic.num_partitions == -1 {
                topic.assignments.len().max(1) as i32
            } else {
                topic.num_partitions
            };
            let created = match request.validate_only {
                true => self.check_new_topic(&topic.name, partitions),
                false => self.create_topic(&topic.name, partitions),
            };
            result
                .with_error_code(code(&created))
                .with_error_message(None)
        });
        CreateTopicsResponse::default().with_topics(results.collect())
    }

    fn delete_topic(&mut self, name: &str) -> Outcome {
        self.topics
            .remove(name)
            .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        for group in self.groups.values_mut() {
            group
                .offsets
                .retain(|partition, _| *partition.topic != *name);
        }
        Ok(())
    }

    pub(super) fn delete_topics(&mut self, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
        let results = request.topics.into_iter().map(|topic| {
            let name = self.resolve(
                topic.name.as_ref().map_or("", |it| it.as_str()),
                topic.topic_id,
            );
            let deleted = name.and_then(|name| self.delete_topic(&name));
            DeletableTopicResult::default()
                .with_name(topic.name)
                .with_topic_id(topic.topic_id)
                .with_error_code(code(&deleted))
        });
        DeleteTopicsResponse::default().with_responses(results.collect())
    }

    pub(super) fn metadata(
        &mut self,
        request: MetadataRequest,
        injected: Outcome,
    ) -> MetadataResponse {
        let names: Vec<String> = match request.topics {
            None => self.topics.keys().cloned().collect(),
            Some(topics) => {
                let name = |name: Option<TopicName>, id| {
                    name.map(|it| it.to_string())
                        .or_else(|| self.name_of(id).ok())
                };
                topics
                    .into_iter()
                    .filter_map(|topic| name(topic.name, topic.topic_id))
                    .collect()
            }
        };
        let topics = names.iter().map(|name| {
            let exists = injected.and_then(|()| match self.topics.contains_key(name) {
                true => Ok(()),
                false if request.allow_auto_topic_creation => self.create_topic(name, 1),
                false => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
            });
            let described = exists
                .map(|()| self.describe(&self.topics[name]))
                .unwrap_or_default();
            described
                .with_name(Some(TopicName(text(name))))
                .with_error_code(code(&exists))
        });
        let topics = topics.collect();
        let running = self.brokers.iter().filter(|(_, broker)| broker.is_running);
        let brokers = running.map(|(id, broker)| {
            MetadataResponseBroker::default()
                .with_node_id(BrokerId(*id))
                .with_host(text("127.0.0.1"))
                .with_port(broker.port.into())
        });
        MetadataResponse::default()
            .with_cluster_id(Some(text("test-cluster")))
            .with_controller_id(BrokerId(self.leader(0)))
            .with_brokers(brokers.collect())
            .with_topics(topics)
    }

    fn describe(&self, topic: &Topic) -> MetadataResponseTopic {
        let replicas = Vec::from_iter(self.brokers.keys().copied().map(BrokerId));
        let in_sync = Vec::from_iter(
            replicas
                .iter()
                .copied()
                .filter(|id| self.brokers[&id.0].is_running),
        );
        // No record is ever lost, so the leaders need no epochs.
        let partitions = (0..topic.logs.len() as i32).map(|index| {
            MetadataResponsePartition::default()
                .with_partition_index(index)
                .with_leader_id(BrokerId(self.leader(index)))
                .with_replica_nodes(replicas.clone())
                .with_isr_nodes(in_sync.clone())
        });
        MetadataResponseTopic::default()
            .with_topic_id(topic.id)
            .with_partitions(partitions.collect())
    }
}
