//! Searches a topic in small steps with pauses between them, so that producers take priority. A
//! search stops when its budget is spent, and reports where to resume.

use super::RecordEntry;
use super::cursor::{Cursor, Direction, Step, size};
use super::filter::{Filter, Hit};
use super::merge::Log;
use super::spans::Spans;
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
const PAUSE_FACTOR: u32 = 2;
/// Caps the pause. Longer pauses would waste time, because a slow response may only mean that the
/// broker was waiting for others.
const MAX_PAUSE: Duration = Duration::from_millis(200);

/// Limits that stop a search before the end of the topic.
#[derive(Debug, Clone, Copy)]
pub struct Budget {
    pub time: Duration,
    pub bytes: usize,
    pub hits: usize,
}

/// Why a search stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopReason {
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

struct PartitionScan {
    cursor: Cursor,
    /// The timestamp of the last record read. The partition that lags furthest is read next.
    time_ms: Option<i64>,
    /// The resume offset, if it differs from the cursor's position.
    resume_at: Option<i64>,
}

pub struct Search {
    log: Arc<dyn Log>,
    filter: Arc<Filter>,
    direction: Direction,
    budget: Budget,
    scans: BTreeMap<i32, PartitionScan>,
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
        direction: Direction,
        spans: &Spans,
        budget: Budget,
    ) -> Search {
        let scans = spans.iter().map(|(&partition, span)| {
            let scan = PartitionScan {
                cursor: Cursor::new(direction, STEP, span.clone()),
                time_ms: None,
                resume_at: None,
            };
            (partition, scan)
        });
        let mut search = Search {
            log,
            filter: Arc::new(filter),
            direction,
            budget,
            scans: scans.collect(),
            offsets: 0,
            started: Instant::now(),
            progress: Progress::default(),
            failed: Vec::new(),
        };
        search.offsets = search.remaining();
        search
    }

    fn remaining(&self) -> i64 {
        let remaining = self.scans.values().map(|scan| scan.cursor.remaining());
        remaining
            .map(|remaining| (remaining.end - remaining.start).max(0))
            .sum()
    }

    pub fn progress(&self) -> Progress {
        let percent = match self.offsets {
            0 => 100,
            offsets => ((offsets - self.remaining()) as f64 / offsets as f64 * 100.0) as u8,
        };
        Progress {
            percent: percent.min(100),
            ..self.progress
        }
    }

    /// Why the search has stopped, or `None` if it can continue.
    pub fn end(&self) -> Option<StopReason> {
        let Budget { time, bytes, hits } = self.budget;
        if self.progress.hits >= hits {
            return Some(StopReason::Hits);
        }
        if self.next().is_none() {
            return Some(StopReason::All);
        }
        if self.progress.bytes >= bytes {
            return Some(StopReason::Bytes);
        }
        (self.started.elapsed() >= time).then_some(StopReason::Time)
    }

    /// The offset at which to resume in each partition.
    pub fn marks(&self) -> BTreeMap<i32, i64> {
        let marks = self.scans.iter().map(|(&partition, scan)| {
            let remaining = scan.cursor.remaining();
            let position = match self.direction {
                Direction::Backward => remaining.end,
                Direction::Forward => remaining.start,
            };
            (partition, scan.resume_at.unwrap_or(position))
        });
        marks.collect()
    }

    /// The partition whose search position lags furthest in time.
    fn next(&self) -> Option<i32> {
        let has_failed =
            |partition: &i32| self.failed.iter().any(|(failed, _)| failed == partition);
        let open = self
            .scans
            .iter()
            .filter(|(partition, scan)| !scan.cursor.is_done() && !has_failed(partition));
        // A partition that has not been read yet comes first.
        let priority = |scan: &PartitionScan| match (self.direction, scan.time_ms) {
            (_, None) => i64::MIN,
            (Direction::Backward, Some(time)) => time.saturating_neg(),
            (Direction::Forward, Some(time)) => time,
        };
        let next = open.min_by_key(|(_, scan)| priority(scan));
        next.map(|(partition, _)| *partition)
    }

    /// Reads one step and returns its hits, in the search direction.
    ///
    /// # Errors
    /// Fails if the read fails as a whole.
    pub async fn step(&mut self) -> Result<Vec<(RecordEntry, Hit)>> {
        let Some(partition) = self.next() else {
            return Ok(Vec::new());
        };
        let started = Instant::now();
        let from = self
            .scans
            .get(&partition)
            .map_or(0, |l| l.cursor.next_offset());
        let read = self.log.read(&[(partition, from)], STEP.bytes).await?;
        let mut hits = Vec::new();
        for (partition, page) in read {
            let Some(scan) = self.scans.get_mut(&partition) else {
                continue;
            };
            match page {
                Ok(page) => {
                    let found = scan.cursor.take(page);
                    let last = found.last().map(|found| found.record.timestamp_ms);
                    scan.time_ms = last.or(scan.time_ms);
                    self.progress.time_ms = last.or(self.progress.time_ms);
                    self.progress.records += found.len() as u64;
                    self.progress.bytes += found.iter().map(|f| size(&f.record)).sum::<usize>();
                    hits.extend(matching(self.filter.clone(), found).await);
                }
                Err(error) => self.failed.push((partition, error)),
            }
        }
        self.apply_hit_limit(partition, &mut hits);
        let pause = started.elapsed() * PAUSE_FACTOR;
        tokio::time::sleep(pause.min(MAX_PAUSE)).await;
        Ok(hits)
    }

    /// Drops the hits that exceed the budget. A resumed search finds them again.
    fn apply_hit_limit(&mut self, partition: i32, hits: &mut Vec<(RecordEntry, Hit)>) {
        hits.truncate(self.budget.hits - self.progress.hits);
        self.progress.hits += hits.len();
        if self.progress.hits == self.budget.hits
            && let Some((last, _)) = hits.last()
            && let Some(scan) = self.scans.get_mut(&partition)
        {
            scan.resume_at = Some(match self.direction {
                Direction::Backward => last.record.offset,
                Direction::Forward => last.record.offset + 1,
            });
        }
    }
}

/// Applies the filter on a blocking thread, because it may be slow.
async fn matching(filter: Arc<Filter>, found: Vec<RecordEntry>) -> Vec<(RecordEntry, Hit)> {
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
        direction: Direction,
        spans: &Spans,
        budget: Budget,
    ) -> Search {
        let filter = Filter::new(Kind::Pattern, "/[0-9]*0$").expect("a pattern");
        Search::new(topic.clone(), filter, direction, spans, budget)
    }

    #[tokio::test]
    async fn a_resumed_search_finds_each_hit_once() {
        let (topic, all) = topic();
        for direction in [Direction::Backward, Direction::Forward] {
            let mut spans = all.clone();
            let mut hits = Vec::new();
            loop {
                let mut search = search(&topic, direction, &spans, BUDGET);
                while search.end().is_none() {
                    let found = search.step().await.expect("hits");
                    let values = found.iter().map(|(found, _)| found.record.value.clone());
                    hits.extend(values.flatten());
                }
                assert!(search.progress().hits <= BUDGET.hits);
                if search.end() == Some(StopReason::All) {
                    assert_eq!(search.progress().percent, 100);
                    break;
                }
                assert_eq!(search.end(), Some(StopReason::Hits));
                spans = beyond(&spans, &search.marks(), direction);
            }
            assert_eq!(hits.len(), 40, "{direction:?}");
            hits.sort();
            hits.dedup();
            assert_eq!(hits.len(), 40, "{direction:?}");
        }
    }

    #[tokio::test]
    async fn a_search_stops_when_its_budget_is_spent() {
        let (topic, spans) = topic();
        let little = Budget {
            bytes: 1,
            hits: 1_000,
            ..BUDGET
        };
        let mut search = search(&topic, Direction::Forward, &spans, little);
        search.step().await.expect("a step");
        assert_eq!(search.end(), Some(StopReason::Bytes));
        let short = Budget {
            time: Duration::ZERO,
            ..BUDGET
        };
        let search = self::search(&topic, Direction::Forward, &spans, short);
        assert_eq!(search.end(), Some(StopReason::Time));
    }

    #[tokio::test]
    async fn an_unreadable_partition_does_not_stop_the_search() {
        let (topic, mut spans) = topic();
        spans.insert(7, 0..100);
        let budget = Budget {
            hits: 100,
            ..BUDGET
        };
        let mut search = search(&topic, Direction::Backward, &spans, budget);
        while search.end().is_none() {
            search.step().await.expect("a step");
        }
        assert_eq!(
            (search.end(), search.progress().hits),
            (Some(StopReason::All), 40)
        );
        assert_eq!(search.failed.len(), 1);
    }
}
