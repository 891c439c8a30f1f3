//! Deletes a group with its offsets.

use super::Subject;
use crate::console::amounts::counted;
use crate::console::{Console, Frame, Result, Visit, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/groups/{group}/delete", get(ask).post(delete))
}

#[derive(Template)]
#[template(path = "group_delete.html")]
struct Page {
    frame: Frame,
    group: Subject,
}

#[derive(Deserialize)]
struct Given {
    /// The group name, typed again as confirmation.
    name: String,
}

async fn ask(visit: Visit, Path(name): Path<String>) -> Result<Response> {
    let group = Subject::find(&visit, &name).await?;
    let title = format!("Delete {name}");
    let frame = visit.frame(group.section(), title);
    render(&visit, &Page { frame, group })
}

async fn delete(
    visit: Visit,
    Path(name): Path<String>,
    Form(given): Form<Given>,
) -> Result<Response> {
    let group = Subject::find(&visit, &name).await?;
    if given.name != name {
        let text = format!("Nothing was deleted: the name did not match {name}.");
        return Ok(visit.not_done(&group.home(), text));
    }
    let deleted = visit.admin().await?.delete_group(&name).await;
    let list = format!("/ui/{}s", group.word());
    let text = format!("Deleted {} {name}.", group.word());
    Ok(group.answer(&visit, deleted, (&list, text)))
}
