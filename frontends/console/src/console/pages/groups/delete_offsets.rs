//! Deletes a group's offsets in some topics.

use super::TargetGroup;
use crate::console::format::counted;
use crate::console::{Console, Frame, PageRequest, Result, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path};
use axum::response::Response;
use axum::routing::get;
use std::collections::BTreeSet;
use std::sync::Arc;
use tidelog_client::TopicPartition;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route(
        "/ui/groups/{group}/forget",
        get(show_form).post(delete_offsets),
    )
}

#[derive(Template)]
#[template(path = "group_delete_offsets.html")]
struct Page {
    frame: Frame,
    group: TargetGroup,
}

async fn show_form(request: PageRequest, Path(name): Path<String>) -> Result<Response> {
    let group = TargetGroup::find(&request, &name).await?;
    let title = format!("Delete offsets of {name}");
    let frame = request.frame(group.section(), title);
    render(&request, &Page { frame, group })
}

async fn delete_offsets(
    request: PageRequest,
    Path(name): Path<String>,
    Form(form): Form<Vec<(String, String)>>,
) -> Result<Response> {
    let group = TargetGroup::find(&request, &name).await?;
    let topics = form.into_iter().filter(|(field, _)| field == "topic");
    let topics: BTreeSet<String> = topics.map(|(_, topic)| topic).collect();
    let selected = group
        .offsets
        .keys()
        .filter(|partition| topics.contains(&*partition.topic));
    let selected: Vec<TopicPartition> = selected.cloned().collect();
    if selected.is_empty() {
        let url = format!("/ui/groups/{}/forget", encoded(&name));
        return Ok(request.redirect_failure(&url, "Nothing was changed: select a topic."));
    }
    let admin = request.admin().await?;
    let deleted = match group.is_queue() {
        true => {
            let topics: Vec<String> = topics.into_iter().collect();
            admin.delete_share_group_offsets(&name, &topics).await
        }
        false => admin.delete_group_offsets(&name, &selected).await,
    };
    let partitions = counted(selected.len(), "partition");
    let text = format!("Deleted the offsets of {name} in {partitions}.");
    Ok(group.respond(&request, deleted, (&group.url(), text)))
}
