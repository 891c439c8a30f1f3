//! The tagged field that describes the catalog in RabbitMQ's terms
//! ([`tidelog_proto_inspection::validation::DEFINITIONS_TAG`]). The messaging core leaves out what the
//! user may not describe.

use super::catalog_queues::{client_in, core_of, invalid, rejection};
use super::validation::{amqp_steps, next_step};
use crate::api::context::RequestContext;
use bytes::Bytes;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::blocking::blocking;
use tidelog_messaging::catalog::DEFAULT_NAMESPACE;
use tidelog_proto_inspection::validation::DefinitionsResponse;

pub const REQUEST_BYTES_MAX: usize = 8 << 20;
const POLICIES_MAX: usize = 10_000;

pub async fn respond(
    context: &RequestContext,
    mut field: Bytes,
    _is_read: bool,
) -> Result<DefinitionsResponse, ApiError> {
    let (steps, core) = (amqp_steps(context)?, core_of(context)?);
    // A dry run waits for current metadata, and a broker has one at a time, which bounds the memory and
    // the processor time of these requests.
    let _turn = core.dry_run().await.map_err(rejection)?;
    let mut policies = Vec::new();
    while !field.is_empty() {
        let step = next_step(&mut field).filter(|_| policies.len() < POLICIES_MAX);
        policies.push(step.ok_or_else(|| invalid("the policies are malformed, or too many"))?);
    }
    let client = client_in(context, DEFAULT_NAMESPACE.to_owned());
    let json = blocking(|| match policies.is_empty() {
        true => steps.definitions(core.clone(), &client),
        false => steps.shortened_by(&*core, &client, &policies),
    });
    Ok(DefinitionsResponse {
        json,
        ..DefinitionsResponse::default()
    })
}
