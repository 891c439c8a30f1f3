//! Produces a new message, or resends an existing one.

mod written;

use super::message::{self, Place};
use super::messages::{Rights, one_partition};
use super::{About, Tab};
use crate::console::{Console, Frame, Notice, Result, Section, Trouble, Visit, render};
use askama::Template;
use axum::extract::{DefaultBodyLimit, Path, Query};
use axum::response::Response;
use axum::routing::get;
use axum::{Form, Router};
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::{Producer, ProducerConfig, Record};
use written::{Kind, Written};

/// Maximum size of key, value and headers; brokers forward requests of at most one mebibyte.
const BYTES_MAX: usize = 1_000_000;
/// Maximum size of the form, in which an encoded byte may take three characters or more.
const FORM_BYTES_MAX: usize = 8 << 20;

pub fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/ui/topics/{topic}/produce", get(ask).post(produce))
        .layer(DefaultBodyLimit::max(FORM_BYTES_MAX))
}

#[derive(Template)]
#[template(path = "topic_produce.html")]
struct Page {
    frame: Frame,
    topic: About,
    written: Written,
}

/// The position of a message to resend.
#[derive(Deserialize)]
struct Again {
    partition: Option<i32>,
    offset: Option<i64>,
}

async fn ask(
    visit: Visit,
    Path(name): Path<String>,
    Query(again): Query<Again>,
) -> Result<Response> {
    let topic = About::of(&visit, &name, Tab::Messages).await?;
    check(&visit, &name)?;
    let mut frame = visit.frame(Section::Topics, format!("Write to {name}"));
    let mut written = Written::default();
    if let (Some(partition), Some(offset)) = (again.partition, again.offset) {
        let found = message::find(&visit, &name, &Place { partition, offset }).await?;
        match bytes(&found.record.key, &found.record.value) > BYTES_MAX {
            false => written = Written::of(&found.record),
            true => {
                frame.notice = Some(bad(format!(
                    "That message is too large for this form: download it and send it with \
                     tidelog produce {name}."
                )));
            }
        }
    }
    let page = Page {
        frame,
        topic,
        written,
    };
    render(&visit, &page)
}

fn check(visit: &Visit, topic: &str) -> Result<()> {
    match Rights::of(visit, topic).write {
        true => Ok(()),
        false => Err(Trouble::Refused(
            "You are not authorized to write to this topic.".to_owned(),
        )),
    }
}

fn bad(text: String) -> Notice {
    Notice {
        is_good: false,
        text,
    }
}

fn bytes(key: &Option<bytes::Bytes>, value: &Option<bytes::Bytes>) -> usize {
    [key, value].into_iter().flatten().map(|b| b.len()).sum()
}

async fn produce(
    visit: Visit,
    Path(name): Path<String>,
    Form(written): Form<Written>,
) -> Result<Response> {
    check(&visit, &name)?;
    let reason = match record(&name, &written) {
        Ok(record) => match send(&visit, record).await {
            Ok((partition, Some(offset))) => {
                let text = format!("Written to partition {partition} at offset {offset}.");
                let place = message::address(&name, partition, offset);
                return Ok(visit.done(&place, text));
            }
            Ok((partition, None)) => {
                let text = format!("Written to partition {partition}.");
                return Ok(visit.done(&super::address(&name), text));
            }
            Err(error) => error.to_string(),
        },
        Err(reason) => reason,
    };
    // Show the form again with its input preserved.
    let topic = About::of(&visit, &name, Tab::Messages).await?;
    let mut frame = visit.frame(Section::Topics, format!("Write to {name}"));
    frame.notice = Some(bad(format!("Nothing was written: {reason}")));
    let page = Page {
        frame,
        topic,
        written,
    };
    render(&visit, &page)
}

/// Builds the record from the form, or describes the invalid field.
fn record(topic: &str, written: &Written) -> Result<Record, String> {
    let partition = one_partition(&written.partition).map_err(|_| {
        let partition = written.partition.trim();
        format!(
            "“{partition}” is not a partition: enter its number, or leave the field empty to \
             partition by key"
        )
    })?;
    let (key, value) = (written.key()?, written.value()?);
    let bytes = bytes(&key, &value);
    if bytes > BYTES_MAX {
        return Err(format!(
            "the message has {bytes} bytes, but this form accepts at most {BYTES_MAX}: use \
             tidelog produce {topic}"
        ));
    }
    Ok(Record {
        topic: topic.into(),
        partition,
        key,
        value,
        headers: written.headers()?,
        timestamp_ms: None,
    })
}

async fn send(visit: &Visit, record: Record) -> tidelog_client::Result<(i32, Option<i64>)> {
    let config = ProducerConfig::default().with_create_topics(false);
    let producer = Producer::new(visit.client(), config).await?;
    let position = producer.send(record).await?.await?;
    Ok((position.partition, position.offset))
}
