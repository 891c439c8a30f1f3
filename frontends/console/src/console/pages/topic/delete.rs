//! Deletes a topic, after a preview.

use super::{Tab, TopicHeader, url};
use crate::console::{
    Confirmation, Console, Frame, PageRequest, Preview, Result, Section, refusal, render,
};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path};
use axum::response::Response;
use axum::routing::get;
use std::sync::Arc;
use tidelog_ops::plan::topic_deletion::plan;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/topics/{topic}/delete", get(preview).post(delete))
}

#[derive(Template)]
#[template(path = "topic_delete.html")]
struct Page {
    frame: Frame,
    topic: TopicHeader,
    preview: Preview,
}

async fn preview(request: PageRequest, Path(name): Path<String>) -> Result<Response> {
    let (topic, admin) = (
        TopicHeader::of(&request, &name, Tab::Settings).await?,
        request.admin().await?,
    );
    let page = Page {
        frame: request.frame(Section::Topics, format!("Delete {name}")),
        preview: plan(&admin, &topic.info).await.map_err(refusal),
        topic,
    };
    render(&request, &page)
}

async fn delete(
    request: PageRequest,
    Path(name): Path<String>,
    Form(form): Form<Confirmation>,
) -> Result<Response> {
    let preview_url = format!("{}/delete", url(&name));
    let (topic, admin) = (super::find(&request, &name).await?, request.admin().await?);
    if let Err(reason) = form.accept(plan(&admin, &topic).await, &name) {
        return Ok(request.redirect_failure(&preview_url, reason));
    }
    Ok(match admin.delete_topic_by_id(topic.id).await {
        Ok(()) => request.redirect_success("/ui/topics", format!("Deleted topic {name}.")),
        Err(error) => request.redirect_error("/ui/topics", &error),
    })
}
