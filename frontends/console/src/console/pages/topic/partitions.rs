//! A topic's partitions: their replicas, offsets, sizes and reassignments.

use super::size::records;
use super::{Tab, TopicHeader};
use crate::CLUSTER;
use crate::console::chart::{Chart, Unit};
use crate::console::format::{count, counted, size};
use crate::console::{Console, Frame, PageRequest, Pagination, Result, Section, render};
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
use tidelog_values::cold::CollectMap as _;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/topics/{topic}/partitions", get(show))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ListQuery {
    /// `unhealthy` lists only unhealthy partitions.
    only: String,
    /// The page number, from 1.
    page: Option<usize>,
}

struct Row<'a> {
    partition: &'a PartitionInfo,
    /// The start offset, end offset and record count.
    offsets: Option<(String, String, String)>,
    size: Option<String>,
    /// The remote size and the upload lag of a tiered partition.
    tiered: Option<(String, String)>,
    /// The source and target brokers of a reassignment.
    reassignments: Option<(String, String)>,
}

/// Counts of unhealthy partitions.
#[derive(Debug, Default, PartialEq, Eq)]
struct Unhealthy {
    leaderless: usize,
    /// Partitions that have a leader but replicas out of sync.
    under_replicated: usize,
}

#[derive(Template)]
#[template(path = "topic_partitions.html")]
struct Page<'a> {
    frame: Frame,
    topic: &'a TopicHeader,
    /// Write traffic over the last hour; only available for the busiest topics.
    written: Vec<Chart>,
    rows: Vec<Row<'a>>,
    unhealthy: Unhealthy,
    only_unhealthy: bool,
    has_sizes: bool,
    is_tiered: bool,
    may_add: bool,
    may_delete_records: bool,
    pagination: Pagination,
}

async fn show(
    request: PageRequest,
    Path(name): Path<String>,
    Query(query): Query<ListQuery>,
) -> Result<Response> {
    let topic = TopicHeader::of(&request, &name, Tab::Partitions).await?;
    let only_unhealthy = query.only == "ill";
    let chosen = topic.info.partitions.iter();
    let chosen: Vec<_> = chosen
        .filter(|p| !only_unhealthy || is_unhealthy(p))
        .collect();
    let only = if only_unhealthy { "only=ill&" } else { "" };
    let base = format!("{}/partitions?{only}", topic.url());
    let pagination = Pagination::new(chosen.len(), query.page, base);
    let shown = pagination.select(chosen);
    let traffic = request.console.broker.topic_traffic(&request.user, &name);
    let (reassignments, traffic) = join(reassignments(&request, &name, &shown), traffic).await;
    let written = traffic.map_or_else(Vec::new, |traffic| {
        vec![
            Chart::new("Records written", Unit::PerSecond, &traffic.records),
            Chart::new("Bytes written", Unit::BytesPerSecond, &traffic.bytes),
        ]
    });
    let may =
        |operation| !topic.info.internal && request.may(operation, (ResourceType::Topic, &name));
    let page = Page {
        frame: request.frame(Section::Topics, &name),
        written,
        rows: shown
            .into_iter()
            .map(|p| row(&topic, p, &reassignments))
            .collect(),
        unhealthy: Unhealthy::of(&topic.info),
        only_unhealthy,
        has_sizes: topic
            .contents
            .values()
            .any(|contents| contents.bytes.is_some()),
        is_tiered: !topic.tiered.is_empty(),
        may_add: may(Operation::Alter),
        may_delete_records: may(Operation::Delete),
        topic: &topic,
        pagination,
    };
    render(&request, &page)
}

fn is_unhealthy(partition: &PartitionInfo) -> bool {
    partition.leader.is_none() || partition.in_sync.len() < partition.replicas.len()
}

impl Unhealthy {
    fn of(topic: &TopicInfo) -> Unhealthy {
        let unhealthy = topic.partitions.iter().filter(|p| is_unhealthy(p));
        let (led, leaderless): (Vec<_>, Vec<_>) = unhealthy.partition(|p| p.leader.is_some());
        Unhealthy {
            leaderless: leaderless.len(),
            under_replicated: led.len(),
        }
    }
}

type Reassignments = BTreeMap<i32, Reassignment>;

/// Empty if the user may not list reassignments.
async fn reassignments(
    request: &PageRequest,
    topic: &str,
    partitions: &[&PartitionInfo],
) -> Reassignments {
    if !request.may(Operation::Describe, (ResourceType::Cluster, CLUSTER)) {
        return Reassignments::new();
    }
    let topic_partitions = partitions.iter();
    let topic_partitions: Vec<_> = topic_partitions
        .map(|p| TopicPartition::new(topic, p.index))
        .collect();
    let Ok(admin) = request.admin().await else {
        return Reassignments::new();
    };
    let found = admin.list_reassignments(Some(&topic_partitions)).await;
    let found = found.unwrap_or_default().into_iter();
    found
        .map(|one| (one.partition.partition, one))
        .collect_map()
}

fn row<'a>(
    topic: &TopicHeader,
    partition: &'a PartitionInfo,
    reassignments: &Reassignments,
) -> Row<'a> {
    let contents = topic.contents_of(partition.index);
    let tiered = topic.tiered_size_of(partition.index);
    let moving = reassignments.get(&partition.index);
    Row {
        partition,
        offsets: contents.map(|contents| {
            let [first, next] = [contents.start_offset, contents.end_offset].map(count);
            (first, next, count(records(contents)))
        }),
        size: contents.and_then(|contents| contents.bytes).map(size),
        tiered: tiered.map(|tiered| (size(tiered.remote_bytes), size(tiered.upload_lag_bytes))),
        reassignments: moving.map(|one| (ids(&one.from()), ids(&one.to()))),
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
    fn leaderless_and_under_replicated_partitions_are_unhealthy() {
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
        let unhealthy = Unhealthy {
            leaderless: 2,
            under_replicated: 1,
        };
        assert_eq!(Unhealthy::of(&topic), unhealthy);
    }
}
