//! InitProducerId (versions 0 to 5; KIP-98, KIP-360). Without a transactional id, any broker
//! assigns an unused producer id. With one, its coordinator assigns the id and epoch, and fences
//! the previous producer.

use super::transactional;
use crate::api::context::RequestContext;
use crate::api::shedding;
use crate::wire::layout::{INT16, INT32, INT64, Layout, STRING, Shape, shape};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse, ProducerId};
use tidelog_broker_coordinator::transaction::state::Identity;
use tidelog_broker_coordinator::transaction::{Request, Response};
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_broker_services::broker::Broker;

/// First version whose clients understand PRODUCER_FENCED.
const FIRST_WITH_PRODUCER_FENCED: i16 = 4;

impl Layout for InitProducerIdRequest {
    const LAYOUT: Shape = shape(2, &[STRING, INT32, INT64.since(3), INT16.since(3)]);
}

pub async fn handle(
    context: &RequestContext,
    request: InitProducerIdRequest,
    version: i16,
) -> InitProducerIdResponse {
    match init(context, &request).await {
        Ok((id, epoch)) => InitProducerIdResponse::default()
            .with_producer_id(ProducerId(id))
            .with_producer_epoch(epoch),
        Err(error) => {
            if error == ResponseError::CoordinatorNotAvailable {
                shedding::close_after_response(context);
            }
            let error = transactional::fenced(error, version >= FIRST_WITH_PRODUCER_FENCED);
            InitProducerIdResponse::default()
                .with_error_code(error.code())
                .with_producer_id(ProducerId(-1))
                .with_producer_epoch(-1)
        }
    }
}

async fn init(
    context: &RequestContext,
    request: &InitProducerIdRequest,
) -> Result<Identity, ResponseError> {
    let broker = &context.broker;
    let Some(id) = request.transactional_id.as_deref() else {
        // Producers are idempotent by default, so any client that may write to some topic must get
        // an id.
        let may_write = context.is_authorized_on_any(Operation::Write, ResourceType::Topic);
        if !may_write && !context.is_authorized_on_cluster(Operation::IdempotentWrite) {
            return Err(ResponseError::ClusterAuthorizationFailed);
        }
        return Ok((allocate(broker).await?, 0));
    };
    if !context.is_authorized(Operation::Write, ResourceType::TransactionalId, id) {
        return Err(ResponseError::TransactionalIdAuthorizationFailed);
    }
    if id.is_empty() {
        return Err(ResponseError::InvalidRequest);
    }
    let (producer_id, epoch) = (request.producer_id.0, request.producer_epoch);
    let expected = match (producer_id < 0, epoch < 0) {
        (true, true) => None,
        (false, false) => Some((producer_id, epoch)),
        _ => return Err(ResponseError::InvalidRequest),
    };
    let mut fresh_producer_id = None;
    loop {
        let shard_request = Request::Init {
            id: id.to_string(),
            timeout_ms: request.transaction_timeout_ms,
            expected,
            fresh_producer_id,
        };
        match broker.transactions.call(id, shard_request).await {
            Ok(Response::Identity(result)) => return result,
            Ok(Response::NeedProducerId) => fresh_producer_id = Some(allocate(broker).await?),
            Ok(_) => return Err(ResponseError::UnknownServerError),
            Err(unavailable) => return Err(unavailable.error()),
        }
    }
}

/// Returns a producer id that has never been assigned.
pub async fn allocate(broker: &Broker) -> Result<i64, ResponseError> {
    let next = broker.producer_ids.next(&broker.cluster).await;
    next.map_err(|_| ResponseError::CoordinatorNotAvailable)
}
