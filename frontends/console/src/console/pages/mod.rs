//! One file per page, or a directory for a page with several parts. Each provides its own `routes`.

mod access;
mod brokers;
mod groups;
mod jump;
mod login;
mod overview;
mod queues;
mod settings;
mod topic;
mod topics;

use super::{Console, Trouble};
use axum::Router;
use std::sync::Arc;

pub fn routes() -> Router<Arc<Console>> {
    Router::new()
        .merge(access::routes())
        .merge(jump::routes())
        .merge(groups::routes())
        .merge(brokers::routes())
        .merge(login::routes())
        .merge(overview::routes())
        .merge(queues::routes())
        .merge(topic::routes())
        .merge(topics::routes())
        .fallback(async || Trouble::Missing("such page".to_owned()))
}
