//! The tagged field that executes one step of the catalog ([`tidelog_proto_inspection::validation`]).
//! The messaging core authorizes and audits the change.

use super::catalog_queues::{client_in, core_of, invalid, perform, rejection};
use super::validation::{amqp_steps, setting_changes};
use crate::api::context::RequestContext;
use crate::wire::text::text;
use bytes::Bytes;
use prost::Message as _;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_messaging::catalog::namespace_prefix;
use tidelog_proto_inspection::validation::{ExecutionResponse, Step, StepKind};
use tidelog_proto_kafka::catalog_queues::{ALTER, CREATE, DELETE, QueueRequest};

pub async fn respond(
    context: &RequestContext,
    field: Bytes,
    _is_read: bool,
) -> Result<ExecutionResponse, ApiError> {
    let step = Step::decode(field).map_err(|error| invalid(error.to_string()))?;
    let (core, client) = (
        core_of(context)?,
        client_in(context, step.namespace.clone()),
    );
    if step.is_amqp() {
        let executed = amqp_steps(context)?.execute(core.clone(), &client, &step);
        executed.await.map_err(rejection)?;
    } else {
        // This waits for current metadata.
        core.has_namespace(&step.namespace)
            .await
            .map_err(rejection)?;
        let queue = (step.namespace.clone(), step.name.clone());
        perform(context, queue, queue_request(&step)?, false).await?;
    }
    let created = core
        .find_queue(&step.namespace, &step.name)
        .filter(|_| step.kind() == StepKind::CreateQueue);
    Ok(ExecutionResponse {
        resource: created
            .map(|queue| queue.resource.clone())
            .unwrap_or_default(),
        ..ExecutionResponse::default()
    })
}

fn queue_request(step: &Step) -> Result<QueueRequest, ApiError> {
    let action = match step.kind() {
        StepKind::CreateQueue if step.entry_type.is_empty() => CREATE,
        StepKind::AlterQueue => ALTER,
        StepKind::DeleteQueue => DELETE,
        _ => return Err(invalid("the broker cannot execute a step of this kind")),
    };
    Ok(QueueRequest {
        action,
        name: text(namespace_prefix(&step.namespace) + &step.name),
        topic: step.source.clone().map(text),
        filter: step.pattern.clone().map(text),
        partitions: step.partitions.unwrap_or(1),
        settings: setting_changes(step),
        ..QueueRequest::default()
    })
}
