//! Deletes records, and describes the producers and log directories of partitions.

use super::{Admin, text};
use crate::TopicPartition;
use crate::attempt::{DELETE_RECORDS, DESCRIBE_LOG_DIRS, DESCRIBE_PRODUCERS};
use crate::boxed;
use crate::cluster::Lane;
use crate::error::{Error, Result};
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::{
    DeleteRecordsRequest, DescribeLogDirsRequest, DescribeProducersRequest, TopicName,
};
use std::collections::{BTreeMap, HashMap};
use tidelog_values::cold::ColdSort as _;

/// A producer's state in a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionProducer {
    /// The producer ID.
    pub producer_id: i64,
    /// The producer epoch.
    pub producer_epoch: i32,
    /// The sequence number of the producer's last record, if known.
    pub last_sequence: Option<i32>,
    /// The time of the producer's last write in milliseconds since the Unix epoch, if known.
    pub last_timestamp_ms: Option<i64>,
    /// The epoch of the coordinator that ended the producer's last transaction in this partition,
    /// if any.
    pub coordinator_epoch: Option<i32>,
    /// The first offset of the producer's open transaction in this partition, if any.
    pub transaction_start: Option<i64>,
}

/// One replica on one broker's disk.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicaOnDisk {
    /// The broker ID.
    pub broker: i32,
    /// The log directory.
    pub folder: String,
    /// The partition.
    pub partition: TopicPartition,
    /// The replica's size in bytes.
    pub bytes: i64,
    /// The number of records by which the replica lags the partition's end.
    pub lag_records: i64,
}

impl Admin {
    /// Deletes the records before each offset; `None` deletes all current records. Returns each
    /// partition's new log start offset.
    ///
    /// # Errors
    /// [`ErrorCode::OFFSET_OUT_OF_RANGE`](crate::ErrorCode) for an offset past the end;
    /// [`ErrorCode::POLICY_VIOLATION`](crate::ErrorCode) if the topic's `cleanup.policy` does not
    /// include `delete`. Some partitions may already have been truncated; repeating the call is
    /// safe, except that `None` then also deletes the records written in between.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn delete_records(
        &self,
        before: &BTreeMap<TopicPartition, Option<i64>>,
    ) -> Result<BTreeMap<TopicPartition, i64>> {
        let mut done = BTreeMap::new();
        let mut retry = self.cluster.retry("delete records");
        while done.len() < before.len() {
            let attempt = self
                .try_delete_records(before, &mut done, retry.deadline())
                .await;
            if let Err(error) = attempt {
                retry.pause(error).await?;
                self.refresh_metadata().await;
            }
        }
        Ok(done)
    }

    /// Makes one attempt for the partitions that are not yet in `done`.
    async fn try_delete_records(
        &self,
        before: &BTreeMap<TopicPartition, Option<i64>>,
        done: &mut BTreeMap<TopicPartition, i64>,
        deadline: tokio::time::Instant,
    ) -> Result<()> {
        let mut by_leader: HashMap<i32, BTreeMap<&str, Vec<DeleteRecordsPartition>>> =
            HashMap::new();
        for (topic_partition, offset) in before
            .iter()
            .filter(|(topic_partition, _)| !done.contains_key(*topic_partition))
        {
            self.cluster.topic(&topic_partition.topic, false).await?;
            let (_, _, leader) = self
                .cluster
                .leader(&topic_partition.topic, topic_partition.partition)?;
            let requested = DeleteRecordsPartition::default()
                .with_partition_index(topic_partition.partition)
                .with_offset(offset.unwrap_or(-1));
            let of_leader = by_leader.entry(leader).or_default();
            of_leader
                .entry(&*topic_partition.topic)
                .or_default()
                .push(requested);
        }
        for (leader, topics) in by_leader {
            let topics = topics.into_iter().map(|(name, partitions)| {
                DeleteRecordsTopic::default()
                    .with_name(TopicName(text(name)))
                    .with_partitions(partitions)
            });
            let request = DeleteRecordsRequest::default()
                .with_topics(topics.collect())
                .with_timeout_ms(self.broker_timeout_ms());
            let connection = self.cluster.broker(leader, Lane::Main).await?;
            let response = self.cluster.send(&connection, &request, deadline).await?;
            for topic in response.topics {
                for partition in topic.partitions {
                    let name: &str = &topic.name.0;
                    let topic_partition = TopicPartition::new(name, partition.partition_index);
                    Error::check(
                        format!("{DELETE_RECORDS} {topic_partition}"),
                        partition.error_code,
                        None,
                    )?;
                    done.insert(topic_partition, partition.low_watermark);
                }
            }
        }
        Ok(())
    }

    /// Returns the producers for which the partition's leader has state, sorted by ID.
    ///
    /// # Errors
    /// Fails if the partition does not exist or its leader cannot be reached.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn describe_producers(
        &self,
        partition: &TopicPartition,
    ) -> Result<Vec<PartitionProducer>> {
        let mut retry = self.cluster.retry("describe the producers");
        let response = loop {
            let attempt = async {
                self.cluster.topic(&partition.topic, false).await?;
                let (_, _, leader) = self.cluster.leader(&partition.topic, partition.partition)?;
                let connection = self.cluster.broker(leader, Lane::Main).await?;
                let topic = TopicRequest::default()
                    .with_name(TopicName(text(&partition.topic)))
                    .with_partition_indexes(vec![partition.partition]);
                let request = DescribeProducersRequest::default().with_topics(vec![topic]);
                let sent = self.cluster.send(&connection, &request, retry.deadline());
                let response = sent.await?;
                for partition_response in response.topics.iter().flat_map(|t| &t.partitions) {
                    let operation = format!("{DESCRIBE_PRODUCERS} {partition}");
                    Error::check(
                        operation,
                        partition_response.error_code,
                        partition_response.error_message.as_deref(),
                    )?;
                }
                Ok(response)
            };
            match attempt.await {
                Ok(response) => break response,
                Err(error) => retry.pause(error).await?,
            }
            self.refresh_metadata().await;
        };
        let partition_responses = response.topics.into_iter().flat_map(|t| t.partitions);
        let producers =
            partition_responses.flat_map(|partition_response| partition_response.active_producers);
        let mut producers: Vec<PartitionProducer> = producers
            .map(|p| PartitionProducer {
                producer_id: p.producer_id.0,
                producer_epoch: p.producer_epoch,
                last_sequence: Some(p.last_sequence).filter(|&n| n >= 0),
                last_timestamp_ms: Some(p.last_timestamp).filter(|&n| n >= 0),
                coordinator_epoch: Some(p.coordinator_epoch).filter(|&n| n >= 0),
                transaction_start: Some(p.current_txn_start_offset).filter(|&n| n >= 0),
            })
            .collect();
        producers.cold_sort_by_key(|producer| producer.producer_id);
        Ok(producers)
    }

    /// Returns all replicas on a broker's disk, sorted by partition.
    ///
    /// # Errors
    /// Fails if the broker cannot be reached.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn describe_log_dirs(&self, broker: i32) -> Result<Vec<ReplicaOnDisk>> {
        let mut retry = self.cluster.retry("describe the log directories");
        let response = loop {
            let attempt = async {
                let connection = self.cluster.broker(broker, Lane::Main).await?;
                let request = DescribeLogDirsRequest::default().with_topics(None);
                let sent = self.cluster.send(&connection, &request, retry.deadline());
                let response = sent.await?;
                for dir in &response.results {
                    let operation = format!("{DESCRIBE_LOG_DIRS} broker {broker}");
                    Error::check(operation, dir.error_code, None)?;
                }
                Ok(response)
            };
            match attempt.await {
                Ok(response) => break response,
                Err(error) => retry.pause(error).await?,
            }
            self.refresh_metadata().await;
        };
        let mut replicas = Vec::new();
        for dir in response.results {
            for topic in dir.topics {
                let name: &str = &topic.name.0;
                replicas.extend(topic.partitions.iter().map(|replica| ReplicaOnDisk {
                    broker,
                    folder: dir.log_dir.to_string(),
                    partition: TopicPartition::new(name, replica.partition_index),
                    bytes: replica.partition_size,
                    lag_records: replica.offset_lag,
                }));
            }
        }
        replicas.cold_sort_by(|a, b| a.partition.cmp(&b.partition));
        Ok(replicas)
    }
}
