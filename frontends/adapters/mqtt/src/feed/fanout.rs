//! Distributes the newest records of a topic to its subscribers.
//!
//! The cost of a record does not depend on the number of subscribers that it does not match. A
//! subscriber whose buffer overflows loses nothing, because it reads the log instead.

use crate::envelope::{Envelope, name_of};
use crate::sources::selection;
use crate::topic::Trie;
use bytes::Bytes;
use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tidelog_messaging::{LogRecord, Scanned, Selection, record};
use tokio::sync::Notify;

/// The maximum size of one subscriber's buffer for one partition.
const LANE_BYTES_MAX: usize = 4 << 20;
/// The maximum size of the buffered records of the whole broker.
const BROKER_BYTES_MAX: usize = 128 << 20;

/// A record that several subscribers share. It counts towards the broker's limit until the last of
/// them has sent it.
pub struct Buffered {
    pub envelope: Envelope,
    bytes: usize,
    total: Arc<AtomicUsize>,
}

impl Buffered {
    fn new(partition: usize, mut record: LogRecord, total: &Arc<AtomicUsize>) -> Arc<Buffered> {
        record.fields = Bytes::copy_from_slice(&record.fields);
        let envelope = Envelope::read(partition, record);
        let bytes = envelope.memory_bytes();
        total.fetch_add(bytes, Ordering::Relaxed);
        Arc::new(Buffered {
            envelope,
            bytes,
            total: total.clone(),
        })
    }

    fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for Buffered {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes(), Ordering::Relaxed);
    }
}

pub enum Next {
    Record(Arc<Buffered>),
    /// The feed does not have the records at these offsets of the partition, so the subscriber must
    /// scan the log.
    Behind(usize, Range<i64>),
    /// The subscriber must move to a newer layout before it takes more records.
    Outdated,
    Ended(End),
}

/// The reason for which a feed has ended.
#[derive(Clone, Copy)]
pub enum End {
    TopicDeleted,
    /// A forced recovery may have lost records that the feed has passed.
    TopicRecovered,
}

/// One subscriber's buffer for one partition. It holds every selected record from `complete_from`
/// to the feed's position that the subscriber has not taken yet.
#[derive(Default)]
struct Lane {
    complete_from: i64,
    records: VecDeque<Arc<Buffered>>,
    bytes: usize,
}

impl Lane {
    fn starting_at(complete_from: i64) -> Lane {
        Lane {
            complete_from,
            ..Lane::default()
        }
    }

    fn pop(&mut self) -> Option<Arc<Buffered>> {
        let record = self.records.pop_front()?;
        self.bytes -= record.bytes();
        if self.records.is_empty() {
            self.records.shrink_to(4);
        }
        Some(record)
    }

    fn skip(&mut self, cursor: &mut i64, position: i64) {
        let first = |lane: &Lane| lane.records.front().map(|record| record.envelope.offset());
        while first(self).is_some_and(|offset| offset < *cursor) {
            self.pop();
        }
        if *cursor >= self.complete_from {
            *cursor = first(self).unwrap_or(position).max(*cursor);
        }
    }
}

struct Subscriber {
    wake: Arc<Notify>,
    /// The subscriber's filters. A filter appears once for each subscription that uses it.
    filters: Vec<String>,
    lanes: Vec<Lane>,
    last_partition: usize,
}

#[derive(Default)]
pub struct Fanout {
    /// The next offset of each partition.
    positions: Vec<i64>,
    trie: Trie,
    subscribers: HashMap<u64, Subscriber>,
    last_id: u64,
    end: Option<End>,
    /// A version of the layout such that no record before `positions` was written under a later
    /// one.
    layout: Option<u64>,
    total: Arc<AtomicUsize>,
}

const JOINED: &str = "a subscriber stays until its tap is dropped";

impl Fanout {
    pub fn new(positions: &[i64], total: Arc<AtomicUsize>) -> Fanout {
        Fanout {
            positions: positions.to_vec(),
            total,
            ..Fanout::default()
        }
    }

    /// Returns the feed's position in a partition. A partition that is new to the feed is read from
    /// its start.
    pub fn open(&mut self, partition: usize) -> i64 {
        while self.positions.len() <= partition {
            self.positions.push(0);
            self.subscribers
                .values_mut()
                .for_each(|subscriber| subscriber.lanes.push(Lane::default()));
        }
        self.positions[partition]
    }

    pub fn close(&mut self, end: End) {
        self.end = Some(end);
        self.wake_all();
    }

    pub fn layout(&self) -> Option<u64> {
        self.layout
    }

    pub fn set_layout(&mut self, version: Option<u64>) {
        if version > self.layout {
            self.layout = version;
            self.wake_all();
        }
    }

    pub fn is_at_end(&self, cursors: &[i64]) -> bool {
        let mut positions = self.positions.iter().enumerate();
        positions.all(|(partition, position)| cursors.get(partition).unwrap_or(&0) >= position)
    }

    fn wake_all(&self) {
        self.subscribers
            .values()
            .for_each(|subscriber| subscriber.wake.notify_one());
    }

    pub fn join(&mut self, wake: Arc<Notify>) -> u64 {
        let lanes = self
            .positions
            .iter()
            .copied()
            .map(Lane::starting_at)
            .collect();
        self.last_id += 1;
        self.subscribers.insert(
            self.last_id,
            Subscriber {
                wake,
                // Most subscribers have one filter.
                filters: Vec::with_capacity(1),
                lanes,
                last_partition: 0,
            },
        );
        self.last_id
    }

    pub fn leave(&mut self, id: u64) {
        for filter in self.subscribers.remove(&id).expect(JOINED).filters {
            self.trie.remove(&filter, id);
        }
    }

    pub fn add_filter(&mut self, id: u64, filter: &str, starts: &[i64]) {
        let subscriber = self.subscribers.get_mut(&id).expect(JOINED);
        subscriber.filters.push(filter.to_owned());
        self.trie.add(filter, id);
        for (partition, position) in self.positions.iter().enumerate() {
            if starts.get(partition).is_none_or(|start| start < position) {
                subscriber.lanes[partition] = Lane::starting_at(*position);
            }
        }
    }

    pub fn remove_filter(&mut self, id: u64, filter: &str) {
        let filters = &mut self.subscribers.get_mut(&id).expect(JOINED).filters;
        if let Some(at) = filters.iter().position(|other| other == filter) {
            filters.swap_remove(at);
        }
        if filters.iter().all(|other| other != filter) {
            self.trie.remove(filter, id);
        }
    }

    pub fn selection(&self, id: u64) -> Selection {
        selection(self.subscribers[&id].filters.iter().map(String::as_str))
    }

    pub fn distribute(&mut self, partition: usize, scanned: Scanned) {
        if scanned.offsets.start > self.positions[partition] {
            // Retention has deleted records that the feed had not read. Each subscriber detects the
            // loss when it scans the log itself.
            for subscriber in self.subscribers.values_mut() {
                subscriber.lanes[partition] = Lane::starting_at(scanned.offsets.start);
                subscriber.wake.notify_one();
            }
        }
        let mut selected = Vec::new();
        for record in scanned.records {
            self.trie.select(
                Some(name_of(record::scheduling(&record.fields).key)),
                &mut selected,
            );
            if selected.is_empty() {
                continue;
            }
            let record = Buffered::new(partition, record, &self.total);
            let is_over_budget = self.total.load(Ordering::Relaxed) > BROKER_BYTES_MAX;
            for id in selected.drain(..) {
                let subscriber = self.subscribers.get_mut(&id).expect(JOINED);
                let lane = &mut subscriber.lanes[partition];
                match lane.records.back() {
                    None => subscriber.wake.notify_one(),
                    Some(last) if Arc::ptr_eq(last, &record) => continue,
                    Some(_) => {}
                }
                if is_over_budget || lane.bytes > LANE_BYTES_MAX {
                    *lane = Lane::starting_at(record.envelope.offset() + 1);
                } else {
                    lane.bytes += record.bytes();
                    lane.records.push_back(record.clone());
                }
            }
        }
        self.positions[partition] = scanned.offsets.end;
    }

    pub fn skip(&mut self, id: u64, cursors: &mut Vec<i64>) {
        cursors.resize(cursors.len().max(self.positions.len()), 0);
        let lanes = &mut self.subscribers.get_mut(&id).expect(JOINED).lanes;
        for ((lane, cursor), position) in lanes.iter_mut().zip(cursors).zip(&self.positions) {
            lane.skip(cursor, *position);
        }
    }

    /// Returns the subscriber's next record or event. The partitions take turns, so that none of
    /// them is starved.
    pub fn next(&mut self, id: u64, cursors: &mut Vec<i64>) -> Option<Next> {
        let count = self.positions.len();
        cursors.resize(cursors.len().max(count), 0);
        let subscriber = self.subscribers.get_mut(&id).expect(JOINED);
        for _ in 0..count {
            let partition = (subscriber.last_partition + 1) % count;
            subscriber.last_partition = partition;
            let (lane, cursor) = (&mut subscriber.lanes[partition], &mut cursors[partition]);
            lane.skip(cursor, self.positions[partition]);
            if *cursor < lane.complete_from {
                return Some(Next::Behind(partition, *cursor..lane.complete_from));
            }
            if let Some(record) = lane.pop() {
                return Some(Next::Record(record));
            }
        }
        self.end.map(Next::Ended)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use tidelog_messaging::Message;

    const KEYS: [&str; 3] = ["a", "b", "c"];

    #[test]
    fn a_subscriber_with_one_filter_reserves_no_more() {
        let mut fanout = Fanout::new(&[0], Arc::default());
        let id = fanout.join(Arc::default());
        fanout.add_filter(id, KEYS[0], &[0]);
        assert_eq!(fanout.subscribers[&id].filters.capacity(), 1);
    }

    proptest! {
        #[test]
        fn a_subscriber_gets_each_selected_record_once_and_in_order(steps in vec((0..7, 0..3_usize), 0..80)) {
            let total = Arc::new(AtomicUsize::new(0));
            let mut fanout = Fanout::new(&[0], total.clone());
            let id = fanout.join(Arc::default());
            let (mut log, mut starts, mut cursors, mut received) = (Vec::new(), [i64::MAX; 3], vec![0], Vec::new());
            for (step, key) in steps.into_iter().chain([(6, 0); 81]) {
                let end = log.len() as i64;
                match step {
                    0..3 => {
                        let fields = record::encode(&Message { key: Some(KEYS[key].into()), ..Message::default() });
                        let records = vec![LogRecord { offset: end, timestamp_ms: 0, fields }];
                        let pressure = if step == 0 { BROKER_BYTES_MAX } else { 0 };
                        total.fetch_add(pressure, Ordering::Relaxed);
                        fanout.distribute(0, Scanned { records, offsets: end..end + 1 });
                        total.fetch_sub(pressure, Ordering::Relaxed);
                        log.push(key);
                    }
                    3 if starts[key] == i64::MAX => {
                        starts[key] = cursors[0].max(end - 2);
                        fanout.add_filter(id, KEYS[key], &[starts[key]]);
                    }
                    4 => fanout.skip(id, &mut cursors),
                    _ => {
                        let offsets = match fanout.next(id, &mut cursors) {
                            Some(Next::Record(record)) => record.envelope.offset()..record.envelope.offset() + 1,
                            Some(Next::Behind(_, offsets)) => offsets,
                            _ => continue,
                        };
                        cursors[0] = offsets.end;
                        received.extend(offsets.filter(|offset| *offset >= starts[log[*offset as usize]]));
                    }
                }
            }
            let selected = (0..).zip(&log).filter(|(offset, key)| *offset >= starts[**key]);
            prop_assert_eq!(received, selected.map(|(offset, _)| offset).collect::<Vec<_>>());
            prop_assert_eq!((cursors[0], total.load(Ordering::Relaxed)), (log.len() as i64, 0));
        }
    }
}
