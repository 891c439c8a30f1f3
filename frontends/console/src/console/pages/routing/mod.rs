//! Exchanges and bindings. The Kafka protocol has neither, so these pages ask the messaging core,
//! which applies the user's ACLs.

mod exchanges;
mod headers;
mod picture;

use crate::console::{Console, PageError, PageRequest, Result};
use axum::Router;
use axum::routing::get;
use std::sync::Arc;
use tidelog_messaging::Messaging;

pub fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/ui/exchanges", get(exchanges::list))
        .route("/ui/exchange", get(exchanges::show))
}

fn core(request: &PageRequest) -> Result<&dyn Messaging> {
    let core = request.console.messaging.as_deref();
    core.ok_or_else(|| PageError::NotFound("such page".to_owned()))
}
