//! DescribeDelegationToken (versions 1 to 3): lists the tokens that the client may describe,
//! including their HMACs.

use super::delegation_tokens::{USER, requester_field, secret};
use crate::api::context::RequestContext;
use crate::wire::layout::{Layout, STRING, Shape, shape, structs};
use crate::wire::text::text;
use kafka_protocol::messages::describe_delegation_token_request::DescribeDelegationTokenOwner;
use kafka_protocol::messages::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use kafka_protocol::messages::{DescribeDelegationTokenRequest, DescribeDelegationTokenResponse};
use std::collections::HashSet;
use tidelog_broker_cluster::security::tokens;
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_broker_metadata::metadata::access::tokens::TokenRecord;

impl Layout for DescribeDelegationTokenRequest {
    const LAYOUT: Shape = shape(2, &[structs(&[STRING, STRING])]);
}

pub async fn handle(
    context: &RequestContext,
    request: DescribeDelegationTokenRequest,
    version: i16,
) -> DescribeDelegationTokenResponse {
    let response = DescribeDelegationTokenResponse::default();
    let secret = match secret(context) {
        Ok(secret) => secret,
        Err(error) => return response.with_error_code(error.code()),
    };
    let image = context.broker.cluster.metadata.load();
    let owners = request.owners.as_deref().map(user_names);
    let tokens = image.access.tokens.values();
    let requested = tokens.filter(|token| matches_owners(token, owners.as_ref()));
    let visible = requested.filter(|token| can_describe(context, token));
    response.with_tokens(
        visible
            .map(|token| described(version, secret, token))
            .collect(),
    )
}

fn user_names(owners: &[DescribeDelegationTokenOwner]) -> HashSet<&str> {
    let users = owners.iter().filter(|o| &*o.principal_type == USER);
    users.map(|owner| owner.principal_name.as_str()).collect()
}

/// Whether one of `owners` is the token's owner, requester or renewer. True if no owners are given.
fn matches_owners(token: &TokenRecord, owners: Option<&HashSet<&str>>) -> bool {
    owners.is_none_or(|owners| users(token).any(|user| owners.contains(user)))
}

/// The owner of a token, its requester and its renewers.
fn users(token: &TokenRecord) -> impl Iterator<Item = &str> {
    let all = [&token.owner, &token.requester].into_iter();
    all.chain(&token.renewers).map(String::as_str)
}

fn can_describe(context: &RequestContext, token: &TokenRecord) -> bool {
    let owner = || format!("{USER}:{}", token.owner);
    users(token).any(|user| user == context.session.principal.name())
        || context.is_authorized_unaudited(
            Operation::Describe,
            ResourceType::DelegationToken,
            &token.id,
        )
        || context.is_authorized_unaudited(Operation::DescribeTokens, ResourceType::User, &owner())
}

fn described(version: i16, secret: &str, token: &TokenRecord) -> DescribedDelegationToken {
    let renewers = token.renewers.iter().map(|name| {
        DescribedDelegationTokenRenewer::default()
            .with_principal_type(text(USER))
            .with_principal_name(text(name))
    });
    DescribedDelegationToken::default()
        .with_principal_type(text(USER))
        .with_principal_name(text(&token.owner))
        .with_token_requester_principal_type(requester_field(version, USER))
        .with_token_requester_principal_name(requester_field(version, &token.requester))
        .with_issue_timestamp(token.issued_at)
        .with_expiry_timestamp(token.expires_at)
        .with_max_timestamp(token.max_expires_at)
        .with_token_id(text(&token.id))
        .with_hmac(tokens::hmac_of(secret, &token.id).into())
        .with_renewers(renewers.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_match_their_owner_requester_and_renewers() {
        let token = TokenRecord {
            owner: "ann".to_owned(),
            requester: "bob".to_owned(),
            renewers: vec!["eve".to_owned()],
            ..TokenRecord::default()
        };
        let of = |kind: &str, name: &str| {
            let owner = DescribeDelegationTokenOwner::default();
            let owner = owner.with_principal_type(text(kind));
            let owners = [owner.with_principal_name(text(name))];
            matches_owners(&token, Some(&user_names(&owners)))
        };
        assert!(of(USER, "ann") && of(USER, "bob") && of(USER, "eve"));
        assert!(!of(USER, "joe") && !of("Group", "ann"));
        assert!(matches_owners(&token, None) && !matches_owners(&token, Some(&HashSet::new())));
    }
}
