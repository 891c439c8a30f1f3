//! Searches a topic in small steps with pauses between them, so that producers take priority. A
//! search stops when its budget is spent, and reports where to resume.
//!
//! The hits of all partitions are merged by timestamp, so that the limit cuts off the last ones.

use super::RecordEntry;
use super::cursor::{Cursor, Direction, Step, size};
use super::decode::{Decoder, Decoding, Encoded};
use super::filter::Filter;
use super::merge::Log;
use super::render::{Form, Part};
use super::row::Row;
use super::spans::Spans;
use crate::console::time::Moment;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidelog_client::{ConsumerRecord, Error, Result};
use tidelog_values::cold::{ColdSort as _, CollectMap as _};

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
    /// The records that name a schema but were searched as bytes.
    pub undecoded: u64,
    /// The share of offsets searched, from 0 to 100.
    pub percent: u8,
    /// The timestamp of the last record searched.
    pub time_ms: Option<i64>,
}

struct PartitionScan {
    cursor: Cursor,
    /// The timestamp of the last record read.
    time_ms: Option<i64>,
    /// The hits that wait until the other partitions have been read as far.
    pending: VecDeque<Row>,
    /// The resume offset, if it differs from the cursor's position.
    resume_at: Option<i64>,
}

impl PartitionScan {
    /// The offsets whose hits have not been accepted yet.
    fn remaining(&self, direction: Direction) -> Range<i64> {
        let (unread, pending) = (self.cursor.remaining(), self.pending.front());
        match direction {
            Direction::Backward => {
                let end = pending.map(|row| row.offset + 1).or(self.resume_at);
                unread.start..end.unwrap_or(unread.end)
            }
            Direction::Forward => {
                let start = pending.map(|row| row.offset).or(self.resume_at);
                start.unwrap_or(unread.start)..unread.end
            }
        }
    }

    /// The partition with the lowest rank is next. One that has not been read yet comes first.
    fn rank(&self, direction: Direction) -> i64 {
        match (
            direction,
            self.pending.front().map(time_ms).or(self.time_ms),
        ) {
            (_, None) => i64::MIN,
            (Direction::Backward, Some(time)) => time.saturating_neg(),
            (Direction::Forward, Some(time)) => time,
        }
    }
}

fn time_ms(row: &Row) -> i64 {
    row.time.map_or(-1, Moment::ms)
}

pub struct Search {
    log: Arc<dyn Log>,
    filter: Arc<Filter>,
    decoder: Decoder,
    /// Whether the time ran out in the middle of a step.
    is_interrupted: bool,
    direction: Direction,
    budget: Budget,
    scans: BTreeMap<i32, PartitionScan>,
    offsets: i64,
    started: Instant,
    progress: Progress,
    hits: Vec<Row>,
    /// Partitions that could not be read.
    pub failed: Vec<(i32, Error)>,
}

impl Search {
    pub fn new(
        log: Arc<dyn Log>,
        filter: Filter,
        decoder: Decoder,
        direction: Direction,
        spans: &Spans,
        budget: Budget,
    ) -> Search {
        let scans = spans.iter().map(|(&partition, span)| {
            let scan = PartitionScan {
                cursor: Cursor::new(direction, STEP, span.clone()),
                time_ms: None,
                pending: VecDeque::new(),
                resume_at: None,
            };
            (partition, scan)
        });
        let mut search = Search {
            log,
            filter: Arc::new(filter),
            decoder,
            is_interrupted: false,
            direction,
            budget,
            scans: scans.collect_map(),
            offsets: 0,
            started: Instant::now(),
            progress: Progress::default(),
            hits: Vec::new(),
            failed: Vec::new(),
        };
        search.offsets = search.remaining();
        search
    }

    fn remaining(&self) -> i64 {
        let remaining = self
            .scans
            .values()
            .map(|scan| scan.remaining(self.direction));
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
        if self.is_interrupted {
            return Some(StopReason::Time);
        }
        if self.next(true).is_none() {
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
            let remaining = scan.remaining(self.direction);
            let position = match self.direction {
                Direction::Backward => remaining.end,
                Direction::Forward => remaining.start,
            };
            (partition, position)
        });
        marks.collect_map()
    }

    /// The partition whose next hit or search position lags furthest in time. Without
    /// `may_read`, only partitions with pending hits count.
    fn next(&self, may_read: bool) -> Option<i32> {
        let has_failed =
            |partition: &i32| self.failed.iter().any(|(failed, _)| failed == partition);
        let open = self.scans.iter().filter(|(partition, scan)| {
            !scan.pending.is_empty()
                || (may_read && !scan.cursor.is_done() && !has_failed(partition))
        });
        let next = open.min_by_key(|(_, scan)| scan.rank(self.direction));
        next.map(|(partition, _)| *partition)
    }

    /// Accepts pending hits in order, until the limit is reached or a partition must be read.
    fn accept(&mut self, may_read: bool) {
        while self.progress.hits < self.budget.hits
            && let Some(partition) = self.next(may_read)
            && let Some(row) = self
                .scans
                .get_mut(&partition)
                .and_then(|scan| scan.pending.pop_front())
        {
            self.hits.push(row);
            self.progress.hits += 1;
        }
    }

    /// Returns the hits of a search that has stopped, sorted by timestamp in its direction.
    pub fn finish(&mut self) -> Vec<Row> {
        self.accept(false);
        let mut hits = std::mem::take(&mut self.hits);
        hits.cold_sort_by_key(|row| (time_ms(row), row.partition, row.offset));
        if self.direction == Direction::Backward {
            hits.reverse();
        }
        hits
    }

    /// Reads one step.
    ///
    /// # Errors
    /// Fails if the read fails as a whole.
    pub async fn step(&mut self) -> Result<()> {
        let Some(partition) = self.next(true) else {
            return Ok(());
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
                    hits.extend(self.matching(partition, found).await);
                }
                Err(error) => self.failed.push((partition, error)),
            }
        }
        self.keep(partition, hits);
        self.accept(!self.is_interrupted);
        let pause = started.elapsed() * PAUSE_FACTOR;
        tokio::time::sleep(pause.min(MAX_PAUSE)).await;
        Ok(())
    }

    /// Decodes and filters the records of a step, until the time runs out.
    async fn matching(&mut self, partition: i32, found: Vec<RecordEntry>) -> Vec<Row> {
        let count = found.len();
        let jobs = found.into_iter().map(|found| {
            let parts = match self.filter.times.covers(found.record.timestamp_ms) {
                true => encoded_parts(&found.record),
                false => [None, None],
            };
            (found, parts)
        });
        let (jobs, filter) = (jobs.collect(), self.filter.clone());
        let judge = move |found, decodings| Verdict::of(&filter, &found, &decodings);
        let time = self.budget.time.saturating_sub(self.started.elapsed());
        let verdicts = self.decoder.map(jobs, time, judge).await;
        if let Some(last) = verdicts.last().filter(|_| verdicts.len() < count) {
            self.is_interrupted = true;
            self.resume_after(partition, last.offset);
        }
        let mut hits = Vec::new();
        for verdict in verdicts {
            self.progress.records += 1;
            self.progress.bytes += verdict.bytes;
            self.progress.undecoded += u64::from(verdict.is_undecoded);
            self.progress.time_ms = Some(verdict.time_ms);
            hits.extend(verdict.hit.map(|row| *row));
        }
        hits
    }

    fn resume_after(&mut self, partition: i32, offset: i64) {
        if let Some(scan) = self.scans.get_mut(&partition) {
            scan.resume_at = Some(match self.direction {
                Direction::Backward => offset,
                Direction::Forward => offset + 1,
            });
        }
    }

    /// Keeps the hits that may fit into the budget. A resumed search finds the others again.
    fn keep(&mut self, partition: i32, mut hits: Vec<Row>) {
        let fitting = self.budget.hits - self.progress.hits;
        if hits.len() > fitting {
            hits.truncate(fitting);
            if let Some(last) = hits.last() {
                self.resume_after(partition, last.offset);
            }
        }
        if let Some(scan) = self.scans.get_mut(&partition) {
            scan.pending.extend(hits);
        }
    }
}

/// What a search keeps of a record.
struct Verdict {
    offset: i64,
    time_ms: i64,
    bytes: usize,
    is_undecoded: bool,
    hit: Option<Box<Row>>,
}

impl Verdict {
    fn of(filter: &Filter, found: &RecordEntry, decodings: &[Option<Decoding>; 2]) -> Verdict {
        let hit = filter.find(found, decodings);
        Verdict {
            offset: found.record.offset,
            time_ms: found.record.timestamp_ms,
            bytes: size(&found.record),
            is_undecoded: decodings.iter().flatten().any(|one| one.json.is_err()),
            hit: hit.map(|hit| Box::new(Row::of_hit(found, hit, decodings))),
        }
    }
}

/// The key and the value, where they name a schema.
fn encoded_parts(record: &ConsumerRecord) -> [Option<Encoded>; 2] {
    [(&record.key, Part::Key), (&record.value, Part::Value)]
        .map(|(bytes, part)| Encoded::of(bytes.as_ref()?, part, &record.headers, Form::Auto))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::records::decode::tests::decoder;
    use crate::console::records::filter::Kind;
    use crate::console::records::model::Model;
    use crate::console::records::spans::beyond;
    use tidelog_client::schemas::wire;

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
        let decoder = Decoder::new(None);
        Search::new(topic.clone(), filter, decoder, direction, spans, budget)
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
                    search.step().await.expect("a step");
                }
                let text = |row: &Row| {
                    row.value
                        .as_ref()
                        .map(|value| value.text.clone() + &value.hit)
                };
                hits.extend(search.finish().iter().map(|row| (time_ms(row), text(row))));
                assert!(search.progress().hits <= BUDGET.hits);
                if search.end() == Some(StopReason::All) {
                    assert_eq!(search.progress().percent, 100);
                    break;
                }
                assert_eq!(search.end(), Some(StopReason::Hits));
                spans = beyond(&spans, &search.marks(), direction);
            }
            assert_eq!(hits.len(), 40, "{direction:?}");
            if direction == Direction::Backward {
                hits.reverse();
            }
            assert!(hits.is_sorted_by_key(|(time, _)| *time), "{hits:?}");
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

    /// Avro records with `n` from 0 to 9, and one with an unknown id.
    fn search_avro(kind: Kind, text: &str, from: i64, budget: Budget) -> Search {
        let mut model = Model::default();
        let values = (0..10).map(|n| wire::frame(1, &[2 * n]));
        model.write(&values.chain([wire::frame(5, &[2])]).collect::<Vec<_>>());
        let spans = Spans::from([(0, from..model.end())]);
        let topic = Arc::new(BTreeMap::from([(0, model)]));
        let filter = Filter::new(kind, text).expect(text);
        Search::new(
            topic,
            filter,
            decoder().0,
            Direction::Forward,
            &spans,
            budget,
        )
    }

    #[tokio::test]
    async fn decoded_fields_are_searched() {
        for (kind, text, hit) in [(Kind::Json, "n = 7", ""), (Kind::Text, "N\":7", "n\":7")] {
            let mut search = search_avro(kind, text, 0, BUDGET);
            search.step().await.expect("a step");
            let rows = search.finish();
            assert_eq!(Vec::from_iter(rows.iter().map(|row| row.offset)), [7]);
            let value = rows[0].value.clone().expect("a value");
            assert_eq!((&*value.hit, value.bytes), (hit, 6));
            assert_eq!(value.text + &value.hit + &value.behind, r#"{"n":7}"#);
            assert_eq!(search.progress().undecoded, 1);
        }
    }

    #[tokio::test]
    async fn a_step_that_runs_out_of_time_resumes_at_the_next_record() {
        let budget = Budget {
            time: Duration::ZERO,
            ..BUDGET
        };
        let mut search = search_avro(Kind::Json, "n >= 0", 3, budget);
        search.step().await.expect("a step");
        assert_eq!(search.finish().len(), 1);
        assert_eq!(search.end(), Some(StopReason::Time));
        assert_eq!(search.marks(), BTreeMap::from([(0, 4)]));
        assert_eq!(search.progress().percent, 12);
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
