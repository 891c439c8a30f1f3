//! The groups and queues that consume a topic, and their lag.

use super::{Tab, TopicHeader};
use crate::console::format::{count, counted};
use crate::console::pages::queues::declared::DeclaredQueues;
use crate::console::{Console, Frame, PageRequest, Pagination, Result, Section, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{Admin, PartitionContents, TopicReader};
use tidelog_ops::lag;
use tidelog_ops::listing::{self, Gap};
use tidelog_ops::queue::QueueDescription;
use tidelog_values::cold::ColdSort as _;
use tokio::time::Instant;

/// The page waits at most this long for the counts of queues.
const COUNTS_TIMEOUT: Duration = Duration::from_secs(3);

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/topics/{topic}/groups", get(show))
}

#[derive(Deserialize)]
struct PageQuery {
    /// The page number, from 1.
    page: Option<usize>,
}

struct Row {
    name: String,
    is_queue: bool,
    /// A consumer group's state, or a queue's workers.
    state: String,
    /// The number of partitions in which the group has an offset.
    partitions: usize,
    /// The group's lag in records; `None` if unknown.
    lag: Option<i64>,
}

#[derive(Template)]
#[template(path = "topic_groups.html")]
struct Page {
    frame: Frame,
    topic: TopicHeader,
    rows: Vec<Row>,
    failure: Option<String>,
    gap: Option<Gap>,
    pagination: Pagination,
}

async fn show(
    request: PageRequest,
    Path(name): Path<String>,
    Query(query): Query<PageQuery>,
) -> Result<Response> {
    let topic = TopicHeader::of(&request, &name, Tab::Groups).await?;
    let admin = request.admin().await?;
    let (readers, gap) = listing::checked(&admin, admin.readers(&topic.info)).await;
    let (readers, failure) = match readers {
        Ok(readers) => (readers, None),
        Err(error) => (Vec::new(), Some(error.to_string())),
    };
    let assigned = assignments(&admin, &readers, &name).await;
    let declared = DeclaredQueues::of(&request);
    let mut queues = BTreeSet::from_iter(declared.names_of_topic(&name));
    let mut rows = Vec::new();
    for TopicReader { group, next, .. } in readers {
        if group.kind == SHARE {
            queues.insert(group.group_id);
            continue;
        }
        let assigned = assigned.get(&group.group_id);
        rows.push(Row {
            lag: assigned
                .and_then(|assigned| lag(&next, assigned, |index| topic.contents_of(index))),
            name: group.group_id,
            is_queue: false,
            state: group.state,
            partitions: next.len(),
        });
    }
    let queues = Vec::from_iter(queues);
    let states = declared
        .describe(&admin, &queues, Instant::now() + COUNTS_TIMEOUT)
        .await;
    let queues = queues.into_iter().zip(states);
    rows.extend(queues.map(|(queue, state)| Row::of_queue(queue, state.as_ref(), &name)));
    // Highest lag first.
    rows.cold_sort_by_key(|row| Reverse(row.lag));
    let pagination = Pagination::new(rows.len(), query.page, format!("{}/groups?", topic.url()));
    let page = Page {
        frame: request.frame(Section::Topics, &name),
        rows: pagination.select(rows),
        topic,
        failure,
        gap,
        pagination,
    };
    render(&request, &page)
}

/// Kafka's group type for queues.
const SHARE: &str = "share";

impl Row {
    fn of_queue(name: String, state: Option<&QueueDescription>, topic: &str) -> Row {
        let partitions = state.iter().flat_map(|queue| &queue.partitions);
        let partitions = partitions.filter(|(partition, _)| *partition.topic == *topic);
        let lags: Vec<i64> = partitions
            .filter_map(|(_, progress)| progress.lag)
            .collect();
        let is_complete = state.is_some_and(|queue| queue.partition_errors.is_empty());
        Row {
            name,
            is_queue: true,
            state: state.map_or("unknown".to_owned(), |queue| {
                counted(queue.workers(), "worker")
            }),
            partitions: lags.len(),
            lag: (is_complete && !lags.is_empty()).then(|| lags.iter().sum()),
        }
    }

    fn url(&self) -> String {
        let part = if self.is_queue { "queues" } else { "groups" };
        format!("/ui/{part}/{}", encoded(&self.name))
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
    let summaries = admin.summarize_groups(&groups).await.into_iter();
    let each = summaries.map(|summary| {
        let group = summary.description;
        let assigned = group.members.iter().flat_map(|member| &member.partitions);
        let assigned = assigned.filter(|topic_partition| *topic_partition.topic == *topic);
        let partitions = assigned
            .map(|topic_partition| topic_partition.partition)
            .collect();
        (group.group_id, partitions)
    });
    each.collect()
}

/// The lag as the group's own page counts it; `None` if a partition's offsets are unknown.
fn lag<'a>(
    committed: &BTreeMap<i32, i64>,
    assigned: &BTreeSet<i32>,
    contents: impl Fn(i32) -> Option<&'a PartitionContents>,
) -> Option<i64> {
    let partitions: BTreeSet<&i32> = committed.keys().chain(assigned).collect();
    let of_each = partitions.into_iter().map(|partition| {
        let contents = contents(*partition)?;
        let committed = committed.get(partition).copied();
        lag::lag(
            committed,
            Some(contents.start_offset),
            Some(contents.end_offset),
        )
    });
    of_each.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_covers_committed_and_assigned_partitions() {
        let contents = PartitionContents {
            start_offset: 10,
            end_offset: 30,
            bytes: None,
        };
        let lag = |committed: &[(i32, i64)], assigned: &[i32]| {
            let committed = committed.iter().copied().collect();
            let assigned = assigned.iter().copied().collect();
            lag(&committed, &assigned, |index| {
                (index < 2).then_some(&contents)
            })
        };
        assert_eq!(lag(&[(0, 25), (1, 30)], &[]), Some(5));
        assert_eq!(lag(&[(0, 25)], &[0, 1]), Some(25));
        assert_eq!(lag(&[(0, 3)], &[]), Some(27));
        assert_eq!(lag(&[(0, 40)], &[]), Some(0));
        assert_eq!(lag(&[(0, 25), (2, 0)], &[]), None);
    }
}
