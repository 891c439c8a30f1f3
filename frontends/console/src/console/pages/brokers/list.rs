//! The list of brokers.

use super::{cluster, states};
use crate::console::format::{count, counted, duration, size};
use crate::console::{Console, Frame, PageRequest, Result, Section, render};
use crate::stats::{Cluster, CopyReport};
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
    copies: Vec<CopyRow>,
}

/// A broker that receives copies of replicas.
struct CopyRow {
    broker: i32,
    report: CopyReport,
}

impl CopyRow {
    fn time_left(&self) -> String {
        match self.report.remaining_seconds {
            Some(seconds) => duration(seconds.saturating_mul(1_000)),
            None => "not known yet".to_owned(),
        }
    }
}

async fn show(request: PageRequest) -> Result<Response> {
    let cluster = cluster(&request).await?;
    let copies = cluster.brokers.iter().filter_map(|broker| {
        let report = broker.report.as_ref()?.copies?;
        (report.replicas > 0).then_some(CopyRow {
            broker: broker.id,
            report,
        })
    });
    let page = Page {
        copies: copies.collect(),
        cluster,
        frame: request.frame(Section::Brokers, "Brokers"),
    };
    render(&request, &page)
}
