//! Lists, describes and forcibly aborts transactions.

use super::{Admin, text};
use crate::TopicPartition;
use crate::attempt::{DESCRIBE_TRANSACTION, LIST_TRANSACTIONS};
use crate::boxed;
use crate::cluster::Lane;
use crate::error::{Error, Result};
use crate::group::coordinator::{Coordinator, Kind};
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, InitProducerIdRequest,
    InitProducerIdResponse, ListTransactionsRequest, ProducerId, TopicName, TransactionalId,
    WriteTxnMarkersRequest,
};
use std::collections::BTreeMap;
use std::time::Duration;

/// Selects the transactions that match every filter. The default matches all.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct TransactionFilters {
    /// Kafka's state names, such as `Ongoing`. Empty matches any state.
    pub states: Vec<String>,
    /// Producer IDs. Empty matches any producer.
    pub producer_ids: Vec<i64>,
    /// Matches only transactions that have been open for longer than this. Requires Kafka 3.8 or
    /// later.
    pub longer_than: Option<Duration>,
    /// A regular expression (RE2) that must match the whole transactional ID. Requires Kafka 4.1 or
    /// later.
    pub pattern: Option<String>,
}

/// The states of a transaction that is open or whose markers are still being written.
const OPEN: [&str; 3] = ["Ongoing", "PrepareAbort", "PrepareCommit"];
/// The states of a transactional ID with no such transaction.
const IDLE: [&str; 4] = ["CompleteAbort", "CompleteCommit", "Dead", "Empty"];

impl TransactionFilters {
    /// Returns `None` if the filters cannot match anything.
    fn request(&self) -> Option<ListTransactionsRequest> {
        let ids = self.producer_ids.iter().map(|&id| ProducerId(id));
        let longer_than = self.longer_than.map(|t| t.as_millis().try_into());
        let mut states: Vec<&str> = self.states.iter().map(String::as_str).collect();
        if longer_than.is_some() {
            // Brokers filter by the start time of the last transaction, even if it has ended.
            if states.is_empty() {
                states.extend(OPEN);
            } else {
                states.retain(|state| !IDLE.contains(state));
            }
            if states.is_empty() {
                return None;
            }
        }
        let request = ListTransactionsRequest::default()
            .with_state_filters(states.into_iter().map(text).collect())
            .with_producer_id_filters(ids.collect())
            .with_duration_filter(longer_than.map_or(-1, |ms| ms.unwrap_or(i64::MAX)))
            .with_transactional_id_pattern(self.pattern.as_deref().map(text));
        Some(request)
    }
}

/// A transactional ID as listed by its coordinator.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionListing {
    /// The transactional ID.
    pub transactional_id: String,
    /// The ID of the producer that owns the transactional ID.
    pub producer_id: i64,
    /// Kafka's name for the transaction's state, such as `Ongoing` or `CompleteCommit`.
    pub state: String,
}

/// The current or last transaction of a transactional ID.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionDescription {
    /// The transactional ID.
    pub transactional_id: String,
    /// Kafka's name for the transaction's state.
    pub state: String,
    /// The ID of the producer that owns the transactional ID.
    pub producer_id: i64,
    /// The producer epoch, which increases when a producer takes over the ID or a transaction ends.
    pub producer_epoch: i16,
    /// The time in milliseconds after which the coordinator aborts the transaction.
    pub timeout_ms: i32,
    /// The start time in milliseconds since the Unix epoch, or `None` if no transaction is open.
    pub started_ms: Option<i64>,
    /// The partitions that the transaction has written to so far.
    pub partitions: Vec<TopicPartition>,
}

impl Admin {
    /// Lists the transactional IDs that match `filters`, sorted.
    ///
    /// # Errors
    /// Fails if a broker cannot be reached or does not support a filter, or if a state or the
    /// pattern is invalid.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn list_transactions(
        &self,
        filters: &TransactionFilters,
    ) -> Result<Vec<TransactionListing>> {
        let mut listings = BTreeMap::new();
        let Some(request) = filters.request() else {
            return Ok(Vec::new());
        };
        self.cluster.refresh().await?;
        let brokers: Vec<i32> = self.cluster.metadata().brokers.keys().copied().collect();
        for broker in brokers {
            let mut retry = self.cluster.retry(LIST_TRANSACTIONS);
            let response = loop {
                let attempt = async {
                    let connection = self.cluster.broker(broker, Lane::Main).await?;
                    let deadline = retry.deadline();
                    let response = self.cluster.send(&connection, &request, deadline).await?;
                    Error::check(LIST_TRANSACTIONS, response.error_code, None)?;
                    match response.unknown_state_filters.first() {
                        Some(state) => Err(Error::Config {
                            setting: "states",
                            reason: format!("{state} is not a transaction state"),
                        }),
                        None => Ok(response),
                    }
                };
                match attempt.await {
                    Ok(response) => break response,
                    Err(error) => retry.pause(error).await?,
                }
                self.refresh_metadata().await;
            };
            for state in response.transaction_states {
                let listing = TransactionListing {
                    transactional_id: state.transactional_id.0.to_string(),
                    producer_id: state.producer_id.0,
                    state: state.transaction_state.to_string(),
                };
                listings.insert(listing.transactional_id.clone(), listing);
            }
        }
        Ok(listings.into_values().collect())
    }

    /// Describes the current or last transaction of a transactional ID.
    ///
    /// # Errors
    /// Fails if the ID does not exist or its coordinator cannot be reached.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn describe_transaction(&self, id: &str) -> Result<TransactionDescription> {
        let coordinator = Coordinator::new(self.cluster.clone(), Kind::Transaction, id);
        let operation = || format!("{DESCRIBE_TRANSACTION} {id:?}");
        let build = |_: i16| {
            let id = TransactionalId(coordinator.key());
            DescribeTransactionsRequest::default().with_transactional_ids(vec![id])
        };
        let check = |response: &DescribeTransactionsResponse| {
            let mut states = response.transaction_states.iter();
            states.try_for_each(|state| Error::check(operation(), state.error_code, None))
        };
        let described = coordinator.call("describe the transaction", i16::MAX, build, check);
        let mut states = described.await?.transaction_states.into_iter();
        let state = states.next().unwrap_or_default();
        let topics = state.topics.iter();
        let partitions = topics.flat_map(|topic| {
            let name: &str = &topic.topic.0;
            let indexes = topic.partitions.iter();
            indexes.map(move |&p| TopicPartition::new(name, p))
        });
        Ok(TransactionDescription {
            partitions: partitions.collect(),
            transactional_id: id.to_owned(),
            state: state.transaction_state.to_string(),
            producer_id: state.producer_id.0,
            producer_epoch: state.producer_epoch,
            timeout_ms: state.transaction_timeout_ms,
            started_ms: Some(state.transaction_start_time_ms).filter(|&at| at >= 0),
        })
    }

    /// Aborts the open transaction of a transactional ID, waits for the abort to complete, and
    /// fences the producer so that its further requests are rejected.
    ///
    /// # Errors
    /// Fails if the ID does not exist or its coordinator cannot be reached.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn fence_producer(&self, id: &str) -> Result<()> {
        // InitProducerId would create an ID that does not exist.
        let existing = self.describe_transaction(id).await?;
        let coordinator = Coordinator::new(self.cluster.clone(), Kind::Transaction, id);
        let build = |_: i16| {
            InitProducerIdRequest::default()
                .with_transactional_id(Some(TransactionalId(coordinator.key())))
                .with_transaction_timeout_ms(existing.timeout_ms)
                .with_producer_id(ProducerId(-1))
                .with_producer_epoch(-1)
        };
        let check = |response: &InitProducerIdResponse| {
            let operation = format!("fence the producer of transactional id {id:?}");
            Error::check(operation, response.error_code, None)
        };
        let fenced = coordinator.call("fence the producer", i16::MAX, build, check);
        fenced.await.map(drop)
    }

    /// Aborts a hanging transaction in one partition: a transaction that its coordinator no longer
    /// knows and that holds back the last stable offset. `start` is its first offset, as reported
    /// by [`Admin::describe_producers`]. Returns the producer ID.
    ///
    /// Aborting a live transaction this way loses its records in this partition; use
    /// [`Admin::fence_producer`] instead.
    ///
    /// # Errors
    /// Fails if no transaction starts at `start` or the partition's leader cannot be reached.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn abort_hanging(&self, partition: &TopicPartition, start: i64) -> Result<i64> {
        let producers = self.describe_producers(partition).await?;
        let mut open = producers
            .into_iter()
            .filter(|p| p.transaction_start == Some(start));
        let producer = open.next().ok_or_else(|| Error::Config {
            setting: "start",
            reason: format!("no open transaction of {partition} begins at offset {start}"),
        })?;
        let topic = WritableTxnMarkerTopic::default()
            .with_name(TopicName(text(&partition.topic)))
            .with_partition_indexes(vec![partition.partition]);
        let marker = WritableTxnMarker::default()
            .with_producer_id(ProducerId(producer.producer_id))
            .with_producer_epoch(producer.producer_epoch.try_into().unwrap_or(i16::MAX))
            .with_coordinator_epoch(producer.coordinator_epoch.unwrap_or(0))
            .with_transaction_result(false)
            .with_topics(vec![topic]);
        let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
        let mut retry = self.cluster.retry("abort the transaction");
        loop {
            let attempt = async {
                self.cluster.topic(&partition.topic, false).await?;
                let (_, _, leader) = self.cluster.leader(&partition.topic, partition.partition)?;
                let connection = self.cluster.broker(leader, Lane::Main).await?;
                let sent = self.cluster.send(&connection, &request, retry.deadline());
                let markers = sent.await?.markers.into_iter();
                let topics = markers.flat_map(|marker| marker.topics);
                for partition_response in topics.flat_map(|topic| topic.partitions) {
                    let operation = format!("abort a transaction in {partition}");
                    Error::check(operation, partition_response.error_code, None)?;
                }
                Ok(())
            };
            match attempt.await {
                Ok(()) => return Ok(producer.producer_id),
                Err(error) => retry.pause(error).await?,
            }
            self.refresh_metadata().await;
        }
    }
}
