//! Writes a message, or one again that is there.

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

/// Of key, value and headers: brokers take requests of a mebibyte from each other.
const BYTES_MAX: usize = 1_000_000;
/// Of the form, where a byte has three characters at worst and some have more.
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

/// A message that is to be sent again.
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
                    "That message is too large for a form: download it, and send it by tidelog \
                     produce {name}."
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
            "You may not write to this topic.".to_owned(),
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
    // What was typed is not lost.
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

/// The record that is meant, or what is wrong with it.
fn record(topic: &str, written: &Written) -> Result<Record, String> {
    let partition = one_partition(&written.partition).map_err(|_| {
        let partition = written.partition.trim();
        format!("“{partition}” is no partition: write its number, or nothing to choose by key")
    })?;
    let (key, value) = (written.key()?, written.value()?);
    let bytes = bytes(&key, &value);
    if bytes > BYTES_MAX {
        return Err(format!(
            "it has {bytes} bytes, and this form takes {BYTES_MAX}: use tidelog produce {topic}"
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
