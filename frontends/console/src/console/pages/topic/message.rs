//! The details of one message. Keys and values too long for the page can be downloaded.

use super::messages::Rights;
use super::{About, Tab};
use crate::console::amounts;
use crate::console::records::Found;
use crate::console::records::cursor::Way;
use crate::console::records::row::Forms;
use crate::console::records::shown::{Form, Part, Shown, long, short};
use crate::console::records::spans::{self, Spans};
use crate::console::records::walk::{self, OfTopic};
use crate::console::time::Moment;
use crate::console::{Console, Frame, Result, Section, Trouble, Visit, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use axum::http::header;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use bytes::Bytes;
use serde::Deserialize;
use std::sync::Arc;

pub fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/ui/topics/{topic}/message", get(show))
        .route("/ui/topics/{topic}/message/{part}", get(download))
}

#[derive(Deserialize)]
pub struct Place {
    pub partition: i32,
    pub offset: i64,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Look {
    keys: Form,
    values: Form,
    /// `before` or `after`: show the neighbouring message on that side.
    side: String,
}

#[derive(Template)]
#[template(path = "topic_message.html")]
struct Page {
    frame: Frame,
    topic: About,
    rights: Rights,
    place: Place,
    forms: Forms,
    time: Option<Moment>,
    time_kind: &'static str,
    time_ms: i64,
    compression: Option<&'static str>,
    key: Option<Shown>,
    value: Option<Shown>,
    /// A null header value is `None`.
    headers: Vec<(String, Option<Shown>)>,
}

impl Page {
    fn address(&self) -> String {
        address(self.topic.name(), self.place.partition, self.place.offset)
    }
}

/// The URL of a message's page.
pub fn address(topic: &str, partition: i32, offset: i64) -> String {
    let topic = super::address(topic);
    format!("{topic}/message?partition={partition}&offset={offset}")
}

/// The message at an offset.
///
/// # Errors
/// Fails if it does not exist or cannot be read.
pub async fn find(visit: &Visit, topic: &str, place: &Place) -> Result<Found> {
    let span = place.offset..place.offset.saturating_add(1);
    let spans = Spans::from([(place.partition, span)]);
    let found = first(visit, topic, &spans, Way::On).await?;
    found.ok_or_else(|| {
        let (offset, partition) = (place.offset, place.partition);
        let what = format!(
            "message at offset {offset} of partition {partition}: it was deleted or compacted \
             away, belongs to an uncommitted transaction, or has not been written yet"
        );
        Trouble::Missing(what)
    })
}

async fn first(visit: &Visit, topic: &str, spans: &Spans, way: Way) -> Result<Option<Found>> {
    let log = OfTopic {
        admin: visit.admin().await?,
        name: topic.to_owned(),
    };
    let mut read = walk::page(&log, spans, way, 1, Found::clone).await?;
    match read.failed.pop() {
        Some((_, error)) => Err(error.into()),
        None => Ok(read.rows.pop()),
    }
}

async fn show(
    visit: Visit,
    Path(name): Path<String>,
    Query(place): Query<Place>,
    Query(look): Query<Look>,
) -> Result<Response> {
    let topic = About::of(&visit, &name, Tab::Messages).await?;
    if !look.side.is_empty() {
        return beside(&visit, &topic, &place, &look.side).await;
    }
    let found = find(&visit, &name, &place).await?;
    let record = &found.record;
    let headers = record.headers.iter().map(|header| {
        let value = header.value.as_ref();
        let value = value.map(|value| match long(value, Part::Value, Form::Text) {
            // Headers may hold multi-line text, such as stack traces.
            lines if lines.text.contains('\n') => lines,
            _ => short(value, Part::Value, Form::Auto),
        });
        (header.key.clone(), value)
    });
    let key = record.key.as_ref();
    let value = record.value.as_ref();
    let page = Page {
        frame: visit.frame(Section::Topics, format!("{name}, offset {}", place.offset)),
        rights: Rights::of(&visit, &name),
        place,
        forms: Forms {
            keys: look.keys,
            values: look.values,
        },
        time: (record.timestamp_ms >= 0).then(|| Moment::of_ms(record.timestamp_ms)),
        time_kind: match found.has_append_time {
            true => "log append time",
            false => "create time",
        },
        time_ms: record.timestamp_ms,
        compression: found.compression.map(|codec| codec.name()),
        key: key.map(|key| long(key, Part::Key, look.keys)),
        value: value.map(|value| long(value, Part::Value, look.values)),
        headers: headers.collect(),
        topic,
    };
    render(&visit, &page)
}

/// Redirects to the partition's previous or next message; offsets may have gaps.
async fn beside(visit: &Visit, topic: &About, place: &Place, side: &str) -> Result<Response> {
    let admin = visit.admin().await?;
    let partition = place.partition;
    let all = spans::all(&admin, &topic.info, &topic.contents, Some(partition)).await?;
    let way = if side == "before" { Way::Back } else { Way::On };
    let begin = match way {
        Way::Back => place.offset,
        Way::On => place.offset.saturating_add(1),
    };
    let spans = spans::beyond(&all, &[(partition, begin)].into(), way);
    Ok(match first(visit, topic.name(), &spans, way).await? {
        Some(found) => {
            let next = address(topic.name(), partition, found.record.offset);
            Redirect::to(&next).into_response()
        }
        None => {
            let here = address(topic.name(), partition, place.offset);
            let word = if way == Way::Back { "before" } else { "after" };
            visit.not_done(
                &here,
                format!("Partition {partition} has no message {word} this one."),
            )
        }
    })
}

/// Downloads the raw bytes of a key or value.
async fn download(
    visit: Visit,
    Path((name, part)): Path<(String, String)>,
    Query(place): Query<Place>,
) -> Result<Response> {
    let record = find(&visit, &name, &place).await?.record;
    let bytes: Option<Bytes> = match &*part {
        "key" => record.key,
        "value" => record.value,
        _ => None,
    };
    let bytes = bytes.ok_or_else(|| Trouble::Missing(format!("{part} of this message")))?;
    // Valid topic names are safe in a file name, but the request may contain any characters.
    let file = format!(
        "{}-{}-{}.{part}",
        encoded(&name),
        place.partition,
        place.offset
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
