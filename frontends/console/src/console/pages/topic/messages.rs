//! The messages of a topic: the newest across all partitions, or those from a position on.

use super::{Tab, TopicHeader};
use crate::console::records::cursor::Direction;
use crate::console::records::decode::Decoder;
use crate::console::records::filter::Kind;
use crate::console::records::merge::{self, TopicLog};
use crate::console::records::render::Form;
use crate::console::records::row::{Forms, Row};
use crate::console::records::spans::{self, Spans};
use crate::console::{
    Console, Frame, Notice, PageError, PageRequest, Result, Section, encoded, render,
};
use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_client::{Admin, Error, Operation, ResourceType, TopicInfo, TopicPartition};
use tidelog_ops::open_transactions;

const ROWS: usize = 50;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/topics/{topic}", get(list))
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct ListQuery {
    /// Empty for all partitions.
    partition: String,
    /// A start position in input syntax. If set, the oldest message is listed first.
    from: String,
    /// Pagination offsets from another page; at most one of the two is set.
    before: String,
    after: String,
    keys: Form,
    values: Form,
}

/// The user's permissions to read and write a topic's messages.
pub struct TopicPermissions {
    pub read: bool,
    pub write: bool,
}

impl TopicPermissions {
    pub fn of(request: &PageRequest, topic: &str) -> TopicPermissions {
        let may = |operation| {
            let broker = &request.console.broker;
            broker.is_authorized(&request.user, operation, (ResourceType::Topic, topic))
        };
        TopicPermissions {
            read: may(Operation::Read),
            write: may(Operation::Write),
        }
    }
}

#[derive(Template)]
#[template(path = "topic_messages.html")]
struct Page {
    frame: Frame,
    topic: TopicHeader,
    permissions: TopicPermissions,
    query: ListQuery,
    rows: Vec<Row>,
    /// The URLs of the adjacent pages.
    newer: Option<String>,
    older: Option<String>,
    /// Messages about partitions that cannot be read.
    failed: Vec<String>,
    /// Whether the topic has no messages at all.
    is_empty: bool,
}

impl ListQuery {
    /// `None` for all partitions.
    fn partition(&self) -> Result<Option<i32>> {
        parse_partition(&self.partition)
    }

    fn forms(&self) -> Forms {
        Forms {
            keys: self.keys,
            values: self.values,
        }
    }

    fn is_customized(&self) -> bool {
        !self.partition.is_empty() || !self.from.is_empty() || self.forms() != Forms::default()
    }

    /// Whether a start position is set, so that the oldest message is listed first.
    fn has_start_position(&self) -> bool {
        !self.from.trim().is_empty()
    }

    /// The URL of this listing, without pagination offsets.
    fn url(&self, topic: &TopicHeader) -> String {
        format!(
            "{}?partition={}&from={}&keys={}&values={}",
            topic.url(),
            encoded(self.partition.trim()),
            encoded(self.from.trim()),
            self.keys.word(),
            self.values.word()
        )
    }
}

/// Parses a partition field; `None` for all partitions.
///
/// # Errors
/// Fails if the text is not a number.
pub fn parse_partition(text: &str) -> Result<Option<i32>> {
    match text.trim() {
        "" => Ok(None),
        number => number.parse().map(Some).map_err(|_| {
            let reason = format!(
                "“{number}” is not a partition: enter its number, or leave the field empty \
                     for all"
            );
            PageError::Rejected(reason)
        }),
    }
}

/// Describes read errors, with one line for all partitions that share an error.
pub fn describe_failures(failed: &[(i32, Error)]) -> Vec<String> {
    let mut reasons: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (partition, error) in failed {
        let reason = match error {
            Error::NoLeader { .. } => "no leader is available".to_owned(),
            error => error.to_string(),
        };
        let partitions = reasons.entry(reason).or_default();
        partitions.push(partition.to_string());
    }
    let lines = reasons.into_iter().map(|(reason, partitions)| {
        let word = if partitions.len() == 1 {
            "Partition"
        } else {
            "Partitions"
        };
        format!("{word} {} cannot be read: {reason}", partitions.join(", "))
    });
    lines.collect()
}

/// Describes the partitions whose leaders did not report their offsets.
pub fn describe_missing(topic: &TopicInfo, all: &Spans, partition: Option<i32>) -> Option<String> {
    let selected = topic.partitions.iter().map(|p| p.index);
    let selected = selected.filter(|index| partition.is_none_or(|partition| partition == *index));
    let missing = selected.filter(|index| !all.contains_key(index));
    let missing: Vec<String> = missing.map(|index| index.to_string()).collect();
    let (word, verb) = match missing.len() {
        0 => return None,
        1 => ("Partition", "is"),
        _ => ("Partitions", "are"),
    };
    let query = missing.join(", ");
    Some(format!(
        "{word} {query} {verb} not shown, because no leader responded. Try again in a moment."
    ))
}

/// Describes the partitions in which an open transaction hides messages of the spans.
pub async fn describe_held_back(admin: &Admin, topic: &str, all: &Spans) -> Option<String> {
    let partitions = Vec::from_iter(all.keys().map(|index| TopicPartition::new(topic, *index)));
    let found = open_transactions::first_offsets(admin, &partitions);
    let found = tokio::time::timeout(spans::OFFSETS_TIMEOUT, found).await;
    let mut found = found.ok()?.ok()?;
    found.retain(|at, first| {
        let span = all.get(&at.partition);
        span.is_some_and(|span| !span.is_empty() && *first < span.end)
    });
    let listed = open_transactions::listed(&found)?;
    Some(format!(
        "An open transaction holds back the messages of {listed}."
    ))
}

async fn list(
    request: PageRequest,
    Path(name): Path<String>,
    Query(query): Query<ListQuery>,
) -> Result<Response> {
    let topic = TopicHeader::of(&request, &name, Tab::Messages).await?;
    let permissions = TopicPermissions::of(&request, &name);
    let mut frame = request.frame(Section::Topics, &name);
    let admin = request.admin().await?;
    let partition = query.partition()?;
    let all = spans::all(&admin, &topic.info, &topic.contents, partition).await?;
    let log = TopicLog {
        admin: admin.clone(),
        name: name.clone(),
    };
    let mut begin = None;
    if !query.before.is_empty() {
        begin = Some((spans::read_marks(&query.before), Direction::Backward));
    } else if !query.after.is_empty() {
        begin = Some((spans::read_marks(&query.after), Direction::Forward));
    } else if query.has_start_position() {
        match spans::parse(&query.from) {
            Ok(position) => {
                let offsets = spans::find(&admin, &name, &all, position).await?;
                begin = Some((offsets, Direction::Forward));
            }
            Err(text) => {
                let is_success = false;
                frame.notice = Some(Notice { is_success, text });
            }
        }
    }
    let (mut selected, mut direction) = match begin {
        _ if !permissions.read => (Spans::new(), Direction::Backward),
        Some((marks, direction)) => (spans::beyond(&all, &marks, direction), direction),
        None => (all.clone(), Direction::Backward),
    };
    let forms = query.forms();
    let mut read = loop {
        let mut read = merge::page(&log, &selected, direction, ROWS, |found| {
            Row::of(found, forms)
        })
        .await?;
        if direction == Direction::Forward && !query.has_start_position() {
            if read.rows.len() < ROWS && read.failed.is_empty() {
                // This is a partial page of the newest messages, so fill it with earlier ones.
                (selected, direction) = (all.clone(), Direction::Backward);
                continue;
            }
            read.rows.reverse();
        } else if direction == Direction::Backward && query.has_start_position() {
            read.rows.reverse();
        }
        break read;
    };
    let fields = Row::fields(&mut read.rows);
    Decoder::of(&request).decode_short(fields).await;
    let [older, newer] = adjacent_marks(&all, &read.covered);
    let base = query.url(&topic);
    let held_back = describe_held_back(&admin, &name, &all).await;
    let page = Page {
        frame,
        permissions,
        rows: read.rows,
        newer: newer.map(|marks| format!("{base}&after={marks}")),
        older: older.map(|marks| format!("{base}&before={marks}")),
        failed: describe_missing(&topic.info, &all, partition)
            .into_iter()
            .chain(describe_failures(&read.failed))
            .chain(held_back)
            .collect(),
        is_empty: all.values().all(std::ops::Range::is_empty),
        topic,
        query,
    };
    render(&request, &page)
}

/// The pagination offsets for older and newer messages, where there are any.
fn adjacent_marks(all: &Spans, covered: &Spans) -> [Option<String>; 2] {
    let lies = |extends: fn(&std::ops::Range<i64>, &std::ops::Range<i64>) -> bool| {
        covered.iter().any(|(partition, covered)| {
            let span = all.get(partition);
            span.is_some_and(|span| extends(span, covered))
        })
    };
    let starts = covered.iter().map(|(p, covered)| (*p, covered.start));
    let ends = covered.iter().map(|(p, covered)| (*p, covered.end));
    [
        lies(|span, covered| covered.start > span.start).then(|| spans::marks(starts)),
        lies(|span, covered| covered.end < span.end).then(|| spans::marks(ends)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjacent_pages_are_linked_if_they_exist() {
        let all = Spans::from([(0, 0..100), (1, 5..5)]);
        let beside = |covered: std::ops::Range<i64>| {
            let [older, newer] = adjacent_marks(&all, &Spans::from([(0, covered), (1, 5..5)]));
            (older.unwrap_or_default(), newer.unwrap_or_default())
        };
        let marks = |older: &str, newer: &str| (older.to_owned(), newer.to_owned());
        assert_eq!(beside(50..100), marks("0-50_1-5", ""));
        assert_eq!(beside(10..60), marks("0-10_1-5", "0-60_1-5"));
        assert_eq!(beside(0..50), marks("", "0-50_1-5"));
        assert_eq!(beside(0..100), marks("", ""));
    }

    #[test]
    fn a_shared_error_is_reported_once() {
        let lost = |partition| Error::NoLeader {
            topic: "t".to_owned(),
            partition,
        };
        let failed: Vec<_> = [1, 4].map(|p| (p, lost(p))).into();
        let expected = "Partitions 1, 4 cannot be read: no leader is available";
        assert_eq!(describe_failures(&failed), [expected]);
    }
}
