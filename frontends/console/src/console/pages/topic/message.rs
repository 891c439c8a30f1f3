//! The details of one message. Keys and values too long for the page can be downloaded.

use super::messages::TopicPermissions;
use super::{Tab, TopicHeader};
use crate::console::records::RecordEntry;
use crate::console::records::cursor::Direction;
use crate::console::records::decode::{Decoder, Encoded};
use crate::console::records::merge::{self, TopicLog};
use crate::console::records::render::{Form, Part, Rendered, long, short};
use crate::console::records::row::Forms;
use crate::console::records::spans::{self, Spans};
use crate::console::time::Moment;
use crate::console::{Console, Frame, PageError, PageRequest, Result, Section, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use axum::http::header;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use bytes::Bytes;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::ErrorCode;
use tidelog_ops::dead_letters::deaths;

pub fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/ui/topics/{topic}/message", get(show))
        .route("/ui/topics/{topic}/message/{part}", get(download))
}

#[derive(Deserialize)]
pub struct MessagePosition {
    pub partition: i32,
    pub offset: i64,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct ViewQuery {
    keys: Form,
    values: Form,
    /// `before` or `after`: show the neighbouring message on that side.
    side: String,
}

#[derive(Template)]
#[template(path = "topic_message.html")]
struct Page {
    frame: Frame,
    topic: TopicHeader,
    permissions: TopicPermissions,
    position: MessagePosition,
    forms: Forms,
    time: Option<Moment>,
    time_kind: &'static str,
    time_ms: i64,
    compression: Option<&'static str>,
    key: Option<Rendered>,
    value: Option<Rendered>,
    /// A null header value is `None`.
    headers: Vec<(String, Option<Rendered>)>,
}

impl Page {
    fn download_url(&self, part: &str) -> String {
        let MessagePosition { partition, offset } = self.position;
        let topic = self.topic.url();
        format!("{topic}/message/{part}?partition={partition}&offset={offset}")
    }

    fn url(&self) -> String {
        url(
            self.topic.name(),
            self.position.partition,
            self.position.offset,
        )
    }
}

/// The URL of a message's page.
pub fn url(topic: &str, partition: i32, offset: i64) -> String {
    let topic = super::url(topic);
    format!("{topic}/message?partition={partition}&offset={offset}")
}

/// The message at an offset.
///
/// # Errors
/// Fails if it does not exist or cannot be read.
pub async fn find(
    request: &PageRequest,
    topic: &str,
    position: &MessagePosition,
) -> Result<RecordEntry> {
    let span = position.offset.max(0)..position.offset.saturating_add(1);
    let spans = Spans::from([(position.partition, span)]);
    let found = first(request, topic, &spans, Direction::Forward).await?;
    found.ok_or_else(|| {
        let (offset, partition) = (position.offset, position.partition);
        let what = format!(
            "message at offset {offset} of partition {partition}: it was deleted or compacted \
             away, belongs to an uncommitted transaction, or has not been written yet"
        );
        PageError::NotFound(what)
    })
}

async fn first(
    request: &PageRequest,
    topic: &str,
    spans: &Spans,
    direction: Direction,
) -> Result<Option<RecordEntry>> {
    let log = TopicLog {
        admin: request.admin().await?,
        name: topic.to_owned(),
    };
    let mut read = merge::page(&log, spans, direction, 1, RecordEntry::clone).await?;
    match read.failed.pop() {
        Some((_, error)) if error.code() == Some(ErrorCode::OFFSET_OUT_OF_RANGE) => Ok(None),
        Some((_, error)) => Err(error.into()),
        None => Ok(read.rows.pop()),
    }
}

async fn show(
    request: PageRequest,
    Path(name): Path<String>,
    Query(position): Query<MessagePosition>,
    Query(view): Query<ViewQuery>,
) -> Result<Response> {
    let topic = TopicHeader::of(&request, &name, Tab::Messages).await?;
    if !view.side.is_empty() {
        return redirect_to_neighbour(&request, &topic, &position, &view.side).await;
    }
    let found = find(&request, &name, &position).await?;
    let record = &found.record;
    let headers = record.headers.iter().map(|header| {
        if let Some(text) = deaths::describe(header) {
            return (
                header.key.clone(),
                Some(long(text.as_bytes(), Part::Value, Form::Text)),
            );
        }
        let value = header.value.as_ref();
        let value = value.map(|value| match short(value, Part::Value, Form::Auto) {
            // Headers may hold multi-line text, such as stack traces.
            line if line.is_cut || line.text.contains('\n') => long(value, Part::Value, Form::Auto),
            line => line,
        });
        (header.key.clone(), value)
    });
    let headers = headers.collect();
    let field = |bytes: &Option<Bytes>, part, form| {
        bytes.as_ref().map(|bytes| Rendered {
            encoded: Encoded::of(bytes, part, &record.headers, form),
            ..long(bytes, part, form)
        })
    };
    let mut key = field(&record.key, Part::Key, view.keys);
    let mut value = field(&record.value, Part::Value, view.values);
    let fields = key.iter_mut().chain(&mut value).collect();
    Decoder::of(&request).decode_long(fields).await;
    let page = Page {
        frame: request.frame(
            Section::Topics,
            format!("{name}, offset {}", position.offset),
        ),
        permissions: TopicPermissions::of(&request, &name),
        position,
        forms: Forms {
            keys: view.keys,
            values: view.values,
        },
        time: (record.timestamp_ms >= 0).then(|| Moment::of_ms(record.timestamp_ms)),
        time_kind: match found.has_append_time {
            true => "log append time",
            false => "create time",
        },
        time_ms: record.timestamp_ms,
        compression: found.compression.map(|codec| codec.name()),
        key,
        value,
        headers,
        topic,
    };
    render(&request, &page)
}

/// Redirects to the partition's previous or next message; offsets may have gaps.
async fn redirect_to_neighbour(
    request: &PageRequest,
    topic: &TopicHeader,
    position: &MessagePosition,
    side: &str,
) -> Result<Response> {
    let admin = request.admin().await?;
    let partition = position.partition;
    let all = spans::all(&admin, &topic.info, &topic.contents, Some(partition)).await?;
    let direction = if side == "before" {
        Direction::Backward
    } else {
        Direction::Forward
    };
    let begin = match direction {
        Direction::Backward => position.offset,
        Direction::Forward => position.offset.saturating_add(1),
    };
    let spans = spans::beyond(&all, &[(partition, begin)].into(), direction);
    Ok(
        match first(request, topic.name(), &spans, direction).await? {
            Some(found) => {
                let next = url(topic.name(), partition, found.record.offset);
                Redirect::to(&next).into_response()
            }
            None => {
                let here = url(topic.name(), partition, position.offset);
                let word = if direction == Direction::Backward {
                    "before"
                } else {
                    "after"
                };
                request.redirect_failure(
                    &here,
                    format!("Partition {partition} has no message {word} this one."),
                )
            }
        },
    )
}

/// Downloads the raw bytes of a key or value.
async fn download(
    request: PageRequest,
    Path((name, part)): Path<(String, String)>,
    Query(position): Query<MessagePosition>,
) -> Result<Response> {
    let record = find(&request, &name, &position).await?.record;
    let bytes: Option<Bytes> = match &*part {
        "key" => record.key,
        "value" => record.value,
        _ => None,
    };
    let bytes = bytes.ok_or_else(|| PageError::NotFound(format!("{part} of this message")))?;
    // Valid topic names are safe in a file name, but the request may contain any characters.
    let file = format!(
        "{}-{}-{}.{part}",
        encoded(&name),
        position.partition,
        position.offset
    );
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (
            header::CONTENT_DISPOSITION,
            format!("attachment; filename=\"{file}\""),
        ),
    ];
    Ok((headers, bytes).into_response())
}
