//! One consumer group: its members and its progress in each partition.

use super::spans::{by_topic, spans};
use super::{GroupPermissions, host_of, lag, missing, name_of, since};
use crate::console::chart::{Chart, Unit};
use crate::console::format::{count, counted};
use crate::console::time::Moment;
use crate::console::{Console, Frame, PageRequest, Pagination, Result, Section, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use futures_util::future::{join, join_all};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::slice;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{Admin, GroupDescription, GroupMember, TopicPartition};
use tidelog_ops::lag::{Bounds, GroupStatus, Progress};
use tidelog_ops::{SHARE, STREAMS};
use tidelog_values::cold::CollectMap as _;
use tokio::time::timeout;

/// The page waits at most this long for each kind of statistics.
const STATS_TIMEOUT: Duration = Duration::from_secs(2);
/// The bytes fetched per partition to find its next record.
const NEXT_BYTES: usize = 16 << 10;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/groups/{group}", get(show))
}

#[derive(Deserialize)]
struct PageQuery {
    /// The page number, from 1.
    page: Option<usize>,
}

struct Row {
    progress: Progress,
    /// The display name of the assigned member.
    reader: Option<String>,
    /// The timestamp of the next record.
    next: Option<Moment>,
}

impl Row {
    /// How long the next record has been waiting.
    fn age(&self) -> Option<String> {
        Some(since(self.next?.ms()))
    }
}

#[derive(Template)]
#[template(path = "group.html")]
struct Page {
    frame: Frame,
    group: GroupDescription,
    may: GroupPermissions,
    lag: Option<String>,
    /// The lag over the last hour; only available for the groups with the highest lag.
    lag_history: Option<Chart>,
    rows: Vec<Row>,
    /// Unassigned partitions of the group's topics, by topic.
    unassigned: BTreeMap<String, String>,
    pagination: Pagination,
}

impl Page {
    fn is_streams(&self) -> bool {
        self.group.kind == STREAMS
    }
}

async fn show(
    request: PageRequest,
    Path(name): Path<String>,
    Query(query): Query<PageQuery>,
) -> Result<Response> {
    let admin = request.admin().await?;
    let state = GroupStatus::find(&admin, &name).await?;
    if !state.exists() {
        return Err(missing(&name));
    }
    if state.description.kind == SHARE {
        let queue = format!("/ui/queues/{}", encoded(&name));
        return Ok(Redirect::to(&queue).into_response());
    }
    let bounds = timeout(STATS_TIMEOUT, Bounds::find(&admin, slice::from_ref(&state))).await;
    let bounds = bounds.map_or_else(|_| Bounds::default(), Result::unwrap_or_default);
    let all = state.progress(&bounds);
    let lag = lag(&all);
    let unassigned = unassigned(&admin, &state.description, &all).await;
    let base = format!("/ui/groups/{}?", encoded(&name));
    let pagination = Pagination::new(all.len(), query.page, base);
    let shown = pagination.select(all);
    let lag_history = request.console.broker.group_lag(&request.user, &name);
    let (rows, lag_history) = join(rows(&admin, &state.description, shown), lag_history).await;
    let page = Page {
        frame: request.frame(Section::Groups, &name),
        may: GroupPermissions::of(&request, &name),
        rows,
        lag_history: lag_history.map(|lag| Chart::new("Lag", Unit::Count, &lag)),
        group: state.description,
        lag,
        unassigned,
        pagination,
    };
    render(&request, &page)
}

async fn rows(admin: &Admin, group: &GroupDescription, shown: Vec<Progress>) -> Vec<Row> {
    let next = timeout(STATS_TIMEOUT, next_timestamps(admin, &shown)).await;
    let next = next.unwrap_or_default();
    let members = group.members.iter().flat_map(|member| {
        let partitions = member.partitions.iter();
        partitions.map(move |topic_partition| (topic_partition, member))
    });
    let members: HashMap<&TopicPartition, &GroupMember> = members.collect();
    let rows = shown.into_iter().map(|progress| Row {
        reader: members
            .get(&progress.topic_partition)
            .map(|member| name_of(member)),
        next: next.get(&progress.topic_partition).copied(),
        progress,
    });
    rows.collect()
}

/// The timestamp of the next record in each partition with lag.
async fn next_timestamps(admin: &Admin, shown: &[Progress]) -> HashMap<TopicPartition, Moment> {
    let mut topics: BTreeMap<&str, Vec<(i32, i64)>> = BTreeMap::new();
    for one in shown.iter().filter(|one| one.lag > Some(0)) {
        let from = one.committed.unwrap_or(0);
        let partitions = topics.entry(&one.topic_partition.topic).or_default();
        partitions.push((one.topic_partition.partition, from));
    }
    let requests = topics
        .iter()
        .map(|(topic, from)| admin.read(topic, from, NEXT_BYTES));
    let read = join_all(requests).await;
    let mut written = HashMap::new();
    for ((topic, from), read) in topics.iter().zip(read) {
        let from: HashMap<i32, i64> = from.iter().copied().collect();
        for (partition, excerpt) in read.unwrap_or_default() {
            let batches = excerpt.into_iter().flat_map(|excerpt| excerpt.batches);
            let mut records = batches.flat_map(|batch| batch.records);
            let next = records.find(|record| Some(&record.offset) >= from.get(&partition));
            if let Some(next) = next.filter(|next| next.timestamp_ms >= 0) {
                let topic_partition = TopicPartition::new(*topic, partition);
                written.insert(topic_partition, Moment::of_ms(next.timestamp_ms));
            }
        }
    }
    written
}

/// The unassigned partitions of the group's topics; empty if the group has no members.
async fn unassigned(
    admin: &Admin,
    group: &GroupDescription,
    all: &[Progress],
) -> BTreeMap<String, String> {
    if group.members.is_empty() {
        return BTreeMap::new();
    }
    let names: BTreeSet<&str> = all.iter().map(|one| &*one.topic_partition.topic).collect();
    let names: Vec<String> = names.into_iter().map(str::to_owned).collect();
    let topics = admin.existing_topics(&names).await.unwrap_or_default();
    let read = all.iter().filter(|one| one.member.is_some());
    let read: BTreeSet<(&str, i32)> = read
        .map(|one| (&*one.topic_partition.topic, one.topic_partition.partition))
        .collect();
    let unassigned = topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| partition.index);
        let left = partitions.filter(|index| !read.contains(&(&topic.name, *index)));
        (topic.name.clone(), spans(left))
    });
    unassigned
        .filter(|(_, left)| !left.is_empty())
        .collect_map()
}
