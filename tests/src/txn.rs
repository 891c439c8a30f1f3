//! A transactional producer that the test drives request by request, and that returns the broker's
//! error codes.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records::RecordBatchDecoder;

use crate::batch::Batch;
use crate::cluster::Cluster;
use crate::read::topic_name;
use crate::wire::Wire;
use crate::{Broker, topics, wait};

const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(30);
const TRANSACTION: i8 = 1;
const TRANSACTIONAL: i16 = 0x10;
/// The API versions of clients with and without support for transaction version 2.
const PRODUCE: [i16; 2] = [12, 10];
const END: [i16; 2] = [5, 3];

fn text(text: impl Into<String>) -> StrBytes {
    StrBytes::from_string(text.into())
}

fn transactional_id(id: &str) -> TransactionalId {
    TransactionalId(text(id))
}

/// Returns the running broker that FindCoordinator names for a transactional ID.
///
/// # Errors
/// Fails if no coordinator is found in time.
pub async fn coordinator<'a>(cluster: &'a Cluster, id: &str) -> Result<&'a Broker> {
    let found = wait::until(
        "a transaction coordinator",
        COORDINATOR_TIMEOUT,
        async || {
            for broker in cluster.brokers.iter().filter(|b| b.is_started()) {
                let Ok(mut wire) = Wire::connect(broker.kafka).await else {
                    continue;
                };
                let find = FindCoordinatorRequest::default()
                    .with_key_type(TRANSACTION)
                    .with_coordinator_keys(vec![text(id)]);
                let Ok(found) = wire.call(&find, 4).await else {
                    continue;
                };
                let found = found
                    .coordinators
                    .into_iter()
                    .next()
                    .context("a coordinator in the response")?;
                let known = cluster.brokers.iter().find(|b| b.id == found.node_id.0);
                if let Some(named) = known.filter(|b| found.error_code == 0 && b.is_started()) {
                    return Ok(Some(named.id));
                }
            }
            Ok(None)
        },
    )
    .await?;
    Ok(cluster.broker(found))
}

/// Whether the error is transient: it occurs while coordinators or leaders move or a transaction is
/// ending.
#[must_use]
pub fn is_transient(code: i16) -> bool {
    [
        ResponseError::NotCoordinator,
        ResponseError::CoordinatorLoadInProgress,
        ResponseError::CoordinatorNotAvailable,
        ResponseError::ConcurrentTransactions,
        ResponseError::NotLeaderOrFollower,
        ResponseError::NotEnoughReplicas,
        ResponseError::RequestTimedOut,
        ResponseError::UnknownTopicOrPartition,
    ]
    .iter()
    .any(|e| e.code() == code)
}

/// A transactional ID with its producer ID and epoch.
pub struct TxnProducer {
    pub id: String,
    pub producer_id: i64,
    pub epoch: i16,
    /// Whether to behave like a client that predates transaction version 2.
    pub legacy: bool,
    /// Next sequence by topic and partition.
    sequences: std::collections::HashMap<(String, i32), i32>,
}

impl TxnProducer {
    /// Obtains a producer ID and epoch, waiting until any previous producer is fenced.
    ///
    /// # Errors
    /// Fails if the coordinator rejects the request.
    pub async fn init(cluster: &Cluster, id: &str, timeout_ms: i32, legacy: bool) -> Result<Self> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(transactional_id(id)))
            .with_transaction_timeout_ms(timeout_ms);
        let response = wait::until("a producer ID", COORDINATOR_TIMEOUT, async || {
            let Ok(mut wire) = Wire::connect(coordinator(cluster, id).await?.kafka).await else {
                return Ok(None);
            };
            let Ok(response) = wire.call(&request, 4).await else {
                return Ok(None);
            };
            match response.error_code {
                0 => Ok(Some(response)),
                code if is_transient(code) => Ok(None),
                code => bail!("InitProducerId: error {code}"),
            }
        })
        .await?;
        Ok(Self {
            id: id.to_owned(),
            producer_id: response.producer_id.0,
            epoch: response.producer_epoch,
            legacy,
            sequences: Default::default(),
        })
    }

    pub(crate) fn transactional_id(&self) -> TransactionalId {
        transactional_id(&self.id)
    }

    /// Builds a Produce request for a batch of this transaction. Each call advances the sequence.
    pub fn request(&mut self, topic: &str, partition: i32, values: &[&str]) -> ProduceRequest {
        let values: Vec<&[u8]> = values.iter().map(|v| v.as_bytes()).collect();
        let batch = self.encode_next(topic, partition, Batch::of(&values));
        self.request_of(topic, partition, batch)
    }

    /// Encodes `batch` as part of this transaction and advances the sequence.
    fn encode_next(&mut self, topic: &str, partition: i32, batch: Batch) -> Bytes {
        let next = self
            .sequences
            .entry((topic.to_owned(), partition))
            .or_default();
        let mut batch = batch.with_producer(self.producer_id, self.epoch, *next);
        *next += batch.count;
        batch.attributes = TRANSACTIONAL;
        batch.encode()
    }

    /// Builds a Produce request for an arbitrary batch.
    #[must_use]
    pub fn request_of(&self, topic: &str, partition: i32, batch: Bytes) -> ProduceRequest {
        let data = PartitionProduceData::default()
            .with_index(partition)
            .with_records(Some(batch));
        let topic = TopicProduceData::default()
            .with_name(topic_name(topic))
            .with_partition_data(vec![data]);
        ProduceRequest::default()
            .with_transactional_id(Some(transactional_id(&self.id)))
            .with_acks(-1)
            .with_timeout_ms(5_000)
            .with_topic_data(vec![topic])
    }

    /// The version of this producer's Produce requests.
    #[must_use]
    pub fn produce_version(&self) -> i16 {
        PRODUCE[usize::from(self.legacy)]
    }

    /// Writes to a partition, retrying transient errors. A legacy client first adds the partition
    /// to the transaction. Returns the error code and base offset.
    ///
    /// # Errors
    /// Fails if there is no final response in time.
    pub async fn produce(
        &mut self,
        cluster: &Cluster,
        topic: &str,
        partition: i32,
        values: &[&str],
    ) -> Result<(i16, i64)> {
        let values: Vec<&[u8]> = values.iter().map(|v| v.as_bytes()).collect();
        let batch = Batch::of(&values);
        self.produce_batch(cluster, topic, partition, batch).await
    }

    /// Like [`TxnProducer::produce`], for an arbitrary batch.
    ///
    /// # Errors
    /// Fails if there is no final response in time.
    pub async fn produce_batch(
        &mut self,
        cluster: &Cluster,
        topic: &str,
        partition: i32,
        batch: Batch,
    ) -> Result<(i16, i64)> {
        if self.legacy {
            let code = self.add(cluster, topic, partition).await?;
            if code != 0 {
                return Ok((code, -1));
            }
        }
        let batch = self.encode_next(topic, partition, batch);
        let request = self.request_of(topic, partition, batch);
        let version = self.produce_version();
        wait::until("a Produce response", COORDINATOR_TIMEOUT, async || {
            let leader = topics::leader_of(cluster, topic, partition).await?;
            let Ok(mut wire) = Wire::connect(cluster.broker(leader).kafka).await else {
                return Ok(None);
            };
            let Ok(response) = wire.call(&request, version).await else {
                return Ok(None);
            };
            let response = &response.responses[0].partition_responses[0];
            let transient = is_transient(response.error_code);
            Ok((!transient).then_some((response.error_code, response.base_offset)))
        })
        .await
    }

    /// Sends AddPartitionsToTxn as legacy clients do, and returns the error code.
    ///
    /// # Errors
    /// Fails if there is no final response in time.
    pub async fn add(&self, cluster: &Cluster, topic: &str, partition: i32) -> Result<i16> {
        let topics = AddPartitionsToTxnTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(vec![partition]);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(transactional_id(&self.id))
            .with_v3_and_below_producer_id(ProducerId(self.producer_id))
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![topics]);
        let response = self.call_coordinator(cluster, &request, 3, |a| {
            a.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        });
        let response = response.await?;
        let topic = &response.results_by_topic_v3_and_below[0];
        Ok(topic.results_by_partition[0].partition_error_code)
    }

    /// The EndTxn request.
    #[must_use]
    pub fn end_request(&self, commit: bool) -> EndTxnRequest {
        EndTxnRequest::default()
            .with_transactional_id(transactional_id(&self.id))
            .with_producer_id(ProducerId(self.producer_id))
            .with_producer_epoch(self.epoch)
            .with_committed(commit)
    }

    /// The version of this producer's EndTxn requests.
    #[must_use]
    pub fn end_version(&self) -> i16 {
        END[usize::from(self.legacy)]
    }

    /// Commits or aborts, retrying transient errors, and adopts the new epoch. Returns the error
    /// code.
    ///
    /// # Errors
    /// Fails if there is no final response in time.
    pub async fn end(&mut self, cluster: &Cluster, commit: bool) -> Result<i16> {
        let request = self.end_request(commit);
        let version = self.end_version();
        let response = self
            .call_coordinator(cluster, &request, version, |a| a.error_code)
            .await?;
        if response.error_code == 0 && !self.legacy {
            self.producer_id = response.producer_id.0;
            self.epoch = response.producer_epoch;
            self.sequences.clear();
        }
        Ok(response.error_code)
    }

    /// Sends a request to the coordinator, retrying transient errors.
    pub(crate) async fn call_coordinator<R>(
        &self,
        cluster: &Cluster,
        request: &R,
        version: i16,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response>
    where
        R: kafka_protocol::protocol::Request,
    {
        wait::until(
            "the coordinator's response",
            COORDINATOR_TIMEOUT,
            async || {
                let Ok(mut wire) = Wire::connect(coordinator(cluster, &self.id).await?.kafka).await
                else {
                    return Ok(None);
                };
                let Ok(response) = wire.call(request, version).await else {
                    return Ok(None);
                };
                Ok((!is_transient(code(&response))).then_some(response))
            },
        )
        .await
    }
}

/// The values that a `read_committed` consumer reads from the start of a partition, and the
/// partition's end offsets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    pub values: Vec<String>,
    pub last_stable_offset: i64,
    pub high_watermark: i64,
}

/// Reads a partition from one broker's replica like a `read_committed` consumer, skipping the
/// transactions that the response lists as aborted.
///
/// # Errors
/// Fails if the broker does not serve the partition.
pub async fn read_committed(broker: &Broker, topic: &str, partition: i32) -> Result<Committed> {
    let mut wire = Wire::connect(broker.kafka).await?;
    let mut read = Committed {
        values: Vec::new(),
        last_stable_offset: 0,
        high_watermark: 0,
    };
    let mut next = 0;
    loop {
        let request = fetch_request(topic, partition, next);
        let mut response = wire.call(&request, 12).await?;
        let mut topic = response.responses.pop().context("a topic")?;
        let data = topic.partitions.pop().context("a partition")?;
        if data.error_code != 0 {
            bail!("fetch at {next}: error {}", data.error_code);
        }
        read.last_stable_offset = data.last_stable_offset;
        read.high_watermark = data.high_watermark;
        if next >= data.last_stable_offset {
            return Ok(read);
        }
        let aborted = data.aborted_transactions.unwrap_or_default();
        let mut aborted: Vec<(i64, i64)> = aborted
            .into_iter()
            .map(|a| (a.first_offset, a.producer_id.0))
            .collect();
        aborted.sort_unstable();
        let bytes = data.records.unwrap_or_default();
        let before = next;
        take_records(bytes, &mut next, aborted, &mut read.values)?;
        if next == before {
            bail!(
                "no records at offset {next}, below the last stable offset {}",
                data.last_stable_offset
            );
        }
    }
}

/// A `read_committed` fetch that does not wait for records.
#[must_use]
pub fn fetch_request(topic: &str, partition: i32, offset: i64) -> FetchRequest {
    let fetch_partition = FetchPartition::default()
        .with_partition(partition)
        .with_current_leader_epoch(-1)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(4 << 20);
    let topic = FetchTopic::default()
        .with_topic(topic_name(topic))
        .with_partitions(vec![fetch_partition]);
    FetchRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_isolation_level(1)
        .with_max_bytes(16 << 20)
        .with_session_epoch(-1)
        .with_topics(vec![topic])
}

/// Appends the values of all committed records. Sets `next` to the offset after the last batch,
/// which may be empty in a compacted log. `aborted` has the first offset and the producer ID of each
/// aborted transaction, in order.
///
/// # Errors
/// Fails if a batch is malformed, or a value is not text.
pub fn take_records(
    mut bytes: Bytes,
    next: &mut i64,
    aborted: Vec<(i64, i64)>,
    values: &mut Vec<String>,
) -> Result<()> {
    let mut hidden = std::collections::HashSet::new();
    let mut aborted = aborted.into_iter().peekable();
    while !bytes.is_empty() {
        let field = |at: usize| -> Result<i32> {
            let field = bytes.get(at..at + 4).context("truncated batch header")?;
            Ok(i32::from_be_bytes(field.try_into()?))
        };
        let base = i64::from_be_bytes(bytes[..8].try_into()?);
        let (size, last) = (12 + field(8)? as usize, base + i64::from(field(23)?));
        let is_empty = field(57)? == 0;
        let mut batch = bytes.split_to(size.min(bytes.len()));
        let sets = if is_empty {
            Vec::new()
        } else {
            RecordBatchDecoder::decode_all(&mut batch)?
        };
        for record in sets.into_iter().flat_map(|set| set.records) {
            while let Some((_, producer)) = aborted.next_if(|(first, _)| *first <= record.offset) {
                hidden.insert(producer);
            }
            if record.control {
                hidden.remove(&record.producer_id);
            } else if record.offset >= *next
                && !(record.transactional && hidden.contains(&record.producer_id))
            {
                let value = record.value.context("a value")?;
                values.push(String::from_utf8(value.to_vec())?);
            }
        }
        *next = (*next).max(last + 1);
    }
    Ok(())
}
