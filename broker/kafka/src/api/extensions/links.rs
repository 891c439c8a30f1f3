//! The tagged field that manages cluster links ([`tidelog_proto_link::LinkRequest`]).

use crate::api::context::RequestContext;
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use prost::Message as _;
use tidelog_broker_cluster::audit::Change;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_proto_link::{Action, LinkRequest, LinkResponse, REQUEST_BYTES_MAX};
use tidelog_replication::BrokerAction;

pub async fn respond(
    context: &RequestContext,
    field: Bytes,
    is_read: bool,
) -> Result<LinkResponse, ApiError> {
    let invalid = |reason: String| ApiError::new(ResponseError::InvalidRequest, reason);
    // Only a broker of this cluster sends the progress of queues, which may be larger.
    let is_broker = context.session.principal.is_broker();
    if field.len() > REQUEST_BYTES_MAX && !is_broker {
        return Err(invalid(format!(
            "a link request may have at most {REQUEST_BYTES_MAX} bytes"
        )));
    }
    let request = LinkRequest::decode(field).map_err(|error| invalid(error.to_string()))?;
    if Action::try_from(request.action).map(Action::is_read) != Ok(is_read)
        || (request.action() == Action::ImportProgress && !is_broker)
    {
        return Err(invalid(format!(
            "this API has no link action {}",
            request.action
        )));
    }
    let cluster = &context.broker.cluster;
    if !context.broker.cluster.permits(BrokerAction::TrustMetadata) {
        return Err(ApiError::new(
            ResponseError::NotController,
            "the broker is starting",
        ));
    }
    let unsupported = |reason: String| ApiError::new(ResponseError::UnsupportedVersion, reason);
    let service = cluster.link_service();
    let service = service
        .ok_or_else(|| unsupported("the broker was built without the feature `link`".to_owned()))?;
    let audit = &context.broker.audit;
    let is_change = request.action().is_change() && !request.is_dry_run;
    let change = (audit.is_enabled() && is_change).then(|| Change {
        resource: "Link",
        name: request.link.clone(),
        requested: summary(&request),
        rejection: None,
    });
    let response = service.respond(request).await;
    if let Some(mut change) = change {
        change.rejection = (response.error_code != 0).then(|| response.error_message.clone());
        audit.record_change(&context.session, context.api.name(), &change);
    }
    Ok(response)
}

fn summary(request: &LinkRequest) -> String {
    let is_lifted = request.seal.as_ref().is_some_and(|seal| seal.is_lifted);
    let mut words = vec![match is_lifted {
        true => "unseal".to_owned(),
        false => format!("{:?}", request.action()).to_lowercase(),
    }];
    words.extend(
        request
            .source
            .iter()
            .map(|source| format!("source={source}")),
    );
    words.extend(
        request
            .topic_pattern
            .iter()
            .map(|topics| format!("topics={topics}")),
    );
    words.extend(
        request
            .group_pattern
            .iter()
            .map(|groups| format!("groups={groups}")),
    );
    words.extend(request.copies_acls.map(|acls| format!("acls={acls}")));
    words.extend(request.copies_everything.then(|| "everything".to_owned()));
    words.extend(request.is_forced.then(|| "force".to_owned()));
    words.extend(request.topics.iter().cloned());
    words.join(" ")
}
