//! Deletes a topic, after showing what is affected and asking for its name.

use super::{Tab, TopicHeader, check_confirmation, error_message, url};
use crate::console::format::counted;
use crate::console::pages::queues::declared::DeclaredQueues;
use crate::console::{Console, Frame, PageRequest, Result, Section, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::TopicReader;
use tidelog_ops::plan::{dependants, incarnation};
use tidelog_ops::queue::QueueDescription;
use tidelog_ops::{SHARE, listing};
use tokio::time::Instant;

/// Groups and queues beyond this number are counted but not listed.
const GROUPS_SHOWN: usize = 20;
/// The preview waits at most this long for the counts of queues.
const COUNTS_TIMEOUT: Duration = Duration::from_secs(3);

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/topics/{topic}/delete", get(confirm).post(delete))
}

#[derive(Template)]
#[template(path = "topic_delete.html")]
struct Page {
    frame: Frame,
    topic: TopicHeader,
    /// The first queues and subscriptions that are deleted with the topic, each with its counts.
    queues: Vec<(String, String)>,
    more_queues: usize,
    /// The other groups that consume the topic; `None` if they cannot be determined.
    readers: Option<Vec<TopicReader>>,
}

async fn confirm(request: PageRequest, Path(name): Path<String>) -> Result<Response> {
    let topic = TopicHeader::for_deletion(&request, &name, Tab::Settings).await?;
    let admin = request.admin().await?;
    let (readers, gap) = listing::checked(&admin, admin.readers(&topic.info)).await;
    let mut readers = readers.ok().filter(|_| gap.is_none());
    let declared = DeclaredQueues::of(&request);
    let mut names = declared.names_of_topic(&name);
    if let Some(readers) = &mut readers {
        readers
            .retain(|reader| reader.group.kind != SHARE || !names.contains(&reader.group.group_id));
    }
    let more_queues = names.len().saturating_sub(GROUPS_SHOWN);
    names.truncate(GROUPS_SHOWN);
    let states = declared.describe(&admin, &names, Instant::now() + COUNTS_TIMEOUT);
    let counts = states.await.into_iter().map(counts);
    let frame = request.frame(Section::Topics, format!("Delete {name}"));
    let page = Page {
        frame,
        topic,
        queues: names.into_iter().zip(counts).collect(),
        more_queues,
        readers,
    };
    render(&request, &page)
}

fn counts(queue: Option<QueueDescription>) -> String {
    let queue = queue.filter(|queue| queue.partition_errors.is_empty());
    match queue.and_then(|queue| Some((queue.depth()?, queue.workers()))) {
        Some((depth, workers)) => format!(
            "{} and {}",
            counted(depth, "unfinished record"),
            counted(workers, "worker")
        ),
        None => "an unknown number of records".to_owned(),
    }
}

#[derive(Deserialize)]
struct ConfirmForm {
    #[serde(default)]
    name: String,
    /// The id of the topic that was shown, in case it has since been recreated.
    id: String,
}

async fn delete(
    request: PageRequest,
    Path(name): Path<String>,
    Form(form): Form<ConfirmForm>,
) -> Result<Response> {
    let confirm_url = format!("{}/delete", url(&name));
    if let Err(reason) = check_confirmation(&name, &form.name) {
        return Ok(request.redirect_failure(&confirm_url, reason));
    }
    let topic = super::find(&request, &name).await?;
    if incarnation(&topic) != form.id {
        let reason = "Nothing was changed: the topic was recreated after this page was loaded.";
        return Ok(request.redirect_failure(&confirm_url, reason));
    }
    let deleted = request.admin().await?.delete_topic_by_id(topic.id).await;
    Ok(match deleted {
        Ok(()) => request.redirect_success("/ui/topics", format!("Deleted topic {name}.")),
        Err(error) => request.redirect_failure(&confirm_url, error_message(&error)),
    })
}
