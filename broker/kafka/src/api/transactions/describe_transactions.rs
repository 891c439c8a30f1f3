//! DescribeTransactions (version 0, KIP-664): describes transactional ids that this broker
//! coordinates.

use crate::api::context::RequestContext;
use crate::api::entries::ResponseSize;
use crate::wire::layout::{Layout, STRINGS, Shape, shape};
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use kafka_protocol::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, ProducerId, TopicName,
    TransactionalId,
};
use kafka_protocol::protocol::Encodable;
use std::collections::BTreeMap;
use tidelog_broker_coordinator::transaction::{Described, Request, Response};
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_broker_services::broker::Broker;

impl Layout for DescribeTransactionsRequest {
    const LAYOUT: Shape = shape(0, &[STRINGS]);
}

pub async fn try_handle(
    context: &RequestContext,
    request: DescribeTransactionsRequest,
    version: i16,
) -> anyhow::Result<DescribeTransactionsResponse> {
    let mut size = ResponseSize::new(context);
    let mut states = Vec::with_capacity(request.transactional_ids.len());
    for id in request.transactional_ids {
        let described =
            match context.is_authorized(Operation::Describe, ResourceType::TransactionalId, &id) {
                true => describe(&context.broker, &id).await,
                false => Err(ResponseError::TransactionalIdAuthorizationFailed),
            };
        let state = match described {
            Ok(described) => state(context, id, described),
            Err(error) => TransactionState::default()
                .with_transactional_id(id)
                .with_error_code(error.code()),
        };
        size.add(state.compute_size(version)?)?;
        states.push(state);
    }
    Ok(DescribeTransactionsResponse::default().with_transaction_states(states))
}

async fn describe(broker: &Broker, id: &str) -> Result<Described, ResponseError> {
    if id.is_empty() {
        return Err(ResponseError::InvalidRequest);
    }
    let request = Request::Describe(vec![id.to_owned()]);
    match broker.transactions.call(id, request).await {
        Ok(Response::Described(mut all)) => all
            .pop()
            .and_then(|(_, described)| described)
            .ok_or(ResponseError::TransactionalIdNotFound),
        Ok(_) => Err(ResponseError::UnknownServerError),
        Err(unavailable) => Err(unavailable.error()),
    }
}

fn state(context: &RequestContext, id: TransactionalId, described: Described) -> TransactionState {
    let mut topics: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for (topic, partition) in described.partitions {
        topics.entry(topic).or_default().push(partition);
    }
    topics.retain(|topic, _| {
        context.is_authorized_unaudited(Operation::Describe, ResourceType::Topic, topic)
    });
    let topics = topics.into_iter().map(|(topic, partitions)| {
        TopicData::default()
            .with_topic(TopicName(text(topic)))
            .with_partitions(partitions)
    });
    TransactionState::default()
        .with_transactional_id(id)
        .with_transaction_state(text(described.state))
        .with_transaction_timeout_ms(described.timeout_ms)
        .with_transaction_start_time_ms(described.start_ms.unwrap_or(-1))
        .with_producer_id(ProducerId(described.identity.0))
        .with_producer_epoch(described.identity.1)
        .with_topics(topics.collect())
}
