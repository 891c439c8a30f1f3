//! Produces a new message, or resends an existing one.

mod encode;
mod form;

use super::message::{self, MessagePosition};
use super::messages::{TopicPermissions, parse_partition};
use super::{Tab, TopicHeader};
use crate::console::{Console, Frame, Notice, PageError, PageRequest, Result, Section, render};
use askama::Template;
use axum::extract::{DefaultBodyLimit, Path, Query};
use axum::response::Response;
use axum::routing::get;
use axum::{Form, Router};
use form::{Kind, ProduceForm};
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::{Producer, ProducerConfig, Record};

/// Maximum size of key, value and headers; brokers forward requests of at most one mebibyte.
const BYTES_MAX: usize = 1_000_000;
/// Maximum size of the form, in which an encoded byte may take three characters or more.
const FORM_BYTES_MAX: usize = 8 << 20;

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
    let mut form = ProduceForm::default();
    if let (Some(partition), Some(offset)) = (resend.partition, resend.offset) {
        let found = message::find(&request, &name, &MessagePosition { partition, offset }).await?;
        match bytes(&found.record.key, &found.record.value) > BYTES_MAX {
            false => form = ProduceForm::of(&found.record),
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
    Form(form): Form<ProduceForm>,
) -> Result<Response> {
    check(&request, &name)?;
    let reason = match record(&request, &name, &form).await {
        Ok(record) => match send(&request, record).await {
            Ok((partition, Some(offset))) => {
                let text = format!("Written to partition {partition} at offset {offset}.");
                let url = message::url(&name, partition, offset);
                return Ok(request.redirect_success(&url, text));
            }
            Ok((partition, None)) => {
                let text = format!("Written to partition {partition}.");
                return Ok(request.redirect_success(&super::url(&name), text));
            }
            Err(error) => error.to_string(),
        },
        Err(reason) => reason,
    };
    // Show the form again with its input preserved.
    let topic = TopicHeader::of(&request, &name, Tab::Messages).await?;
    let mut frame = request.frame(Section::Topics, format!("Write to {name}"));
    frame.notice = Some(error_notice(format!("Nothing was written: {reason}")));
    let page = Page { frame, topic, form };
    render(&request, &page)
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
        headers: form.headers()?,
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

async fn send(request: &PageRequest, record: Record) -> tidelog_client::Result<(i32, Option<i64>)> {
    let config = ProducerConfig::default().with_create_topics(false);
    let producer = Producer::new(request.client(), config).await?;
    let position = producer.send(record).await?.await?;
    Ok((position.partition, position.offset))
}
