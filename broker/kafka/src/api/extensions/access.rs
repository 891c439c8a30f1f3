//! The tagged field that explains an access ([`tidelog_proto_inspection::access`]).

use super::catalog_queues::{client_in, invalid, rejection};
use crate::api::context::RequestContext;
use bytes::Bytes;
use prost::Message as _;
use tidelog_broker_metadata::acl::Operation;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_messaging::Error;
use tidelog_proto_inspection::access::{AccessRequest, AccessResponse};

pub async fn respond(
    context: &RequestContext,
    field: Bytes,
    _is_read: bool,
) -> Result<AccessResponse, ApiError> {
    // An explanation reveals `super.users` and `allow.everyone.if.no.acl.found`.
    context.authorize_cluster(Operation::DescribeConfigs)?;
    let request = AccessRequest::decode(field).map_err(|_| invalid("the request is malformed"))?;
    let starting = || rejection(Error::Unavailable("the broker is not running".to_owned()));
    let core = context.broker.messaging().ok_or_else(starting)?;
    let viewer = client_in(context, String::new()).user;
    (core.explain_access(&viewer, &request).await).map_err(rejection)
}
