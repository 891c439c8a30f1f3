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

async fn show(request: PageRequest) -> Result<Response> {
    let page = Page {
        cluster: cluster(&request).await?,
        frame: request.frame(Section::Brokers, "Brokers"),
    };
    render(&request, &page)
}
