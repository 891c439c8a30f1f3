//! Consumer groups, and their offsets.

use super::classic::ClassicGroup;
use super::heartbeats::ConsumerGroup;
use super::state::{Outcome, State, code, text};
use crate::{ErrorCode, TopicPartition};
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{
    BrokerId, FindCoordinatorRequest, FindCoordinatorResponse, OffsetCommitResponse,
    OffsetFetchRequest, OffsetFetchResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use std::collections::BTreeMap;
use tidelog_proto_kafka::OffsetCommitRequest;

/// The members of a group all use one of the protocols.
#[derive(Default)]
pub(super) struct Group {
    pub classic: ClassicGroup,
    pub consumer: ConsumerGroup,
    pub offsets: BTreeMap<TopicPartition, Offset>,
}

pub(super) struct Offset {
    pub offset: i64,
    pub metadata: Option<StrBytes>,
}

impl Group {
    /// Whether this member may commit. A client without an epoch may commit for an empty group.
    pub(super) fn check_commit(&self, member: &str, instance: Option<&str>, epoch: i32) -> Outcome {
        match (self.classic.is_empty(), self.consumer.is_empty()) {
            (true, true) if epoch < 0 => Ok(()),
            (true, _) => self.consumer.check_commit(member, epoch),
            (false, _) => self.classic.check_commit(member, instance, epoch),
        }
    }
}

impl State {
    /// Returns a group, without the members whose sessions have expired.
    pub(super) fn group(&mut self, id: &str) -> &mut Group {
        let group = self.groups.entry(id.to_owned()).or_default();
        group.classic.advance();
        group.consumer.expire();
        group
    }

    pub(super) fn find_coordinator(
        &self,
        request: FindCoordinatorRequest,
    ) -> FindCoordinatorResponse {
        let id = self.leader(0);
        let port = self.brokers.get(&id).map_or(0, |broker| broker.port);
        let coordinator = Coordinator::default()
            .with_node_id(BrokerId(id))
            .with_host(text("127.0.0.1"))
            .with_port(port.into());
        let keys = request.coordinator_keys.into_iter();
        FindCoordinatorResponse::default()
            .with_coordinators(keys.map(|key| coordinator.clone().with_key(key)).collect())
    }

    pub(super) fn commit_offsets(
        &mut self,
        request: OffsetCommitRequest,
        injected: Outcome,
    ) -> OffsetCommitResponse {
        let (group, instance) = (
            request.group_id.as_str(),
            request.group_instance_id.as_deref(),
        );
        let epoch = request.generation_id_or_member_epoch;
        let allowed = injected.and(self.group(group).check_commit(
            &request.member_id,
            instance,
            epoch,
        ));
        let mut response = OffsetCommitResponse::default();
        for topic in request.topics {
            let name = allowed.and(self.resolve(&topic.name, topic.topic_id));
            let mut results = OffsetCommitResponseTopic::default()
                .with_name(TopicName(text(&topic.name)))
                .with_topic_id(topic.topic_id);
            for partition in topic.partitions {
                let index = partition.partition_index;
                let committed = name.clone().and_then(|name| {
                    self.log(&name, index)?;
                    let offset = Offset {
                        offset: partition.committed_offset,
                        metadata: partition.committed_metadata,
                    };
                    Ok(self
                        .group(group)
                        .offsets
                        .insert(TopicPartition::new(name, index), offset))
                });
                let result = OffsetCommitResponsePartition::default().with_partition_index(index);
                results
                    .partitions
                    .push(result.with_error_code(code(&committed)));
            }
            response.topics.push(results);
        }
        response
    }

    pub(super) fn fetch_offsets(&self, request: OffsetFetchRequest) -> OffsetFetchResponse {
        let groups = request
            .groups
            .into_iter()
            .map(|group| self.offsets_of(group, request.require_stable));
        OffsetFetchResponse::default().with_groups(groups.collect())
    }

    fn offsets_of(
        &self,
        request: OffsetFetchRequestGroup,
        requires_stable: bool,
    ) -> OffsetFetchResponseGroup {
        let id = request.group_id.as_str();
        let offsets = self.groups.get(id).map(|group| &group.offsets);
        let partitions: Vec<TopicPartition> = match &request.topics {
            None => offsets
                .into_iter()
                .flat_map(BTreeMap::keys)
                .cloned()
                .collect(),
            Some(topics) => topics
                .iter()
                .flat_map(|it| {
                    it.partition_indexes
                        .iter()
                        .map(|index| TopicPartition::new(it.name.as_str(), *index))
                })
                .collect(),
        };
        let mut topics = BTreeMap::<_, Vec<_>>::new();
        for partition in partitions {
            let offset = offsets.and_then(|offsets| offsets.get(&partition));
            let key = (id.to_owned(), partition.clone());
            let is_unstable = requires_stable
                && self
                    .transactions
                    .values()
                    .any(|it| it.offsets.contains_key(&key));
            topics.entry(partition.topic).or_default().push(
                OffsetFetchResponsePartitions::default()
                    .with_partition_index(partition.partition)
                    .with_committed_offset(offset.map_or(-1, |it| it.offset))
                    .with_metadata(offset.and_then(|it| it.metadata.clone()))
                    .with_error_code(if is_unstable {
                        ErrorCode::UNSTABLE_OFFSET_COMMIT.0
                    } else {
                        0
                    }),
            );
        }
        let topics = topics.into_iter().map(|(name, partitions)| {
            OffsetFetchResponseTopics::default()
                .with_name(TopicName(text(&name)))
                .with_partitions(partitions)
        });
        OffsetFetchResponseGroup::default()
            .with_topics(topics.collect())
            .with_group_id(request.group_id)
    }
}
