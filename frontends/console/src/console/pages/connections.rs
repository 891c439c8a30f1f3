//! The connections of all protocols, in the whole cluster.

use crate::console::format::{count, counted, size};
use crate::console::time::Moment;
use crate::console::{Console, Frame, PageRequest, Pagination, Result, Section, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::Query;
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_ops::inspection::{self, ClientConnection};

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/connections", get(list))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ListQuery {
    find: String,
    page: Option<usize>,
}

struct Row {
    since: Moment,
    queues: String,
    info: ClientConnection,
}

impl Row {
    fn of(info: ClientConnection) -> Row {
        let has_more = info.queue_count as usize > info.queues.len();
        Row {
            since: Moment::of_ms(info.connected_ms),
            queues: info.queues.join(", ") + if has_more { ", …" } else { "" },
            info,
        }
    }
}

#[derive(Template)]
#[template(path = "connections.html")]
struct Page {
    frame: Frame,
    find: String,
    rows: Vec<Row>,
    /// Why the connections of some brokers are missing.
    gap: Option<String>,
    pagination: Pagination,
}

async fn list(request: PageRequest, Query(query): Query<ListQuery>) -> Result<Response> {
    let admin = request.admin().await?;
    let all = inspection::connections(&admin, query.find.trim()).await?;
    let down = all.down.iter().map(|id| format!("broker {id} is down"));
    let gaps: Vec<String> = down.chain(all.gaps).collect();
    let base = format!("/ui/connections?find={}&", encoded(&query.find));
    let pagination = Pagination::new(all.found.len(), query.page, base);
    let page = Page {
        frame: request.frame(Section::Connections, "Connections"),
        find: query.find,
        rows: pagination
            .select(all.found)
            .into_iter()
            .map(Row::of)
            .collect(),
        gap: (!gaps.is_empty()).then(|| gaps.join("; ")),
        pagination,
    };
    render(&request, &page)
}
