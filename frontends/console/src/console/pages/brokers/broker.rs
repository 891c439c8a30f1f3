//! One broker: its status and the last hour's metrics.

use super::{BrokerHeader, Tab, charts, maintenance, may};
use crate::console::chart::Chart;
use crate::console::format::{count, counted, size};
use crate::console::time::Moment;
use crate::console::{Console, Frame, PageRequest, Result, Section, render};
use askama::Template;
use axum::Router;
use axum::extract::Path;
use axum::response::Response;
use axum::routing::get;
use std::sync::Arc;
use tidelog_client::Operation;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/brokers/{broker}", get(show))
}

#[derive(Template)]
#[template(path = "broker_metrics.html")]
struct Page {
    frame: Frame,
    header: BrokerHeader,
    charts: Vec<Chart>,
    may_change: bool,
    /// What stopping the broker would interrupt.
    outage: Option<String>,
    warning: Option<String>,
}

async fn show(request: PageRequest, Path(id): Path<i32>) -> Result<Response> {
    let header = BrokerHeader::of(&request, id, Tab::Metrics).await?;
    let impact = maintenance::preview(&request, id).await;
    let report = header.broker.report.as_ref();
    let charts = report.map(|report| {
        let mut charts = charts::main(&[report], 1);
        charts.extend(charts::per_broker(report));
        charts
    });
    let page = Page {
        frame: request.frame(Section::Brokers, format!("Broker {id}")),
        charts: charts.unwrap_or_default(),
        may_change: may(&request, Operation::AlterConfigs),
        outage: impact.outage,
        warning: impact.warning,
        header,
    };
    render(&request, &page)
}
