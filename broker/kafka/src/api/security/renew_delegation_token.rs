//! RenewDelegationToken (versions 1 and 2): extends a token's validity, up to its maximum lifetime.

use super::delegation_tokens::{NO_TIME, change, check_not_expired, check_renewer, find};
use crate::api::context::RequestContext;
use crate::wire::layout::{BYTES, INT64, Layout, Shape, shape};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{RenewDelegationTokenRequest, RenewDelegationTokenResponse};
use tidelog_broker_metadata::metadata::access::tokens::{AlterTokens, Renewal};
use tidelog_values::clock::now_ms;

impl Layout for RenewDelegationTokenRequest {
    const LAYOUT: Shape = shape(2, &[BYTES, INT64]);
}

pub async fn handle(
    context: &RequestContext,
    request: RenewDelegationTokenRequest,
    _version: i16,
) -> RenewDelegationTokenResponse {
    let response = RenewDelegationTokenResponse::default();
    match renew(context, &request).await {
        Ok(expires_at) => response.with_expiry_timestamp_ms(expires_at),
        Err(error) => response
            .with_error_code(error.code())
            .with_expiry_timestamp_ms(NO_TIME),
    }
}

/// Returns the new expiry time.
async fn renew(
    context: &RequestContext,
    request: &RenewDelegationTokenRequest,
) -> Result<i64, ResponseError> {
    let token = find(context, &request.hmac).await?;
    check_not_expired(&token)?;
    check_renewer(context, &token)?;
    let fixed = &context.broker.cluster.config.fixed;
    let default_period_ms = fixed.delegation_token_expiry_time_ms;
    let period_ms = match request.renew_period_ms {
        1.. => request.renew_period_ms.min(default_period_ms),
        _ => default_period_ms,
    };
    let expires_at = now_ms().saturating_add(period_ms).min(token.max_expires_at);
    let id = token.id;
    let renewed = AlterTokens {
        renew: vec![Renewal { id, expires_at }],
        ..AlterTokens::default()
    };
    change(context, renewed).await?;
    Ok(expires_at)
}
