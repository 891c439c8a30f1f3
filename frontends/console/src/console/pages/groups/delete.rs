//! Deletes a group with its offsets.

use super::TargetGroup;
use crate::console::format::counted;
use crate::console::{Console, Frame, PageRequest, Result, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/groups/{group}/delete", get(confirm).post(delete))
}

#[derive(Template)]
#[template(path = "group_delete.html")]
struct Page {
    frame: Frame,
    group: TargetGroup,
}

#[derive(Deserialize)]
struct ConfirmForm {
    /// The group name, typed again as confirmation.
    name: String,
}

async fn confirm(request: PageRequest, Path(name): Path<String>) -> Result<Response> {
    let group = TargetGroup::find(&request, &name).await?;
    let title = format!("Delete {name}");
    let frame = request.frame(group.section(), title);
    render(&request, &Page { frame, group })
}

async fn delete(
    request: PageRequest,
    Path(name): Path<String>,
    Form(form): Form<ConfirmForm>,
) -> Result<Response> {
    let group = TargetGroup::find(&request, &name).await?;
    if form.name != name {
        let text = format!("Nothing was deleted: the name did not match {name}.");
        return Ok(request.redirect_failure(&group.url(), text));
    }
    let deleted = request.admin().await?.delete_group(&name).await;
    let list = format!("/ui/{}s", group.word());
    let text = format!("Deleted {} {name}.", group.word());
    Ok(group.respond(&request, deleted, (&list, text)))
}
