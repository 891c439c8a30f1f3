//! The overview of a queue: its backlog, in-flight records and blocking errors.

use super::counts::{self, Counts};
use super::letters::pending;
use super::{About, Tab};
use crate::console::amounts::{count, duration};
use crate::console::chart::{Chart, Unit};
use crate::console::pages::groups::{by_topic, host_of, since};
use crate::console::time::Moment;
use crate::console::{Console, Frame, Result, Section, Visit, encoded, render};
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
use tidelog_ops::queue::{Known, waiting};
use tokio::time::Instant;

const ROWS: usize = 50;
/// The page spends at most this long counting dead letters.
const COUNT_LIMIT: Duration = Duration::from_secs(2);

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/queues/{queue}", get(show))
}

#[derive(Deserialize)]
struct Which {
    /// The page number, from 1.
    page: Option<usize>,
}

struct Row {
    place: TopicPartition,
    progress: ShareGroupProgress,
}

impl Row {
    /// The record at the start offset, if it has been delivered. The start offset cannot advance
    /// past it.
    fn held_by(&self) -> Option<&QueueRecords> {
        let mut records = self.progress.queue.iter().flat_map(|queue| &queue.records);
        records.find(|records| Some(records.first_offset) == self.progress.start)
    }

    /// The offset of the first unfinished record.
    fn front(&self) -> Option<i64> {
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
type Figure = (&'static str, String);

#[derive(Template)]
#[template(path = "queue_overview.html")]
struct Page {
    frame: Frame,
    queue: About,
    counts: Counts,
    /// The number of dead letters that have not been redriven.
    dead_letters: String,
    /// The depth in the last hour, if the queue is among the deepest.
    chart: Option<Chart>,
    /// The outcomes of records that have left the queue.
    done: Vec<Figure>,
    /// Errors that block the queue or make its counts incomplete.
    troubles: BTreeSet<String>,
    rows: Vec<Row>,
    base: String,
    page: usize,
    pages: usize,
}

async fn show(
    visit: Visit,
    Path(name): Path<String>,
    Query(which): Query<Which>,
) -> Result<Response> {
    let queue = About::of(&visit, &name, Tab::Overview).await?;
    let admin = visit.admin().await?;
    let (known, dead_letters, depth) = tokio::join!(
        Known::of(&admin, queue.description.clone()),
        pending(&visit, &name, Instant::now() + COUNT_LIMIT),
        visit.console.house.group_lag(&visit.person, &name),
    );
    let known = known?;
    let (counts, done) = (Counts::of(&known), done(&known));
    let troubles = troubles(&known);
    let pages = known.partitions.len().div_ceil(ROWS).max(1);
    let page = which.page.unwrap_or(1).clamp(1, pages);
    let shown = known.partitions.into_iter();
    let shown = shown.skip((page - 1) * ROWS).take(ROWS);
    let page = Page {
        frame: visit.frame(Section::Queues, &name),
        queue,
        counts,
        dead_letters,
        chart: depth.map(|depth| Chart::new("Depth", Unit::Count, &depth)),
        done,
        troubles,
        rows: shown
            .map(|(place, progress)| Row { place, progress })
            .collect(),
        base: format!("/ui/queues/{}?", encoded(&name)),
        page,
        pages,
    };
    render(&visit, &page)
}

fn done(known: &Known) -> Vec<Figure> {
    type Count = fn(&QueueStatus) -> u64;
    let done: [(_, Count); 5] = [
        ("Acknowledged", |queue| queue.acknowledged),
        ("Rejected", |queue| queue.rejected),
        ("Attempts exhausted", |queue| queue.exhausted),
        ("Dead letters written", |queue| queue.dead_letters),
        ("Deleted unprocessed", |queue| queue.lost),
    ];
    let reported = done.into_iter().filter(|(_, of)| known.sum(of).is_some());
    let sums = reported.map(|(name, of)| (name, counts::sum(known, of)));
    sums.collect()
}

fn troubles(known: &Known) -> BTreeSet<String> {
    let due = known.sum(|queue| queue.dead.into()).unwrap_or(0);
    let troubles = known.queues().filter_map(|queue| queue.trouble.as_ref());
    let dead = troubles.map(|trouble| {
        let due = count(due);
        format!("Cannot write dead letters ({due} pending): {trouble}.")
    });
    let silent = known
        .silent
        .iter()
        .map(|error| format!("The counts are incomplete: {error}."));
    dead.chain(silent).collect()
}

fn tries(count: &u32) -> String {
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

    fn known(of: impl Fn(&mut QueueStatus)) -> Known {
        let partitions = [0, 1].map(|partition| {
            let mut progress = ShareGroupProgress::default();
            let mut queue = QueueStatus::default();
            of(&mut queue);
            progress.lag = Some(1_000);
            progress.queue = Some(queue);
            (TopicPartition::new("jobs", partition), progress)
        });
        Known {
            description: GroupDescription::default(),
            partitions: partitions.into(),
            silent: Vec::new(),
        }
    }

    #[test]
    fn what_stands_in_the_way_is_told_once() {
        assert!(troubles(&known(|_| ())).is_empty());
        let known = known(|queue| {
            queue.dead = 3;
            queue.trouble = Some("topic dlq.jobs does not exist".to_owned());
        });
        let told: Vec<String> = troubles(&known).into_iter().collect();
        let expected = "Cannot write dead letters (6 pending): topic dlq.jobs does not exist.";
        assert_eq!(told, [expected]);
    }

    #[test]
    fn waiting_records_exclude_those_in_flight() {
        let counts = Counts::of(&known(|queue| (queue.in_flight, queue.dead) = (4, 1)));
        let counts = [counts.depth, counts.waiting, counts.in_flight];
        assert_eq!(counts, ["2,000", "1,990", "8"]);
    }

    #[test]
    fn counts_without_some_partitions_are_lower_bounds() {
        let mut known = known(|_| ());
        known.silent.push(tidelog_client::Error::Closed);
        assert_eq!(Counts::of(&known).waiting, "at least 2,000");
        known.partitions.clear();
        assert_eq!(Counts::of(&known).waiting, "unknown");
    }
}
