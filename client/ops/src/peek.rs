//! Peeks at the records that a queue delivers next. They are read with a plain consumer, so none is
//! acquired.

use crate::reader::Reader;
use crate::{existing_offsets, queue};
use tidelog_client::{
    Admin, ConsumerRecord, QueueRecords, Result, ShareGroupProgress, StartPosition,
};
use tidelog_values::clock::now_ms;

/// The header that names the queue to which a copy is addressed.
const REDRIVE_GROUP_HEADER: &str = "__dlq.redrive.group";

/// Reads up to `count` records, one partition at a time, since partitions have no order among them.
/// Passes each partition's records to `show`.
///
/// # Errors
/// Fails if `show` fails or a partition cannot be read.
pub async fn for_each_partition<E: From<tidelog_client::Error>>(
    admin: &Admin,
    reader: &mut Reader,
    queue: &queue::QueueDescription,
    count: usize,
    mut show: impl FnMut(Vec<ConsumerRecord>) -> Result<(), E>,
) -> Result<(), E> {
    let started = queue.partitions.iter();
    let started: Vec<_> = started
        .filter(|(_, progress)| progress.start.is_some())
        .collect();
    let topic_partitions = started
        .iter()
        .map(|(topic_partition, _)| (*topic_partition).clone());
    let ends = existing_offsets(admin, topic_partitions.collect(), StartPosition::Latest).await?;
    let mut left = count;
    for (topic_partition, progress) in started {
        let offsets = redeliverable(progress, now_ms()).take(left).collect();
        let mut records = reader.at(topic_partition, offsets).await?;
        let rest = left - records.len();
        let end = ends.get(topic_partition).copied().unwrap_or(0);
        let is_visible = |record: &ConsumerRecord| is_for(record, &queue.description.group_id);
        let new = reader.from(topic_partition, first_new(progress)..end, rest, is_visible);
        records.extend(new.await?);
        left -= records.len();
        show(records)?;
    }
    Ok(())
}

/// A copy that was redriven for one queue is not delivered to others.
fn is_for(record: &ConsumerRecord, group: &str) -> bool {
    let last = record.headers.last();
    let of = last.filter(|header| header.key == REDRIVE_GROUP_HEADER);
    of.is_none_or(|header| header.value.as_deref() == Some(group.as_bytes()))
}

/// The released records whose retry backoff has ended. They are delivered before new records.
fn redeliverable(progress: &ShareGroupProgress, now_ms: i64) -> impl Iterator<Item = i64> + '_ {
    let records = progress.queue.iter().flat_map(|queue| &queue.records);
    let is_due = move |records: &&QueueRecords| {
        records.member_id.is_none() && records.until_ms.is_none_or(|until| until <= now_ms)
    };
    let due = records.filter(is_due);
    due.flat_map(|records| records.first_offset..=records.last_offset)
}

/// The offset from which no record has been delivered yet.
fn first_new(progress: &ShareGroupProgress) -> i64 {
    let next = progress.queue.as_ref().and_then(|queue| queue.next_offset);
    next.or(progress.start).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_client::Header;

    #[test]
    fn copies_for_other_queues_are_not_shown() {
        let mut record = ConsumerRecord {
            topic: "t".into(),
            partition: 0,
            offset: 0,
            timestamp_ms: 0,
            key: None,
            value: None,
            headers: Vec::new(),
        };
        assert!(is_for(&record, "jobs"));
        record.headers.push(Header {
            key: REDRIVE_GROUP_HEADER.to_owned(),
            value: Some("jobs".into()),
        });
        assert!(is_for(&record, "jobs") && !is_for(&record, "others"));
    }
}
