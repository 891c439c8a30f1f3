//! Produces a new message, or resends an existing one.

mod encode;
mod form;
mod headers;

use super::message::{self, MessagePosition};
use super::messages::{TopicPermissions, parse_partition};
use super::{Tab, TopicHeader, subjects};
use crate::console::pages::schemas::subject_url;
use crate::console::{Console, Frame, Notice, PageError, PageRequest, Result, Section, render};
use askama::Template;
use axum::extract::{DefaultBodyLimit, Path, Query};
use axum::response::Response;
use axum::routing::get;
use axum::{Form, Router};
use form::{Kind, ProduceForm};
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::schemas::Part;
use tidelog_client::{Error, Producer, ProducerConfig, Record};
use tokio::time::timeout;

/// Maximum size of key, value and headers; brokers forward requests of at most one mebibyte.
const BYTES_MAX: usize = 1_000_000;
/// Maximum size of the form, in which an encoded byte may take three characters or more.
const FORM_BYTES_MAX: usize = 8 << 20;
/// How long the form tries to write its message.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the outcome waits for the rest of the page that shows it.
const PAGE_TIMEOUT: Duration = Duration::from_secs(3);

pub fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/ui/topics/{topic}/produce", get(show_form).post(produce))
        .layer(DefaultBodyLimit::max(FORM_BYTES_MAX))
}

#[derive(Template)]
#[template(path = "topic_produce.html")]
struct Page {
    frame: Frame,
    topic: TopicHeader,
    form: ProduceForm,
}

/// The position of a message to resend.
#[derive(Deserialize)]
struct ResendQuery {
    partition: Option<i32>,
    offset: Option<i64>,
}

async fn show_form(
    request: PageRequest,
    Path(name): Path<String>,
    Query(resend): Query<ResendQuery>,
) -> Result<Response> {
    let topic = TopicHeader::of(&request, &name, Tab::Messages).await?;
    check(&request, &name)?;
    let mut frame = request.frame(Section::Topics, format!("Write to {name}"));
    let kind = |part| {
        let url = subject_url(&subjects::name(&name, part));
        match topic.subjects.iter().any(|(_, subject)| *subject == url) {
            true => Kind::Schema,
            false => Kind::Text,
        }
    };
    let mut form = ProduceForm {
        key_kind: kind(Part::Key),
        value_kind: kind(Part::Value),
        ..ProduceForm::default()
    };
    if let (Some(partition), Some(offset)) = (resend.partition, resend.offset) {
        let found = message::find(&request, &name, &MessagePosition { partition, offset }).await?;
        match bytes(&found.record.key, &found.record.value) > BYTES_MAX {
            false => {
                form = ProduceForm::of(&found.record);
                form.headers = headers::format(&found.record.headers);
            }
            true => {
                frame.notice = Some(error_notice(format!(
                    "That message is too large for this form: download it and send it with \
                     tidelog produce {name}."
                )));
            }
        }
    }
    let page = Page { frame, topic, form };
    render(&request, &page)
}

fn check(request: &PageRequest, topic: &str) -> Result<()> {
    match TopicPermissions::of(request, topic).write {
        true => Ok(()),
        false => Err(PageError::Rejected(
            "You are not authorized to write to this topic.".to_owned(),
        )),
    }
}

fn error_notice(text: String) -> Notice {
    Notice {
        is_success: false,
        text,
    }
}

fn bytes(key: &Option<bytes::Bytes>, value: &Option<bytes::Bytes>) -> usize {
    [key, value].into_iter().flatten().map(|b| b.len()).sum()
}

async fn produce(
    request: PageRequest,
    Path(name): Path<String>,
    Form(mut form): Form<ProduceForm>,
) -> Result<Response> {
    check(&request, &name)?;
    let written = async {
        form.apply_subjects().map_err(Failure::Refused)?;
        let record = record(&request, &name, &form).await;
        send(&request, record.map_err(Failure::Refused)?).await
    };
    let text = match written.await {
        Ok((partition, offset)) => return Ok(confirm(&request, &name, partition, offset).await),
        Err(Failure::Refused(reason)) => format!("Nothing was written: {reason}"),
        Err(Failure::Unknown(reason)) => format!(
            "The outcome is unknown, and the message may still be written. Look for it before you \
             send it again. The cause: {reason}"
        ),
    };
    // Show the form again with its input preserved.
    let topic = TopicHeader::of(&request, &name, Tab::Messages);
    let Ok(Ok(topic)) = timeout(PAGE_TIMEOUT, topic).await else {
        return Err(PageError::Unavailable(text));
    };
    let mut frame = request.frame(Section::Topics, format!("Write to {name}"));
    frame.notice = Some(error_notice(text));
    let page = Page { frame, topic, form };
    render(&request, &page)
}

/// Reports a success on the message's page, or on an empty form if the user cannot read the message,
/// for lack of permission or behind an open transaction.
async fn confirm(
    request: &PageRequest,
    topic: &str,
    partition: i32,
    offset: Option<i64>,
) -> Response {
    let mut url = format!("{}/produce", super::url(topic));
    let Some(offset) = offset else {
        return request.redirect_success(&url, format!("Written to partition {partition}."));
    };
    let position = MessagePosition { partition, offset };
    if TopicPermissions::of(request, topic).read
        && let Ok(Ok(_)) = timeout(PAGE_TIMEOUT, message::find(request, topic, &position)).await
    {
        url = message::url(topic, partition, offset);
    }
    let text = format!("Written to partition {partition} at offset {offset}.");
    request.redirect_success(&url, text)
}

/// Builds the record from the form, or describes the invalid field.
async fn record(request: &PageRequest, topic: &str, form: &ProduceForm) -> Result<Record, String> {
    let partition = parse_partition(&form.partition).map_err(|_| {
        let partition = form.partition.trim();
        format!(
            "“{partition}” is not a partition: enter its number, or leave the field empty to \
             partition by key"
        )
    })?;
    let mut record = Record {
        topic: topic.into(),
        partition,
        key: form.key()?,
        value: form.value()?,
        headers: headers::parse(&form.headers)?,
        timestamp_ms: None,
    };
    encode::encode(request, form, &mut record).await?;
    let bytes = bytes(&record.key, &record.value);
    if bytes > BYTES_MAX {
        return Err(format!(
            "the message has {bytes} bytes, but this form accepts at most {BYTES_MAX}: use \
             tidelog produce {topic}"
        ));
    }
    Ok(record)
}

/// Why a message is not known to be written.
enum Failure {
    Refused(String),
    Unknown(String),
}

/// Returns the partition and the offset.
async fn send(request: &PageRequest, record: Record) -> Result<(i32, Option<i64>), Failure> {
    let refused = |error: Error| Failure::Refused(error.to_string());
    let config = ProducerConfig::default()
        .with_create_topics(false)
        .with_delivery_timeout(DELIVERY_TIMEOUT);
    let client = request.client().with_request_timeout(DELIVERY_TIMEOUT / 2);
    let producer = Producer::new(client, config).await.map_err(refused)?;
    match producer.send(record).await.map_err(refused)?.await {
        Ok(position) => Ok((position.partition, position.offset)),
        // A producer reports this only for a record that no broker can have written.
        Err(error @ Error::Timeout { .. }) => Err(refused(error)),
        Err(error) if error.is_outcome_unknown() => Err(Failure::Unknown(error.to_string())),
        Err(error) => Err(refused(error)),
    }
}
