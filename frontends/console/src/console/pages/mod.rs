//! One file per page, or a directory for a page with several parts. Each provides its own `routes`.

mod access;
mod brokers;
mod connections;
mod group_list;
mod groups;
mod links;
mod login;
mod overview;
mod palette;
mod queues;
mod routing;
mod schemas;
mod settings;
mod topic;
mod topics;
mod webhooks;

use super::{Console, PageError};
use axum::Router;
use std::sync::Arc;

pub fn routes() -> Router<Arc<Console>> {
    Router::new()
        .merge(access::routes())
        .merge(palette::routes())
        .merge(groups::routes())
        .merge(brokers::routes())
        .merge(connections::routes())
        .merge(links::routes())
        .merge(login::routes())
        .merge(overview::routes())
        .merge(queues::routes())
        .merge(routing::routes())
        .merge(schemas::routes())
        .merge(topic::routes())
        .merge(topics::routes())
        .merge(webhooks::routes())
        .fallback(async || PageError::NotFound("such page".to_owned()))
}
