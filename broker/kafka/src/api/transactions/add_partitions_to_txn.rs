//! AddPartitionsToTxn (versions 0 to 5): adds partitions to a transaction. From version 4 on it is
//! for brokers, batches several transactions, and can verify partitions without adding them
//! (KIP-890).

use super::transactional;
use crate::api::context::RequestContext;
use crate::wire::layout::{BOOL, INT16, INT32S, INT64, Layout, STRING, Shape, shape, structs};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
use tidelog_broker_coordinator::transaction::remote;
use tidelog_broker_coordinator::transaction::state::Identity;
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_broker_metadata::topic_name::is_internal;

const BATCHED: i16 = 4;
const FIRST_WITH_PRODUCER_FENCED: i16 = 2;
const FIRST_WITH_ABORTABLE: i16 = 5;

impl Layout for AddPartitionsToTxnRequest {
    const LAYOUT: Shape = shape(
        3,
        &[
            structs(&[STRING, INT64, INT16, BOOL, structs(&[STRING, INT32S])]).since(4),
            STRING.until(3),
            INT64.until(3),
            INT16.until(3),
            structs(&[STRING, INT32S]).until(3),
        ],
    );
}

pub async fn handle(
    context: &RequestContext,
    request: AddPartitionsToTxnRequest,
    version: i16,
) -> AddPartitionsToTxnResponse {
    if version < BATCHED {
        let owner = (
            request.v3_and_below_producer_id.0,
            request.v3_and_below_producer_epoch,
        );
        let id = &request.v3_and_below_transactional_id;
        let topics = request.v3_and_below_topics;
        let results = add(context, id, owner, topics, false, version).await;
        return AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(results);
    }
    if !context.is_authorized_on_cluster(Operation::ClusterAction) {
        let denied = ResponseError::ClusterAuthorizationFailed;
        return AddPartitionsToTxnResponse::default().with_error_code(denied.code());
    }
    let mut all = Vec::with_capacity(request.transactions.len());
    for transaction in request.transactions {
        let owner = (transaction.producer_id.0, transaction.producer_epoch);
        let id = transaction.transactional_id;
        let results = add(
            context,
            &id,
            owner,
            transaction.topics,
            transaction.verify_only,
            version,
        )
        .await;
        all.push(
            AddPartitionsToTxnResult::default()
                .with_transactional_id(id)
                .with_topic_results(results),
        );
    }
    AddPartitionsToTxnResponse::default().with_results_by_transaction(all)
}

async fn add(
    context: &RequestContext,
    id: &str,
    owner: Identity,
    topics: Vec<AddPartitionsToTxnTopic>,
    verify_only: bool,
    version: i16,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let broker = &context.broker;
    let partitions = transactional::partitions(&topics);
    let count = partitions.len();
    // A broker has already authorized its client.
    let is_client = version < BATCHED;
    let mut codes = if is_client
        && !context.is_authorized(Operation::Write, ResourceType::TransactionalId, id)
    {
        vec![ResponseError::TransactionalIdAuthorizationFailed.code(); count]
    } else if id.is_empty() {
        vec![ResponseError::InvalidRequest.code(); count]
    } else if let Some(errors) = partition_errors(context, &topics, is_client) {
        // All or nothing, as in Kafka.
        let codes = errors.into_iter();
        let codes = codes.map(|e| e.unwrap_or(ResponseError::OperationNotAttempted).code());
        codes.collect()
    } else {
        let named = partitions.iter().map(|(t, p)| (t.to_string(), *p));
        let named = named.collect();
        let outcomes = remote::add_local(&broker.transactions, id, owner, named, verify_only).await;
        let codes = outcomes
            .into_iter()
            .map(|o| o.err().map_or(0, |e| error_for_version(e, version).code()));
        codes.collect()
    }
    .into_iter();
    let results = topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|p| {
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(*p)
                .with_partition_error_code(codes.next().unwrap_or_default())
        });
        let partitions = partitions.collect();
        AddPartitionsToTxnTopicResult::default()
            .with_name(topic.name)
            .with_results_by_partition(partitions)
    });
    results.collect()
}

/// Returns the error of each partition, in order, if any partition has one.
fn partition_errors(
    context: &RequestContext,
    topics: &[AddPartitionsToTxnTopic],
    is_client: bool,
) -> Option<Vec<Option<ResponseError>>> {
    let image = context.broker.cluster.metadata.load();
    let may_write = |topic: &str| {
        !is_internal(topic) && context.is_authorized(Operation::Write, ResourceType::Topic, topic)
    };
    let mut errors = Vec::new();
    for topic in topics {
        let is_allowed = !is_client || may_write(&topic.name);
        errors.extend(topic.partitions.iter().map(|partition| {
            if !is_allowed {
                return Some(ResponseError::TopicAuthorizationFailed);
            }
            let exists = transactional::exists(&image, &topic.name, *partition);
            (!exists).then_some(ResponseError::UnknownTopicOrPartition)
        }));
    }
    errors.iter().any(Option::is_some).then_some(errors)
}

fn error_for_version(error: ResponseError, version: i16) -> ResponseError {
    match error {
        ResponseError::TransactionAbortable if version < FIRST_WITH_ABORTABLE => {
            ResponseError::InvalidTxnState
        }
        error => transactional::fenced(error, version >= FIRST_WITH_PRODUCER_FENCED),
    }
}
