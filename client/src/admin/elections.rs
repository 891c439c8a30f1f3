//! Leader elections requested by an operator.

use super::{Admin, text};
use crate::TopicPartition;
use crate::boxed;
use crate::error::{Error, Result};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse, TopicName};
use kafka_protocol::protocol::Request;
use std::collections::BTreeMap;
use tidelog_values::cold::CollectMap as _;

/// Earlier versions support only preferred leader elections.
const FIRST_ELECTION_TYPES: i16 = 1;

/// The type of a leader election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Election {
    /// Elects the partition's first replica, which restores the planned load distribution.
    Preferred,
    /// Elects any live replica if none is in sync. **Loses records that only the other replicas
    /// have.** Tidelog never holds such an election and returns an error.
    Unclean,
}

impl Election {
    /// Kafka's `ElectionType`.
    fn id(self) -> i8 {
        match self {
            Election::Preferred => 0,
            Election::Unclean => 1,
        }
    }
}

impl Admin {
    /// Elects leaders for the given partitions, or with `None` for all partitions that need an
    /// election.
    ///
    /// # Errors
    /// The outer result fails if no broker could be reached. Each partition has its own result,
    /// such as `ELECTION_NOT_NEEDED` (84) if the preferred replica is already the leader.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn elect_leaders(
        &self,
        election: Election,
        topic_partitions: Option<&[TopicPartition]>,
    ) -> Result<BTreeMap<TopicPartition, Result<()>>> {
        let topics = topic_partitions.map(|topic_partitions| {
            let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
            for topic_partition in topic_partitions {
                let partitions = topics.entry(&*topic_partition.topic).or_default();
                partitions.push(topic_partition.partition);
            }
            let topics = topics.into_iter().map(|(name, partitions)| {
                TopicPartitions::default()
                    .with_topic(TopicName(text(name)))
                    .with_partitions(partitions)
            });
            topics.collect()
        });
        let request = ElectLeadersRequest::default()
            .with_election_type(election.id())
            .with_topic_partitions(topics)
            .with_timeout_ms(self.broker_timeout_ms());
        let mut retry = self.cluster.retry("elect leaders");
        loop {
            let attempt = async {
                let connection = self.cluster.controller().await?;
                let version = connection.version::<ElectLeadersRequest>(i16::MAX)?;
                if version < FIRST_ELECTION_TYPES && election != Election::Preferred {
                    return Err(Error::Unsupported {
                        address: connection.address().clone(),
                        api: ElectLeadersRequest::KEY,
                    });
                }
                let sent = self.cluster.send(&connection, &request, retry.deadline());
                let response = sent.await?;
                Error::check("elect leaders", response.error_code, None)?;
                Ok(response)
            };
            match attempt.await {
                Ok(response) => return Ok(outcomes(response)),
                Err(error) => retry.pause(error).await?,
            }
            self.refresh_metadata().await;
        }
    }
}

fn outcomes(response: ElectLeadersResponse) -> BTreeMap<TopicPartition, Result<()>> {
    let results = response.replica_election_results.into_iter();
    let outcomes = results.flat_map(|topic| {
        let name = topic.topic.0;
        topic.partition_result.into_iter().map(move |partition| {
            let topic_partition = TopicPartition::new(&*name, partition.partition_id);
            let operation = format!("elect the leader of {topic_partition}");
            let message = partition.error_message.as_deref();
            let outcome = Error::check(operation, partition.error_code, message);
            (topic_partition, outcome)
        })
    });
    outcomes.collect_map()
}
