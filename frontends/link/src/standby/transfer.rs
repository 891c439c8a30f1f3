//! Appends the records of one partition of this cluster to another one.

use crate::context::blocking;
use crate::error::{Error, Result, ensure};
use crate::fetch::batches::split_batch;
use crate::fetch::requests::{FetchLimits, Position, fetch};
use crate::peer::{Peer, Query, Topology, text};
use bytes::Bytes;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, TopicName};
use std::ops::Range;
use tidelog_client::{Destination, TopicPartition};
use tidelog_records::batch::{BatchBuilder, for_each_record};

/// The largest batch that has several records.
pub const BATCH_BYTES: usize = 1 << 20;
/// The most that a record needs besides its key, its value and its headers.
const RECORD_OVERHEAD: usize = 21;
/// Records in remote storage may have to be downloaded first.
const FETCH_WAIT_MS: i32 = 500;
/// The last version that names topics.
const PRODUCE_VERSION: i16 = 12;
const PRODUCE_TIMEOUT_MS: i32 = 4000;

#[derive(Clone)]
pub struct Transfer<'a> {
    pub peer: &'a Peer,
    pub topology: &'a Topology,
    pub from: TopicPartition,
    pub to: TopicPartition,
    pub batch_bytes: usize,
}

impl Transfer<'_> {
    /// Appends at most one batch, with the first records of `range`. Returns the offset that is next.
    pub async fn step(&self, range: Range<i64>) -> Result<i64> {
        let ((batches, end), bytes_max) = (self.read(range.start).await?, self.batch_bytes);
        let end = end.min(range.end);
        let (batch, rest) = blocking(move || merge(&batches, range, bytes_max)).await??;
        if let Some(batch) = batch {
            self.append(batch).await?;
        }
        Ok(rest.unwrap_or(end))
    }

    /// The next batches that have messages, and the offset after them. A transaction that the source has
    /// not ended in the mirror must not hide the later records.
    async fn read(&self, offset: i64) -> Result<(Vec<Bytes>, i64)> {
        let leader = self.topology.leader(&self.from)?;
        let position = Position {
            query: Query {
                partition: self.from.clone(),
                leader,
                epoch: -1,
            },
            topic_id: self.topology.topics[&*self.from.topic].id,
            offset,
        };
        let mut fetched = fetch(
            self.peer,
            &[position],
            FetchLimits::fixed(self.batch_bytes as i32),
            FETCH_WAIT_MS,
        )
        .await?;
        let (mut records, mut batches, mut end) = (fetched.remove(0)?.records, Vec::new(), offset);
        while let Some((header, batch)) = split_batch(&mut records).map_err(Error::new)? {
            end = header.last_offset() + 1;
            let is_skipped = header.is_control()
                || (header.is_transactional() && self.is_aborted(end - 1).await?);
            batches.extend((!is_skipped).then_some(batch));
        }
        ensure!(end > offset, "{} does not serve offset {offset}", self.from);
        Ok((batches, end))
    }

    async fn is_aborted(&self, offset: i64) -> Result<bool> {
        let from = [(self.from.partition, offset)];
        let page = self
            .peer
            .0
            .read(&self.from.topic, &from, 1)
            .await?
            .remove(0)
            .1?;
        Ok(page.batches.first().is_some_and(|it| it.records.is_empty()))
    }

    async fn append(&self, batch: Bytes) -> Result<()> {
        let partition = PartitionProduceData::default()
            .with_index(self.to.partition)
            .with_records(Some(batch));
        let topic = TopicProduceData::default()
            .with_name(TopicName(text(&self.to.topic)))
            .with_partition_data(vec![partition]);
        let request = ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(PRODUCE_TIMEOUT_MS)
            .with_topic_data(vec![topic]);
        let leader = Destination::Broker(self.topology.leader(&self.to)?.broker);
        let response = self
            .peer
            .0
            .send_raw(leader, PRODUCE_VERSION, &request)
            .await?;
        let result = response
            .responses
            .first()
            .and_then(|it| it.partition_responses.first());
        let result = result.ok_or_else(|| Error::new("the response lacks the partition"))?;
        Error::check(result.error_code, &format!("write to {}", self.to))
    }
}

/// Builds one batch of the records in `range`. Also returns the first offset that does not fit.
fn merge(
    batches: &[Bytes],
    range: Range<i64>,
    bytes_max: usize,
) -> Result<(Option<Bytes>, Option<i64>)> {
    let (mut merged, mut rest) = (None, None);
    for batch in batches {
        let read = for_each_record(batch, |record| {
            if range.contains(&record.offset) {
                let merged =
                    merged.get_or_insert_with(|| BatchBuilder::new(0, -1, record.timestamp, None));
                let bytes = merged.len() + record.fields().len() + RECORD_OVERHEAD;
                match merged.is_empty() || bytes <= bytes_max {
                    true => merged.push_fields(record.fields(), record.timestamp),
                    false => rest = Some(record.offset),
                }
            }
            rest.is_none()
        });
        read.map_err(|error| Error::new(format!("cannot read the offsets {range:?}: {error}")))?;
        if rest.is_some() {
            break;
        }
    }
    Ok((merged.map(BatchBuilder::finish), rest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tidelog_records::batch::validate_produced;

    proptest! {
        #[test]
        fn the_merged_batches_fit_and_have_each_record_once(
            lengths in prop::collection::vec(0..200_usize, 1..20),
            first in 0..5_usize,
            bytes_max in 0..600_usize,
        ) {
            let batches = Vec::from_iter((0..).step_by(3).zip(lengths.chunks(3)).map(|(offset, lengths)| {
                let mut batch = BatchBuilder::new(offset, 0, offset, None);
                lengths.iter().for_each(|length| batch.push(&vec![0; *length], None));
                batch.finish()
            }));
            let (mut next, mut found) = (Some(first as i64), Vec::new());
            while let Some(offset) = next {
                let (Some(batch), rest) = merge(&batches, offset..15, bytes_max).unwrap() else {
                    break;
                };
                let header = validate_produced(&batch, BATCH_BYTES).unwrap();
                prop_assert!(batch.len() <= bytes_max || header.record_count == 1);
                for_each_record(&batch, |record| {
                    found.extend(record.key.map(<[u8]>::len));
                    true
                })
                .unwrap();
                next = rest;
            }
            prop_assert_eq!(found, lengths.get(first..lengths.len().min(15)).unwrap_or_default());
        }
    }
}
