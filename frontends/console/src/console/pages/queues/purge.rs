//! Discards the records of a declared queue that are not in flight, after a preview.

use super::confirmation::Confirmation;
use super::{QueueHeader, Tab, url};
use crate::console::format::counted;
use crate::console::{Console, Frame, PageRequest, Result, Section, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_ops::queue::QueueDescription;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/queues/{queue}/purge", get(preview).post(purge))
}

#[derive(Template)]
#[template(path = "queue_purge.html")]
struct Page {
    frame: Frame,
    queue: QueueHeader,
    waiting: Option<i64>,
    in_flight: u64,
    pending_dead_letters: u64,
}

async fn preview(request: PageRequest, Path(name): Path<String>) -> Result<Response> {
    let queue = QueueHeader::of(&request, &name, Tab::Overview).await?;
    let state = queue.describe_completely(&request).await;
    let count = |of: fn(&QueueDescription) -> Option<u64>| state.as_ref().and_then(of).unwrap_or(0);
    let page = Page {
        frame: request.frame(Section::Queues, format!("Purge {name}")),
        queue,
        waiting: state.as_ref().and_then(QueueDescription::waiting),
        in_flight: count(QueueDescription::in_flight),
        pending_dead_letters: count(QueueDescription::pending_dead_letters),
    };
    render(&request, &page)
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PurgeForm {
    /// `yes` also discards the dead letters that wait for their target.
    dead_letters: String,
    #[serde(flatten)]
    confirmation: Confirmation,
}

async fn purge(
    request: PageRequest,
    Path(name): Path<String>,
    Form(form): Form<PurgeForm>,
) -> Result<Response> {
    let preview_url = format!("{}/purge", url(&name));
    if let Err(reason) = form.confirmation.check(&request, &name) {
        return Ok(request.redirect_failure(&preview_url, reason));
    }
    let admin = request.admin().await?;
    let purged = match form.dead_letters == "yes" {
        true => admin.purge_queue_with_dead_letters(&name).await,
        false => admin.purge_queue(&name).await,
    };
    Ok(match purged {
        Ok(records) => {
            let text = format!("Purged {} from {name}.", counted(records, "record"));
            request.redirect_success(&url(&name), text)
        }
        Err(error) => request.redirect_failure(&preview_url, format!("{error}.")),
    })
}
