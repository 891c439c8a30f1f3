//! Collects the offset ranges and sizes of partitions from their leaders, within a timeout.

use super::{Admin, topic_name};
use crate::TopicPartition;
use crate::boxed;
use crate::cluster::Lane;
use crate::consumer::Isolation;
use crate::error::{Error, Result};
use crate::metadata::TopicInfo;
use crate::offsets::{self, PartitionMap, StartPosition};
use futures_util::future::join_all;
use kafka_protocol::messages::DescribeLogDirsRequest;
use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// A partition's offset range and size on its leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionContents {
    /// The log start offset.
    pub start_offset: i64,
    /// The offset after the last record.
    pub end_offset: i64,
    /// The size on the leader's disk in bytes, if the leader reports it.
    pub bytes: Option<i64>,
}

impl Admin {
    /// Returns the offset range and size of each partition of these topics. Queries all leaders
    /// concurrently, without retries, and omits partitions that have no leader or whose leader does
    /// not respond within `limit`.
    #[boxed]
    pub async fn contents(
        &self,
        topics: &[Arc<TopicInfo>],
        limit: Duration,
    ) -> BTreeMap<TopicPartition, PartitionContents> {
        let deadline = Instant::now() + limit;
        let mut by_leader: HashMap<i32, Vec<(String, i32)>> = HashMap::new();
        for topic in topics {
            for partition in &topic.partitions {
                if let Some(leader) = partition.leader {
                    let partition_key = (topic.name.clone(), partition.index);
                    by_leader.entry(leader).or_default().push(partition_key);
                }
            }
        }
        let pending = by_leader
            .into_iter()
            .map(|(leader, partition_keys)| self.contents_at(leader, partition_keys, deadline));
        join_all(pending).await.into_iter().flatten().collect()
    }

    /// Queries one leader for the given partitions.
    async fn contents_at(
        &self,
        leader: i32,
        partition_keys: Vec<(String, i32)>,
        deadline: Instant,
    ) -> Vec<(TopicPartition, PartitionContents)> {
        let list_offsets = async |position: StartPosition| {
            let partition_keys = partition_keys
                .iter()
                .map(|partition_key| (partition_key.clone(), position));
            let pending = offsets::find_at_leader(
                &self.cluster,
                leader,
                partition_keys.collect(),
                Isolation::default(),
            );
            timeout_at(deadline, pending).await.unwrap_or_default()
        };
        let sizes = async {
            let pending = timeout_at(deadline, self.bytes_at(leader, &partition_keys, deadline));
            pending.await.ok().and_then(Result::ok).unwrap_or_default()
        };
        let (starts, ends, sizes) = tokio::join!(
            list_offsets(StartPosition::Earliest),
            list_offsets(StartPosition::Latest),
            sizes
        );
        let known = partition_keys.into_iter().filter_map(|partition_key| {
            let offset = |found: &PartitionMap<Result<i64>>| {
                found.get(&partition_key)?.as_ref().ok().copied()
            };
            let contents = PartitionContents {
                start_offset: offset(&starts)?,
                end_offset: offset(&ends)?,
                bytes: sizes.get(&partition_key).copied(),
            };
            Some((
                TopicPartition::new(partition_key.0, partition_key.1),
                contents,
            ))
        });
        known.collect()
    }

    async fn bytes_at(
        &self,
        broker: i32,
        partition_keys: &[(String, i32)],
        deadline: Instant,
    ) -> Result<PartitionMap<i64>> {
        let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for (topic, partition) in partition_keys {
            topics.entry(topic).or_default().push(*partition);
        }
        let topics = topics.into_iter().map(|(name, partitions)| {
            DescribableLogDirTopic::default()
                .with_topic(topic_name(name))
                .with_partitions(partitions)
        });
        let request = DescribeLogDirsRequest::default().with_topics(Some(topics.collect()));
        let connection = self.cluster.broker(broker, Lane::Main).await?;
        let response = self.cluster.send(&connection, &request, deadline).await?;
        Error::check("get the partition sizes", response.error_code, None)?;
        let topics = response.results.into_iter().flat_map(|dir| dir.topics);
        let sizes = topics.flat_map(|topic| {
            let name = topic.name.0.to_string();
            let partitions = topic.partitions.into_iter();
            partitions.map(move |p| ((name.clone(), p.partition_index), p.partition_size))
        });
        Ok(sizes.collect())
    }
}
