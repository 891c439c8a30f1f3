//! The web console: server-rendered pages that work without JavaScript.
//!
//! A request passes [`guard`], which blocks cross-site requests, and becomes a [`Visit`]: the user,
//! and a cluster client that acts on the user's behalf. [`pages`] has one file per page; each fills
//! a template inside the shared [`frame`](page::Frame). Errors are rendered as pages too
//! ([`trouble`]). [`assets`] holds the style sheet and the few scripts for what HTML cannot do.

mod amounts;
mod assets;
mod chart;
mod cookie;
mod guard;
mod notices;
mod page;
mod pages;
mod records;
mod revocation;
mod sessions;
mod time;
mod trouble;
mod visit;

pub use page::{Frame, Notice, Section, encoded, render};
pub use trouble::{Result, Trouble};
pub use visit::Visit;

use crate::House;
use axum::Router;
use axum::middleware::from_fn_with_state;
use axum::response::Redirect;
use axum::routing::get;
use notices::Notices;
use sessions::Sessions;
use std::sync::Arc;
use visit::Admins;

/// State shared by all requests.
pub struct Console {
    house: Arc<dyn House>,
    sessions: Sessions,
    notices: Notices,
    admins: Admins,
}

/// All console routes, under `/ui/`.
pub fn routes(house: Arc<dyn House>) -> Router {
    let console = Arc::new(Console {
        house,
        sessions: Sessions::default(),
        notices: Notices::default(),
        admins: Admins::default(),
    });
    let to_console = || async { Redirect::temporary("/ui/") };
    Router::new()
        .merge(pages::routes())
        .layer(from_fn_with_state(console.clone(), revocation::watch))
        .layer(from_fn_with_state(console.clone(), guard::check))
        .merge(assets::routes())
        .route("/", get(to_console))
        .route("/ui", get(to_console))
        .with_state(console)
}
