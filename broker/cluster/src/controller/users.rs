//! Proposes changes of users' credentials.

use super::changes::propose;
use crate::cluster::Cluster;
use async_recursion::async_recursion as boxed;
use kafka_protocol::error::ResponseError;
use std::collections::BTreeSet;
use std::sync::Arc;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::metadata::access::tokens::AlterTokens;
use tidelog_broker_metadata::metadata::access::users::AlterUsers;
use tidelog_broker_metadata::metadata::command::{Command, Rejection, Reply};

/// Commits the changes, then removes the delegation tokens of the users that they removed. A token
/// would let a removed user connect again.
#[boxed]
pub async fn alter(cluster: Arc<Cluster>, command: AlterUsers) -> Result<Reply, ApiError> {
    let names: Vec<String> = command.changes.iter().map(|c| c.user.clone()).collect();
    let reply = propose(&cluster, Command::AlterUsers(command)).await?;
    let image = cluster.metadata.load_full();
    let each = names.iter().zip(&reply.outcomes);
    let changed = each.filter(|(_, outcome)| outcome.refusal() == Rejection::None);
    let changed = changed.map(|(name, _)| name);
    let removed: BTreeSet<&String> = changed
        .filter(|name| !image.access.users.contains_key(*name))
        .collect();
    if removed.is_empty() {
        return Ok(reply);
    }
    let tokens = image.access.tokens.values();
    let tokens = tokens.filter(|token| removed.contains(&token.owner));
    let command = AlterTokens {
        remove: tokens.map(|token| token.id.clone()).collect(),
        ..AlterTokens::default()
    };
    if !command.remove.is_empty()
        && let Err(rejection) = propose(&cluster, Command::AlterTokens(command)).await
    {
        // Not a retriable error: a retry would find no user, and leave the tokens.
        let message = format!(
            "The credentials were changed, but the delegation tokens of removed users may still be \
             valid; expire them. {}",
            rejection.message
        );
        return Err(ApiError::new(ResponseError::UnknownServerError, message));
    }
    Ok(reply)
}
