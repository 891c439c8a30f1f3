//! One broker: its status and the last hour's metrics.

use super::{About, Tab, charts, may};
use crate::console::amounts::{count, counted, size};
use crate::console::chart::Chart;
use crate::console::time::Moment;
use crate::console::{Console, Frame, Result, Section, Visit, render};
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
#[template(path = "broker_figures.html")]
struct Page {
    frame: Frame,
    about: About,
    charts: Vec<Chart>,
    may_change: bool,
}

async fn show(visit: Visit, Path(id): Path<i32>) -> Result<Response> {
    let about = About::of(&visit, id, Tab::Figures).await?;
    let told = about.broker.told.as_ref();
    let charts = told.map(|told| {
        let mut charts = charts::main(&[told]);
        charts.extend(charts::more(told));
        charts
    });
    let page = Page {
        frame: visit.frame(Section::Brokers, format!("Broker {id}")),
        charts: charts.unwrap_or_default(),
        may_change: may(&visit, Operation::AlterConfigs),
        about,
    };
    render(&visit, &page)
}
