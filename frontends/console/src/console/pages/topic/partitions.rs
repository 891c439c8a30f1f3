//! A topic's partitions: their replicas, offsets, sizes and reassignments.

use super::held::records;
use super::{About, Tab};
use crate::CLUSTER;
use crate::console::amounts::{count, counted, size};
use crate::console::chart::{Chart, Unit};
use crate::console::{Console, Frame, Result, Section, Visit, render};
use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use axum::response::Response;
use axum::routing::get;
use futures_util::future::join;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_client::{
    Operation, PartitionInfo, Reassignment, ResourceType, TopicInfo, TopicPartition,
};

const ROWS: usize = 50;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/topics/{topic}/partitions", get(show))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Which {
    /// `ill` lists only unhealthy partitions.
    only: String,
    /// The page number, from 1.
    page: Option<usize>,
}

struct Row<'a> {
    partition: &'a PartitionInfo,
    /// The start offset, end offset and record count.
    offsets: Option<(String, String, String)>,
    size: Option<String>,
    /// The source and target brokers of a reassignment.
    moves: Option<(String, String)>,
}

/// Counts of unhealthy partitions.
#[derive(Debug, Default, PartialEq, Eq)]
struct Ill {
    leaderless: usize,
    /// Partitions that have a leader but replicas out of sync.
    behind: usize,
}

#[derive(Template)]
#[template(path = "topic_partitions.html")]
struct Page<'a> {
    frame: Frame,
    topic: &'a About,
    /// Write traffic over the last hour; only available for the busiest topics.
    written: Vec<Chart>,
    rows: Vec<Row<'a>>,
    ill: Ill,
    shows_ill: bool,
    has_sizes: bool,
    may_add: bool,
    may_delete_records: bool,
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
    let topic = About::of(&visit, &name, Tab::Partitions).await?;
    let shows_ill = which.only == "ill";
    let chosen = topic.info.partitions.iter();
    let chosen: Vec<_> = chosen.filter(|p| !shows_ill || is_ill(p)).collect();
    let pages = chosen.len().div_ceil(ROWS).max(1);
    let page = which.page.unwrap_or(1).clamp(1, pages);
    let shown = chosen.into_iter().skip((page - 1) * ROWS).take(ROWS);
    let shown: Vec<_> = shown.collect();
    let traffic = visit.console.house.topic_traffic(&visit.person, &name);
    let (moves, traffic) = join(moves(&visit, &name, &shown), traffic).await;
    let written = traffic.map_or_else(Vec::new, |traffic| {
        vec![
            Chart::new("Records written", Unit::PerSecond, &traffic.records),
            Chart::new("Bytes written", Unit::BytesPerSecond, &traffic.bytes),
        ]
    });
    let only = if shows_ill { "only=ill&" } else { "" };
    let may = |what| !topic.info.internal && visit.may(what, (ResourceType::Topic, &name));
    let page = Page {
        frame: visit.frame(Section::Topics, &name),
        written,
        rows: shown.into_iter().map(|p| row(&topic, p, &moves)).collect(),
        ill: Ill::of(&topic.info),
        shows_ill,
        has_sizes: topic.contents.values().any(|held| held.bytes.is_some()),
        may_add: may(Operation::Alter),
        may_delete_records: may(Operation::Delete),
        base: format!("{}/partitions?{only}", topic.address()),
        topic: &topic,
        page,
        pages,
    };
    render(&visit, &page)
}

fn is_ill(partition: &PartitionInfo) -> bool {
    partition.leader.is_none() || partition.in_sync.len() < partition.replicas.len()
}

impl Ill {
    fn of(topic: &TopicInfo) -> Ill {
        let ill = topic.partitions.iter().filter(|p| is_ill(p));
        let (led, leaderless): (Vec<_>, Vec<_>) = ill.partition(|p| p.leader.is_some());
        Ill {
            leaderless: leaderless.len(),
            behind: led.len(),
        }
    }
}

type Moves = BTreeMap<i32, Reassignment>;

/// Empty if the user may not list reassignments.
async fn moves(visit: &Visit, topic: &str, partitions: &[&PartitionInfo]) -> Moves {
    if !visit.may(Operation::Describe, (ResourceType::Cluster, CLUSTER)) {
        return Moves::new();
    }
    let places = partitions.iter();
    let places: Vec<_> = places
        .map(|p| TopicPartition::new(topic, p.index))
        .collect();
    let Ok(admin) = visit.admin().await else {
        return Moves::new();
    };
    let found = admin.list_reassignments(Some(&places)).await;
    let found = found.unwrap_or_default().into_iter();
    found.map(|one| (one.partition.partition, one)).collect()
}

fn row<'a>(topic: &About, partition: &'a PartitionInfo, moves: &Moves) -> Row<'a> {
    let held = topic.contents_of(partition.index);
    let moving = moves.get(&partition.index);
    Row {
        partition,
        offsets: held.map(|held| {
            let [first, next] = [held.start_offset, held.end_offset].map(count);
            (first, next, count(records(held)))
        }),
        size: held.and_then(|held| held.bytes).map(size),
        moves: moving.map(|one| (ids(&one.from()), ids(&one.to()))),
    }
}

fn ids(brokers: &[i32]) -> String {
    let ids: Vec<String> = brokers.iter().map(i32::to_string).collect();
    ids.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_ill_without_a_leader_or_with_replicas_behind() {
        let partition = |leader, in_sync: &[i32]| PartitionInfo {
            index: 0,
            leader,
            leader_epoch: 1,
            replicas: vec![1, 2, 3],
            in_sync: in_sync.to_vec(),
            offline: Vec::new(),
        };
        let topic = TopicInfo {
            name: "orders".to_owned(),
            id: [0; 16],
            internal: false,
            partitions: vec![
                partition(Some(1), &[1, 2, 3]),
                partition(Some(1), &[1, 2]),
                partition(None, &[]),
                partition(None, &[1, 2, 3]),
            ],
        };
        let ill = Ill {
            leaderless: 2,
            behind: 1,
        };
        assert_eq!(Ill::of(&topic), ill);
    }
}
