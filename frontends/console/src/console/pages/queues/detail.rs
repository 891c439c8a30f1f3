//! The overview of a queue: its backlog, in-flight records and blocking errors.

use super::counts::{self, Counts};
use super::dead_letters::pending;
use super::{QueueHeader, Tab};
use crate::console::chart::{Chart, Unit};
use crate::console::format::{count, counted, duration};
use crate::console::pages::groups::{by_topic, host_of, since};
use crate::console::time::Moment;
use crate::console::{Console, Frame, PageRequest, Pagination, Result, Section, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{QueueRecords, QueueStatus, ShareGroupProgress, TopicPartition};
use tidelog_ops::queue::{QueueDescription, waiting};
use tidelog_values::problems::Severity;
use tokio::time::Instant;

/// The page spends at most this long counting dead letters.
const COUNT_TIMEOUT: Duration = Duration::from_secs(2);

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/queues/{queue}", get(show))
}

#[derive(Deserialize)]
struct PageQuery {
    /// The page number, from 1.
    page: Option<usize>,
}

struct Row {
    topic_partition: TopicPartition,
    progress: ShareGroupProgress,
}

impl Row {
    /// The record at the start offset, if it has been delivered. The start offset cannot advance
    /// past it.
    fn blocked_by(&self) -> Option<&QueueRecords> {
        let mut records = self.progress.queue.iter().flat_map(|queue| &queue.records);
        records.find(|records| Some(records.first_offset) == self.progress.start)
    }

    /// The offset of the first unfinished record.
    fn first_unfinished(&self) -> Option<i64> {
        self.progress.start.filter(|_| self.progress.lag != Some(0))
    }

    fn waiting(&self) -> String {
        waiting(&self.progress).map_or_else(String::new, count)
    }

    fn in_flight(&self) -> String {
        let queue = self.progress.queue.as_ref();
        queue.map_or_else(String::new, |queue| count(queue.in_flight))
    }

    fn retries(&self) -> String {
        let queue = self.progress.queue.as_ref();
        queue.map_or_else(String::new, |queue| count(queue.tried))
    }

    fn oldest(&self) -> String {
        let queue = self.progress.queue.as_ref();
        let oldest = queue.and_then(|queue| queue.oldest_ms);
        oldest.map_or_else(String::new, since)
    }
}

/// A statistic: its label and value.
type Stat = (String, String);

#[derive(Template)]
#[template(path = "queue_overview.html")]
struct Page {
    frame: Frame,
    queue: QueueHeader,
    counts: Counts,
    /// The current counts that are shown only while they are not zero.
    occasional: Vec<Stat>,
    /// The number of dead letters that have not been redriven.
    dead_letters: String,
    /// The depth in the last hour, if the queue is among the deepest.
    chart: Option<Chart>,
    /// The outcomes of records that have left the queue.
    outcomes: Vec<Stat>,
    /// Errors that block the queue or make its counts incomplete.
    errors: BTreeSet<String>,
    rows: Vec<Row>,
    pagination: Pagination,
}

async fn show(
    request: PageRequest,
    Path(name): Path<String>,
    Query(query): Query<PageQuery>,
) -> Result<Response> {
    let queue = QueueHeader::of(&request, &name, Tab::Overview).await?;
    let (state, dead_letters, depth) = tokio::join!(
        queue.describe(&request),
        pending(
            &request,
            (&name, queue.declared.as_ref()),
            Instant::now() + COUNT_TIMEOUT
        ),
        request.console.broker.group_lag(&request.user, &name),
    );
    let state = state?;
    let (counts, outcomes) = (Counts::of(&state), outcomes(&state));
    let (errors, occasional) = (errors(&state), occasional(&state));
    let base = format!("/ui/queues/{}?", encoded(&name));
    let pagination = Pagination::new(state.partitions.len(), query.page, base);
    let shown = pagination.select(state.partitions).into_iter();
    let page = Page {
        frame: request.frame(Section::Queues, &name),
        queue,
        counts,
        occasional,
        dead_letters,
        chart: depth.map(|depth| Chart::new("Depth", Unit::Count, &depth)),
        outcomes,
        errors,
        rows: shown
            .map(|(topic_partition, progress)| Row {
                topic_partition,
                progress,
            })
            .collect(),
        pagination,
    };
    render(&request, &page)
}

fn outcomes(state: &QueueDescription) -> Vec<Stat> {
    type Count = fn(&QueueStatus) -> u64;
    let outcomes: [(_, Count); 4] = [
        ("Acknowledged", |queue| queue.acknowledged),
        ("Rejected", |queue| queue.rejected),
        ("Attempts exhausted", |queue| queue.exhausted),
        ("Dead letters written", |queue| queue.dead_letters),
    ];
    let reported = outcomes
        .into_iter()
        .filter(|(_, of)| state.sum(of).is_some());
    let sums = reported.map(|(name, of)| (name.to_owned(), counts::sum(state, of)));
    let discarded = state.discarded().into_iter();
    let discarded =
        discarded.map(|(reason, n)| (format!("Discarded: {}", reason.replace('_', " ")), count(n)));
    sums.chain(discarded).collect()
}

fn errors(state: &QueueDescription) -> BTreeSet<String> {
    let due = state.pending_dead_letters().unwrap_or(0);
    let errors = state.queues().filter_map(|queue| queue.trouble.as_ref());
    let dead = errors.map(|cause| {
        let due = count(due);
        format!("Cannot write dead letters ({due} pending): {cause}.")
    });
    let silent = state
        .partition_errors
        .iter()
        .map(|error| format!("The counts are incomplete: {error}."));
    let obstacles = state
        .declared
        .iter()
        .flat_map(|it| it.obstacle_codes.iter().zip(&it.obstacles));
    let held = obstacles.map(|(code, obstacle)| match code.severity() {
        Severity::Warning => format!("Check the settings, because {obstacle}."),
        Severity::Failure => format!("Messages are held up, because {obstacle}."),
    });
    dead.chain(silent).chain(held).collect()
}

fn occasional(state: &QueueDescription) -> Vec<Stat> {
    let all = [
        ("Not yet due", state.delayed()),
        ("Dead letters waiting", state.pending_dead_letters()),
    ];
    let shown = all.into_iter().filter(|(_, number)| *number > Some(0));
    shown
        .filter_map(|(label, number)| Some((label.to_owned(), count(number?))))
        .collect()
}

fn attempts(count: &u32) -> String {
    match count {
        1 => "1 attempt".to_owned(),
        _ => format!("{count} attempts"),
    }
}

/// Formats the time remaining until a record's lock or backoff expires.
fn until(ms: &i64) -> String {
    match ms - Moment::now().ms() {
        ..1_000 => "now".to_owned(),
        left => format!("in {}", duration(left / 1_000 * 1_000)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_client::{GroupDescription, QueueStatus};

    fn state(of: impl Fn(&mut QueueStatus)) -> QueueDescription {
        let partitions = [0, 1].map(|partition| {
            let mut progress = ShareGroupProgress::default();
            let mut queue = QueueStatus::default();
            of(&mut queue);
            progress.lag = Some(1_000);
            progress.queue = Some(queue);
            (TopicPartition::new("jobs", partition), progress)
        });
        QueueDescription {
            description: GroupDescription::default(),
            declared: None,
            partitions: partitions.into(),
            partition_errors: Vec::new(),
        }
    }

    #[test]
    fn a_blocking_error_is_reported_once() {
        assert!(errors(&state(|_| ())).is_empty());
        let state = state(|queue| {
            queue.dead = 3;
            queue.trouble = Some("topic dlq.jobs does not exist".to_owned());
        });
        let messages: Vec<String> = errors(&state).into_iter().collect();
        let expected = "Cannot write dead letters (6 pending): topic dlq.jobs does not exist.";
        assert_eq!(messages, [expected]);
    }

    #[test]
    fn waiting_records_exclude_those_in_flight() {
        let counts = Counts::of(&state(|queue| (queue.in_flight, queue.dead) = (4, 1)));
        let counts = [counts.depth, counts.waiting, counts.in_flight];
        assert_eq!(counts, ["2,000", "1,990", "8"]);
    }

    #[test]
    fn counts_without_some_partitions_are_lower_bounds() {
        let mut state = state(|_| ());
        state.partition_errors.push(tidelog_client::Error::Closed);
        assert_eq!(Counts::of(&state).waiting, "at least 2,000");
        state.partitions.clear();
        assert_eq!(Counts::of(&state).waiting, "unknown");
    }
}
