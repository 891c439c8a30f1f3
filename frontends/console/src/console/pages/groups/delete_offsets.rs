//! Deletes a group's offsets in some topics, after a preview.

use super::TargetGroup;
use crate::console::format::counted;
use crate::console::{
    Confirmation, Console, Frame, PageRequest, Preview, Result, encoded, refusal, render,
};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path, Query};
use axum::response::Response;
use axum::routing::get;
use std::collections::BTreeSet;
use std::sync::Arc;
use tidelog_client::{Admin, TopicPartition};
use tidelog_ops::plan::group;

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
    topics: BTreeSet<String>,
    /// `None` until a topic is selected.
    preview: Option<Preview>,
}

impl Page {
    fn has(&self, topic: &str) -> bool {
        self.topics.contains(topic)
    }
}

type FormFields = Vec<(String, String)>;

fn topics_in(fields: &FormFields) -> BTreeSet<String> {
    let topics = fields.iter().filter(|(field, _)| field == "topic");
    topics.map(|(_, topic)| topic.clone()).collect()
}

async fn plan(
    admin: &Admin,
    target: &TargetGroup,
    topics: &BTreeSet<String>,
) -> (Vec<TopicPartition>, Preview) {
    let selected = target
        .offsets
        .keys()
        .filter(|it| topics.contains(&*it.topic));
    let selected = Vec::from_iter(selected.cloned());
    let preview = match selected.is_empty() {
        true => Err("Select a topic.".to_owned()),
        false => group::offset_deletion(admin, &target.description, &selected)
            .await
            .map(|plan| {
                plan.identified_by(Vec::from_iter(selected.iter().map(|it| target.offsets[it])))
            })
            .map_err(refusal),
    };
    (selected, preview)
}

async fn show_form(
    request: PageRequest,
    Path(name): Path<String>,
    Query(fields): Query<FormFields>,
) -> Result<Response> {
    let (group, topics) = (
        TargetGroup::find(&request, &name).await?,
        topics_in(&fields),
    );
    let preview = match topics.is_empty() {
        true => None,
        false => Some(plan(&*request.admin().await?, &group, &topics).await.1),
    };
    let frame = request.frame(group.section(), format!("Delete offsets of {name}"));
    render(
        &request,
        &Page {
            frame,
            group,
            topics,
            preview,
        },
    )
}

async fn delete_offsets(
    request: PageRequest,
    Path(name): Path<String>,
    Form(fields): Form<FormFields>,
) -> Result<Response> {
    let (target, topics) = (
        TargetGroup::find(&request, &name).await?,
        topics_in(&fields),
    );
    let admin = request.admin().await?;
    let (selected, preview) = plan(&admin, &target, &topics).await;
    let plan = preview.map_err(|refusal| format!("Nothing was changed. {refusal}"));
    if let Err(reason) = plan.and_then(|plan| Confirmation::read(&fields).check_plan(&plan, &name))
    {
        let query = Vec::from_iter(
            topics
                .iter()
                .map(|topic| format!("topic={}", encoded(topic))),
        );
        let url = format!("/ui/groups/{}/forget?{}", encoded(&name), query.join("&"));
        return Ok(request.redirect_failure(&url, reason));
    }
    let parts = group::delete_offsets(&admin, &target.description, &selected).await;
    let partitions = counted(selected.len(), "partition");
    Ok(match parts.is_done() {
        true => request.redirect_success(
            &target.url(),
            format!("Deleted the offsets of {name} in {partitions}."),
        ),
        false => request.redirect_failure(
            &target.url(),
            format!("The deletion of the offsets is {parts}."),
        ),
    })
}
