//! Deletes a group's offsets in some topics.

use super::Subject;
use crate::console::amounts::counted;
use crate::console::{Console, Frame, Result, Visit, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path};
use axum::response::Response;
use axum::routing::get;
use std::collections::BTreeSet;
use std::sync::Arc;
use tidelog_client::TopicPartition;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/groups/{group}/forget", get(ask).post(forget))
}

#[derive(Template)]
#[template(path = "group_forget.html")]
struct Page {
    frame: Frame,
    group: Subject,
}

async fn ask(visit: Visit, Path(name): Path<String>) -> Result<Response> {
    let group = Subject::find(&visit, &name).await?;
    let title = format!("Delete offsets of {name}");
    let frame = visit.frame(group.section(), title);
    render(&visit, &Page { frame, group })
}

async fn forget(
    visit: Visit,
    Path(name): Path<String>,
    Form(given): Form<Vec<(String, String)>>,
) -> Result<Response> {
    let group = Subject::find(&visit, &name).await?;
    let topics = given.into_iter().filter(|(field, _)| field == "topic");
    let topics: BTreeSet<String> = topics.map(|(_, topic)| topic).collect();
    let places = group
        .at
        .keys()
        .filter(|place| topics.contains(&*place.topic));
    let places: Vec<TopicPartition> = places.cloned().collect();
    if places.is_empty() {
        let here = format!("/ui/groups/{}/forget", encoded(&name));
        return Ok(visit.not_done(&here, "Nothing was changed: select a topic."));
    }
    let admin = visit.admin().await?;
    let forgotten = match group.is_queue() {
        true => {
            let topics: Vec<String> = topics.into_iter().collect();
            admin.delete_share_group_offsets(&name, &topics).await
        }
        false => admin.delete_group_offsets(&name, &places).await,
    };
    let partitions = counted(places.len(), "partition");
    let text = format!("Deleted the offsets of {name} in {partitions}.");
    Ok(group.answer(&visit, forgotten, (&group.home(), text)))
}
