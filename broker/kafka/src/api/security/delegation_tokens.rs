//! Code shared by the delegation token APIs (KIP-48).

use crate::api::context::RequestContext;
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use tidelog_broker_cluster::controller::changes::{CATCH_UP_TIMEOUT, propose};
use tidelog_broker_cluster::security::tokens;
use tidelog_broker_metadata::acl::Principal;
use tidelog_broker_metadata::metadata::access::tokens::{AlterTokens, TokenRecord};
use tidelog_broker_metadata::metadata::command::{Command, Rejection};
use tidelog_values::clock::now_ms;

/// The only principal type.
pub const USER: &str = "User";
/// The timestamp in an error response.
pub const NO_TIME: i64 = -1;
const FIRST_WITH_REQUESTER: i16 = 3;

/// A field about the token's requester, which older versions do not have (KIP-373).
pub fn requester_field(version: i16, value: &str) -> StrBytes {
    match version {
        FIRST_WITH_REQUESTER.. => text(value),
        _ => StrBytes::default(),
    }
}

/// Returns the secret from which tokens are derived, if the client may use the token APIs. The
/// client must have authenticated, and not with a token, or it could obtain new tokens
/// indefinitely.
///
/// # Errors
/// Fails if the client may not use tokens, or no secret is configured.
pub fn secret(context: &RequestContext) -> Result<&str, ResponseError> {
    check_request_allowed(context)?;
    let fixed = &context.broker.cluster.config.fixed;
    match fixed.delegation_token_secret_key.reveal() {
        "" => Err(ResponseError::DelegationTokenAuthDisabled),
        secret => Ok(secret),
    }
}

/// Checks that the client may use the token APIs.
///
/// # Errors
/// Fails if the client is anonymous or authenticated with a token.
pub fn check_request_allowed(context: &RequestContext) -> Result<(), ResponseError> {
    let session = &context.session;
    let is_authenticated = session.principal != Principal::anonymous();
    match is_authenticated && !session.is_by_token() {
        true => Ok(()),
        false => Err(ResponseError::DelegationTokenRequestNotAllowed),
    }
}

/// Finds the token with this HMAC, which another broker may have just created.
///
/// # Errors
/// Fails if the token does not exist.
pub async fn find(context: &RequestContext, hmac: &[u8]) -> Result<TokenRecord, ResponseError> {
    let secret = secret(context)?;
    let cluster = &context.broker.cluster;
    let lookup = || tokens::find_by_hmac(secret, &cluster.metadata.load(), hmac);
    if let Some(found) = lookup() {
        return Ok(found);
    }
    let caught_up = cluster.node.catch_up_with_metadata(CATCH_UP_TIMEOUT).await;
    caught_up.map_err(|_| ResponseError::NotController)?;
    lookup().ok_or(ResponseError::DelegationTokenNotFound)
}

/// Checks that the client may change a token.
///
/// # Errors
/// Fails if the client is neither the owner nor a renewer.
pub fn check_renewer(context: &RequestContext, token: &TokenRecord) -> Result<(), ResponseError> {
    let name = context.session.principal.name();
    match token.owner == name || token.renewers.iter().any(|renewer| renewer == name) {
        true => Ok(()),
        false => Err(ResponseError::DelegationTokenOwnerMismatch),
    }
}

/// Checks that a token has not expired.
///
/// # Errors
/// DELEGATION_TOKEN_EXPIRED if it has.
pub fn check_not_expired(token: &TokenRecord) -> Result<(), ResponseError> {
    match token.expires_at > now_ms() {
        true => Ok(()),
        false => Err(ResponseError::DelegationTokenExpired),
    }
}

/// Changes tokens.
///
/// # Errors
/// Fails if a token no longer exists, or the metadata cannot be changed.
pub async fn change(context: &RequestContext, change: AlterTokens) -> Result<(), ResponseError> {
    let changed = propose(&context.broker.cluster, Command::AlterTokens(change)).await;
    let reply = changed.map_err(|rejection| rejection.error)?;
    let mut outcomes = reply.outcomes.iter();
    match outcomes.all(|outcome| outcome.refusal() == Rejection::None) {
        true => Ok(()),
        false => Err(ResponseError::DelegationTokenNotFound),
    }
}
