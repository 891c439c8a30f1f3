//! AddOffsetsToTxn (versions 0 to 4): adds a group's partition of `__consumer_offsets` to a
//! transaction.

use super::transactional;
use crate::api::context::RequestContext;
use crate::wire::layout::{INT16, INT64, Layout, STRING, Shape, shape};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use tidelog_broker_coordinator::topic;
use tidelog_broker_coordinator::topic::partition_for;
use tidelog_broker_coordinator::transaction::remote;
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_broker_metadata::topic_name::CONSUMER_OFFSETS;

const FIRST_WITH_PRODUCER_FENCED: i16 = 2;

impl Layout for AddOffsetsToTxnRequest {
    const LAYOUT: Shape = shape(3, &[STRING, INT64, INT16, STRING]);
}

pub async fn handle(
    context: &RequestContext,
    request: AddOffsetsToTxnRequest,
    version: i16,
) -> AddOffsetsToTxnResponse {
    let error = add(context, &request).await.err();
    let error = error.map(|e| transactional::fenced(e, version >= FIRST_WITH_PRODUCER_FENCED));
    AddOffsetsToTxnResponse::default().with_error_code(error.map_or(0, |e| e.code()))
}

async fn add(
    context: &RequestContext,
    request: &AddOffsetsToTxnRequest,
) -> Result<(), ResponseError> {
    let broker = &context.broker;
    let id = &request.transactional_id;
    if !context.is_authorized(Operation::Write, ResourceType::TransactionalId, id) {
        return Err(ResponseError::TransactionalIdAuthorizationFailed);
    }
    if !context.is_authorized(Operation::Read, ResourceType::Group, &request.group_id) {
        return Err(ResponseError::GroupAuthorizationFailed);
    }
    if id.is_empty() {
        return Err(ResponseError::InvalidRequest);
    }
    let offsets = topic::ensure(&broker.cluster, CONSUMER_OFFSETS)
        .await
        .map_err(|_| ResponseError::CoordinatorNotAvailable)?;
    let index = partition_for(&request.group_id, offsets.partitions.len());
    let partition = (CONSUMER_OFFSETS.to_owned(), index as i32);
    let owner = (request.producer_id.0, request.producer_epoch);
    let outcomes = remote::add_local(&broker.transactions, id, owner, vec![partition], false).await;
    outcomes.into_iter().collect()
}
