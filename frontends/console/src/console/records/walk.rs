//! Builds a page of records across all partitions, newest or oldest first. Each partition has its
//! own cursor, and their records are merged by timestamp.

use super::Found;
use super::cursor::{Cursor, Step, Way};
use super::spans::Spans;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use tidelog_client::{Admin, Error, Excerpt, Result};

/// The result of a read for each partition.
pub type Read = Vec<(i32, Result<Excerpt>)>;

/// A topic that can be read from any offset.
pub trait Log: Send + Sync {
    /// Reads each partition from its offset. Returns at least one batch per partition that has
    /// records there.
    fn read<'a>(&'a self, from: &'a [(i32, i64)], bytes_max: usize) -> BoxFuture<'a, Result<Read>>;
}

/// A topic in the cluster, read with one user's permissions.
pub struct OfTopic {
    pub admin: Arc<Admin>,
    pub name: String,
}

impl Log for OfTopic {
    fn read<'a>(&'a self, from: &'a [(i32, i64)], bytes_max: usize) -> BoxFuture<'a, Result<Read>> {
        self.admin.read(&self.name, from, bytes_max).boxed()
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

struct Lane<T> {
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
    way: Way,
    count: usize,
    show: impl Fn(&Found) -> T,
) -> Result<Page<T>> {
    let step = Step {
        bytes: READ_BYTES,
        offsets: count as i64,
    };
    let lanes = spans.iter().map(|(&partition, span)| {
        let begin = match way {
            Way::Back => span.end,
            Way::On => span.start,
        };
        let lane = Lane {
            cursor: Cursor::new(way, step, span.clone()),
            ready: VecDeque::new(),
            covered: begin..begin,
            has_failed: false,
        };
        (partition, lane)
    });
    let mut lanes: BTreeMap<i32, Lane<T>> = lanes.collect();
    let mut rows = Vec::with_capacity(count);
    let mut failed = Vec::new();
    let mut budget = PAGE_BYTES;
    while rows.len() < count {
        let hungry = lanes.iter().filter(|(_, lane)| lane.is_hungry());
        let hungry: Vec<_> = hungry.map(|(p, lane)| (*p, lane.cursor.from())).collect();
        if !hungry.is_empty() && budget > 0 {
            for (partition, excerpt) in log.read(&hungry, READ_BYTES).await? {
                let Some(lane) = lanes.get_mut(&partition) else {
                    continue;
                };
                match excerpt {
                    Ok(excerpt) => {
                        budget = budget.saturating_sub(bytes(&excerpt));
                        lane.take(excerpt, way, &show);
                    }
                    Err(error) => {
                        lane.has_failed = true;
                        failed.push((partition, error));
                    }
                }
            }
            continue;
        }
        let heads = lanes.values_mut().filter(|lane| !lane.ready.is_empty());
        let time = |lane: &&mut Lane<T>| lane.ready.front().map(|(time, _, _)| *time);
        let next = match way {
            Way::Back => heads.max_by_key(time),
            Way::On => heads.min_by_key(time),
        };
        let Some(row) = next.and_then(|lane| lane.give(way)) else {
            break;
        };
        rows.push(row);
    }
    let covered = lanes.into_iter().map(|(p, lane)| (p, lane.settled(way)));
    Ok(Page {
        rows,
        covered: covered.collect(),
        failed,
    })
}

fn bytes(excerpt: &Excerpt) -> usize {
    let records = excerpt.batches.iter().flat_map(|batch| &batch.records);
    records.map(super::cursor::size).sum()
}

impl<T> Lane<T> {
    fn is_hungry(&self) -> bool {
        self.ready.is_empty() && !self.cursor.is_done() && !self.has_failed
    }

    fn take(&mut self, excerpt: Excerpt, way: Way, show: &impl Fn(&Found) -> T) {
        let found = self.cursor.take(excerpt);
        let rows = found.iter().map(|found| {
            let record = &found.record;
            (record.timestamp_ms, record.offset, show(found))
        });
        self.ready.extend(rows);
        if self.ready.is_empty() {
            self.cover_gap(way);
        }
    }

    fn give(&mut self, way: Way) -> Option<T> {
        let (_, offset, row) = self.ready.pop_front()?;
        match way {
            Way::Back => self.covered.start = offset,
            Way::On => self.covered.end = offset + 1,
        }
        Some(row)
    }

    /// Extends the covered range to the cursor, because there are no records in between.
    fn cover_gap(&mut self, way: Way) {
        match way {
            Way::Back => self.covered.start = self.cursor.left().end,
            Way::On => self.covered.end = self.cursor.left().start,
        }
    }

    fn settled(mut self, way: Way) -> Range<i64> {
        if self.ready.is_empty() && !self.has_failed {
            self.cover_gap(way);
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

    fn time(found: &Found) -> i64 {
        found.record.timestamp_ms
    }

    #[tokio::test]
    async fn pages_follow_each_other_by_time_over_all_partitions() {
        let topic = topic();
        let all = spans(&topic);
        for way in [Way::Back, Way::On] {
            let mut left = all.clone();
            let mut times = Vec::new();
            loop {
                let page = page(&topic, &left, way, 50, time).await.expect("a page");
                if page.rows.is_empty() {
                    break;
                }
                times.extend(page.rows);
                for (partition, covered) in page.covered {
                    let left = left.get_mut(&partition).expect("a partition");
                    match way {
                        Way::Back => left.end = covered.start,
                        Way::On => left.start = covered.end,
                    }
                }
            }
            if way == Way::Back {
                times.reverse();
            }
            assert!(times.iter().copied().eq(0..300), "{way:?}: {times:?}");
        }
    }

    #[tokio::test]
    async fn a_partition_that_cannot_be_read_is_named_and_the_others_are_there() {
        let topic = topic();
        let mut spans = spans(&topic);
        spans.insert(7, 0..10);
        let page = page(&topic, &spans, Way::Back, 10, time).await;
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
        let page = page(&topic, &spans, Way::Back, 50, time).await;
        let page = page.expect("a page");
        assert!((1..=5).contains(&page.rows.len()), "{:?}", page.rows);
        assert_eq!(page.covered[&0].end, 12);
        assert_eq!(page.covered[&0].start, 12 - page.rows.len() as i64);
    }
}
