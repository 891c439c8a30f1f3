//! Peeks at the records that a queue delivers next. They are read with a plain consumer, so none is
//! acquired.

use crate::position::{Position, find_committed};
use crate::reader::{ClientSettings, Reader};
use crate::{existing_offsets, queue};
use tidelog_client::{
    Admin, ConfigResource, ConsumerRecord, Isolation, QueueRecords, Result, ShareGroupProgress,
    StartPosition, TopicPartition,
};
use tidelog_values::clock::now_ms;

/// The header that names the queue to which a copy is addressed.
const REDRIVE_GROUP_HEADER: &str = "__dlq.redrive.group";
/// The same for a declared queue.
const REDRIVE_QUEUE_HEADER: &str = "tl.redrive-group";

/// Reads up to `count` records, one partition at a time, since partitions have no order among them.
/// Passes each partition's records to `show`.
///
/// # Errors
/// Fails if `show` fails or a partition cannot be read.
pub async fn for_each_partition<E: From<tidelog_client::Error>>(
    admin: &Admin,
    clients: &ClientSettings,
    queue: &queue::QueueDescription,
    count: usize,
    mut show: impl FnMut(Vec<ConsumerRecord>) -> Result<(), E>,
) -> Result<(), E> {
    let mut partitions = Partitions::new(admin, clients, queue, count).await?;
    while let Some(records) = partitions.read_next().await? {
        show(records)?;
    }
    Ok(())
}

/// Reads like [`for_each_partition`], for callers that must await between partitions.
pub struct Partitions<'a> {
    group: &'a str,
    reader: Reader,
    /// The unread partitions, each with its end offset.
    unread: std::vec::IntoIter<(&'a TopicPartition, &'a ShareGroupProgress, i64)>,
    /// The number of records that may still be read.
    left: usize,
}

impl<'a> Partitions<'a> {
    /// Prepares to read up to `count` records.
    ///
    /// # Errors
    /// Fails if the partitions' end offsets cannot be read.
    pub async fn new(
        admin: &Admin,
        clients: &ClientSettings,
        queue: &'a queue::QueueDescription,
        count: usize,
    ) -> Result<Partitions<'a>> {
        let mut started: Vec<_> = queue.partitions.iter().collect();
        started.retain(|(_, progress)| progress.start.is_some());
        let names = started.iter().map(|(name, _)| (*name).clone()).collect();
        let mut ends = existing_offsets(admin, names, StartPosition::Latest).await?;
        let isolation = isolation_of(admin, queue).await;
        if isolation == Isolation::ReadCommitted {
            let existing = Vec::from_iter(ends.into_keys());
            ends = find_committed(admin, &existing, Position::At(StartPosition::Latest)).await?;
        }
        let unread: Vec<_> = started
            .into_iter()
            .map(|(name, progress)| (name, progress, ends.get(name).copied().unwrap_or(0)))
            .collect();
        Ok(Partitions {
            group: &queue.description.group_id,
            reader: Reader::with_isolation(clients, isolation).await?,
            unread: unread.into_iter(),
            left: count,
        })
    }

    /// The records of the next partition; `None` after the last one.
    ///
    /// # Errors
    /// Fails if the partition cannot be read.
    pub async fn read_next(&mut self) -> Result<Option<Vec<ConsumerRecord>>> {
        let Some((topic_partition, progress, end)) = self.unread.next() else {
            return Ok(None);
        };
        let reader = &mut self.reader;
        let offsets = redeliverable(progress, now_ms()).take(self.left).collect();
        let mut records = reader.at(topic_partition, offsets).await?;
        let (rest, group) = (self.left - records.len(), self.group);
        let is_visible = |record: &ConsumerRecord| is_for(record, group);
        let new = reader.from(topic_partition, first_new(progress)..end, rest, is_visible);
        records.extend(new.await?);
        self.left -= records.len();
        Ok(Some(records))
    }
}

/// Returns the level at which the queue delivers. A group whose settings the user may not see is
/// taken to have the default of share groups.
async fn isolation_of(admin: &Admin, queue: &queue::QueueDescription) -> Isolation {
    if queue.declared.is_some() {
        return Isolation::ReadCommitted;
    }
    let group = ConfigResource::Group(queue.description.group_id.clone());
    let settings = admin.describe_configs(&group).await.unwrap_or_default();
    let level = settings
        .into_iter()
        .find(|it| it.name == "share.isolation.level");
    match level.and_then(|it| it.value).as_deref() {
        Some("read_committed") => Isolation::ReadCommitted,
        _ => Isolation::ReadUncommitted,
    }
}

/// A copy that was redriven for one queue is not delivered to others.
pub(crate) fn is_for(record: &ConsumerRecord, group: &str) -> bool {
    let last = record.headers.last();
    let of =
        last.filter(|header| [REDRIVE_GROUP_HEADER, REDRIVE_QUEUE_HEADER].contains(&&*header.key));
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
