//! Produce (versions 3 to 13): responds once a majority of replicas has the batch.

use crate::acl::{Operation, ResourceType};
use crate::api_error::Refused;
use crate::cluster::Cluster;
use crate::coordinator::transaction::remote::is_passing;
use crate::coordinator::transaction::verify::{Question, Unconfirmed};
use crate::metadata::Topic;
use crate::partitions::find::{PartitionError, find_topic};
use crate::produce::{Appending, ProduceError, Producing, RequestBudget, WrongRecord};
use crate::protocols::kafka::api::context::RequestContext;
use crate::protocols::kafka::api::entries::handle_all;
use crate::protocols::kafka::api::topics::view::View;
use crate::protocols::kafka::wire::layout::{
    BYTES, INT16, INT32, Layout, STRING, Shape, UUID, shape, structs,
};
use crate::protocols::kafka::wire::reply::{Answer, Head};
use crate::protocols::kafka::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::produce_request::ProduceRequest;
use kafka_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
    ProduceResponse, TopicProduceResponse,
};
use kafka_protocol::messages::{BrokerId, TopicName};
use kafka_protocol::protocol::StrBytes;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tidelog_replication::ProposeError;
use tidelog_storage::batch::{BatchError, BatchHeader};
use tidelog_storage::compression::Compression;
use tidelog_storage::log::ProducerRejection;
use uuid::Uuid;

/// First version that supports zstd (KIP-110).
const FIRST_WITH_ZSTD: i16 = 7;
/// First version whose clients understand TRANSACTION_ABORTABLE.
const FIRST_WITH_ABORTABLE: i16 = 11;
/// First version whose clients rely on the leader to add a partition to the transaction (KIP-890).
const FIRST_THAT_ADDS: i16 = 12;
/// First version that names topics by id.
const FIRST_BY_ID: i16 = 13;

impl Layout for ProduceRequest {
    const LAYOUT: Shape = shape(
        9,
        &[
            STRING,
            INT16,
            INT32,
            structs(&[STRING.until(12), UUID.since(13), structs(&[INT32, BYTES])]),
        ],
    );
}

/// Why a partition's records were rejected, as a Kafka error.
#[derive(Clone)]
struct Refusal {
    error: ResponseError,
    /// Shared by all partitions of a rejected topic.
    message: Option<StrBytes>,
    /// The invalid records, if the error is not about the whole batch.
    records: Vec<BatchIndexAndErrorMessage>,
}

impl From<ResponseError> for Refusal {
    fn from(error: ResponseError) -> Self {
        Refusal {
            error,
            message: None,
            records: Vec::new(),
        }
    }
}

impl From<Refused> for Refusal {
    fn from(refused: Refused) -> Self {
        Refusal {
            message: Some(text(refused.message)),
            ..Refusal::from(refused.error)
        }
    }
}

/// A partition's batch in flight.
struct Proposed {
    index: i32,
    outcome: Result<Appending, Refusal>,
}

struct ProposedTopic {
    name: TopicName,
    id: Uuid,
    topic: Option<Arc<Topic>>,
    partitions: Vec<Proposed>,
}

/// Proposes all batches in request order, then responds when all have an outcome.
pub fn start(context: RequestContext, head: Head, request: ProduceRequest) -> Answer {
    let version = head.version;
    let timeout = Duration::from_millis(request.timeout_ms.max(1) as u64);
    let acks = request.acks;
    let topics = propose(&context, version, timeout, request);
    if acks == 0 {
        return Box::pin(async move {
            unanswered(topics, version).await?;
            Ok(None)
        });
    }
    Box::pin(async move {
        let response = answer(&context, topics, timeout, version).await;
        head.encode(&response).map(Some)
    })
}

fn propose(
    context: &RequestContext,
    version: i16,
    timeout: Duration,
    request: ProduceRequest,
) -> Vec<ProposedTopic> {
    let broker = &context.broker;
    let cluster = &broker.cluster;
    let all_refused = check_transaction(context, &request).err();
    let image = cluster.metadata.load_full();
    let settings = cluster.settings();
    let question = |id: &kafka_protocol::messages::TransactionalId| {
        let verifies = settings.broker.transaction_partition_verification_enable;
        let adds = version >= FIRST_THAT_ADDS;
        Question::new(id.to_string(), timeout, adds, verifies)
    };
    let mut producing = Producing {
        appender: &broker.appender,
        in_sync: request.acks == -1,
        without_codec: (version < FIRST_WITH_ZSTD).then_some(Compression::Zstd),
        transaction: request.transactional_id.as_ref().map(question),
        trace: context.trace.as_deref(),
        budget: RequestBudget::default(),
    };
    let has_valid_acks = matches!(request.acks, -1..=1);
    let mut topics = Vec::with_capacity(request.topic_data.len());
    for data in request.topic_data {
        let id = (version >= FIRST_BY_ID).then_some(data.topic_id);
        let topic = find_topic(&image, &data.name, id);
        let refused = all_refused.clone();
        let refused = refused.or_else(|| check_topic(context, &data.name, &topic).err());
        let refused = refused.map(Refusal::from);
        let with_config = topic.as_ref().map(|topic| (topic, settings.topic(topic)));
        let partitions = data.partition_data.into_iter().map(|partition| {
            let outcome = match (&refused, &with_config) {
                (Some(refused), _) => Err(refused.clone()),
                _ if !has_valid_acks => Err(ResponseError::InvalidRequiredAcks.into()),
                (None, Ok((topic, config))) => producing
                    .append(topic, config, partition.index, partition.records)
                    .map_err(|error| refusal(error, version)),
                (None, Err(error)) => Err(ResponseError::from(**error).into()),
            };
            Proposed {
                index: partition.index,
                outcome,
            }
        });
        let partitions = partitions.collect();
        topics.push(ProposedTopic {
            name: data.name,
            id: data.topic_id,
            topic: topic.ok(),
            partitions,
        });
    }
    producing.verify();
    topics
}

/// Authorizes the transactional id. Non-transactional batches need no permission on it.
fn check_transaction(context: &RequestContext, request: &ProduceRequest) -> Result<(), Refused> {
    let Some(id) = &request.transactional_id else {
        return Ok(());
    };
    let partitions = request.topic_data.iter().flat_map(|t| &t.partition_data);
    let mut batches = partitions.filter_map(|p| BatchHeader::parse(p.records.as_deref()?).ok());
    match batches.any(|batch| batch.is_transactional()) {
        true => context.demand(Operation::Write, ResourceType::TransactionalId, id),
        false => Ok(()),
    }
}

/// Authorizes writing to a topic. An unknown topic id reveals nothing and needs no authorization.
fn check_topic(
    context: &RequestContext,
    named: &str,
    found: &Result<Arc<Topic>, PartitionError>,
) -> Result<(), Refused> {
    match found {
        Ok(topic) if named.is_empty() => context.demand_by_id(Operation::Write, &topic.name),
        Err(PartitionError::UnknownTopicId) => Ok(()),
        _ => context.demand(Operation::Write, ResourceType::Topic, named),
    }
}

/// The reason for closing a connection. With `acks=0` there is no other way to make the client
/// refresh its metadata.
#[derive(Debug, thiserror::Error)]
#[error("records for {topic}-{partition} with acks=0 were rejected: {error:?}")]
pub struct Unanswered {
    topic: String,
    partition: i32,
    error: ResponseError,
}

/// Waits for all outcomes of an `acks=0` request, without a timeout because the client is not
/// waiting. This keeps no more batches in flight than on a connection that gets responses.
///
/// # Errors
/// Returns the first rejection.
async fn unanswered(topics: Vec<ProposedTopic>, version: i16) -> Result<(), Unanswered> {
    let all = topics.into_iter().flat_map(|topic| {
        let name = topic
            .topic
            .map_or(topic.name.to_string(), |t| t.name.clone());
        let partitions = topic.partitions.into_iter();
        partitions.map(move |proposed| (name.clone(), proposed))
    });
    let decide = |(topic, proposed): (String, Proposed)| async move {
        let outcome = match proposed.outcome {
            Ok(appending) => appending.outcome().await.map_err(|e| refusal(e, version)),
            Err(refusal) => Err(refusal),
        };
        outcome.map_err(|refusal| Unanswered {
            topic,
            partition: proposed.index,
            error: refusal.error,
        })
    };
    // Returning early would cancel the batches that are still being validated.
    let outcomes = handle_all(all.collect(), decide).await;
    outcomes
        .into_iter()
        .try_for_each(|outcome| outcome.map(drop))
}

async fn answer(
    context: &RequestContext,
    topics: Vec<ProposedTopic>,
    timeout: Duration,
    version: i16,
) -> ProduceResponse {
    let cluster = &context.broker.cluster;
    let image = cluster.metadata.load_full();
    let mut leaders = BTreeSet::new();
    let mut responses = Vec::with_capacity(topics.len());
    for topic in topics {
        let mut partitions = handle_all(topic.partitions, |p| settle(p, timeout, version)).await;
        for response in &mut partitions {
            if response.error_code == ResponseError::NotLeaderOrFollower.code()
                && let Some(known) = current_leader(cluster, topic.topic.as_deref(), response.index)
            {
                leaders.insert(known.leader_id.0);
                response.current_leader = known;
            }
        }
        responses.push(
            TopicProduceResponse::default()
                .with_name(topic.name)
                .with_topic_id(topic.id)
                .with_partition_responses(partitions),
        );
    }
    ProduceResponse::default()
        .with_responses(responses)
        .with_node_endpoints(endpoints(View::of(context, &image), &leaders))
}

async fn settle(proposed: Proposed, timeout: Duration, version: i16) -> PartitionProduceResponse {
    let response = PartitionProduceResponse::default()
        .with_index(proposed.index)
        .with_base_offset(-1)
        .with_log_append_time_ms(-1)
        .with_log_start_offset(-1);
    let refusal = match proposed.outcome {
        Ok(appending) => {
            let append_time_ms = appending.append_time_ms;
            match tokio::time::timeout(timeout, appending.outcome()).await {
                Ok(Ok(appended)) => {
                    return response
                        .with_base_offset(appended.base_offset)
                        .with_log_append_time_ms(append_time_ms)
                        .with_log_start_offset(appended.log_start_offset);
                }
                Ok(Err(error)) => refusal(error, version),
                Err(_) => ResponseError::RequestTimedOut.into(),
            }
        }
        Err(refusal) => refusal,
    };
    response
        .with_error_code(refusal.error.code())
        .with_error_message(refusal.message)
        .with_record_errors(refusal.records)
}

fn current_leader(
    cluster: &Cluster,
    topic: Option<&Topic>,
    index: i32,
) -> Option<LeaderIdAndEpoch> {
    let partition = topic?.partitions.get(usize::try_from(index).ok()?)?;
    let leader = cluster.node.leader_of(partition.group)?;
    Some(
        LeaderIdAndEpoch::default()
            .with_leader_id(BrokerId(leader.leader.0))
            .with_leader_epoch(leader.epoch),
    )
}

/// The leaders' addresses on the client's listener.
fn endpoints(view: View<'_>, leaders: &BTreeSet<i32>) -> Vec<NodeEndpoint> {
    leaders
        .iter()
        .filter_map(|id| view.broker(tidelog_replication::BrokerId(*id)))
        .map(|(broker, host, port)| {
            NodeEndpoint::default()
                .with_node_id(BrokerId(broker.id.0))
                .with_host(text(host))
                .with_port(i32::from(port))
                .with_rack(broker.rack.clone().map(text))
        })
        .collect()
}

/// Converts an error for a client of this version.
fn refusal(error: ProduceError, version: i16) -> Refusal {
    let code = match &error {
        ProduceError::Partition(error) => return ResponseError::from(*error).into(),
        ProduceError::TooFewInSync => return ResponseError::NotEnoughReplicas.into(),
        ProduceError::Unconfirmed(Unconfirmed::Busy) => {
            return ResponseError::NotEnoughReplicas.into();
        }
        ProduceError::Proposal(error) => return of_proposal(error),
        ProduceError::Internal(_) => ResponseError::InvalidTopicException,
        ProduceError::DiskFull => ResponseError::KafkaStorageError,
        ProduceError::NoRecords => ResponseError::InvalidRecord,
        ProduceError::Batch(error) => of_batch(error),
        ProduceError::CodecTooNew(_) => ResponseError::UnsupportedCompressionType,
        ProduceError::NoTransaction => ResponseError::TransactionalIdAuthorizationFailed,
        ProduceError::Unconfirmed(Unconfirmed::Refused(error)) => of_coordinator(*error, version),
        ProduceError::Records(wrong, _) => match wrong {
            WrongRecord::Keyless => ResponseError::InvalidRecord,
            WrongRecord::TimestampFar { .. } => ResponseError::InvalidTimestamp,
        },
    };
    let records = match &error {
        ProduceError::Records(_, records) => &records[..],
        _ => &[],
    };
    let records = records.iter().map(|(index, wrong)| {
        BatchIndexAndErrorMessage::default()
            .with_batch_index(*index)
            .with_batch_index_error_message(Some(StrBytes::from_static_str(wrong.about_record())))
    });
    Refusal {
        error: code,
        records: records.collect(),
        message: Some(text(error.to_string())),
    }
}

fn of_batch(error: &BatchError) -> ResponseError {
    match error {
        BatchError::Corrupt(_) => ResponseError::CorruptMessage,
        BatchError::Invalid(_) => ResponseError::InvalidRecord,
        BatchError::TooLarge { .. } | BatchError::DecompressedTooLarge { .. } => {
            ResponseError::MessageTooLarge
        }
        BatchError::Magic(0 | 1) => ResponseError::InvalidRecord,
        BatchError::Magic(_) => ResponseError::CorruptMessage,
        BatchError::Compression(_) => ResponseError::UnsupportedCompressionType,
    }
}

/// Converts a coordinator error for a producer, as in Kafka's `ReplicaManager`.
fn of_coordinator(error: ResponseError, version: i16) -> ResponseError {
    match error {
        ResponseError::ProducerFenced => ResponseError::InvalidProducerEpoch,
        ResponseError::TransactionAbortable if version < FIRST_WITH_ABORTABLE => {
            ResponseError::InvalidTxnState
        }
        // All clients retry after this error without looking for another leader.
        error if is_passing(error) => ResponseError::NotEnoughReplicas,
        error => error,
    }
}

fn of_proposal(error: &ProposeError) -> Refusal {
    let refuse = |error, message: String| Refusal {
        message: Some(text(message)),
        ..Refusal::from(error)
    };
    match error {
        ProposeError::NotLeader { .. } | ProposeError::OutcomeUnknown | ProposeError::Stopped => {
            ResponseError::NotLeaderOrFollower.into()
        }
        ProposeError::Timeout => ResponseError::RequestTimedOut.into(),
        ProposeError::Storage(reason) => refuse(ResponseError::KafkaStorageError, reason.clone()),
        ProposeError::Rejected(rejection) => match rejection {
            ProducerRejection::OutOfOrderSequence { expected, got } => refuse(
                ResponseError::OutOfOrderSequenceNumber,
                format!("received sequence {got}, expected {expected}"),
            ),
            ProducerRejection::StaleEpoch { current, got } => refuse(
                ResponseError::InvalidProducerEpoch,
                format!("producer epoch {got} is older than the current epoch {current}"),
            ),
            ProducerRejection::InvalidTxnState => refuse(
                ResponseError::InvalidTxnState,
                "the record is not part of an ongoing transaction".to_owned(),
            ),
            // Only a marker is rejected this way, and producers send none.
            ProducerRejection::CoordinatorFenced { .. } => {
                ResponseError::TransactionCoordinatorFenced.into()
            }
        },
    }
}
