//! Lists a queue's dead letters that have not been redriven, oldest first within each partition.

use super::filter::{matcher, parse_position, ranges_from};
use super::{QueuePath, Source, error_message};
use crate::console::pages::queues::{QueueHeader, Tab, client_configs};
use crate::console::records::decode::Decoder;
use crate::console::records::render::{Form, Part, Rendered, field};
use crate::console::time::Moment;
use crate::console::{Console, Frame, PageRequest, Result, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::Admin;
use tidelog_ops::dead_letters::{
    DeadLetter, DeadLetterFilter, DeadLetterSet, Error, setup_commands,
};
use tidelog_ops::reader::ClientSettings;
use tokio::time::Instant;

const ROWS: u64 = 50;
/// The time spent skipping non-matching dead letters before the page offers a link to continue.
const SCAN_TIME_LIMIT: Duration = Duration::from_secs(3);

pub fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/ui/queues/{queue}/letters", get(show))
        .route("/ui/queues/{queue}/letters/in/{topic}", get(show))
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct ListQuery {
    /// A substring of the reason.
    reason: String,
    /// `PARTITION:OFFSET` of the first dead letter to scan.
    from: String,
}

pub struct Row {
    /// `PARTITION:OFFSET`.
    pub position: String,
    pub dead_letter: DeadLetter,
    pub written: Moment,
    pub value: Option<Rendered>,
}

impl Row {
    fn new(partition: i32, offset: i64, dead_letter: DeadLetter) -> Row {
        let copy = dead_letter.copy.as_ref();
        let value = copy.and_then(|copy| {
            let (bytes, part) = match &copy.value {
                Some(value) => (value, Part::Value),
                None => (copy.key.as_ref()?, Part::Key),
            };
            Some(field(bytes, part, &copy.headers, Form::Auto))
        });
        Row {
            position: format!("{partition}:{offset}"),
            written: Moment::of_ms(dead_letter.written_ms),
            value,
            dead_letter,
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

/// The data for `queue_dead_letters.html`.
pub struct List {
    pub source: Source,
    pub reason: String,
    pub found: Found,
    /// Set if the topic does not exist or cannot be read.
    pub failure: Option<String>,
}

impl List {
    /// Only the dead letters of plain share groups record their delivery counts.
    pub fn has_attempts(&self) -> bool {
        self.found
            .rows
            .iter()
            .any(|row| row.dead_letter.delivery_count.is_some())
    }

    /// The URL of the next page.
    pub fn next(&self) -> Option<String> {
        let rest = self.found.rest.as_ref()?;
        let reason = encoded(&self.reason);
        Some(format!("{}?reason={reason}&from={rest}", self.source.url))
    }
}

#[derive(Template)]
#[template(path = "queue_dead_letters.html")]
struct Page {
    frame: Frame,
    queue: QueueHeader,
    list: List,
}

impl Page {
    fn default_target(&self) -> Option<String> {
        self.queue.declared.as_ref()?.default_dead_letter_queue()
    }

    fn setup(&self) -> String {
        setup_commands(self.queue.name(), self.queue.declared.is_some()).join("\n")
    }
}

async fn show(
    request: PageRequest,
    Path(path): Path<QueuePath>,
    Query(query): Query<ListQuery>,
) -> Result<Response> {
    let queue = QueueHeader::of(&request, &path.queue, Tab::DeadLetters).await?;
    let source = Source::of_queue(&request, &queue, path.topic).await?;
    let frame = request.frame(source.section(), source.title());
    let list = list(&request, source, query).await?;
    render(&request, &Page { frame, queue, list })
}

pub async fn list(request: &PageRequest, source: Source, query: ListQuery) -> Result<List> {
    let admin = request.admin().await?;
    let found = match &source.topic {
        Some(topic) => {
            find(
                &admin,
                client_configs(request),
                (topic, source.queue.clone()),
                &query,
            )
            .await
        }
        None => Ok(Found::default()),
    };
    let (mut found, failure) = match found {
        Ok(found) => (found, None),
        Err(error) => (Found::default(), Some(error_message(&error))),
    };
    let fields = found
        .rows
        .iter_mut()
        .flat_map(|row| &mut row.value)
        .collect();
    Decoder::of(request).decode_short(fields).await;
    Ok(List {
        source,
        reason: query.reason,
        found,
        failure,
    })
}

async fn find(
    admin: &Admin,
    configs: ClientSettings,
    (topic, queue): (&str, Option<String>),
    query: &ListQuery,
) -> Result<Found, Error> {
    let info = admin.describe_topic(topic).await?;
    let is_selected = matcher(queue, &query.reason);
    let filter = DeadLetterFilter {
        predicate: Box::new(move |_, _, dead_letter| is_selected(dead_letter)),
        since: None,
        until: None,
        within: parse_position(&query.from).map(|first| ranges_from(&info, first)),
        max: Some(ROWS),
    };
    let dead_letters = DeadLetterSet::find(admin, configs, topic, filter).await?;
    let mut scan = dead_letters.scan().await?;
    let mut rows = Vec::new();
    let began = Instant::now();
    while let Some(portion) = scan.next().await? {
        let partition = portion.topic_partition.partition;
        let dead_letters = portion.letters.into_iter();
        rows.extend(
            dead_letters.map(|(offset, dead_letter)| Row::new(partition, offset, dead_letter)),
        );
        if began.elapsed() > SCAN_TIME_LIMIT {
            break;
        }
    }
    let rest = scan.resume_position();
    Ok(Found {
        rows,
        rest: rest
            .map(|(topic_partition, offset)| format!("{}:{offset}", topic_partition.partition)),
    })
}
