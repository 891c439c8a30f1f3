//! The dead letters in a topic, from any source.

use super::Source;
use super::list::{List, ListQuery, list};
use crate::console::pages::topic::{Tab, TopicHeader};
use crate::console::{Console, Frame, PageRequest, Result, render};
use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use axum::response::Response;
use axum::routing::get;
use std::sync::Arc;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/topics/{topic}/letters", get(show))
}

#[derive(Template)]
#[template(path = "topic_dead_letters.html")]
struct Page {
    frame: Frame,
    topic: TopicHeader,
    list: List,
}

async fn show(
    request: PageRequest,
    Path(name): Path<String>,
    Query(query): Query<ListQuery>,
) -> Result<Response> {
    let topic = TopicHeader::of(&request, &name, Tab::DeadLetters).await?;
    let source = Source::of_topic(&name);
    let frame = request.frame(source.section(), source.title());
    let list = list(&request, source, query).await?;
    render(&request, &Page { frame, topic, list })
}
