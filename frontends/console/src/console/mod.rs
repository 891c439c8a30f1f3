//! The console: pages for people, rendered here and complete without a line of JavaScript.
//!
//! A request passes [`guard`], which keeps other sites out, and becomes a [`Visit`]: who looks, and
//! the cluster in that person's name. [`pages`] has one file a page; each fills a template, which
//! stands in the [`frame`](page::Frame) that all have in common. What goes wrong is a page as well
//! ([`trouble`]). [`assets`] are the style sheet and the few scripts, for what HTML cannot do.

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

/// What all visits share.
pub struct Console {
    house: Arc<dyn House>,
    sessions: Sessions,
    notices: Notices,
    admins: Admins,
}

/// All pages, below `/ui/`.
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
