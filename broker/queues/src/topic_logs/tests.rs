//! Tests selective scans, the search for deduplication ids, and the locks of writers.

use super::summaries::{BLOCK_OFFSETS, Summaries};
use super::{TopicLogs, search};
use crate::{Record, Source, Unreadable};
use futures_util::FutureExt as _;
use std::ops::Range;
use tidelog_broker_cluster::rpc::topics::Scan;
use tidelog_messaging::{Message, record};
use uuid::Uuid;

const END: i64 = 8 * BLOCK_OFFSETS;

/// A log in which the key changes to that of the next device every 500 records.
struct Log {
    records: Vec<Record>,
    reads: usize,
}

impl Log {
    fn new() -> Log {
        let record = |offset: i64| {
            let key = Some(format!("d/{}/x", offset / 500).into());
            let message = Message {
                key,
                dedup_id: Some(offset.to_string()),
                ..Message::default()
            };
            Record {
                offset,
                timestamp_ms: 0,
                fields: record::encode(&message),
            }
        };
        Log {
            records: (0..END).map(record).collect(),
            reads: 0,
        }
    }

    fn select(&mut self, summaries: &Summaries, path: &str, offsets: Range<i64>) -> Vec<i64> {
        let mut scan = Scan {
            from: offsets.start,
            until: offsets.end,
            key_paths: vec![path.to_owned()],
            ..Scan::default()
        };
        let mut selected = Vec::new();
        while scan.from < scan.until {
            let reply = summaries
                .scan((Uuid::nil(), 0, 0), self, &scan)
                .expect("a readable log");
            selected.extend(reply.records.iter().map(|record| record.offset));
            scan.from = reply.next_offset;
        }
        selected
    }
}

impl Source for Log {
    fn bounds(&self) -> (i64, i64) {
        (0, END)
    }

    fn read(&mut self, from: i64) -> Result<(&[Record], i64), Unreadable> {
        self.reads += 1;
        let next = END.min(from + 100);
        Ok((&self.records[from as usize..next as usize], next))
    }
}

#[test]
fn later_scans_skip_blocks_and_miss_nothing() {
    let (mut log, summaries) = (Log::new(), Summaries::default());
    assert_eq!(
        log.select(&summaries, "d", 600..5000),
        Vec::from_iter(600..5000)
    );
    for device in 0..16 {
        let selected = log.select(&summaries, &format!("d/{device}"), 0..END);
        assert_eq!(selected, Vec::from_iter(device * 500..device * 500 + 500));
    }
    log.reads = 0;
    assert!(log.select(&summaries, "d/1/y", 0..END).is_empty());
    assert_eq!(log.reads, 0);
}

#[test]
fn a_long_search_proceeds_in_steps() {
    let mut log = Log::new();
    let wanted = [5, 20, 8000].map(|offset| log.records[offset].fields.clone());
    assert_eq!(search(&mut log, 10..END, &wanted), Some((vec![1], 6410)));
    assert_eq!(search(&mut log, 6410..END, &wanted), Some((vec![2], END)));
}

#[test]
fn a_writer_has_one_turn_at_a_time() {
    let logs = TopicLogs::default();
    let turn = |name: i32| logs.turn((Uuid::nil(), 0, name.to_string())).now_or_never();
    let first = turn(0);
    assert!((1..50).all(|name| turn(name).is_some()) && turn(0).is_none());
    drop(first);
    assert!(turn(0).is_some());
}
