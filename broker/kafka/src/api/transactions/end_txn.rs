//! EndTxn (versions 0 to 5): commits or aborts a transaction. From version 5 on the response
//! carries a new epoch (KIP-890), so that a late write cannot become part of the next transaction.

use super::{init_producer_id, transactional};
use crate::api::context::RequestContext;
use crate::wire::layout::{BOOL, INT16, INT64, Layout, STRING, Shape, shape};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{EndTxnRequest, EndTxnResponse, ProducerId};
use tidelog_broker_coordinator::transaction::state::{Identity, VERSION_2};
use tidelog_broker_coordinator::transaction::{Request, Response};
use tidelog_broker_metadata::acl::{Operation, ResourceType};

const FIRST_WITH_PRODUCER_FENCED: i16 = 2;
/// The first version that uses transaction version 2.
const FIRST_WITH_EPOCH_BUMP: i16 = 5;

impl Layout for EndTxnRequest {
    const LAYOUT: Shape = shape(3, &[STRING, INT64, INT16, BOOL]);
}

pub async fn handle(
    context: &RequestContext,
    request: EndTxnRequest,
    version: i16,
) -> EndTxnResponse {
    match end(context, &request, version).await {
        Ok((id, epoch)) if version >= FIRST_WITH_EPOCH_BUMP => EndTxnResponse::default()
            .with_producer_id(ProducerId(id))
            .with_producer_epoch(epoch),
        Ok(_) => EndTxnResponse::default(),
        Err(error) => {
            let error = transactional::fenced(error, version >= FIRST_WITH_PRODUCER_FENCED);
            EndTxnResponse::default()
                .with_error_code(error.code())
                .with_producer_id(ProducerId(-1))
                .with_producer_epoch(-1)
        }
    }
}

async fn end(
    context: &RequestContext,
    request: &EndTxnRequest,
    version: i16,
) -> Result<Identity, ResponseError> {
    let broker = &context.broker;
    let id = &request.transactional_id;
    if !context.is_authorized(Operation::Write, ResourceType::TransactionalId, id) {
        return Err(ResponseError::TransactionalIdAuthorizationFailed);
    }
    if id.is_empty() {
        return Err(ResponseError::InvalidRequest);
    }
    let mut fresh_producer_id = None;
    loop {
        let shard_request = Request::End {
            id: id.to_string(),
            owner: (request.producer_id.0, request.producer_epoch),
            commit: request.committed,
            version: if version >= FIRST_WITH_EPOCH_BUMP {
                VERSION_2
            } else {
                0
            },
            fresh_producer_id,
        };
        match broker.transactions.call(id, shard_request).await {
            Ok(Response::Identity(result)) => return result,
            Ok(Response::NeedProducerId) => {
                fresh_producer_id = Some(init_producer_id::allocate(broker).await?);
            }
            Ok(_) => return Err(ResponseError::UnknownServerError),
            Err(unavailable) => return Err(unavailable.error()),
        }
    }
}
