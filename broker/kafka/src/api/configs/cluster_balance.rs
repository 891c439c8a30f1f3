//! The tagged field that describes the balancing ([`tidelog_proto_kafka::cluster_balance`]).

use crate::api::context::RequestContext;
use crate::wire::text::text;
use bytes::Bytes;
use kafka_protocol::protocol::Encodable as _;
use std::collections::BTreeMap;
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_proto_kafka::cluster_balance::{BalanceResponse, TAG};

/// Returns the response's tagged field, if the request has one.
pub async fn handle(
    context: &RequestContext,
    fields: &BTreeMap<i32, Bytes>,
) -> Option<(i32, Bytes)> {
    fields.get(&TAG)?;
    let is_visible = |topic: &str| {
        context.is_authorized_unaudited(Operation::Describe, ResourceType::Topic, topic)
    };
    let response = match context.authorize_cluster(Operation::Describe) {
        Ok(()) => Box::pin(context.broker.balancer.report(&is_visible)).await,
        Err(rejection) => BalanceResponse {
            error_code: rejection.error.code(),
            error_message: Some(text(rejection.message)),
            ..BalanceResponse::default()
        },
    };
    let mut encoded = Vec::new();
    response.encode(&mut encoded, 0).ok()?;
    Some((TAG, encoded.into()))
}
