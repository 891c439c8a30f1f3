//! An in-memory partition for tests: batches with gaps between them, read as a broker would.

use super::merge::{Log, Read};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;
use tidelog_client::{ConsumerRecord, Error, ErrorCode, RecordPage, StoredBatch};

#[derive(Debug, Default, Clone)]
pub struct Model {
    batches: Vec<(i64, Vec<ConsumerRecord>)>,
    end: i64,
    /// The last stable offset.
    pub stable: i64,
}

impl Model {
    pub fn end(&self) -> i64 {
        self.end
    }

    /// Leaves a gap of this many offsets.
    pub fn skip(&mut self, offsets: i64) {
        self.end += offsets;
    }

    /// Writes a batch of records with these values; each record's timestamp is its offset.
    pub fn write(&mut self, values: &[Vec<u8>]) {
        let first = self.end;
        self.write_at(first, values);
    }

    /// Like [`Model::write`], with the timestamp of the first record.
    pub fn write_at(&mut self, time_ms: i64, values: &[Vec<u8>]) {
        let base = self.end;
        let records = values.iter().zip(0..).map(|(value, index)| ConsumerRecord {
            topic: "t".into(),
            partition: 0,
            offset: base + index,
            timestamp_ms: time_ms + index,
            key: None,
            value: Some(value.clone().into()),
            headers: Vec::new(),
        });
        self.batches.push((base, records.collect()));
        self.end += values.len() as i64;
        self.stable = self.end;
    }

    pub fn offsets(&self) -> impl Iterator<Item = i64> + '_ {
        let records = self.batches.iter().flat_map(|(_, records)| records);
        records.map(|record| record.offset)
    }

    pub fn read(&self, from: i64, bytes_max: usize) -> RecordPage {
        let last = |records: &[ConsumerRecord]| records.last().map_or(0, |record| record.offset);
        let following = self.batches.iter().filter(|(base, records)| {
            let reaches_start = last(records) >= from;
            reaches_start && *base < self.stable
        });
        let mut bytes = 0;
        let mut taken = following.take_while(|(_, records)| {
            let is_first = bytes == 0;
            bytes += records.iter().map(super::cursor::size).sum::<usize>();
            is_first || bytes <= bytes_max
        });
        let first = taken.next();
        let all: Vec<_> = first.into_iter().chain(taken).collect();
        let end = from.max(self.stable);
        RecordPage {
            first_offset: all.first().map_or(end, |(base, _)| *base),
            next_offset: all.last().map_or(end, |(_, records)| last(records) + 1),
            end_offset: self.stable,
            batches: all
                .into_iter()
                .map(|(_, records)| StoredBatch {
                    compression: None,
                    has_append_time: false,
                    records: records.clone(),
                })
                .collect(),
        }
    }
}

/// A topic of such partitions. Missing partitions have no leader.
impl Log for BTreeMap<i32, Model> {
    fn read<'a>(
        &'a self,
        from: &'a [(i32, i64)],
        bytes_max: usize,
    ) -> BoxFuture<'a, tidelog_client::Result<Read>> {
        let read = from.iter().map(|&(partition, offset)| {
            let model = self.get(&partition);
            let excerpt = model.map(|model| model.read(offset, bytes_max));
            let lost = || Error::Broker {
                what: "read".to_owned(),
                code: ErrorCode::LEADER_NOT_AVAILABLE,
                message: None,
            };
            (partition, excerpt.ok_or_else(lost))
        });
        let read = read.collect();
        async { Ok(read) }.boxed()
    }
}
