//! GetTelemetrySubscriptions (KIP-714): returns the metrics that a client should push.

use crate::api::context::RequestContext;
use crate::wire::layout::{Layout, Shape, UUID, shape};
use crate::wire::text::text;
use kafka_protocol::messages::{
    GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse,
};
use tidelog_broker_services::telemetry::Origin;
use tidelog_storage::compression::Compression;
use uuid::Uuid;

/// In Kafka's order of preference.
const CODECS: [Compression; 4] = [
    Compression::Zstd,
    Compression::Lz4,
    Compression::Gzip,
    Compression::Snappy,
];
/// Kafka's placeholder for client software that has not identified itself.
const UNKNOWN: &str = "unknown";

/// Identifies the client that sent a request.
pub fn origin(context: &RequestContext) -> Origin {
    let software = context.session.software.get().cloned();
    let (software_name, software_version) =
        software.unwrap_or_else(|| (UNKNOWN.to_owned(), UNKNOWN.to_owned()));
    Origin {
        client_id: context.client_id.as_deref().unwrap_or_default().to_owned(),
        software_name,
        software_version,
        peer: context.session.peer,
    }
}

impl Layout for GetTelemetrySubscriptionsRequest {
    const LAYOUT: Shape = shape(0, &[UUID]);
}

pub async fn handle(
    context: &RequestContext,
    request: GetTelemetrySubscriptionsRequest,
    _version: i16,
) -> GetTelemetrySubscriptionsResponse {
    let broker = &context.broker;
    let id = match request.client_instance_id {
        id if id.is_nil() => Uuid::new_v4(),
        id => id,
    };
    let response = GetTelemetrySubscriptionsResponse::default();
    let subscription = match broker.telemetry.subscription(id, &origin(context)) {
        Ok(subscription) => subscription,
        Err(error) => return response.with_error_code(error.code()),
    };
    response
        .with_client_instance_id(id)
        .with_subscription_id(subscription.subscription_id)
        .with_accepted_compression_types(CODECS.map(|codec| codec.id() as i8).to_vec())
        .with_push_interval_ms(subscription.interval.as_millis() as i32)
        .with_telemetry_max_bytes(broker.telemetry.max_bytes)
        // Cumulative values, as in Prometheus, so that the next push makes up for a lost one.
        .with_delta_temporality(false)
        .with_requested_metrics(subscription.metrics.into_iter().map(text).collect())
}
