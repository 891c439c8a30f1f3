//! Cluster links, with the state and lag of their topics.

use crate::console::format::{count, duration};
use crate::console::{Console, Frame, PageRequest, Pagination, Result, Section, render};
use askama::Template;
use axum::Router;
use axum::extract::Query;
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::cmp::Reverse;
use std::sync::Arc;
use tidelog_ops::link::{self, Failure, Link, TopicStatus, Warning};
use tidelog_values::clock::now_ms;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/links", get(show))
}

#[derive(Deserialize)]
struct ListQuery {
    /// The page of topics, from 1.
    page: Option<usize>,
}

#[derive(Template)]
#[template(path = "links.html")]
struct Page {
    frame: Frame,
    links: Vec<Link>,
    is_held: bool,
    warnings: Vec<Warning>,
    topics: Vec<TopicStatus>,
    pagination: Pagination,
}

impl Page {
    fn state_of(&self, link: &Link) -> &'static str {
        link.state_name(self.is_held)
    }
}

fn last_check(link: &Link) -> String {
    link.last_check.as_ref().map_or("none".to_owned(), |check| {
        let age = duration((now_ms() - check.checked_ms).max(0));
        format!("{} ({age} ago)", check.summary())
    })
}

fn is_stopped(topic: &TopicStatus) -> bool {
    topic.mirror.failure() != Failure::None
}

/// The lag in offsets and in time.
fn lags(topic: &TopicStatus) -> [String; 2] {
    let lag_ms = topic.partitions.iter().map(|p| p.lag_ms as i64).max();
    [topic.lag().map(count), lag_ms.map(duration)].map(|lag| match topic.mirror.follows_source() {
        true => lag.unwrap_or_else(|| "unknown".to_owned()),
        false => String::new(),
    })
}

fn remark(topic: &TopicStatus) -> String {
    let mirror = &topic.mirror;
    match topic
        .partitions
        .iter()
        .map(|p| p.skipped_offsets)
        .sum::<i64>()
    {
        _ if !mirror.reason.is_empty() => mirror.reason.clone(),
        _ if !mirror.follows_source() => mirror.read_only_reason().unwrap_or_default(),
        0 => String::new(),
        skipped => format!(
            "offsets deleted before they were copied: {}",
            count(skipped)
        ),
    }
}

async fn show(request: PageRequest, Query(query): Query<ListQuery>) -> Result<Response> {
    let admin = request.admin().await?;
    let described = link::describe(&admin, "").await?;
    let mut topics = described.topics;
    // The first page has the topics that need attention.
    topics.sort_by_cached_key(|topic| {
        Reverse((
            is_stopped(topic),
            topic.mirror.follows_source(),
            topic.lag().unwrap_or(i64::MAX),
        ))
    });
    let pagination = Pagination::new(topics.len(), query.page, "/ui/links?".to_owned());
    let page = Page {
        frame: request.frame(Section::Links, "Cluster links"),
        links: described.links,
        is_held: described.is_held,
        warnings: described.warnings,
        topics: pagination.select(topics),
        pagination,
    };
    render(&request, &page)
}
