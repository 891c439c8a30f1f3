//! Finds the groups that consume a topic. No single broker knows them all, so each broker is
//! queried, in batches, for the groups that it coordinates.

use super::groups::GroupListing;
use super::share_groups::SHARE;
use super::{Admin, text, topic_name};
use crate::attempt::DESCRIBE_OFFSETS;
use crate::boxed;
use crate::cluster::Lane;
use crate::error::{Error, ErrorCode, Result};
use crate::metadata::TopicInfo;

use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::{GroupId, OffsetFetchRequest};
use kafka_protocol::protocol::Request;
use std::collections::BTreeMap;
use tidelog_proto_kafka::DescribeShareGroupOffsetsRequest;
use tidelog_proto_kafka::describe_share_group_offsets::{RequestGroup, RequestTopic};
use tidelog_values::cold::{ColdSort as _, CollectMap as _};
use tokio::time::Instant;

/// OffsetFetch accepts multiple groups from version 8, and identifies topics by ID from version 10.
const BATCHED_OFFSET_FETCH_VERSIONS: std::ops::RangeInclusive<i16> = 8..=9;
/// The maximum of partitions times groups per request, which keeps responses below 1 MiB.
const OFFSETS_MAX: usize = 20_000;
/// The same limit for share groups, whose responses are larger per partition.
const QUEUES_MAX: usize = 200;

/// A group that consumes a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicReader {
    /// The group.
    pub group: GroupListing,
    /// The committed offset of each partition that the group has consumed; for a share group, the
    /// start offset.
    pub next: BTreeMap<i32, i64>,
    /// For a share group, the number of unacknowledged records, if the broker reports it.
    pub waiting: Option<i64>,
}

impl Admin {
    /// Returns the groups that consume the topic, sorted by ID: consumer groups with a committed
    /// offset in it, and share groups with a start offset in it. Omits groups that the client is
    /// not authorized to describe.
    ///
    /// # Errors
    /// Fails if a broker cannot be reached or is too old for multi-group requests.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn readers(&self, topic: &TopicInfo) -> Result<Vec<TopicReader>> {
        let mut readers = self
            .ask_all_brokers(|broker| self.readers_at(broker, topic))
            .await?;
        readers.cold_sort_by(|a, b| a.group.group_id.cmp(&b.group.group_id));
        // A group whose coordinator changed during the listing is reported by two brokers.
        readers.dedup_by(|a, b| a.group.group_id == b.group.group_id);
        Ok(readers)
    }

    async fn readers_at(&self, broker: i32, topic: &TopicInfo) -> Result<Vec<TopicReader>> {
        let mut groups = self.groups_at(broker).await?;
        groups.cold_sort_by(|a, b| a.group_id.cmp(&b.group_id));
        let (queues, others): (Vec<_>, Vec<_>) =
            groups.into_iter().partition(|group| group.kind == SHARE);
        let per_request = |max: usize| (max / topic.partitions.len().max(1)).max(1);
        let mut readers = Vec::new();
        for chunk in others.chunks(per_request(OFFSETS_MAX)) {
            readers.extend(self.committed_at(broker, topic, chunk).await?);
        }
        for chunk in queues.chunks(per_request(QUEUES_MAX)) {
            readers.extend(self.queues_at(broker, topic, chunk).await?);
        }
        Ok(readers)
    }

    async fn committed_at(
        &self,
        broker: i32,
        topic: &TopicInfo,
        groups: &[GroupListing],
    ) -> Result<Vec<TopicReader>> {
        let partitions: Vec<i32> = topic.partitions.iter().map(|p| p.index).collect();
        let of_topic = OffsetFetchRequestTopics::default()
            .with_name(topic_name(&topic.name))
            .with_partition_indexes(partitions);
        let requested = groups.iter().map(|group| {
            let mut requested = OffsetFetchRequestGroup::default()
                .with_group_id(GroupId(text(&group.group_id)))
                .with_topics(Some(vec![of_topic.clone()]));
            requested.member_epoch = -1;
            requested
        });
        let request = OffsetFetchRequest::default().with_groups(requested.collect());
        let connection = self.cluster.broker(broker, Lane::Main).await?;
        let version =
            connection.version::<OffsetFetchRequest>(*BATCHED_OFFSET_FETCH_VERSIONS.end())?;
        if !BATCHED_OFFSET_FETCH_VERSIONS.contains(&version) {
            return Err(Error::Unsupported {
                address: connection.address().clone(),
                api: OffsetFetchRequest::KEY,
            });
        }
        let limit = self.cluster.config().request_timeout;
        let response = connection.send(version, &request, limit).await?;
        let mut readers = Vec::new();
        for group_response in response.groups {
            let operation = format!(
                "fetch the offsets of group {:?}",
                group_response.group_id.0.as_str()
            );
            if !is_authorized(Error::check(operation, group_response.error_code, None))? {
                continue;
            }
            let partitions = group_response.topics.into_iter().flat_map(|t| t.partitions);
            let next = partitions
                .filter(|p| p.error_code == 0 && p.committed_offset >= 0)
                .map(|p| (p.partition_index, p.committed_offset));
            readers.extend(reader(
                groups,
                &group_response.group_id.0,
                next.collect_map(),
                None,
            ));
        }
        Ok(readers)
    }

    async fn queues_at(
        &self,
        broker: i32,
        topic: &TopicInfo,
        groups: &[GroupListing],
    ) -> Result<Vec<TopicReader>> {
        let requested = groups.iter().map(|group| RequestGroup {
            group_id: text(&group.group_id),
            topics: Some(vec![RequestTopic {
                topic_name: text(&topic.name),
                partitions: topic.partitions.iter().map(|p| p.index).collect(),
            }]),
        });
        let request = DescribeShareGroupOffsetsRequest {
            groups: requested.collect(),
        };
        let connection = self.cluster.broker(broker, Lane::Main).await?;
        let deadline = Instant::now() + self.cluster.config().request_timeout;
        let response = self.cluster.send(&connection, &request, deadline).await?;
        let mut readers = Vec::new();
        for group_response in response.groups {
            let operation = format!(
                "{DESCRIBE_OFFSETS} queue {:?}",
                group_response.group_id.as_str()
            );
            let message = group_response.error_message.as_deref();
            if !is_authorized(Error::check(operation, group_response.error_code, message))? {
                continue;
            }
            let partitions = group_response.topics.into_iter().flat_map(|t| t.partitions);
            let started = partitions.filter(|p| p.error_code == 0 && p.start_offset >= 0);
            let started: Vec<_> = started.collect();
            let next = started.iter().map(|p| (p.partition_index, p.start_offset));
            let all_reported = started.iter().all(|p| p.lag >= 0);
            let lag = all_reported.then(|| started.iter().map(|p| p.lag).sum());
            readers.extend(reader(
                groups,
                &group_response.group_id,
                next.collect_map(),
                lag,
            ));
        }
        Ok(readers)
    }
}

/// Returns `false` if the client is not authorized to describe the group, and passes other errors
/// on.
fn is_authorized(checked: Result<()>) -> Result<bool> {
    match checked {
        Ok(()) => Ok(true),
        Err(error) if error.code() == Some(ErrorCode::GROUP_AUTHORIZATION_FAILED) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Returns `None` if the group has no offset in the topic. `groups` is sorted by ID.
fn reader(
    groups: &[GroupListing],
    group_id: &str,
    next: BTreeMap<i32, i64>,
    lag: Option<i64>,
) -> Option<TopicReader> {
    let found = groups.binary_search_by(|group| group.group_id.as_str().cmp(group_id));
    let group = groups[found.ok().filter(|_| !next.is_empty())?].clone();
    Some(TopicReader {
        group,
        next,
        waiting: lag,
    })
}
