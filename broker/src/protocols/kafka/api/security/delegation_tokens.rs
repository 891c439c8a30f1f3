//! What the APIs of delegation tokens have in common (KIP-48).

use crate::acl::Principal;
use crate::controller::changes::{CATCH_UP_LIMIT, propose};
use crate::metadata::access::tokens::{AlterTokens, TokenRecord};
use crate::metadata::command::{Command, Refusal};
use crate::protocols::kafka::api::context::RequestContext;
use crate::protocols::kafka::wire::text::text;
use crate::security::tokens;
use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use tidelog_values::clock::now_ms;

/// The type of all principals that there are.
pub const USER: &str = "User";
/// In place of a time, where there is an error.
pub const NO_TIME: i64 = -1;
const FIRST_WITH_REQUESTER: i16 = 3;

/// A field about who has made a token, which older versions do not have (KIP-373).
pub fn of_requester(version: i16, value: &str) -> StrBytes {
    match version {
        FIRST_WITH_REQUESTER.. => text(value),
        _ => StrBytes::default(),
    }
}

/// The secret that tokens are made of, for a client that may ask about them: one that has proved
/// who it is, and not by a token, with which it could get others for ever.
///
/// # Errors
/// When it may not, or there is no secret.
pub fn secret(context: &RequestContext) -> Result<&str, ResponseError> {
    may_ask(context)?;
    let fixed = &context.broker.cluster.config.fixed;
    match fixed.delegation_token_secret_key.reveal() {
        "" => Err(ResponseError::DelegationTokenAuthDisabled),
        secret => Ok(secret),
    }
}

/// Whether the client may ask about tokens.
///
/// # Errors
/// When it may not.
pub fn may_ask(context: &RequestContext) -> Result<(), ResponseError> {
    let session = &context.session;
    let is_somebody = session.principal != Principal::anonymous();
    match is_somebody && !session.is_by_token() {
        true => Ok(()),
        false => Err(ResponseError::DelegationTokenRequestNotAllowed),
    }
}

/// The token with that HMAC, which another broker may just have made.
///
/// # Errors
/// When there is none.
pub async fn find(context: &RequestContext, hmac: &[u8]) -> Result<TokenRecord, ResponseError> {
    let secret = secret(context)?;
    let cluster = &context.broker.cluster;
    let look = || tokens::of_hmac(secret, &cluster.metadata.load(), hmac);
    if let Some(found) = look() {
        return Ok(found);
    }
    let caught_up = cluster.node.catch_up_with_metadata(CATCH_UP_LIMIT).await;
    caught_up.map_err(|_| ResponseError::NotController)?;
    look().ok_or(ResponseError::DelegationTokenNotFound)
}

/// Checks that the client may change a token.
///
/// # Errors
/// When it is neither the owner nor one of those who may renew it.
pub fn check_renewer(context: &RequestContext, token: &TokenRecord) -> Result<(), ResponseError> {
    let name = context.session.principal.name();
    match token.owner == name || token.renewers.iter().any(|renewer| renewer == name) {
        true => Ok(()),
        false => Err(ResponseError::DelegationTokenOwnerMismatch),
    }
}

/// Checks that a token's time is not over.
///
/// # Errors
/// When it is.
pub fn check_time(token: &TokenRecord) -> Result<(), ResponseError> {
    match token.expires_at > now_ms() {
        true => Ok(()),
        false => Err(ResponseError::DelegationTokenExpired),
    }
}

/// Changes tokens.
///
/// # Errors
/// When one of them is gone, or the metadata cannot be changed.
pub async fn change(context: &RequestContext, change: AlterTokens) -> Result<(), ResponseError> {
    let changed = propose(&context.broker.cluster, Command::AlterTokens(change)).await;
    let reply = changed.map_err(|refused| refused.error)?;
    let mut outcomes = reply.outcomes.iter();
    match outcomes.all(|outcome| outcome.refusal() == Refusal::None) {
        true => Ok(()),
        false => Err(ResponseError::DelegationTokenNotFound),
    }
}
