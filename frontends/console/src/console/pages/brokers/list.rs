//! The list of brokers.

use super::{cluster, states};
use crate::console::format::{counted, size};
use crate::console::{Console, Frame, PageRequest, Result, Section, render};
use crate::stats::Cluster;
use askama::Template;
use axum::Router;
use axum::response::Response;
use axum::routing::get;
use std::sync::Arc;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/brokers", get(show))
}

#[derive(Template)]
#[template(path = "brokers.html")]
struct Page {
    frame: Frame,
    cluster: Cluster,
}

async fn show(visit: PageRequest) -> Result<Response> {
    let page = Page {
        cluster: cluster(&visit).await?,
        frame: visit.frame(Section::Brokers, "Brokers"),
    };
    render(&visit, &page)
}
