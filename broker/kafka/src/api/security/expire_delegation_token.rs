//! ExpireDelegationToken (versions 1 and 2): changes a token's expiry time, or expires it
//! immediately.

use super::delegation_tokens::{NO_TIME, change, check_not_expired, check_renewer, find};
use crate::api::context::RequestContext;
use crate::wire::layout::{BYTES, INT64, Layout, Shape, shape};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{ExpireDelegationTokenRequest, ExpireDelegationTokenResponse};
use tidelog_broker_metadata::metadata::access::tokens::{AlterTokens, Renewal};
use tidelog_values::clock::now_ms;

impl Layout for ExpireDelegationTokenRequest {
    const LAYOUT: Shape = shape(2, &[BYTES, INT64]);
}

pub async fn handle(
    context: &RequestContext,
    request: ExpireDelegationTokenRequest,
    _version: i16,
) -> ExpireDelegationTokenResponse {
    let response = ExpireDelegationTokenResponse::default();
    match expire(context, &request).await {
        Ok(expires_at) => response.with_expiry_timestamp_ms(expires_at),
        Err(error) => response
            .with_error_code(error.code())
            .with_expiry_timestamp_ms(NO_TIME),
    }
}

/// Returns the new expiry time. For a token that is expired immediately, returns the requested
/// period, as Kafka does.
async fn expire(
    context: &RequestContext,
    request: &ExpireDelegationTokenRequest,
) -> Result<i64, ResponseError> {
    let period_ms = request.expiry_time_period_ms;
    let token = find(context, &request.hmac).await?;
    check_renewer(context, &token)?;
    let id = token.id.clone();
    if period_ms < 0 {
        let removed = AlterTokens {
            remove: vec![id],
            ..AlterTokens::default()
        };
        change(context, removed).await?;
        return Ok(period_ms);
    }
    check_not_expired(&token)?;
    let expires_at = now_ms().saturating_add(period_ms).min(token.max_expires_at);
    let changed = AlterTokens {
        renew: vec![Renewal { id, expires_at }],
        ..AlterTokens::default()
    };
    change(context, changed).await?;
    Ok(expires_at)
}
