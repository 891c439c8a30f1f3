//! The messages of a topic: the newest across all partitions, or those from a position on.

use super::{About, Tab};
use crate::console::records::cursor::Way;
use crate::console::records::filter::Kind;
use crate::console::records::row::{Forms, Row};
use crate::console::records::shown::Form;
use crate::console::records::spans::{self, Spans};
use crate::console::records::walk::{self, OfTopic};
use crate::console::{Console, Frame, Notice, Result, Section, Trouble, Visit, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_client::{Error, Operation, ResourceType, TopicInfo};

const ROWS: usize = 50;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/topics/{topic}", get(list))
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Which {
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
pub struct Rights {
    pub read: bool,
    pub write: bool,
}

impl Rights {
    pub fn of(visit: &Visit, topic: &str) -> Rights {
        let may = |what| {
            let house = &visit.console.house;
            house.may(&visit.person, what, (ResourceType::Topic, topic))
        };
        Rights {
            read: may(Operation::Read),
            write: may(Operation::Write),
        }
    }
}

#[derive(Template)]
#[template(path = "topic_messages.html")]
struct Page {
    frame: Frame,
    topic: About,
    rights: Rights,
    which: Which,
    rows: Vec<Row>,
    /// The URLs of the adjacent pages.
    newer: Option<String>,
    older: Option<String>,
    /// Messages about partitions that cannot be read.
    failed: Vec<String>,
    /// Whether the topic has no messages at all.
    is_empty: bool,
}

impl Which {
    /// `None` for all partitions.
    fn partition(&self) -> Result<Option<i32>> {
        one_partition(&self.partition)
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
    fn begins_at_place(&self) -> bool {
        !self.from.trim().is_empty()
    }

    /// The URL of this listing, without pagination offsets.
    fn address(&self, topic: &About) -> String {
        format!(
            "{}?partition={}&from={}&keys={}&values={}",
            topic.address(),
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
pub fn one_partition(text: &str) -> Result<Option<i32>> {
    match text.trim() {
        "" => Ok(None),
        number => number.parse().map(Some).map_err(|_| {
            let reason = format!(
                "“{number}” is not a partition: enter its number, or leave the field empty \
                     for all"
            );
            Trouble::Refused(reason)
        }),
    }
}

/// Describes read errors, with one line for all partitions that share an error.
pub fn told(failed: &[(i32, Error)]) -> Vec<String> {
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
pub fn silent(topic: &TopicInfo, all: &Spans, partition: Option<i32>) -> Option<String> {
    let wanted = topic.partitions.iter().map(|p| p.index);
    let wanted = wanted.filter(|index| partition.is_none_or(|partition| partition == *index));
    let silent = wanted.filter(|index| !all.contains_key(index));
    let silent: Vec<String> = silent.map(|index| index.to_string()).collect();
    let (word, verb) = match silent.len() {
        0 => return None,
        1 => ("Partition", "is"),
        _ => ("Partitions", "are"),
    };
    let which = silent.join(", ");
    Some(format!(
        "{word} {which} {verb} not shown, because no leader responded. Try again in a moment."
    ))
}

async fn list(
    visit: Visit,
    Path(name): Path<String>,
    Query(which): Query<Which>,
) -> Result<Response> {
    let topic = About::of(&visit, &name, Tab::Messages).await?;
    let rights = Rights::of(&visit, &name);
    let mut frame = visit.frame(Section::Topics, &name);
    let admin = visit.admin().await?;
    let partition = which.partition()?;
    let all = spans::all(&admin, &topic.info, &topic.contents, partition).await?;
    let log = OfTopic {
        admin: admin.clone(),
        name: name.clone(),
    };
    let mut begin = None;
    if !which.before.is_empty() {
        begin = Some((spans::read_marks(&which.before), Way::Back));
    } else if !which.after.is_empty() {
        begin = Some((spans::read_marks(&which.after), Way::On));
    } else if which.begins_at_place() {
        match spans::find(&admin, &name, &all, &which.from).await? {
            Ok(offsets) => begin = Some((offsets, Way::On)),
            Err(text) => {
                let is_good = false;
                frame.notice = Some(Notice { is_good, text });
            }
        }
    }
    let (mut wanted, mut way) = match begin {
        _ if !rights.read => (Spans::new(), Way::Back),
        Some((marks, way)) => (spans::beyond(&all, &marks, way), way),
        None => (all.clone(), Way::Back),
    };
    let forms = which.forms();
    let read = loop {
        let mut read = walk::page(&log, &wanted, way, ROWS, |found| Row::of(found, forms)).await?;
        if way == Way::On && !which.begins_at_place() {
            if read.rows.len() < ROWS {
                // This is a partial page of the newest messages, so fill it with earlier ones.
                (wanted, way) = (all.clone(), Way::Back);
                continue;
            }
            read.rows.reverse();
        } else if way == Way::Back && which.begins_at_place() {
            read.rows.reverse();
        }
        break read;
    };
    let [older, newer] = beside(&all, &read.covered);
    let base = which.address(&topic);
    let page = Page {
        frame,
        rights,
        rows: read.rows,
        newer: newer.map(|marks| format!("{base}&after={marks}")),
        older: older.map(|marks| format!("{base}&before={marks}")),
        failed: silent(&topic.info, &all, partition)
            .into_iter()
            .chain(told(&read.failed))
            .collect(),
        is_empty: all.values().all(std::ops::Range::is_empty),
        topic,
        which,
    };
    render(&visit, &page)
}

/// The pagination offsets for older and newer messages, where there are any.
fn beside(all: &Spans, covered: &Spans) -> [Option<String>; 2] {
    let lies = |is_there: fn(&std::ops::Range<i64>, &std::ops::Range<i64>) -> bool| {
        covered.iter().any(|(partition, covered)| {
            let span = all.get(partition);
            span.is_some_and(|span| is_there(span, covered))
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
    fn pages_beside_this_one_are_named_where_there_are_any() {
        let all = Spans::from([(0, 0..100), (1, 5..5)]);
        let beside = |covered: std::ops::Range<i64>| {
            let [older, newer] = beside(&all, &Spans::from([(0, covered), (1, 5..5)]));
            (older.unwrap_or_default(), newer.unwrap_or_default())
        };
        let marks = |older: &str, newer: &str| (older.to_owned(), newer.to_owned());
        assert_eq!(beside(50..100), marks("0-50_1-5", ""));
        assert_eq!(beside(10..60), marks("0-10_1-5", "0-60_1-5"));
        assert_eq!(beside(0..50), marks("", "0-50_1-5"));
        assert_eq!(beside(0..100), marks("", ""));
    }

    #[test]
    fn what_is_wrong_with_many_partitions_is_said_once() {
        let lost = |partition| Error::NoLeader {
            topic: "t".to_owned(),
            partition,
        };
        let failed: Vec<_> = [1, 4].map(|p| (p, lost(p))).into();
        let expected = "Partitions 1, 4 cannot be read: no leader is available";
        assert_eq!(told(&failed), [expected]);
    }
}
