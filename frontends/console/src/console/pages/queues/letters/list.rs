//! Lists a queue's dead letters that have not been redriven, oldest first within each partition.

use super::choice::{fits, from, own};
use super::{Source, told};
use crate::console::pages::queues::{About, Tab, reach};
use crate::console::records::shown::{Form, Part, Shown, short};
use crate::console::time::Moment;
use crate::console::{Console, Frame, Result, Visit, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::Admin;
use tidelog_ops::letters::{Choice, Error, Letter, Letters};
use tidelog_ops::reader::Reach;
use tokio::time::Instant;

const ROWS: u64 = 50;
/// The time spent skipping non-matching dead letters before the page offers a link to continue.
const LOOK_LIMIT: Duration = Duration::from_secs(3);

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/queues/{queue}/letters", get(show))
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Which {
    /// A substring of the reason.
    reason: String,
    /// `PARTITION:OFFSET` of the first dead letter to scan.
    from: String,
}

pub struct Row {
    /// `PARTITION:OFFSET`.
    pub own: String,
    pub letter: Letter,
    pub written: Moment,
    pub value: Option<Shown>,
}

impl Row {
    fn new(partition: i32, offset: i64, letter: Letter) -> Row {
        let copy = letter.copy.as_ref();
        let value = copy.and_then(|copy| copy.value.as_ref().or(copy.key.as_ref()));
        Row {
            own: format!("{partition}:{offset}"),
            written: Moment::of_ms(letter.written_ms),
            value: value.map(|value| short(value, Part::Value, Form::Auto)),
            letter,
        }
    }
}

/// One page of matching dead letters.
#[derive(Default)]
pub struct Found {
    pub rows: Vec<Row>,
    /// The position where the next page starts.
    pub rest: Option<String>,
}

/// The data for `letters.html`.
pub struct List {
    pub source: Source,
    pub reason: String,
    pub found: Found,
    /// Set if the topic does not exist or cannot be read.
    pub refusal: Option<String>,
}

impl List {
    /// The URL of the next page.
    pub fn next(&self) -> Option<String> {
        let rest = self.found.rest.as_ref()?;
        let reason = encoded(&self.reason);
        Some(format!(
            "{}?reason={reason}&from={rest}",
            self.source.address
        ))
    }
}

#[derive(Template)]
#[template(path = "queue_letters.html")]
struct Page {
    frame: Frame,
    queue: About,
    list: List,
}

async fn show(
    visit: Visit,
    Path(name): Path<String>,
    Query(which): Query<Which>,
) -> Result<Response> {
    let queue = About::of(&visit, &name, Tab::Letters).await?;
    let source = Source::of_queue(&visit, &queue).await?;
    let frame = visit.frame(source.section(), source.title());
    let list = list(&visit, source, which).await?;
    render(&visit, &Page { frame, queue, list })
}

pub async fn list(visit: &Visit, source: Source, which: Which) -> Result<List> {
    let admin = visit.admin().await?;
    let found = match &source.topic {
        Some(topic) => find(&admin, reach(visit), (topic, source.queue.clone()), &which).await,
        None => Ok(Found::default()),
    };
    let (found, refusal) = match found {
        Ok(found) => (found, None),
        Err(error) => (Found::default(), Some(told(&error))),
    };
    Ok(List {
        source,
        reason: which.reason,
        found,
        refusal,
    })
}

async fn find(
    admin: &Admin,
    reach: Reach,
    (topic, queue): (&str, Option<String>),
    which: &Which,
) -> Result<Found, Error> {
    let info = admin.describe_topic(topic).await?;
    let is_meant = fits(queue, &which.reason);
    let choice = Choice {
        fits: Box::new(move |_, _, letter| is_meant(letter)),
        since: None,
        until: None,
        within: own(&which.from).map(|first| from(&info, first)),
        max: Some(ROWS),
    };
    let letters = Letters::find(admin, reach, topic, choice).await?;
    let mut scan = letters.scan().await?;
    let mut rows = Vec::new();
    let began = Instant::now();
    while let Some(portion) = scan.next().await? {
        let partition = portion.place.partition;
        let letters = portion.letters.into_iter();
        rows.extend(letters.map(|(offset, letter)| Row::new(partition, offset, letter)));
        if began.elapsed() > LOOK_LIMIT {
            break;
        }
    }
    let rest = scan.rest();
    Ok(Found {
        rows,
        rest: rest.map(|(place, offset)| format!("{}:{offset}", place.partition)),
    })
}
