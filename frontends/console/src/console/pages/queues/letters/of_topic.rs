//! The dead letters in a topic, from any source.

use super::Source;
use super::list::{List, Which, list};
use crate::console::pages::topic::{About, Tab};
use crate::console::{Console, Frame, Result, Visit, render};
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
#[template(path = "topic_letters.html")]
struct Page {
    frame: Frame,
    topic: About,
    list: List,
}

async fn show(
    visit: Visit,
    Path(name): Path<String>,
    Query(which): Query<Which>,
) -> Result<Response> {
    let topic = About::of(&visit, &name, Tab::Letters).await?;
    let source = Source::of_topic(&name);
    let frame = visit.frame(source.section(), source.title());
    let list = list(&visit, source, which).await?;
    render(&visit, &Page { frame, topic, list })
}
