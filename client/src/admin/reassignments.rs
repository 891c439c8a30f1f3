//! Partition reassignments (KIP-455).

use super::{Admin, text};
use crate::TopicPartition;
use crate::attempt::LIST_REASSIGNMENTS;
use crate::boxed;
use crate::error::{Error, Result};
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsTopics;
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, BrokerId,
    ListPartitionReassignmentsRequest, TopicName,
};
use std::collections::BTreeMap;
use tidelog_values::cold::{ColdSort as _, CollectMap as _};

/// A reassignment in progress.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reassignment {
    /// The partition.
    pub partition: TopicPartition,
    /// The union of the current and target replicas, preferred leader first.
    pub replicas: Vec<i32>,
    /// The members of `replicas` that are still catching up.
    pub adding: Vec<i32>,
    /// The members of `replicas` that are removed once the new replicas have caught up.
    pub removing: Vec<i32>,
}

impl Reassignment {
    /// The original replicas, sorted by ID. The response does not say which was the preferred
    /// leader.
    pub fn from(&self) -> Vec<i32> {
        let mut from = self.without(&self.adding);
        from.sort_unstable();
        from
    }

    /// The target replicas, preferred leader first.
    pub fn to(&self) -> Vec<i32> {
        self.without(&self.removing)
    }

    fn without(&self, excluded: &[i32]) -> Vec<i32> {
        let left = self.replicas.iter().filter(|id| !excluded.contains(id));
        left.copied().collect()
    }
}

fn by_topic<T>(
    topic_partitions: impl Iterator<Item = (TopicPartition, T)>,
) -> BTreeMap<String, Vec<T>> {
    let mut topics: BTreeMap<String, Vec<T>> = BTreeMap::new();
    for (topic_partition, requested) in topic_partitions {
        topics
            .entry(topic_partition.topic.to_string())
            .or_default()
            .push(requested);
    }
    topics
}

impl Admin {
    /// Starts reassigning each partition to the given replicas, preferred leader first. The
    /// replication factor may change. `None` cancels a reassignment in progress. Returns once the
    /// reassignments are recorded; use [`Admin::list_reassignments`] to see when they finish.
    ///
    /// # Errors
    /// The outer result fails if no broker could be reached. Each partition has its own result,
    /// such as [`ErrorCode::INVALID_REPLICA_ASSIGNMENT`](crate::ErrorCode) for an unknown broker,
    /// or [`ErrorCode::NO_REASSIGNMENT_IN_PROGRESS`](crate::ErrorCode) if there is nothing to
    /// cancel.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn alter_reassignments(
        &self,
        targets: &BTreeMap<TopicPartition, Option<Vec<i32>>>,
    ) -> Result<BTreeMap<TopicPartition, Result<()>>> {
        let requested = targets.iter().map(|(topic_partition, target)| {
            let brokers = target.as_ref();
            let brokers = brokers.map(|ids| ids.iter().copied().map(BrokerId).collect());
            let partition = ReassignablePartition::default()
                .with_partition_index(topic_partition.partition)
                .with_replicas(brokers);
            (topic_partition.clone(), partition)
        });
        let topics = by_topic(requested).into_iter().map(|(name, partitions)| {
            ReassignableTopic::default()
                .with_name(TopicName(text(&name)))
                .with_partitions(partitions)
        });
        let request = AlterPartitionReassignmentsRequest::default()
            .with_timeout_ms(self.broker_timeout_ms())
            .with_topics(topics.collect());
        let operation = "alter the reassignments";
        self.call_controller(operation, &request, |_, response| {
            Error::check(
                operation,
                response.error_code,
                response.error_message.as_deref(),
            )?;
            Ok(outcomes(response))
        })
        .await
    }

    /// Lists the reassignments in progress, sorted by partition, for the given partitions or with
    /// `None` for all. The list is empty once all have finished.
    ///
    /// # Errors
    /// Fails if no broker could be reached.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn list_reassignments(
        &self,
        filter: Option<&[TopicPartition]>,
    ) -> Result<Vec<Reassignment>> {
        let topics = filter.map(|topic_partitions| {
            let requested = topic_partitions
                .iter()
                .map(|topic_partition| (topic_partition.clone(), topic_partition.partition));
            let topics = by_topic(requested).into_iter().map(|(name, partitions)| {
                ListPartitionReassignmentsTopics::default()
                    .with_name(TopicName(text(&name)))
                    .with_partition_indexes(partitions)
            });
            topics.collect()
        });
        let request = ListPartitionReassignmentsRequest::default()
            .with_timeout_ms(self.broker_timeout_ms())
            .with_topics(topics);
        let operation = LIST_REASSIGNMENTS;
        let requested = self.call_controller(operation, &request, |_, response| {
            Error::check(
                operation,
                response.error_code,
                response.error_message.as_deref(),
            )?;
            Ok(response)
        });
        let response = requested.await?;
        let ids = |brokers: Vec<BrokerId>| brokers.into_iter().map(|id| id.0).collect();
        let reassignments = response.topics.into_iter().flat_map(|topic| {
            let name = topic.name.0;
            topic
                .partitions
                .into_iter()
                .map(move |partition| Reassignment {
                    partition: TopicPartition::new(&*name, partition.partition_index),
                    replicas: ids(partition.replicas),
                    adding: ids(partition.adding_replicas),
                    removing: ids(partition.removing_replicas),
                })
        });
        let mut reassignments: Vec<_> = reassignments.collect();
        reassignments.cold_sort_by(|a, b| a.partition.cmp(&b.partition));
        Ok(reassignments)
    }
}

fn outcomes(response: AlterPartitionReassignmentsResponse) -> BTreeMap<TopicPartition, Result<()>> {
    let outcomes = response.responses.into_iter().flat_map(|topic| {
        let name = topic.name.0;
        topic.partitions.into_iter().map(move |partition| {
            let topic_partition = TopicPartition::new(&*name, partition.partition_index);
            let operation = format!("reassign {topic_partition}");
            let message = partition.error_message.as_deref();
            let outcome = Error::check(operation, partition.error_code, message);
            (topic_partition, outcome)
        })
    });
    outcomes.collect_map()
}
