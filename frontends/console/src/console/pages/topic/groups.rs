//! The groups that consume a topic, and their lag.

use super::{About, Tab};
use crate::console::amounts::{count, counted};
use crate::console::{Console, Frame, Result, Section, Visit, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use tidelog_client::{Admin, PartitionContents, TopicReader};
use tidelog_ops::listing::{self, Gap};
use tidelog_ops::progress;

const ROWS: usize = 50;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/topics/{topic}/groups", get(show))
}

#[derive(Deserialize)]
struct Which {
    /// The page number, from 1.
    page: Option<usize>,
}

struct Row {
    reader: TopicReader,
    /// The group's lag in records; `None` if unknown.
    lag: Option<i64>,
}

#[derive(Template)]
#[template(path = "topic_groups.html")]
struct Page {
    frame: Frame,
    topic: About,
    rows: Vec<Row>,
    found: usize,
    refusal: Option<String>,
    gap: Option<Gap>,
    /// The URL prefix for pagination links.
    base: String,
    page: usize,
    pages: usize,
}

async fn show(
    visit: Visit,
    Path(name): Path<String>,
    Query(which): Query<Which>,
) -> Result<Response> {
    let topic = About::of(&visit, &name, Tab::Groups).await?;
    let admin = visit.admin().await?;
    let (readers, gap) = listing::checked(&admin, admin.readers(&topic.info)).await;
    let (readers, refusal) = match readers {
        Ok(readers) => (readers, None),
        Err(error) => (Vec::new(), Some(error.to_string())),
    };
    let assigned = assignments(&admin, &readers, &name).await;
    let rows = readers.into_iter().map(|reader| Row {
        lag: match reader.group.kind == SHARE {
            true => reader.waiting.filter(|_| topic.held.leaderless == 0),
            false => assigned
                .get(&reader.group.group_id)
                .and_then(|assigned| lag(&reader.next, assigned, |index| topic.contents_of(index))),
        },
        reader,
    });
    let mut rows: Vec<Row> = rows.collect();
    // Highest lag first.
    rows.sort_by_key(|row| Reverse(row.lag));
    let found = rows.len();
    let pages = found.div_ceil(ROWS).max(1);
    let page = which.page.unwrap_or(1).clamp(1, pages);
    let page = Page {
        frame: visit.frame(Section::Topics, &name),
        rows: rows
            .into_iter()
            .skip((page - 1) * ROWS)
            .take(ROWS)
            .collect(),
        base: format!("{}/groups?", topic.address()),
        topic,
        found,
        refusal,
        gap,
        page,
        pages,
    };
    render(&visit, &page)
}

/// Kafka's group type for queues.
const SHARE: &str = "share";

impl Row {
    fn is_queue(&self) -> bool {
        self.reader.group.kind == SHARE
    }

    fn address(&self) -> String {
        let part = if self.is_queue() { "queues" } else { "groups" };
        format!("/ui/{part}/{}", encoded(&self.reader.group.group_id))
    }
}

/// The partitions of `topic` that each consumer group has assigned to its members.
async fn assignments(
    admin: &Admin,
    readers: &[TopicReader],
    topic: &str,
) -> HashMap<String, BTreeSet<i32>> {
    let groups = readers.iter().map(|reader| reader.group.clone());
    let groups: Vec<_> = groups.filter(|group| group.kind != SHARE).collect();
    let glances = admin.glance(&groups).await.into_iter();
    let each = glances.map(|glance| {
        let group = glance.description;
        let places = group.members.iter().flat_map(|member| &member.partitions);
        let places = places.filter(|place| *place.topic == *topic);
        let partitions = places.map(|place| place.partition).collect();
        (group.group_id, partitions)
    });
    each.collect()
}

/// The lag as the group's own page counts it; `None` if a partition's offsets are unknown.
fn lag<'a>(
    committed: &BTreeMap<i32, i64>,
    assigned: &BTreeSet<i32>,
    held: impl Fn(i32) -> Option<&'a PartitionContents>,
) -> Option<i64> {
    let partitions: BTreeSet<&i32> = committed.keys().chain(assigned).collect();
    let of_each = partitions.into_iter().map(|partition| {
        let held = held(*partition)?;
        let committed = committed.get(partition).copied();
        progress::lag(committed, Some(held.start_offset), Some(held.end_offset))
    });
    of_each.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_covers_committed_and_assigned_partitions() {
        let held = PartitionContents {
            start_offset: 10,
            end_offset: 30,
            bytes: None,
        };
        let lag = |committed: &[(i32, i64)], assigned: &[i32]| {
            let committed = committed.iter().copied().collect();
            let assigned = assigned.iter().copied().collect();
            lag(&committed, &assigned, |index| (index < 2).then_some(&held))
        };
        assert_eq!(lag(&[(0, 25), (1, 30)], &[]), Some(5));
        assert_eq!(lag(&[(0, 25)], &[0, 1]), Some(25));
        assert_eq!(lag(&[(0, 3)], &[]), Some(27));
        assert_eq!(lag(&[(0, 40)], &[]), Some(0));
        assert_eq!(lag(&[(0, 25), (2, 0)], &[]), None);
    }
}
