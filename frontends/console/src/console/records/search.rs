//! Searches a topic in small steps with pauses between them, so that producers take priority. A
//! search stops when its budget is spent, and reports where to resume.

use super::Found;
use super::cursor::{Cursor, Step, Way, size};
use super::filter::{Filter, Hit};
use super::spans::Spans;
use super::walk::Log;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidelog_client::{Error, Result};

/// How much of one partition is read per step.
const STEP: Step = Step {
    bytes: 1 << 20,
    offsets: 1 << 20,
};
/// A pause lasts this many times as long as the preceding step.
const REST: u32 = 2;
/// Caps the pause. Longer pauses would waste time, because a slow response may only mean that the
/// broker was waiting for others.
const REST_MAX: Duration = Duration::from_millis(200);

/// Limits that stop a search before the end of the topic.
#[derive(Debug, Clone, Copy)]
pub struct Budget {
    pub time: Duration,
    pub bytes: usize,
    pub hits: usize,
}

/// Why a search stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// All records were searched.
    All,
    Time,
    Bytes,
    Hits,
}

/// The progress of a search.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Progress {
    pub records: u64,
    pub bytes: usize,
    pub hits: usize,
    /// The share of offsets searched, from 0 to 100.
    pub percent: u8,
    /// The timestamp of the last record searched.
    pub time_ms: Option<i64>,
}

struct Lane {
    cursor: Cursor,
    /// The timestamp of the last record read. The partition that lags furthest is read next.
    time_ms: Option<i64>,
    /// The resume offset, if it differs from the cursor's position.
    goes_on: Option<i64>,
}

pub struct Search {
    log: Arc<dyn Log>,
    filter: Arc<Filter>,
    way: Way,
    budget: Budget,
    lanes: BTreeMap<i32, Lane>,
    offsets: i64,
    started: Instant,
    progress: Progress,
    /// Partitions that could not be read.
    pub failed: Vec<(i32, Error)>,
}

impl Search {
    pub fn new(
        log: Arc<dyn Log>,
        filter: Filter,
        way: Way,
        spans: &Spans,
        budget: Budget,
    ) -> Search {
        let lanes = spans.iter().map(|(&partition, span)| {
            let lane = Lane {
                cursor: Cursor::new(way, STEP, span.clone()),
                time_ms: None,
                goes_on: None,
            };
            (partition, lane)
        });
        let mut search = Search {
            log,
            filter: Arc::new(filter),
            way,
            budget,
            lanes: lanes.collect(),
            offsets: 0,
            started: Instant::now(),
            progress: Progress::default(),
            failed: Vec::new(),
        };
        search.offsets = search.left();
        search
    }

    fn left(&self) -> i64 {
        let left = self.lanes.values().map(|lane| lane.cursor.left());
        left.map(|left| (left.end - left.start).max(0)).sum()
    }

    pub fn progress(&self) -> Progress {
        let percent = match self.offsets {
            0 => 100,
            offsets => ((offsets - self.left()) as f64 / offsets as f64 * 100.0) as u8,
        };
        Progress {
            percent: percent.min(100),
            ..self.progress
        }
    }

    /// Why the search has stopped, or `None` if it can continue.
    pub fn end(&self) -> Option<End> {
        let Budget { time, bytes, hits } = self.budget;
        if self.progress.hits >= hits {
            return Some(End::Hits);
        }
        if self.next().is_none() {
            return Some(End::All);
        }
        if self.progress.bytes >= bytes {
            return Some(End::Bytes);
        }
        (self.started.elapsed() >= time).then_some(End::Time)
    }

    /// The offset at which to resume in each partition.
    pub fn marks(&self) -> BTreeMap<i32, i64> {
        let marks = self.lanes.iter().map(|(&partition, lane)| {
            let left = lane.cursor.left();
            let here = match self.way {
                Way::Back => left.end,
                Way::On => left.start,
            };
            (partition, lane.goes_on.unwrap_or(here))
        });
        marks.collect()
    }

    /// The partition whose search position lags furthest in time.
    fn next(&self) -> Option<i32> {
        let has_failed =
            |partition: &i32| self.failed.iter().any(|(failed, _)| failed == partition);
        let open = self
            .lanes
            .iter()
            .filter(|(partition, lane)| !lane.cursor.is_done() && !has_failed(partition));
        // A partition that has not been read yet comes first.
        let behind = |lane: &Lane| match (self.way, lane.time_ms) {
            (_, None) => i64::MIN,
            (Way::Back, Some(time)) => time.saturating_neg(),
            (Way::On, Some(time)) => time,
        };
        let next = open.min_by_key(|(_, lane)| behind(lane));
        next.map(|(partition, _)| *partition)
    }

    /// Reads one step and returns its hits, in the search direction.
    ///
    /// # Errors
    /// Fails if the read fails as a whole.
    pub async fn step(&mut self) -> Result<Vec<(Found, Hit)>> {
        let Some(partition) = self.next() else {
            return Ok(Vec::new());
        };
        let started = Instant::now();
        let from = self.lanes.get(&partition).map_or(0, |l| l.cursor.from());
        let read = self.log.read(&[(partition, from)], STEP.bytes).await?;
        let mut hits = Vec::new();
        for (partition, excerpt) in read {
            let Some(lane) = self.lanes.get_mut(&partition) else {
                continue;
            };
            match excerpt {
                Ok(excerpt) => {
                    let found = lane.cursor.take(excerpt);
                    let last = found.last().map(|found| found.record.timestamp_ms);
                    lane.time_ms = last.or(lane.time_ms);
                    self.progress.time_ms = last.or(self.progress.time_ms);
                    self.progress.records += found.len() as u64;
                    self.progress.bytes += found.iter().map(|f| size(&f.record)).sum::<usize>();
                    hits.extend(matching(self.filter.clone(), found).await);
                }
                Err(error) => self.failed.push((partition, error)),
            }
        }
        self.give(partition, &mut hits);
        let rest = started.elapsed() * REST;
        tokio::time::sleep(rest.min(REST_MAX)).await;
        Ok(hits)
    }

    /// Drops the hits that exceed the budget. A resumed search finds them again.
    fn give(&mut self, partition: i32, hits: &mut Vec<(Found, Hit)>) {
        hits.truncate(self.budget.hits - self.progress.hits);
        self.progress.hits += hits.len();
        if self.progress.hits == self.budget.hits
            && let Some((last, _)) = hits.last()
            && let Some(lane) = self.lanes.get_mut(&partition)
        {
            lane.goes_on = Some(match self.way {
                Way::Back => last.record.offset,
                Way::On => last.record.offset + 1,
            });
        }
    }
}

/// Applies the filter on a blocking thread, because it may be slow.
async fn matching(filter: Arc<Filter>, found: Vec<Found>) -> Vec<(Found, Hit)> {
    let matching = tokio::task::spawn_blocking(move || {
        let hits = found.into_iter().filter_map(|found| {
            let hit = filter.find(&found)?;
            Some((found, hit))
        });
        hits.collect()
    });
    matching.await.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::records::filter::Kind;
    use crate::console::records::model::Model;
    use crate::console::records::spans::beyond;

    const BUDGET: Budget = Budget {
        time: Duration::from_secs(60),
        bytes: 1 << 30,
        hits: 7,
    };

    /// Every tenth record of two partitions is a hit.
    fn topic() -> (Arc<BTreeMap<i32, Model>>, Spans) {
        let mut topic = BTreeMap::from([(0, Model::default()), (1, Model::default())]);
        for (partition, model) in &mut topic {
            for batch in 0..20 {
                let values = (0..10).map(|n| format!("{partition}/{}", batch * 10 + n));
                let values: Vec<Vec<u8>> = values.map(String::into_bytes).collect();
                model.write(&values);
            }
        }
        let spans = topic.iter().map(|(p, model)| (*p, 0..model.end()));
        let spans = spans.collect();
        (Arc::new(topic), spans)
    }

    fn search(
        topic: &Arc<BTreeMap<i32, Model>>,
        way: Way,
        spans: &Spans,
        budget: Budget,
    ) -> Search {
        let filter = Filter::new(Kind::Pattern, "/[0-9]*0$").expect("a pattern");
        Search::new(topic.clone(), filter, way, spans, budget)
    }

    #[tokio::test]
    async fn a_search_goes_on_where_it_stopped_and_finds_each_hit_once() {
        let (topic, all) = topic();
        for way in [Way::Back, Way::On] {
            let mut spans = all.clone();
            let mut hits = Vec::new();
            loop {
                let mut search = search(&topic, way, &spans, BUDGET);
                while search.end().is_none() {
                    let found = search.step().await.expect("hits");
                    let places = found.iter().map(|(found, _)| found.record.value.clone());
                    hits.extend(places.flatten());
                }
                assert!(search.progress().hits <= BUDGET.hits);
                if search.end() == Some(End::All) {
                    assert_eq!(search.progress().percent, 100);
                    break;
                }
                assert_eq!(search.end(), Some(End::Hits));
                spans = beyond(&spans, &search.marks(), way);
            }
            assert_eq!(hits.len(), 40, "{way:?}");
            hits.sort();
            hits.dedup();
            assert_eq!(hits.len(), 40, "{way:?}");
        }
    }

    #[tokio::test]
    async fn a_search_ends_with_its_budget() {
        let (topic, spans) = topic();
        let little = Budget {
            bytes: 1,
            hits: 1_000,
            ..BUDGET
        };
        let mut search = search(&topic, Way::On, &spans, little);
        search.step().await.expect("a step");
        assert_eq!(search.end(), Some(End::Bytes));
        let short = Budget {
            time: Duration::ZERO,
            ..BUDGET
        };
        let search = self::search(&topic, Way::On, &spans, short);
        assert_eq!(search.end(), Some(End::Time));
    }

    #[tokio::test]
    async fn a_partition_that_cannot_be_read_does_not_end_it() {
        let (topic, mut spans) = topic();
        spans.insert(7, 0..100);
        let budget = Budget {
            hits: 100,
            ..BUDGET
        };
        let mut search = search(&topic, Way::Back, &spans, budget);
        while search.end().is_none() {
            search.step().await.expect("a step");
        }
        assert_eq!((search.end(), search.progress().hits), (Some(End::All), 40));
        assert_eq!(search.failed.len(), 1);
    }
}
