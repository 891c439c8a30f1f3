//! The web console: server-rendered pages that work without JavaScript.
//!
//! A request passes [`csrf`], which blocks cross-site requests, and becomes a [`PageRequest`]: the user,
//! and a cluster client that acts on the user's behalf. [`pages`] has one file per page; each fills
//! a template inside the shared [`frame`](page::Frame). Errors are rendered as pages too
//! ([`error`]). [`assets`] holds the style sheet and the few scripts for what HTML cannot do.

mod assets;
mod chart;
mod confirmation;
mod cookie;
mod csrf;
mod dot_names;
mod error;
mod flash;
mod format;
mod page;
mod pages;
mod pagination;
mod records;
mod registry;
mod request;
mod revocation;
mod sessions;
mod time;

pub use confirmation::{Confirmation, Preview, refusal};
pub use error::{PageError, Result};
pub use page::{Frame, Notice, Section, encoded, render};
pub use pagination::Pagination;
pub use request::PageRequest;

use crate::BrokerHandle;
use axum::Router;
use axum::middleware::{from_fn, from_fn_with_state};
use axum::response::Redirect;
use axum::routing::get;
use flash::FlashStore;
use request::AdminCache;
use sessions::Sessions;
use std::sync::Arc;
use tidelog_messaging::Messaging;

/// State shared by all requests.
pub struct Console {
    broker: Arc<dyn BrokerHandle>,
    messaging: Option<Arc<dyn Messaging>>,
    sessions: Sessions,
    flash: FlashStore,
    admins: AdminCache,
}

/// All console routes, under `/ui/`.
pub fn routes(broker: Arc<dyn BrokerHandle>, messaging: Option<Arc<dyn Messaging>>) -> Router {
    let console = Arc::new(Console {
        broker,
        messaging,
        sessions: Sessions::default(),
        flash: FlashStore::default(),
        admins: AdminCache::default(),
    });
    let to_console = || async { Redirect::temporary("/ui/") };
    let routes = Router::new()
        .merge(pages::routes())
        .layer(from_fn_with_state(console.clone(), error::frame))
        .layer(from_fn_with_state(console.clone(), revocation::watch))
        .layer(from_fn_with_state(console.clone(), csrf::check))
        .merge(assets::routes())
        .route("/", get(to_console))
        .route("/ui", get(to_console))
        .with_state(console);
    // The outer router lets the middleware change a path before it is routed.
    Router::new()
        .fallback_service(routes)
        .layer(from_fn(dot_names::translate))
}
