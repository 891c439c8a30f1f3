//! A live view of a topic. The page shows the newest messages; a script appends new ones and drops
//! those that arrive too fast to display.

use super::messages::{TopicPermissions, describe_failures, describe_missing};
use super::{Tab, TopicHeader};
use crate::console::records::RecordEntry;
use crate::console::records::cursor::Direction;
use crate::console::records::decode::Decoder;
use crate::console::records::merge::{self, TopicLog};
use crate::console::records::render::{Rendered, SchemaLink};
use crate::console::records::row::{Forms, Row};
use crate::console::records::spans;
use crate::console::{Console, Frame, PageError, PageRequest, Result, Section, render};
use askama::Template;
use axum::body::Body;
use axum::extract::{Path, Query};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use futures_util::stream;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{Consumer, ConsumerConfig, ConsumerRecord, Isolation, StartPosition};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout, timeout_at};

/// Maximum number of concurrent live views per broker.
const TAILS_MAX: usize = 32;
/// The number of messages in the initial page.
const ROWS: usize = 20;
/// Minimum interval between events, which gives the browser time to render.
const EVENT_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of messages per event; more would be unreadable.
const SHOWN_MAX: usize = 20;
/// Maximum bytes per fetch.
const FETCH_BYTES: usize = 4 << 20;
/// Maximum number of missed messages per partition to count after a pause or a reconnect.
const MISSED_MAX: i64 = 10_000;
/// How often the view looks for added partitions. Without messages, it then also sends a comment,
/// which detects a disconnected browser.
const PARTITIONS_INTERVAL: Duration = Duration::from_secs(2);

/// Schemas are fetched again after this time, so that a revoked ACL ends their use.
const DECODER_LIFETIME: Duration = Duration::from_secs(5);

/// The header that a browser sends when it reconnects.
const LAST_EVENT: &str = "last-event-id";

pub fn routes() -> Router<Arc<Console>> {
    let permits = Arc::new(Semaphore::new(TAILS_MAX));
    Router::new()
        .route("/ui/topics/{topic}/tail", get(show))
        .route("/ui/topics/{topic}/tail/events", get(events))
        .layer(Extension(permits))
}

#[derive(Template)]
#[template(path = "topic_tail.html")]
struct Page {
    frame: Frame,
    topic: TopicHeader,
    rows: Vec<Row>,
    /// The end offsets of the listed messages.
    after: String,
    failed: Vec<String>,
}

#[derive(Deserialize)]
struct Since {
    /// The offsets up to which the page has messages.
    #[serde(default)]
    after: String,
    /// The number of partitions when the page was loaded. All messages of later ones are new.
    partitions: Option<usize>,
}

fn check(request: &PageRequest, topic: &str) -> Result<()> {
    match TopicPermissions::of(request, topic).read {
        true => Ok(()),
        false => Err(PageError::Rejected(
            "You are not authorized to read the messages of this topic.".to_owned(),
        )),
    }
}

async fn show(request: PageRequest, Path(name): Path<String>) -> Result<Response> {
    let topic = TopicHeader::of(&request, &name, Tab::Messages).await?;
    check(&request, &name)?;
    let admin = request.admin().await?;
    let all = spans::all(&admin, &topic.info, &topic.contents, None).await?;
    let log = TopicLog {
        admin,
        name: name.clone(),
    };
    let show = |found: &RecordEntry| Row::of(found, Forms::default());
    let mut read = merge::page(&log, &all, Direction::Backward, ROWS, show).await?;
    let fields = Row::fields(&mut read.rows);
    Decoder::of(&request).decode_short(fields).await;
    let missing = describe_missing(&topic.info, &all, None);
    let page = Page {
        frame: request.frame(Section::Topics, format!("{name}, live")),
        topic,
        rows: read.rows,
        after: spans::marks(all.iter().map(|(&partition, span)| (partition, span.end))),
        failed: missing
            .into_iter()
            .chain(describe_failures(&read.failed))
            .collect(),
    };
    render(&request, &page)
}

/// Messages for the script, oldest first.
#[derive(Serialize, Default)]
struct Event {
    rows: Vec<Line>,
    /// The number of earlier messages that were dropped.
    skipped: u64,
    /// Whether further messages were missed, whose number is unknown.
    has_gap: bool,
}

#[derive(Serialize)]
struct Line {
    partition: i32,
    /// Sent as text, because JavaScript numbers cannot hold 64-bit integers.
    offset: String,
    /// The timestamp in ISO format and as display text.
    time: Option<[String; 2]>,
    key: Option<String>,
    value: Option<String>,
    kind: String,
    /// The notes on the key and on the value.
    notes: [Note; 2],
}

#[derive(Serialize, Default)]
struct Note {
    schema: Option<SchemaLink>,
    failure: Option<String>,
}

fn row(record: ConsumerRecord) -> Row {
    let found = RecordEntry {
        record,
        compression: None,
        has_append_time: false,
    };
    Row::of(&found, Forms::default())
}

impl Line {
    fn of(row: Row) -> Line {
        let note = |shown: &Rendered| Note {
            schema: shown.schema.clone(),
            failure: shown.failure.clone(),
        };
        let text = |shown: Rendered| match shown.is_cut {
            true => shown.text + "…",
            false => shown.text,
        };
        Line {
            partition: row.partition,
            offset: row.offset.to_string(),
            time: row.time.map(|time| [time.exact_iso(), time.exact_text()]),
            kind: row.kind(),
            notes: [&row.key, &row.value].map(|shown| shown.as_ref().map(note).unwrap_or_default()),
            key: row.key.map(text),
            value: row.value.map(text),
        }
    }
}

struct Tail {
    request: PageRequest,
    decoder: Decoder,
    decoder_created: Instant,
    consumer: Consumer,
    topic: String,
    /// The number of assigned partitions, and when it was last compared with the topic's.
    partitions: usize,
    partitions_checked: Instant,
    /// Whether the next event must report uncounted messages.
    has_gap: bool,
    /// The next offset in each partition. It is the event id, which a reconnecting browser sends
    /// back.
    next: BTreeMap<i32, i64>,
    _permit: OwnedSemaphorePermit,
}

async fn events(
    request: PageRequest,
    Extension(permits): Extension<Arc<Semaphore>>,
    Path(name): Path<String>,
    Query(since): Query<Since>,
    request_headers: HeaderMap,
) -> Result<Response> {
    let info = super::find(&request, &name).await?;
    check(&request, &name)?;
    let permit = permits.try_acquire_owned().map_err(|_| {
        let reason =
            format!("this broker is already serving the maximum of {TAILS_MAX} live views");
        PageError::Rejected(reason)
    })?;
    let last = request_headers
        .get(LAST_EVENT)
        .and_then(|last| last.to_str().ok());
    let marks = spans::read_marks(last.unwrap_or(&since.after));
    let admin = request.admin().await?;
    let all = spans::all(&admin, &info, &spans::Contents::new(), None).await?;
    let (mut next, mut has_gap) = (BTreeMap::new(), false);
    for (number, partition) in info.partitions.iter().enumerate() {
        let is_added = since.partitions.is_some_and(|known| number >= known);
        let mark = marks
            .get(&partition.index)
            .copied()
            .or(is_added.then_some(0));
        let start = all.get(&partition.index).map(|span| {
            let first = span.start.max(span.end - MISSED_MAX).min(span.end);
            mark.map_or(span.end, |mark| mark.clamp(first, span.end))
        });
        has_gap |= mark.zip(start).is_some_and(|(mark, start)| mark < start);
        next.extend(start.or(mark).map(|offset| (partition.index, offset)));
    }
    let config = ConsumerConfig::default()
        .with_isolation(Isolation::ReadCommitted)
        .with_bytes_max(FETCH_BYTES)
        .with_prefetch_bytes_max(FETCH_BYTES);
    let mut consumer = Consumer::new(request.client(), config).await?;
    let positions = info.partitions.iter().map(|p| {
        let next = next.get(&p.index).copied();
        let start = next.map_or(StartPosition::Latest, StartPosition::Offset);
        (name.as_str(), p.index, start)
    });
    consumer.assign(positions).await?;
    let tail = Tail {
        decoder: Decoder::of(&request),
        decoder_created: Instant::now(),
        request,
        consumer,
        topic: name,
        partitions: info.partitions.len(),
        partitions_checked: Instant::now(),
        has_gap,
        next,
        _permit: permit,
    };
    let events = stream::unfold(Some(tail), |tail| async {
        let mut tail = tail?;
        match tail.next().await {
            Ok(event) => Some((Ok::<_, Infallible>(event), Some(tail))),
            // The browser reconnects automatically.
            Err(error) => {
                tracing::debug!("live view of a topic failed: {error}");
                None
            }
        }
    });
    let kind = [(header::CONTENT_TYPE, "text/event-stream")];
    Ok((kind, Body::from_stream(events)).into_response())
}

impl Tail {
    /// Assigns the partitions that were added to the topic. After a failure, the next call does.
    async fn follow_partitions(&mut self) -> Option<()> {
        self.partitions_checked = Instant::now();
        let info = super::find(&self.request, &self.topic).await.ok()?;
        let added = info
            .partitions
            .get(self.partitions..)
            .filter(|added| !added.is_empty())?;
        let mut positions = Vec::new();
        for partition in added {
            positions.push((self.topic.clone(), partition.index, StartPosition::Earliest));
        }
        self.consumer.assign_also(positions).await.ok()?;
        self.partitions = info.partitions.len();
        Some(())
    }

    /// Waits for messages and batches those that follow shortly after.
    async fn next(&mut self) -> tidelog_client::Result<String> {
        if self.partitions_checked.elapsed() >= PARTITIONS_INTERVAL {
            let _ = timeout(PARTITIONS_INTERVAL, self.follow_partitions()).await;
        }
        let mut last: VecDeque<ConsumerRecord> = VecDeque::new();
        let mut skipped = 0;
        let mut until = Instant::now() + PARTITIONS_INTERVAL;
        while let Ok(fetched) = timeout_at(until, self.consumer.next()).await {
            let fetched = fetched?;
            self.next.insert(fetched.partition, fetched.next_offset);
            let records = fetched.records;
            if last.is_empty() && !records.is_empty() {
                until = Instant::now() + EVENT_INTERVAL;
            }
            last.extend(records);
            let more = last.len().saturating_sub(SHOWN_MAX);
            last.drain(..more);
            skipped += more as u64;
        }
        if last.is_empty() && !self.has_gap {
            return Ok(": nothing yet\n\n".to_owned());
        }
        if self.decoder_created.elapsed() >= DECODER_LIFETIME {
            (self.decoder, self.decoder_created) = (Decoder::of(&self.request), Instant::now());
        }
        let mut rows: Vec<Row> = last.into_iter().map(row).collect();
        self.decoder.decode_short(Row::fields(&mut rows)).await;
        let event = Event {
            rows: rows.into_iter().map(Line::of).collect(),
            skipped,
            has_gap: std::mem::take(&mut self.has_gap),
        };
        let event = serde_json::to_string(&event).unwrap_or_default();
        let next = spans::marks(
            self.next
                .iter()
                .map(|(&partition, &next)| (partition, next)),
        );
        Ok(format!("id: {next}\ndata: {event}\n\n"))
    }
}
