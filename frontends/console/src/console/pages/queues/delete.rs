//! Deletes a declared queue, after a preview. A plain share group is deleted like any other group.

use super::confirmation::Confirmation;
use super::declared::DeclaredQueues;
use super::{QueueHeader, Tab, url};
use crate::console::format::counted;
use crate::console::{Console, Frame, PageRequest, Result, Section, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path};
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::routing::get;
use std::sync::Arc;
use tidelog_client::QueueDeletion;
use tidelog_messaging::Cursor;
use tidelog_messaging::catalog::{Queue, Storage};

/// Further queues are counted but not named.
const NAMES_SHOWN: usize = 10;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/queues/{queue}/delete", get(preview).post(delete))
}

#[derive(Template)]
#[template(path = "queue_delete.html")]
struct Page {
    frame: Frame,
    queue: QueueHeader,
    depth: Option<i64>,
    /// What happens to the queue's topic.
    topic_effect: String,
    /// The queues that name this one as the target of their dead letters, if any.
    sources: String,
}

async fn preview(request: PageRequest, Path(name): Path<String>) -> Result<Response> {
    let queue = QueueHeader::of(&request, &name, Tab::Overview).await?;
    let Some(declared) = queue.declared.clone() else {
        return Ok(Redirect::to(&format!("{}/delete", queue.group_url())).into_response());
    };
    let state = queue.describe_completely(&request).await;
    let all = DeclaredQueues::of(&request);
    let sources = all.all().filter(|other| dead_letters_to(other, &declared));
    let page = Page {
        frame: request.frame(Section::Queues, format!("Delete {name}")),
        queue,
        depth: state.and_then(|state| state.depth()),
        topic_effect: topic_effect(&declared, &all),
        sources: names(&Vec::from_iter(sources.cloned())),
    };
    render(&request, &page)
}

fn dead_letters_to(source: &Queue, target: &Queue) -> bool {
    source.definition.namespace == target.definition.namespace
        && source.settings.dead_letter_exchange.as_deref() == Some("")
        && source.settings.dead_letter_routing_key.as_ref() == Some(&target.definition.name)
}

fn topic_effect(queue: &Queue, all: &DeclaredQueues) -> String {
    let topic = queue.topic();
    let mut others = all.of_topic(topic);
    others.retain(|other| other.id != queue.id);
    let is_redis_group =
        |other: &Arc<Queue>| Cursor::of_attributes(&other.definition.attributes).is_some();
    let (deleted, names) = ("will be deleted with all its records", names(&others));
    let effect = match queue.storage {
        Storage::Own if others.iter().any(is_redis_group) => {
            format!("{deleted}, and with its subscriptions: {names}")
        }
        Storage::Own
        | Storage::Subscribed {
            is_orphan: true, ..
        } => match others.is_empty() {
            true => deleted.to_owned(),
            false => format!("stays until its subscriptions are deleted too: {names}"),
        },
        _ => "stays, and keeps its records".to_owned(),
    };
    format!("The topic {topic} {effect}.")
}

fn names(queues: &[Arc<Queue>]) -> String {
    let shown = queues.iter().take(NAMES_SHOWN);
    let shown = Vec::from_iter(shown.map(|queue| queue.resource.as_str())).join(", ");
    match queues.len().saturating_sub(NAMES_SHOWN) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

async fn delete(
    request: PageRequest,
    Path(name): Path<String>,
    Form(form): Form<Confirmation>,
) -> Result<Response> {
    let preview_url = format!("{}/delete", url(&name));
    if let Err(reason) = form.check(&request, &name) {
        return Ok(request.redirect_failure(&preview_url, reason));
    }
    let admin = request.admin().await?;
    let deleted = admin.delete_queue(&name, QueueDeletion::default()).await;
    Ok(match deleted {
        Ok(_) => request.redirect_success("/ui/queues", format!("Deleted queue {name}.")),
        Err(error) => request.redirect_failure(&preview_url, format!("{error}.")),
    })
}
