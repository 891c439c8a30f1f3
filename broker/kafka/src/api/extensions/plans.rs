//! The tagged field that says what changes would bring about ([`tidelog_proto_inspection::plans`]).
//! Each change needs its own permissions.

use super::catalog_queues::{self, client_in, invalid, rejection};
use super::validation::validate_all;
use crate::api::context::RequestContext;
use bytes::Bytes;
use prost::Message as _;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::blocking::blocking;
use tidelog_messaging::Error;
use tidelog_proto_inspection::plans::{PlanRequest, PlanResponse};

pub async fn respond(
    context: &RequestContext,
    field: Bytes,
    _is_read: bool,
) -> Result<PlanResponse, ApiError> {
    let request = PlanRequest::decode(field).map_err(|_| invalid("the request is malformed"))?;
    let starting = || rejection(Error::Unavailable("the broker is not running".to_owned()));
    let core = context.broker.messaging().ok_or_else(starting)?;
    let mut run = core.dry_run().await.map_err(rejection)?;
    let problems = blocking(|| validate_all(context, &mut *run, request.steps))?.problems;
    if !problems.is_empty() {
        return Ok(PlanResponse {
            problems,
            ..PlanResponse::default()
        });
    }
    let queue_id = match request.queue_request {
        Some(request) => catalog_queues::plan::run(context, &*core, &mut *run, request).await?,
        None => 0,
    };
    let viewer = client_in(context, String::new()).user;
    let response = run.effects(viewer).await.map_err(rejection)?;
    Ok(PlanResponse {
        queue_id,
        ..response
    })
}
