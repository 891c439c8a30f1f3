//! The admin client. This module deletes and describes topics; each submodule adds the [`Admin`]
//! methods for one area, such as configs, groups, reassignments, transactions, users, ACLs or
//! quotas.

mod access_keys;
mod acls;
mod brokers;
mod catalog_export;
mod catalog_queues;
mod cluster_balance;
mod cluster_check;
mod configs;
mod credential_export;
mod dead_letters;
mod elections;
mod features;
mod group_summaries;
mod groups;
mod new_topics;
mod partition_sizes;
mod partitions;
mod quorum;
mod quotas;
mod raw;
mod reassignments;
mod records;
mod redrive;
mod share_groups;
mod streams_groups;
mod tokens;
mod topic_groups;
mod topic_recovery;
mod transactions;
mod users;

use crate::attempt::{ADD_PARTITIONS, DELETE_TOPIC};
pub use access_keys::AccessKey;
pub use acls::{AclBinding, AclBindingFilter, NameFilter, NamePattern, Operation, ResourceType};
pub use brokers::ApiRange;
pub use catalog_export::ExportedCatalog;
pub use catalog_queues::{DeclaredQueue, QueueCounts, QueueDeletion, QueuePosition, QueueSettings};
pub use cluster_balance::{BalanceMove, BrokerBalance, ClusterBalance};
pub use cluster_check::ClusterFinding;
pub use credential_export::ExportedCredential;
pub use elections::Election;
pub use features::Feature;
pub use group_summaries::GroupSummary;
pub use groups::{GroupDescription, GroupListing, GroupMember};
pub use new_topics::NewTopic;
pub use partition_sizes::{PartitionContents, PartitionSize, TieredSize};
pub use partitions::{PartitionProducer, ReplicaOnDisk};
pub use quorum::{MetadataQuorum, QuorumReplica};
pub use quotas::{Quota, QuotaEntity, QuotaName};
pub use raw::Destination;
pub use reassignments::Reassignment;
pub use records::{RecordPage, StoredBatch};
pub use share_groups::{QueueRecords, QueueStatus, ShareGroupProgress};
pub use streams_groups::StreamsTask;
pub use tokens::{DelegationToken, NewDelegationToken};
pub use topic_groups::TopicReader;
pub use topic_recovery::{CutTransaction, RecoveredPartition, RecoveredTopic, TopicRecovery};
pub use transactions::{TransactionDescription, TransactionFilters, TransactionListing};
pub use users::{ScramCredential, ScramUser};

pub use configs::{ConfigChange, ConfigDescription, ConfigEntry, ConfigResource, ConfigSource};

use crate::boxed;
use crate::cluster::Cluster;
use crate::config::ClientConfig;
use crate::connection::Connection;
use crate::consumer::Isolation;
use crate::error::{Error, Result};
use crate::metadata::{BrokerInfo, TopicInfo};
use crate::offsets::{self, StartPosition};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::{CreatePartitionsRequest, DeleteTopicsRequest, TopicName};
use kafka_protocol::protocol::{Request, StrBytes};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tidelog_values::cold::CollectMap as _;
use tokio::time::Instant;

/// The first DeleteTopics version that lists topics as `DeleteTopicState` instead of by name.
const FIRST_DELETE_BY_STATE: i16 = 6;

/// The cluster and its brokers.
#[derive(Debug, Clone)]
pub struct ClusterInfo {
    /// The cluster ID, assigned when the cluster was formed. It never changes.
    pub id: String,
    /// The broker that applies topic changes, or `None` during an election. Apache Kafka in KRaft
    /// mode names an arbitrary broker, which forwards the changes.
    pub controller: Option<i32>,
    /// The live brokers, sorted by ID.
    pub brokers: Vec<BrokerInfo>,
}

/// The admin client. [`ClientConfig::call_timeout`] limits each operation; a call that needs
/// several, such as [`Admin::list_groups`] with one per broker, can take longer.
#[derive(Debug, Clone)]
pub struct Admin {
    cluster: Cluster,
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn topic_name(name: &str) -> TopicName {
    TopicName(text(name))
}

impl Admin {
    /// Connects to the cluster.
    ///
    /// # Errors
    /// [`Error::NoBroker`] if no bootstrap server responds.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It only connects.
    #[boxed]
    pub async fn new(client: ClientConfig) -> Result<Admin> {
        let cluster = Cluster::connect(client).await?;
        Ok(Admin { cluster })
    }

    /// Deletes topics and all their records.
    ///
    /// A broker that did not respond may still apply the request later. Use
    /// [`Admin::delete_topic_by_id`] to avoid deleting a topic that was recreated under the same
    /// name in the meantime.
    ///
    /// # Errors
    /// The outer result fails if no broker could be reached. Otherwise each topic has its own
    /// result.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn delete_topics(&self, names: &[String]) -> Result<Vec<(String, Result<()>)>> {
        let all = names.iter().cloned().collect();
        self.retry_per_topic("delete the topics", all, |remaining, deadline| async move {
            let remaining = names.iter().filter(|name| remaining.contains(*name));
            let states = remaining.map(|name| {
                let name = Some(topic_name(name));
                DeleteTopicState::default().with_name(name)
            });
            let states: Vec<_> = states.collect();
            self.try_delete(&states, deadline).await
        })
        .await
    }

    /// Deletes the topic with this ID, and never another topic that has since taken its name.
    ///
    /// # Errors
    /// [`Error::UnknownTopic`] if no topic has this ID; [`Error::Unsupported`] if the broker cannot
    /// delete topics by ID (before Kafka 2.8).
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn delete_topic_by_id(&self, id: [u8; 16]) -> Result<()> {
        let id = uuid::Uuid::from_bytes(id);
        let states = [DeleteTopicState::default().with_topic_id(id)];
        let mut retry = self.cluster.retry("delete the topic");
        loop {
            let deleted = self.try_delete(&states, retry.deadline()).await;
            let deleted = deleted.map(|results| {
                results
                    .into_iter()
                    .next()
                    .map_or(Ok(()), |(_, result)| result)
            });
            let error = match deleted {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) if error.is_unknown_topic() => {
                    return Err(as_unknown_topic(error, &id.to_string()));
                }
                Ok(Err(error)) | Err(error) => error,
            };
            retry.pause(error).await?;
            self.refresh_metadata().await;
        }
    }

    /// Sends one DeleteTopics request, without retries.
    async fn try_delete(
        &self,
        states: &[DeleteTopicState],
        deadline: Instant,
    ) -> Result<Vec<(String, Result<()>)>> {
        let connection = self.cluster.controller().await?;
        let version = connection.version::<DeleteTopicsRequest>(i16::MAX)?;
        let mut request = DeleteTopicsRequest::default().with_timeout_ms(self.broker_timeout_ms());
        if version >= FIRST_DELETE_BY_STATE {
            request.topics = states.to_vec();
        } else {
            let names: Option<Vec<_>> = states.iter().map(|state| state.name.clone()).collect();
            request.topic_names = names.ok_or_else(|| Error::Unsupported {
                address: connection.address().clone(),
                api: DeleteTopicsRequest::KEY,
            })?;
        }
        let response = self.cluster.send(&connection, &request, deadline).await?;
        let results = response.responses.into_iter().map(|result| {
            let name = result.name.map(|n| n.0.to_string()).unwrap_or_default();
            let operation = format!("{DELETE_TOPIC} {name:?}");
            let message = result.error_message.as_deref();
            let checked = Error::check(operation, result.error_code, message);
            let checked = checked.map_err(|error| as_unknown_topic(error, &name));
            (name, checked)
        });
        Ok(results.collect())
    }

    /// Lists all topics, sorted by name.
    ///
    /// # Errors
    /// Fails if no broker responds.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn list_topics(&self) -> Result<Vec<Arc<TopicInfo>>> {
        self.cluster.all_topics().await
    }

    /// Returns the named topics that exist, in the order of `names`.
    ///
    /// # Errors
    /// Fails if no broker responds.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn existing_topics(&self, names: &[String]) -> Result<Vec<Arc<TopicInfo>>> {
        self.cluster.existing_topics(names).await
    }

    /// Describes a topic and its partitions.
    ///
    /// # Errors
    /// [`Error::UnknownTopic`] if the topic does not exist.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn describe_topic(&self, name: &str) -> Result<Arc<TopicInfo>> {
        self.cluster.topic_now(name).await
    }

    /// Increases a topic's partition count to `total`.
    ///
    /// # Errors
    /// Fails if the broker rejects the request.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn add_partitions(&self, topic: &str, total: i32) -> Result<()> {
        let request = CreatePartitionsRequest::default()
            .with_topics(vec![
                CreatePartitionsTopic::default()
                    .with_name(topic_name(topic))
                    .with_count(total)
                    .with_assignments(None),
            ])
            .with_timeout_ms(self.broker_timeout_ms());
        self.call_controller("add partitions", &request, |connection, response| {
            let result = response.results.first();
            let result = result.ok_or_else(|| missing_from_response(connection, topic))?;
            let operation = format!("{ADD_PARTITIONS} {topic:?}");
            let added = Error::check(
                operation,
                result.error_code,
                result.error_message.as_deref(),
            );
            match added.map_err(|error| as_unknown_topic(error, topic)) {
                Err(error @ Error::UnknownTopic { .. }) => Ok(Err(error)),
                added => added.map(Ok),
            }
        })
        .await??;
        self.await_partitions(topic, total).await;
        Ok(())
    }

    /// Waits until the metadata shows the added partitions. The change has already succeeded but
    /// takes a moment to reach every broker, and the caller's next metadata request expects to see
    /// it.
    async fn await_partitions(&self, topic: &str, total: i32) {
        const PAUSE: Duration = Duration::from_millis(20);
        let known = async {
            while let Ok(info) = self.cluster.topic_now(topic).await
                && (info.partitions.len() as i32) < total
            {
                tokio::time::sleep(PAUSE).await;
            }
        };
        let limit = self.cluster.config().unknown_topic_timeout;
        let _ = tokio::time::timeout(limit, known).await;
    }

    /// Describes the cluster as one broker sees it.
    ///
    /// # Errors
    /// Fails if no broker responds.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn describe_cluster(&self) -> Result<ClusterInfo> {
        Ok(self.describe_brokers().await?.0)
    }

    /// Looks up the offset for each (topic, partition, position). The result is sorted, and has one
    /// offset per partition: of several positions in the same partition, only the last is looked
    /// up.
    ///
    /// # Errors
    /// Fails if an offset cannot be found before the call's deadline.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    pub async fn offsets(
        &self,
        partitions: impl IntoIterator<Item = (String, i32, StartPosition)>,
    ) -> Result<Vec<(String, i32, i64)>> {
        let partitions = partitions
            .into_iter()
            .map(|(topic, p, position)| ((topic, p), position));
        let found = offsets::find(
            &self.cluster,
            partitions.collect_map(),
            Isolation::default(),
        )
        .await?;
        Ok(found.into_iter().map(|((t, p), o)| (t, p, o)).collect())
    }

    /// Like [`Admin::offsets`], but with `read_committed` isolation: a partition ends at its last
    /// stable offset.
    ///
    /// # Errors
    /// Fails if an offset cannot be found before the call's deadline.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    pub async fn committed_offsets(
        &self,
        partitions: impl IntoIterator<Item = (String, i32, StartPosition)>,
    ) -> Result<Vec<(String, i32, i64)>> {
        let partitions = partitions
            .into_iter()
            .map(|(topic, p, position)| ((topic, p), position));
        let isolation = Isolation::ReadCommitted;
        let found = offsets::find(&self.cluster, partitions.collect_map(), isolation).await?;
        Ok(found.into_iter().map(|((t, p), o)| (t, p, o)).collect())
    }

    /// The timeout to send to the broker. It is shorter than the client's request timeout, so that
    /// the response arrives before the client retries.
    fn broker_timeout_ms(&self) -> i32 {
        let limit = self.cluster.config().request_timeout / 10 * 9;
        limit.as_millis().try_into().unwrap_or(i32::MAX)
    }

    /// Sends a request to the controller. Retries if there is no response or `read` returns a
    /// retriable error.
    async fn call_controller<R: Request + 'static, T>(
        &self,
        operation: &'static str,
        request: &R,
        read: impl Fn(&Connection, R::Response) -> Result<T>,
    ) -> Result<T> {
        let mut retry = self.cluster.retry(operation);
        loop {
            let attempt = async {
                let connection = self.cluster.controller().await?;
                let sent = self.cluster.send(&connection, request, retry.deadline());
                read(&connection, sent.await?)
            };
            match attempt.await {
                Ok(done) => return Ok(done),
                Err(error) => retry.pause(error).await?,
            }
            self.refresh_metadata().await;
        }
    }

    /// Runs an operation on the named topics and retries it only for topics that failed with a
    /// retriable error, so that the other topics do not wait for a new controller twice.
    async fn retry_per_topic<F>(
        &self,
        operation: &'static str,
        mut remaining: BTreeSet<String>,
        attempt: impl Fn(BTreeSet<String>, Instant) -> F,
    ) -> Result<Vec<(String, Result<()>)>>
    where
        F: Future<Output = Result<Vec<(String, Result<()>)>>>,
    {
        let is_retriable =
            |(_, result): &(String, Result<()>)| result.as_ref().is_err_and(Error::is_transient);
        let mut done = Vec::new();
        let mut retry = self.cluster.retry(operation);
        loop {
            let error = match attempt(remaining.clone(), retry.deadline()).await {
                Ok(results) => {
                    let (retriable, settled): (Vec<_>, Vec<_>) =
                        results.into_iter().partition(is_retriable);
                    done.extend(settled);
                    let Some((_, Err(error))) = retriable.first() else {
                        return Ok(done);
                    };
                    let error = error.clone();
                    remaining = retriable.into_iter().map(|(name, _)| name).collect();
                    error
                }
                Err(error) => error,
            };
            if let Err(error) = retry.pause(error).await {
                if done.is_empty() {
                    return Err(error);
                }
                done.extend(remaining.into_iter().map(|name| (name, Err(error.clone()))));
                return Ok(done);
            }
            self.refresh_metadata().await;
        }
    }

    /// Refreshes the metadata to find the controller. A failure is ignored because the next attempt
    /// reports it.
    async fn refresh_metadata(&self) {
        let _ = self.cluster.refresh().await;
    }
}

/// Makes an unknown topic a final error: the controller knows every topic, so a retry cannot help.
fn as_unknown_topic(error: Error, topic: &str) -> Error {
    match error.code() {
        Some(code) if code.is_unknown_topic() => Error::UnknownTopic {
            topic: topic.to_owned(),
        },
        _ => error,
    }
}

fn missing_from_response(connection: &crate::connection::Connection, name: &str) -> Error {
    Error::Malformed {
        address: connection.address().clone(),
        reason: format!("{name:?} is missing from the response"),
    }
}

#[cfg(test)]
mod group_tests;
#[cfg(test)]
mod tests;
