//! PushTelemetry (KIP-714): a client sends its metrics.

use super::get_telemetry_subscriptions::origin;
use crate::api::context::RequestContext;
use crate::wire::layout::{BOOL, BYTES, INT8, INT32, Layout, Shape, UUID, shape};
use kafka_protocol::messages::{PushTelemetryRequest, PushTelemetryResponse};

impl Layout for PushTelemetryRequest {
    const LAYOUT: Shape = shape(0, &[UUID, INT32, BOOL, INT8, BYTES]);
}

pub async fn handle(
    context: &RequestContext,
    request: PushTelemetryRequest,
    _version: i16,
) -> PushTelemetryResponse {
    let origin = origin(context);
    let result = context.broker.telemetry.push(&request, &origin).await;
    let error = result.err();
    PushTelemetryResponse::default().with_error_code(error.map_or(0, |e| e.code()))
}
