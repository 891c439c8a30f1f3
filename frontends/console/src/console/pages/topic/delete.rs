//! Deletes a topic, after showing what is affected and asking for its name.

use super::{About, Tab, address, confirmed, said};
use crate::console::amounts::counted;
use crate::console::{Console, Frame, Result, Section, Visit, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::TopicReader;
use tidelog_ops::listing;

/// Groups beyond this number are counted but not listed.
const GROUPS_SHOWN: usize = 20;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/topics/{topic}/delete", get(ask).post(delete))
}

#[derive(Template)]
#[template(path = "topic_delete.html")]
struct Page {
    frame: Frame,
    topic: About,
    /// The groups that consume the topic; `None` if they cannot be determined.
    readers: Option<Vec<TopicReader>>,
}

async fn ask(visit: Visit, Path(name): Path<String>) -> Result<Response> {
    let topic = About::in_danger(&visit, &name, Tab::Settings).await?;
    let admin = visit.admin().await?;
    let (readers, gap) = listing::checked(&admin, admin.readers(&topic.info)).await;
    let readers = readers.ok().filter(|_| gap.is_none());
    let frame = visit.frame(Section::Topics, format!("Delete {name}"));
    let page = Page {
        frame,
        topic,
        readers,
    };
    render(&visit, &page)
}

#[derive(Deserialize)]
struct Confirmed {
    #[serde(default)]
    name: String,
    /// The id of the topic that was shown, in case it has since been recreated.
    id: String,
}

async fn delete(
    visit: Visit,
    Path(name): Path<String>,
    Form(given): Form<Confirmed>,
) -> Result<Response> {
    let here = format!("{}/delete", address(&name));
    if let Err(refusal) = confirmed(&name, &given.name) {
        return Ok(visit.not_done(&here, refusal));
    }
    let topic = super::find(&visit, &name).await?;
    if id(&topic.id) != given.id {
        let refusal = "Nothing was changed: the topic was recreated after this page was loaded.";
        return Ok(visit.not_done(&here, refusal));
    }
    let deleted = visit.admin().await?.delete_topic_by_id(topic.id).await;
    Ok(match deleted {
        Ok(()) => visit.done("/ui/topics", format!("Deleted topic {name}.")),
        Err(error) => visit.not_done(&here, said(&error)),
    })
}

fn id(id: &[u8; 16]) -> String {
    id.iter().map(|byte| format!("{byte:02x}")).collect()
}
