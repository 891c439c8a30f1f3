//! Builds a page of records across all partitions, newest or oldest first. Each partition has its
//! own cursor, and their records are merged by timestamp.

use super::RecordEntry;
use super::cursor::{Cursor, Direction, Step};
use super::spans::Spans;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use tidelog_client::{Admin, Error, RecordPage, Result};
use tidelog_values::cold::CollectMap as _;

/// The result of a read for each partition.
pub type Read = Vec<(i32, Result<RecordPage>)>;

/// A topic that can be read from any offset.
pub trait Log: Send + Sync {
    /// Reads each partition from its offset. Returns at least one batch per partition that has
    /// records there.
    fn read<'a>(&'a self, from: &'a [(i32, i64)], max_bytes: usize) -> BoxFuture<'a, Result<Read>>;
}

/// A topic in the cluster, read with one user's permissions.
pub struct TopicLog {
    pub admin: Arc<Admin>,
    pub name: String,
}

impl Log for TopicLog {
    fn read<'a>(&'a self, from: &'a [(i32, i64)], max_bytes: usize) -> BoxFuture<'a, Result<Read>> {
        self.admin.read(&self.name, from, max_bytes).boxed()
    }
}

/// Maximum bytes per partition and response.
const READ_BYTES: usize = 256 << 10;
/// Reading for a page stops after this many bytes, because a single record may have many megabytes.
const PAGE_BYTES: usize = 32 << 20;

/// A page of records and the offsets that it covers.
#[derive(Debug)]
pub struct Page<T> {
    /// In the read direction.
    pub rows: Vec<T>,
    /// The offset range that the rows cover in each partition.
    pub covered: Spans,
    /// Partitions that could not be read.
    pub failed: Vec<(i32, Error)>,
}

struct PartitionStream<T> {
    cursor: Cursor,
    /// Buffered rows, each with its timestamp and offset.
    ready: VecDeque<(i64, i64, T)>,
    /// The offset range that the page covers so far.
    covered: Range<i64>,
    has_failed: bool,
}

/// The first `count` records within `spans`. `show` converts each to a row, after which the record
/// is dropped.
///
/// # Errors
/// Fails if a read fails as a whole.
pub async fn page<T>(
    log: &dyn Log,
    spans: &Spans,
    direction: Direction,
    count: usize,
    show: impl Fn(&RecordEntry) -> T,
) -> Result<Page<T>> {
    let step = Step {
        bytes: READ_BYTES,
        offsets: count as i64,
    };
    let streams = spans.iter().map(|(&partition, span)| {
        let begin = match direction {
            Direction::Backward => span.end,
            Direction::Forward => span.start,
        };
        let stream = PartitionStream {
            cursor: Cursor::new(direction, step, span.clone()),
            ready: VecDeque::new(),
            covered: begin..begin,
            has_failed: false,
        };
        (partition, stream)
    });
    let mut streams: BTreeMap<i32, PartitionStream<T>> = streams.collect_map();
    let mut rows = Vec::with_capacity(count);
    let mut failed = Vec::new();
    let mut budget = PAGE_BYTES;
    while rows.len() < count {
        let to_read = streams.iter().filter(|(_, stream)| stream.needs_read());
        let to_read: Vec<_> = to_read
            .map(|(p, stream)| (*p, stream.cursor.next_offset()))
            .collect();
        if !to_read.is_empty() && budget > 0 {
            for (partition, fetched) in log.read(&to_read, READ_BYTES).await? {
                let Some(stream) = streams.get_mut(&partition) else {
                    continue;
                };
                match fetched {
                    Ok(fetched) => {
                        budget = budget.saturating_sub(bytes(&fetched));
                        stream.push(fetched, direction, &show);
                    }
                    Err(error) => {
                        stream.has_failed = true;
                        failed.push((partition, error));
                    }
                }
            }
            continue;
        }
        let heads = streams
            .values_mut()
            .filter(|stream| !stream.ready.is_empty());
        let time =
            |stream: &&mut PartitionStream<T>| stream.ready.front().map(|(time, _, _)| *time);
        let next = match direction {
            Direction::Backward => heads.max_by_key(time),
            Direction::Forward => heads.min_by_key(time),
        };
        let Some(row) = next.and_then(|stream| stream.pop(direction)) else {
            break;
        };
        rows.push(row);
    }
    let covered = streams
        .into_iter()
        .map(|(p, stream)| (p, stream.into_covered(direction)));
    Ok(Page {
        rows,
        covered: covered.collect_map(),
        failed,
    })
}

fn bytes(fetched: &RecordPage) -> usize {
    let records = fetched.batches.iter().flat_map(|batch| &batch.records);
    records.map(super::cursor::size).sum()
}

impl<T> PartitionStream<T> {
    fn needs_read(&self) -> bool {
        self.ready.is_empty() && !self.cursor.is_done() && !self.has_failed
    }

    fn push(
        &mut self,
        fetched: RecordPage,
        direction: Direction,
        show: &impl Fn(&RecordEntry) -> T,
    ) {
        let found = self.cursor.take(fetched);
        let rows = found.iter().map(|found| {
            let record = &found.record;
            (record.timestamp_ms, record.offset, show(found))
        });
        self.ready.extend(rows);
        if self.ready.is_empty() {
            self.cover_gap(direction);
        }
    }

    fn pop(&mut self, direction: Direction) -> Option<T> {
        let (_, offset, row) = self.ready.pop_front()?;
        match direction {
            Direction::Backward => self.covered.start = offset,
            Direction::Forward => self.covered.end = offset + 1,
        }
        Some(row)
    }

    /// Extends the covered range to the cursor, because there are no records in between.
    fn cover_gap(&mut self, direction: Direction) {
        match direction {
            Direction::Backward => self.covered.start = self.cursor.remaining().end,
            Direction::Forward => self.covered.end = self.cursor.remaining().start,
        }
    }

    fn into_covered(mut self, direction: Direction) -> Range<i64> {
        if self.ready.is_empty() && !self.has_failed {
            self.cover_gap(direction);
        }
        self.covered
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::records::model::Model;

    /// Each record's value is its timestamp.
    fn topic() -> BTreeMap<i32, Model> {
        let mut topic: BTreeMap<i32, Model> = (0..3).map(|p| (p, Model::default())).collect();
        for time in 0..300 {
            // The last partition has few records.
            let partition = if time % 50 == 0 { 2 } else { time % 2 };
            let model = topic.get_mut(&(partition as i32)).expect("a partition");
            model.skip(i64::from(time % 7 == 0));
            model.write_at(time, &[time.to_string().into_bytes()]);
        }
        topic
    }

    fn spans(topic: &BTreeMap<i32, Model>) -> Spans {
        topic
            .iter()
            .map(|(p, model)| (*p, 0..model.end()))
            .collect()
    }

    fn time(found: &RecordEntry) -> i64 {
        found.record.timestamp_ms
    }

    #[tokio::test]
    async fn pages_follow_each_other_by_time_over_all_partitions() {
        let topic = topic();
        let all = spans(&topic);
        for direction in [Direction::Backward, Direction::Forward] {
            let mut remaining = all.clone();
            let mut times = Vec::new();
            loop {
                let page = page(&topic, &remaining, direction, 50, time)
                    .await
                    .expect("a page");
                if page.rows.is_empty() {
                    break;
                }
                times.extend(page.rows);
                for (partition, covered) in page.covered {
                    let remaining = remaining.get_mut(&partition).expect("a partition");
                    match direction {
                        Direction::Backward => remaining.end = covered.start,
                        Direction::Forward => remaining.start = covered.end,
                    }
                }
            }
            if direction == Direction::Backward {
                times.reverse();
            }
            assert!(times.iter().copied().eq(0..300), "{direction:?}: {times:?}");
        }
    }

    #[tokio::test]
    async fn an_unreadable_partition_is_reported_and_the_others_are_shown() {
        let topic = topic();
        let mut spans = spans(&topic);
        spans.insert(7, 0..10);
        let page = page(&topic, &spans, Direction::Backward, 10, time).await;
        let page = page.expect("a page");
        assert_eq!(page.rows, (290..300).rev().collect::<Vec<i64>>());
        assert_eq!(page.failed.len(), 1);
        assert_eq!((page.failed[0].0, &page.covered[&7]), (7, &(10..10)));
    }

    #[tokio::test]
    async fn records_of_many_megabytes_make_a_short_page() {
        let mut model = Model::default();
        for _ in 0..12 {
            model.write(&[vec![b'x'; 8 << 20]]);
        }
        let topic = BTreeMap::from([(0, model)]);
        let spans = spans(&topic);
        let page = page(&topic, &spans, Direction::Backward, 50, time).await;
        let page = page.expect("a page");
        assert!((1..=5).contains(&page.rows.len()), "{:?}", page.rows);
        assert_eq!(page.covered[&0].end, 12);
        assert_eq!(page.covered[&0].start, 12 - page.rows.len() as i64);
    }
}
