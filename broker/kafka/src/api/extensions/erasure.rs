//! The tagged field that erases records ([`tidelog_proto_link::erasure`]).

use crate::api::context::RequestContext;
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use prost::Message as _;
use tidelog_broker_cluster::audit::Change;
use tidelog_broker_cluster::controller::changes::CATCH_UP_TIMEOUT;
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::blocking::blocking;
use tidelog_broker_services::erasure::requests;
use tidelog_proto_link::erasure::{ErasureRequest, ErasureResponse, ORDER_BYTES_MAX, Order, Step};

pub const REQUEST_BYTES_MAX: usize = ORDER_BYTES_MAX + (128 << 10);

fn malformed<E>(_: E) -> ApiError {
    ApiError::new(
        ResponseError::InvalidRequest,
        "the erasure request is malformed",
    )
}

pub async fn respond(
    context: &RequestContext,
    field: Bytes,
    is_read: bool,
) -> Result<ErasureResponse, ApiError> {
    let request = ErasureRequest::decode(field).map_err(malformed)?;
    let step = Step::try_from(request.step).map_err(malformed)?;
    if step.is_read() != is_read {
        return Err(malformed(()));
    }
    let (broker, name) = (&context.broker, &request.topic);
    match step {
        Step::Status => context.authorize(Operation::Describe, ResourceType::Topic, name)?,
        Step::ReadRetained => context.authorize(Operation::Read, ResourceType::Topic, name)?,
        Step::Check | Step::Erase => {
            context.authorize(Operation::Delete, ResourceType::Topic, name)?
        }
        Step::Follow | Step::ForgetStandby => context.authorize_cluster(Operation::Alter)?,
    }
    let cluster = &broker.cluster;
    // Stale metadata would report an order that it lacks as finished.
    let caught_up = cluster.node.catch_up_with_metadata(CATCH_UP_TIMEOUT).await;
    caught_up.map_err(|_| {
        ApiError::new(
            ResponseError::NotController,
            "the controller cannot be reached",
        )
    })?;
    let topic = || requests::check(cluster, &cluster.metadata.load(), name);
    match step {
        Step::Status => {}
        Step::Check => drop(topic()?),
        Step::ReadRetained => return requests::retained(broker, &*topic()?, request.from).await,
        Step::Follow => return requests::follow(cluster, &request).await,
        Step::Erase => {
            let order = Order::decode(request.order.clone()).map_err(malformed)?;
            let requested = summary(&order);
            let result =
                async { requests::order(broker, &*topic()?, order, request.history).await };
            audited(context, ("Topic", name), requested, result.await)?;
        }
        Step::ForgetStandby => {
            let result = requests::forget_standby(cluster, &request.standby).await;
            audited(
                context,
                ("Standby", &request.standby),
                "forget".to_owned(),
                result,
            )?;
        }
    }
    Ok(blocking(|| {
        requests::status(cluster, &cluster.metadata.load(), name)
    }))
}

/// Names neither the selection nor any of its records.
fn summary(order: &Order) -> String {
    let runs = order
        .parts
        .iter()
        .flat_map(|part| part.selected.below(part.end));
    let count = runs.fold(0_i64, |count, run| {
        count.saturating_add(run.end - run.start)
    });
    format!("erase records={count} order={:016x}", order.id)
}

fn audited(
    context: &RequestContext,
    (resource, name): (&'static str, &str),
    requested: String,
    result: Result<(), ApiError>,
) -> Result<(), ApiError> {
    let change = Change {
        resource,
        name: name.to_owned(),
        requested,
        rejection: result.as_ref().err().map(|error| error.message.clone()),
    };
    (context.broker.audit).record_change(&context.session, context.api.name(), &change);
    result
}
