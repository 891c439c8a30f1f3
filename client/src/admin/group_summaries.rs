//! Summarizes many groups with a few batched requests per coordinator, without retries.

use super::groups::{GroupDescription, GroupListing};
use super::{Admin, text};
use crate::TopicPartition;
use crate::boxed;
use crate::cluster::Lane;
use crate::error::{Error, Result};
use crate::group::CommittedOffset;
use futures_util::future::join_all;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, GroupId, OffsetFetchRequest,
};
use kafka_protocol::protocol::Request;
use std::collections::{BTreeMap, HashMap};
use tidelog_proto_kafka::StreamsGroupDescribeRequest;
use tidelog_values::cold::CollectMap as _;
use tokio::time::Instant;

/// The maximum number of groups per request, which keeps responses small.
const GROUPS_MAX: usize = 20;
/// OffsetFetch accepts multiple groups from version 8, and identifies topics by ID from version 10.
const BATCHED_OFFSET_FETCH_VERSIONS: std::ops::RangeInclusive<i16> = 8..=9;

/// A group's description and committed offsets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupSummary {
    /// The group and its members.
    pub description: GroupDescription,
    /// The group's committed offsets.
    pub committed: BTreeMap<TopicPartition, CommittedOffset>,
}

impl Admin {
    /// Returns the members and offsets of consumer groups that were just listed. Omits groups that
    /// have since been deleted or moved to another coordinator, and groups whose coordinator does
    /// not respond to the first attempt.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn summarize_groups(&self, groups: &[GroupListing]) -> Vec<GroupSummary> {
        let mut parts: BTreeMap<(i32, &str), Vec<&str>> = BTreeMap::new();
        for group in groups {
            let part = parts.entry((group.coordinator, &group.kind)).or_default();
            part.push(&group.group_id);
        }
        let parts = parts.iter().flat_map(|(&(broker, kind), names)| {
            let chunks = names.chunks(GROUPS_MAX);
            chunks.map(move |names| self.summarize_at(broker, kind, names))
        });
        let parts: Vec<_> = parts.collect();
        let found = join_all(parts).await.into_iter().flatten();
        found.flatten().collect()
    }

    async fn summarize_at(
        &self,
        broker: i32,
        kind: &str,
        names: &[&str],
    ) -> Result<Vec<GroupSummary>> {
        let (described, committed) = tokio::join!(
            self.describe_at(broker, kind, names),
            self.fetch_offsets_batched(broker, names)
        );
        let mut committed = committed?;
        let summaries = described?.into_iter().map(|description| GroupSummary {
            committed: committed.remove(&description.group_id).unwrap_or_default(),
            description,
        });
        Ok(summaries.collect())
    }

    async fn describe_at(
        &self,
        broker: i32,
        kind: &str,
        names: &[&str],
    ) -> Result<Vec<GroupDescription>> {
        let ids = || names.iter().map(|name| GroupId(text(name))).collect();
        Ok(match kind {
            "consumer" => {
                let request = ConsumerGroupDescribeRequest::default().with_group_ids(ids());
                let groups = self.send_once(broker, &request).await?.groups.into_iter();
                let known = groups.filter(|group| group.error_code == 0);
                known.map(GroupDescription::from).collect()
            }
            "streams" => {
                let request = StreamsGroupDescribeRequest {
                    group_ids: names.iter().map(|name| text(name)).collect(),
                    ..StreamsGroupDescribeRequest::default()
                };
                let groups = self.send_once(broker, &request).await?.groups.into_iter();
                let known = groups.filter(|group| group.error_code == 0);
                known.map(GroupDescription::from).collect()
            }
            _ => {
                let request = DescribeGroupsRequest::default().with_groups(ids());
                let groups = self.send_once(broker, &request).await?.groups.into_iter();
                let known = groups.filter(|group| group.error_code == 0);
                known.map(GroupDescription::from).collect()
            }
        })
    }

    async fn send_once<R: Request + 'static>(
        &self,
        broker: i32,
        request: &R,
    ) -> Result<R::Response> {
        let connection = self.cluster.broker(broker, Lane::Main).await?;
        let deadline = Instant::now() + self.cluster.config().request_timeout;
        self.cluster.send(&connection, request, deadline).await
    }

    /// Fetches the committed offsets of several groups in one request, keyed by group ID.
    async fn fetch_offsets_batched(
        &self,
        broker: i32,
        names: &[&str],
    ) -> Result<HashMap<String, BTreeMap<TopicPartition, CommittedOffset>>> {
        let requested = names.iter().map(|name| {
            let mut requested =
                OffsetFetchRequestGroup::default().with_group_id(GroupId(text(name)));
            requested.member_epoch = -1;
            requested.topics = None;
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
        let groups = response.groups.into_iter();
        let known = groups.filter(|group| group.error_code == 0);
        Ok(known
            .map(|group| (group.group_id.0.to_string(), committed(group)))
            .collect())
    }
}

fn committed(group: OffsetFetchResponseGroup) -> BTreeMap<TopicPartition, CommittedOffset> {
    let partitions = group.topics.into_iter().flat_map(|topic| {
        let name = topic.name.0.to_string();
        let partitions = topic.partitions.into_iter();
        partitions.map(move |partition| {
            (
                TopicPartition::new(&*name, partition.partition_index),
                partition,
            )
        })
    });
    let known = partitions.filter(|(_, p)| p.error_code == 0 && p.committed_offset >= 0);
    let offsets = known.map(|(topic_partition, partition)| {
        let committed = CommittedOffset {
            offset: partition.committed_offset,
            metadata: partition.metadata.map(|metadata| metadata.to_string()),
        };
        (topic_partition, committed)
    });
    offsets.collect_map()
}
