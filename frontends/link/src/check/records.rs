//! Compares a mirror partition with its source, by the checksums of their batches.

use crate::context::Context;
use crate::error::{Error, Result};
use crate::fetch::requests::{FetchLimits, Position, fetch};
use crate::fetch::{batches, history};
use crate::peer::{EARLIEST, Peer, Query};
use futures_util::future::try_join;
use std::ops::Range;
use std::time::Duration;
use tidelog_client::TopicPartition;
use tidelog_proto_link::{Comparison, Link, Mirror, OffsetRange};
use tidelog_records::batch::BatchHeader;
use tokio::time::Instant;
use uuid::Uuid;

/// One request ends after this time, and the caller continues with another.
const DURATION_MAX: Duration = Duration::from_secs(1);
const FETCH_BYTES: i32 = 2 << 20;
/// Records in remote storage may have to be downloaded first.
const FETCH_WAIT_MS: i32 = 500;

/// The leader of the partition in one cluster.
struct Log {
    peer: Peer,
    query: Query,
    topic_id: Uuid,
}

impl Log {
    async fn find(peer: Peer, partition: &TopicPartition, topic_id: &[u8]) -> Result<Log> {
        let topology = peer
            .topology(Some(vec![partition.topic.to_string()]))
            .await?;
        let query = Query {
            partition: partition.clone(),
            leader: topology.leader(partition)?,
            epoch: -1,
        };
        Ok(Log {
            peer,
            query,
            topic_id: Uuid::from_slice(topic_id).unwrap_or_default(),
        })
    }

    async fn start(&self) -> Result<i64> {
        let starts = self
            .peer
            .offsets(std::slice::from_ref(&self.query), EARLIEST);
        starts.await?.take(&self.query.partition)
    }

    async fn headers(&self, offset: i64) -> Result<Vec<BatchHeader>> {
        let position = Position {
            query: self.query.clone(),
            topic_id: self.topic_id,
            offset,
        };
        let fetched = fetch(
            &self.peer,
            &[position],
            FetchLimits::fixed(FETCH_BYTES),
            FETCH_WAIT_MS,
        )
        .await?
        .remove(0)?;
        let partition = &self.query.partition;
        batches::headers(fetched.records)
            .map_err(|reason| Error::new(format!("{partition} after offset {offset}: {reason}")))
    }
}

/// Compares the first part of `range`, which must lie below the ends of both logs.
pub async fn compare(
    context: &Context,
    (link, mirror): (&Link, &Mirror),
    range: OffsetRange,
) -> Result<Comparison> {
    let (began, partition) = (
        Instant::now(),
        TopicPartition::new(&*mirror.topic, range.partition),
    );
    let own = Log::find(context.peer(None).await?, &partition, &mirror.topic_id).await?;
    let source = context.peer(Some(&link.source)).await?;
    let source = Log::find(source, &partition, &mirror.source_topic_id).await?;
    let (own_start, source_start) = try_join(own.start(), source.start()).await?;
    let mut total = Comparison {
        next: range.from.max(own_start).max(source_start).min(range.until),
        ..Comparison::default()
    };
    while total.next < range.until && total.difference.is_none() {
        let from = total.next;
        let (own, source) = try_join(own.headers(from), source.headers(from)).await?;
        let step = compare_batches(&own, &source, from..range.until);
        total = Comparison {
            equal_offsets: total.equal_offsets + step.equal_offsets,
            ..step
        };
        if step.next == from || began.elapsed() > DURATION_MAX {
            break;
        }
    }
    Ok(total)
}

/// Compares as far as both lists reach.
fn compare_batches(own: &[BatchHeader], source: &[BatchHeader], range: Range<i64>) -> Comparison {
    let end = |list: &[BatchHeader]| list.last().map_or(range.start, |it| it.last_offset() + 1);
    let next = end(own).min(end(source)).clamp(range.start, range.end);
    let mut result = Comparison {
        next,
        ..Comparison::default()
    };
    let own = own.iter().filter(|it| it.last_offset() >= range.start);
    for batch in own.take_while(|batch| batch.base_offset < next) {
        let first = source.partition_point(|it| it.last_offset() < batch.base_offset);
        let overlapping = source[first..].iter();
        for other in overlapping.take_while(|it| it.base_offset <= batch.last_offset()) {
            if history::contradicts(batch, other) {
                result.difference = Some(batch.base_offset);
                return result;
            }
            if history::is_whole(batch) && history::is_whole(other) {
                let end = next.min(batch.last_offset() + 1);
                result.equal_offsets += end - batch.base_offset.max(range.start);
            }
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_records::batch::rebuild::filler;
    use tidelog_records::batch::samples::Sample;

    /// Records of this length make the checksum.
    fn batch(offset: i64, count: usize, length: usize) -> BatchHeader {
        let header = BatchHeader::parse(&Sample::of(count, length, 0).build()).expect("a batch");
        BatchHeader {
            base_offset: offset,
            ..header
        }
    }

    #[test]
    fn only_whole_batches_are_compared_and_only_as_far_as_both_sides_reach() {
        let own = [batch(0, 2, 5), batch(2, 2, 5), batch(4, 2, 5)];
        let compacted = BatchHeader::parse(&filler(0, 1, 0)).expect("a batch");
        for (source, expected) in [
            (own.to_vec(), (6, 5, None)),
            (own[..2].to_vec(), (4, 3, None)),
            (vec![compacted, own[1], own[2]], (6, 4, None)),
            (vec![own[0], batch(2, 2, 6)], (4, 1, Some(2))),
            (vec![own[0], batch(3, 2, 5)], (5, 1, Some(2))),
            (Vec::new(), (1, 0, None)),
        ] {
            let found = compare_batches(&own, &source, 1..9);
            assert_eq!(
                (found.next, found.equal_offsets, found.difference),
                expected
            );
        }
    }
}
