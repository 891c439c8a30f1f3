//! A handle to a group, and the requests that fetch its committed offsets.

use super::coordinator::{Coordinator, Kind};
use crate::TopicPartition;
use crate::cluster::Cluster;
use crate::error::{Error, ErrorCode, Result};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::{GroupId, OffsetFetchRequest, OffsetFetchResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// From version 10, topics are identified by ID, which a deleted topic no longer has.
const FETCH_VERSION_MAX: i16 = 9;
/// The first OffsetFetch version that takes a list of groups.
const FIRST_BATCHED_FETCH_VERSION: i16 = 8;

/// A group's committed offset in one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The offset of the next record to read.
    pub offset: i64,
    /// The metadata committed with the offset.
    pub metadata: Option<String>,
}

/// The identity that commits are sent with. A non-member, such as an admin tool, sends generation
/// -1 and can commit only while the group is empty.
#[derive(Debug, Clone, Default)]
pub(crate) struct Identity {
    pub member_id: String,
    /// `None` for a non-member.
    pub generation: Option<i32>,
    pub owned: BTreeSet<TopicPartition>,
    /// Whether a classic member is between JoinGroup and the SyncGroup response, during which the
    /// coordinator may be a generation ahead of it.
    pub is_rejoining: bool,
}

/// A handle to a group, held by a member or an admin tool. Clones share the identity.
#[derive(Debug, Clone)]
pub(crate) struct Group {
    pub(crate) coordinator: Coordinator,
    pub(crate) instance_id: Option<Arc<str>>,
    pub(crate) identity: Arc<Mutex<Identity>>,
}

impl Group {
    pub(crate) fn new(cluster: Cluster, group_id: &str, instance_id: Option<&str>) -> Group {
        Group {
            coordinator: Coordinator::new(cluster, Kind::Group, group_id),
            instance_id: instance_id.map(Into::into),
            identity: Arc::default(),
        }
    }

    pub(crate) fn id(&self) -> GroupId {
        GroupId(self.coordinator.key())
    }

    pub(crate) fn instance(&self) -> Option<StrBytes> {
        let id = self.instance_id.as_ref();
        id.map(|id| StrBytes::from_string(id.to_string()))
    }

    /// Returns the member ID and generation in their wire form.
    pub(crate) fn member(&self) -> (StrBytes, i32) {
        let identity = self.identity.lock();
        let member_id = StrBytes::from_string(identity.member_id.clone());
        (member_id, identity.generation.unwrap_or(-1))
    }

    pub(crate) fn as_rebalanced(&self, error: Error) -> Error {
        match error.code() {
            Some(code @ ErrorCode::FENCED_INSTANCE_ID) => Error::Fenced {
                what: format!("the membership in group {:?}", self.coordinator.name()),
                code,
            },
            Some(
                code @ (ErrorCode::ILLEGAL_GENERATION
                | ErrorCode::UNKNOWN_MEMBER_ID
                | ErrorCode::REBALANCE_IN_PROGRESS
                | ErrorCode::STALE_MEMBER_EPOCH
                | ErrorCode::FENCED_MEMBER_EPOCH),
            ) => Error::Rebalanced {
                group: self.coordinator.name().to_string(),
                code,
            },
            _ => error,
        }
    }

    /// Returns the committed offsets of these partitions, or of all with `None`, omitting
    /// partitions without one. Waits for pending transactional offset commits.
    ///
    /// # Errors
    /// Fails if the coordinator cannot be reached before the call's deadline.
    pub(crate) async fn committed(
        &self,
        topic_partitions: Option<&[TopicPartition]>,
    ) -> Result<BTreeMap<TopicPartition, CommittedOffset>> {
        let committed = self
            .committed_with_epochs(topic_partitions)
            .await?
            .into_iter();
        Ok(committed
            .map(|(topic_partition, (offset, _))| (topic_partition, offset))
            .collect())
    }

    /// Like [`Group::committed`], with each offset's leader epoch, which is -1 if it has none.
    pub(crate) async fn committed_with_epochs(
        &self,
        topic_partitions: Option<&[TopicPartition]>,
    ) -> Result<Committed> {
        self.fetch_offsets(topic_partitions, true).await
    }

    /// With `must_be_stable`, waits for pending transactional offset commits.
    pub(crate) async fn fetch_offsets(
        &self,
        topic_partitions: Option<&[TopicPartition]>,
        must_be_stable: bool,
    ) -> Result<Committed> {
        let build = |version: i16| {
            let mut request = OffsetFetchRequest::default();
            if version >= 7 {
                request.require_stable = must_be_stable;
            }
            let topics = topic_partitions.map(by_topic);
            if version >= FIRST_BATCHED_FETCH_VERSION {
                let topics = topics.map(|topics| {
                    let topics = topics.into_iter().map(|(name, partitions)| {
                        OffsetFetchRequestTopics::default()
                            .with_name(name)
                            .with_partition_indexes(partitions)
                    });
                    topics.collect()
                });
                let mut group = OffsetFetchRequestGroup::default()
                    .with_group_id(self.id())
                    .with_topics(topics);
                group.member_epoch = -1;
                request.groups = vec![group];
            } else {
                request.group_id = self.id();
                request.topics = topics.map(|topics| {
                    let topics = topics.into_iter().map(|(name, partitions)| {
                        OffsetFetchRequestTopic::default()
                            .with_name(name)
                            .with_partition_indexes(partitions)
                    });
                    topics.collect()
                });
            }
            request
        };
        let response = self.coordinator.call(
            "fetch the committed offsets",
            FETCH_VERSION_MAX,
            build,
            |response| read_committed(response).map(|_| ()),
        );
        read_committed(&response.await?)
    }
}

fn by_topic(topic_partitions: &[TopicPartition]) -> Vec<(TopicName, Vec<i32>)> {
    let mut topics: BTreeMap<&Arc<str>, Vec<i32>> = BTreeMap::new();
    for topic_partition in topic_partitions {
        topics
            .entry(&topic_partition.topic)
            .or_default()
            .push(topic_partition.partition);
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        let name = TopicName(StrBytes::from_string(name.to_string()));
        (name, partitions)
    });
    topics.collect()
}

/// Committed offsets, each with the leader epoch that was committed with it.
type Committed = BTreeMap<TopicPartition, (CommittedOffset, i32)>;

fn read_committed(response: &OffsetFetchResponse) -> Result<Committed> {
    const OPERATION: &str = "fetch the committed offsets";
    let mut found = Committed::new();
    let mut record_offset =
        |topic: &TopicName, index, (offset, epoch), metadata: &Option<StrBytes>, code| {
            let name: &str = &topic.0;
            Error::check(format!("{OPERATION} of {name}-{index}"), code, None)?;
            if offset >= 0 {
                let metadata = metadata.as_deref().filter(|text| !text.is_empty());
                let committed = CommittedOffset {
                    offset,
                    metadata: metadata.map(str::to_owned),
                };
                found.insert(TopicPartition::new(name, index), (committed, epoch));
            }
            Ok::<(), Error>(())
        };
    Error::check(OPERATION, response.error_code, None)?;
    for topic in &response.topics {
        for p in &topic.partitions {
            record_offset(
                &topic.name,
                p.partition_index,
                (p.committed_offset, p.committed_leader_epoch),
                &p.metadata,
                p.error_code,
            )?;
        }
    }
    for group in &response.groups {
        Error::check(OPERATION, group.error_code, None)?;
        for topic in &group.topics {
            for p in &topic.partitions {
                record_offset(
                    &topic.name,
                    p.partition_index,
                    (p.committed_offset, p.committed_leader_epoch),
                    &p.metadata,
                    p.error_code,
                )?;
            }
        }
    }
    Ok(found)
}
