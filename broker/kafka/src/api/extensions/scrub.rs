//! The tagged field that starts and describes the scrubbing of all brokers ([`ScrubRequest`]).

use crate::api::context::RequestContext;
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use prost::Message as _;
use tidelog_broker_cluster::audit::Change;
use tidelog_broker_metadata::acl::{CLUSTER, Operation, ResourceType};
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_services::scrub;
use tidelog_proto_recovery::scrub::{Action, ScrubRequest, ScrubResponse};

pub const REQUEST_BYTES_MAX: usize = 64;

pub async fn respond(
    context: &RequestContext,
    field: Bytes,
    is_read: bool,
) -> Result<ScrubResponse, ApiError> {
    let action = ScrubRequest::decode(field).ok();
    let action = action.and_then(|request| Action::try_from(request.action).ok());
    let Some(action) = action.filter(|action| is_read == (*action == Action::Describe)) else {
        let reason = "The request for a scrub is malformed.";
        return Err(ApiError::new(ResponseError::InvalidRequest, reason));
    };
    if !is_read {
        let requested = match action {
            Action::Start => "start a scrub",
            _ => "slow the scrub down",
        };
        let change = Change {
            resource: "Cluster",
            name: CLUSTER.to_owned(),
            requested: requested.to_owned(),
            rejection: None,
        };
        let audit = &context.broker.audit;
        audit.record_change(&context.session, context.api.name(), &change);
    }
    // Only DescribeConfigs checks the permissions on topics.
    let is_visible = |topic: &str| {
        is_read && context.is_authorized_unaudited(Operation::Describe, ResourceType::Topic, topic)
    };
    Ok(scrub::ask_all(&context.broker.cluster, action, &is_visible).await)
}
