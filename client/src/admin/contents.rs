//! Collects the offset ranges and sizes of partitions from their leaders, within a timeout.

use super::{Admin, topic_name};
use crate::TopicPartition;
use crate::boxed;
use crate::cluster::Lane;
use crate::consumer::Isolation;
use crate::error::{Error, Result};
use crate::metadata::TopicInfo;
use crate::offsets::{self, Places, StartPosition};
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
                    let place = (topic.name.clone(), partition.index);
                    by_leader.entry(leader).or_default().push(place);
                }
            }
        }
        let asked = by_leader
            .into_iter()
            .map(|(leader, places)| self.contents_at(leader, places, deadline));
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// Queries one leader for the given partitions.
    async fn contents_at(
        &self,
        leader: i32,
        places: Vec<(String, i32)>,
        deadline: Instant,
    ) -> Vec<(TopicPartition, PartitionContents)> {
        let at = async |position: StartPosition| {
            let places = places.iter().map(|place| (place.clone(), position));
            let asked = offsets::ask_leader(
                &self.cluster,
                leader,
                places.collect(),
                Isolation::default(),
            );
            timeout_at(deadline, asked).await.unwrap_or_default()
        };
        let sizes = async {
            let asked = timeout_at(deadline, self.bytes_at(leader, &places, deadline));
            asked.await.ok().and_then(Result::ok).unwrap_or_default()
        };
        let (starts, ends, sizes) = tokio::join!(
            at(StartPosition::Earliest),
            at(StartPosition::Latest),
            sizes
        );
        let known = places.into_iter().filter_map(|place| {
            let offset = |found: &Places<Result<i64>>| found.get(&place)?.as_ref().ok().copied();
            let contents = PartitionContents {
                start_offset: offset(&starts)?,
                end_offset: offset(&ends)?,
                bytes: sizes.get(&place).copied(),
            };
            Some((TopicPartition::new(place.0, place.1), contents))
        });
        known.collect()
    }

    async fn bytes_at(
        &self,
        broker: i32,
        places: &[(String, i32)],
        deadline: Instant,
    ) -> Result<Places<i64>> {
        let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for (topic, partition) in places {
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
        let topics = response
            .results
            .into_iter()
            .flat_map(|folder| folder.topics);
        let sizes = topics.flat_map(|topic| {
            let name = topic.name.0.to_string();
            let partitions = topic.partitions.into_iter();
            partitions.map(move |p| ((name.clone(), p.partition_index), p.partition_size))
        });
        Ok(sizes.collect())
    }
}
