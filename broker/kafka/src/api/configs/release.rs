//! The tagged field that releases a restored cluster ([`ReleaseRequest`]).

use crate::api::context::RequestContext;
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use prost::Message as _;
use std::collections::BTreeMap;
use tidelog_broker_cluster::audit::Change;
use tidelog_broker_metadata::acl::{CLUSTER, Operation};
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_services::recovery;
use tidelog_proto_recovery::release::{ReleaseRequest, ReleaseResponse, TAG};

/// Returns the response's tagged field, if the request has one.
pub async fn handle(
    context: &RequestContext,
    fields: &BTreeMap<i32, Bytes>,
) -> Option<(i32, Bytes)> {
    let response = Box::pin(respond(context, fields.get(&TAG)?)).await;
    let response = response.unwrap_or_else(|rejection| ReleaseResponse {
        error_code: rejection.error.code().into(),
        error_message: rejection.message,
        ..ReleaseResponse::default()
    });
    Some((TAG, response.encode_to_vec().into()))
}

async fn respond(context: &RequestContext, field: &[u8]) -> Result<ReleaseResponse, ApiError> {
    context.authorize_cluster(Operation::Alter)?;
    let request = ReleaseRequest::decode(field).map_err(|_| {
        ApiError::new(
            ResponseError::InvalidRequest,
            "The request for a release is malformed.",
        )
    })?;
    let messaging = context.broker.messaging();
    let deliveries = messaging.map_or_else(Vec::new, |core| core.outgoing_deliveries());
    let response = recovery::release::handle(&context.broker.cluster, deliveries, &request).await;
    if !request.is_dry_run {
        let change = Change {
            resource: "Cluster",
            name: CLUSTER.to_owned(),
            requested: "release the restored cluster".to_owned(),
            rejection: response.as_ref().err().map(|error| error.message.clone()),
        };
        let audit = &context.broker.audit;
        audit.record_change(&context.session, context.api.name(), &change);
    }
    response
}
