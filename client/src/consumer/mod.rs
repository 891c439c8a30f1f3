//! The consumer. It reads partitions in offset order by long-polling their leaders. Partitions are
//! assigned either by the caller ([`Consumer::assign`]) or by a group ([`Consumer::subscribe`]).
//!
//! `fetcher` prefetches records for each `partition`. `fetch` and `epoch_ends` send its requests, `nearest`
//! chooses their replica, and `fetch_errors` decides when to report a failure. `membership` handles group membership, and `hook`
//! notifies the caller of rebalances. `committer` commits offsets with what `history` knows about
//! them, and `commit_queue` orders the consumer's own commits. `stream` passes a partition's records to
//! another task.

mod commit_queue;
mod committer;
mod config;
mod epoch_ends;
pub(crate) mod fetch;
mod fetch_errors;
mod fetcher;
mod history;
mod hook;
mod membership;
mod nearest;
mod partition;
mod stream;

pub use committer::Committer;
pub use config::{ConsumerConfig, GroupConfig, GroupProtocol, Isolation, OffsetReset};
pub use hook::RebalanceHook;
pub use stream::PartitionStream;

use crate::TopicPartition;
use crate::batch::TransactionalBatch;
use crate::boxed;
use crate::cluster::Cluster;
use crate::config::ClientConfig;
use crate::durations::cap_all;
use crate::error::{Error, Result};
use crate::offsets::{self, StartPosition};
use crate::record::ConsumerRecord;
use fetcher::{Fetcher, Prefetched};
use futures_util::stream::{Stream, unfold};
use membership::Member;
use partition::{Position, Start};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Records of one partition, in offset order.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Fetched {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The topic ID, which changes if the topic is deleted and recreated. All zeros if the broker
    /// cannot fetch by ID (before Kafka 3.1, KIP-516).
    pub topic_id: [u8; 16],
    /// The partition.
    pub partition: i32,
    /// The records. Empty if this only reports the end of the partition, or if only control records
    /// were fetched.
    pub records: Vec<ConsumerRecord>,
    /// The offset at which the partition's next records start.
    pub next_offset: i64,
    /// The first offset that is not committed yet.
    pub high_watermark: i64,
    /// The end offset for this consumer: the high watermark or, with [`Isolation::ReadCommitted`],
    /// the first offset of the oldest open transaction.
    pub last_stable_offset: i64,
    /// The batches and markers of transactions, in offset order. Empty with
    /// [`Isolation::ReadCommitted`].
    pub transactions: Vec<TransactionalBatch>,
}

impl Fetched {
    /// About the memory of the records.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.records.iter().map(fetcher::record_bytes).sum()
    }

    /// Whether the consumer had reached the end of the partition when the leader responded.
    pub fn at_end(&self) -> bool {
        self.next_offset >= self.last_stable_offset
    }
}

/// Reads records from manually assigned partitions or as a member of a consumer group.
///
/// Records returned by [`Consumer::next`] or [`Consumer::next_record`] count as processed once
/// either method is called again. Auto-commit commits only processed records. Call
/// [`Consumer::close`] at the end to leave the group immediately and, with auto-commit, to commit
/// the remainder.
///
/// `commit` and `close` count all returned records as processed. A program that has abandoned a
/// record, for example on Ctrl-C, must first [seek](Consumer::seek) back to it.
///
/// The consumer keeps the topic ID and the leader epoch with each position. If the topic is recreated
/// or a new leader lacks records that were read, it applies [`ConsumerConfig::offset_reset`].
///
/// ```no_run
/// # async fn example() -> tidelog_client::Result<()> {
/// use tidelog_client::{ClientConfig, Consumer, ConsumerConfig, GroupConfig};
///
/// let group = GroupConfig::new("billing");
/// let config = ConsumerConfig::group(group);
/// let mut consumer = Consumer::new(ClientConfig::new("localhost:9092"), config).await?;
/// consumer.subscribe(["orders"]).await?;
/// loop {
///     let record = consumer.next_record().await?;
///     println!("{} {:?}", record.offset, record.value);
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct Consumer {
    cluster: Cluster,
    config: ConsumerConfig,
    fetcher: Fetcher,
    member: Option<Member>,
    hook: hook::Hook,
    /// The records that `next_record` is returning one at a time.
    current: Option<Current>,
    /// The partition whose records were returned last. The next call marks them as processed.
    last: Option<u64>,
    /// The streams that `next_stream` has yet to return.
    opened: Vec<PartitionStream>,
}

#[derive(Debug)]
struct Current {
    id: u64,
    /// The leader epoch of the records.
    epoch: i32,
    records: std::vec::IntoIter<ConsumerRecord>,
    fetched: Fetched,
    /// The memory of all the records, which share their buffers.
    bytes: usize,
}

impl Consumer {
    /// Connects to the cluster.
    ///
    /// # Errors
    /// [`Error::NoBroker`] if no bootstrap server responds; [`Error::Config`] if the configuration
    /// is invalid.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It only connects.
    #[boxed]
    pub async fn new(client: ClientConfig, config: ConsumerConfig) -> Result<Consumer> {
        config.check()?;
        let mut config = config;
        cap_all([&mut config.wait_max]);
        if let Some(group) = &mut config.group {
            cap_all([
                &mut group.session_timeout,
                &mut group.heartbeat_interval,
                &mut group.max_poll_interval,
            ]);
            cap_all(&mut group.auto_commit);
        }
        let cluster = Cluster::connect(client).await?;
        Ok(Consumer {
            fetcher: Fetcher::new(cluster.clone(), config.clone()),
            cluster,
            config,
            member: None,
            hook: hook::Hook::default(),
            current: None,
            last: None,
            opened: Vec::new(),
        })
    }

    /// Replaces the assignment with these partitions, without joining a group. Offsets can still be
    /// committed if [`ConsumerConfig::group`] is set; auto-commit then begins with the first call
    /// that uses the group, such as [`Consumer::commit`] or [`Consumer::rewind`].
    ///
    /// # Errors
    /// Fails if a topic or partition does not exist, and as [`Consumer::unsubscribe`].
    ///
    /// # Cancel safety
    /// If the call is cancelled, none of these partitions is assigned. The consumer is unchanged, or
    /// in the state after a cancelled [`Consumer::unsubscribe`].
    pub async fn assign<T: Into<Arc<str>>>(
        &mut self,
        partitions: impl IntoIterator<Item = (T, i32, StartPosition)>,
    ) -> Result<()> {
        let assigned = existing(&self.cluster, partitions).await?;
        self.unsubscribe().await?;
        for (topic_partition, start) in assigned {
            self.add_partition(topic_partition, Start::At(start));
        }
        Ok(())
    }

    /// Adds these partitions to the manual assignment.
    ///
    /// # Errors
    /// Fails if a topic or partition does not exist, and with [`Error::Config`] if the consumer has
    /// a subscription.
    ///
    /// # Cancel safety
    /// If the call is cancelled, the assignment is unchanged.
    pub async fn assign_also<T: Into<Arc<str>>>(
        &mut self,
        partitions: impl IntoIterator<Item = (T, i32, StartPosition)>,
    ) -> Result<()> {
        if self.member.as_ref().is_some_and(Member::has_joined) {
            return Err(Error::Config {
                setting: "assign_also",
                reason: "cannot be combined with a subscription".to_owned(),
            });
        }
        for (topic_partition, start) in existing(&self.cluster, partitions).await? {
            self.add_partition(topic_partition, Start::At(start));
        }
        Ok(())
    }

    fn add_partition(&mut self, topic_partition: TopicPartition, start: Start) {
        self.drop_current(&topic_partition);
        self.fetcher.add(topic_partition, start);
    }

    /// Limits [`OffsetReset::Latest`] to the topics with these names and [IDs](crate::TopicInfo::id). A
    /// topic with one of the names and another ID was created later, so it is read from its start.
    pub fn set_first_topic_ids(&mut self, ids: BTreeMap<String, [u8; 16]>) {
        self.fetcher.first_topic_ids = ids;
    }

    /// Removes these partitions from the assignment.
    pub fn unassign<'a>(&mut self, partitions: impl IntoIterator<Item = &'a TopicPartition>) {
        for topic_partition in partitions {
            self.drop_current(topic_partition);
            self.fetcher.remove(topic_partition);
        }
    }

    /// Returns a topic's partition indexes, from metadata that may be as old as
    /// [`ClientConfig::metadata_age_max`].
    ///
    /// # Errors
    /// Fails if the topic does not exist.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    pub async fn partitions(&self, topic: &str) -> Result<Vec<i32>> {
        let info = self.cluster.topic(topic, false).await?;
        Ok(info.partitions.iter().map(|p| p.index).collect())
    }

    /// Looks up the offset for each (topic, partition, position). The result is sorted, and has one
    /// offset per partition: of several positions in the same partition, only the last is looked
    /// up.
    ///
    /// # Errors
    /// Fails if an offset cannot be found before the call's deadline.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    pub async fn offsets(
        &self,
        lookups: impl IntoIterator<Item = (String, i32, StartPosition)>,
    ) -> Result<Vec<(String, i32, i64)>> {
        let lookups = lookups.into_iter().map(|(topic, p, at)| ((topic, p), at));
        let isolation = self.config.isolation;
        let found = offsets::find(&self.cluster, lookups.collect(), isolation).await?;
        Ok(found.into_iter().map(|((t, p), o)| (t, p, o)).collect())
    }

    /// Waits for the next records or for the end of a partition, which is reported once each time
    /// it is reached. Marks previously returned records as processed.
    ///
    /// Continues across leader changes, lost connections and rebalances, and keeps reading the
    /// other partitions while one has no leader.
    ///
    /// # Errors
    /// [`Error::Timeout`] if no broker was reachable for the call timeout, or if one partition's
    /// leader rejected fetches or its topic was missing for that long, even while other partitions
    /// progress. Also fails on non-retriable errors, such as a corrupt batch or a member fenced by
    /// another instance. With [`OffsetReset::Fail`], it fails on an offset out of range,
    /// [`Error::Truncated`] and [`Error::TopicRecreated`]. The next call resumes where this one
    /// stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe. If it is cancelled, no record is skipped, and a rebalance
    /// continues in the next call. The records returned before count as processed.
    pub async fn next(&mut self) -> Result<Fetched> {
        if self.begin_poll() {
            self.apply_changes().await?;
        }
        let Prefetched { id, epoch, fetched } = match self.current.take() {
            Some(Current {
                id,
                epoch,
                records,
                mut fetched,
                ..
            }) => {
                fetched.records = records.collect();
                Prefetched { id, epoch, fetched }
            }
            None => self.fetch_for_caller().await?,
        };
        let position = Position {
            offset: fetched.next_offset,
            epoch,
        };
        self.advance_position(id, position, fetched.records.last());
        Ok(fetched)
    }

    /// Like [`Consumer::next`], but returns one record at a time. Every call counts as a poll of the
    /// group and applies its rebalances.
    ///
    /// # Errors
    /// As [`Consumer::next`].
    ///
    /// # Cancel safety
    /// This method is cancel safe, as [`Consumer::next`] is.
    pub async fn next_record(&mut self) -> Result<ConsumerRecord> {
        if self.begin_poll() {
            self.apply_changes().await?;
        }
        loop {
            if let Some(record) = self.take_record() {
                return Ok(record);
            }
            self.buffer_records().await?;
        }
    }

    /// Like [`Consumer::next_record`], but the record stays the next one, and cannot be committed,
    /// until [`Consumer::finish_record`] is called.
    pub(crate) async fn peek_record(&mut self) -> Result<ConsumerRecord> {
        if self.begin_poll() {
            self.apply_changes().await?;
        }
        loop {
            let current = self.current.as_ref();
            if let Some(record) = current.and_then(|current| current.records.as_slice().first()) {
                return Ok(record.clone());
            }
            self.buffer_records().await?;
        }
    }

    /// Marks the record from [`Consumer::peek_record`] as processed.
    pub(crate) fn finish_record(&mut self) {
        self.take_record();
        self.mark_processed();
    }

    /// Does what every read does before it returns records. Returns whether an assignment change
    /// must be applied first.
    fn begin_poll(&mut self) -> bool {
        self.mark_processed();
        self.member.as_mut().is_some_and(|member| {
            member.commits.start_if_due(&mut self.fetcher);
            member.poll_for_change()
        })
    }

    /// Returns the next buffered record, if there is one.
    fn take_record(&mut self) -> Option<ConsumerRecord> {
        let current = self.current.as_mut()?;
        let record = current.records.next()?;
        let offset = match current.records.len() {
            0 => current.fetched.next_offset,
            _ => record.offset + 1,
        };
        let (id, epoch) = (current.id, current.epoch);
        self.advance_position(id, Position { offset, epoch }, Some(&record));
        Some(record)
    }

    /// Replaces the exhausted buffer with the result of the next fetch, which may have no records.
    async fn buffer_records(&mut self) -> Result<()> {
        self.current = None;
        let Prefetched {
            id,
            epoch,
            mut fetched,
        } = self.fetch_for_caller().await?;
        let bytes = fetched.memory_bytes();
        let records = std::mem::take(&mut fetched.records).into_iter();
        if records.len() == 0 {
            // Only control records were fetched, which need no processing.
            let offset = fetched.next_offset;
            self.advance_position(id, Position { offset, epoch }, None);
            self.mark_processed();
        }
        self.current = Some(Current {
            id,
            epoch,
            records,
            fetched,
            bytes,
        });
        Ok(())
    }

    /// About the memory of the records that have arrived and have not been returned yet.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        self.fetcher.ready_bytes()
            + self.fetcher.streamed_bytes()
            + self.current.as_ref().map_or(0, |current| current.bytes)
    }

    /// Returns the results of [`Consumer::next`] as an endless stream, which continues after an
    /// error.
    pub fn batches(&mut self) -> impl Stream<Item = Result<Fetched>> + Send + '_ {
        unfold(self, |consumer| async move {
            let next = consumer.next().await;
            Some((next, consumer))
        })
    }

    /// Returns the results of [`Consumer::next_record`] as an endless stream, which continues after
    /// an error.
    pub fn records(&mut self) -> impl Stream<Item = Result<ConsumerRecord>> + Send + '_ {
        unfold(self, |consumer| async move {
            let next = consumer.next_record().await;
            Some((next, consumer))
        })
    }

    /// Waits for an assigned partition that has no stream, and returns its stream, so that each partition
    /// can be processed in order by a task of its own.
    ///
    /// The call also fills the streams, applies rebalances and commits, so call it again at once. A slow
    /// stream delays no other, and does not count against the maximum poll interval. Together the streams
    /// hold at most about twice [`ConsumerConfig::prefetch_bytes_max`], and two batches each.
    ///
    /// Before a rebalance or [`Consumer::close`] revokes a partition, its stream ends, and the consumer
    /// waits up to the call timeout for the record that is being processed. A seek or a pause also applies
    /// to a stream. After the first call, the consumer's other methods that return records fail.
    ///
    /// ```no_run
    /// # async fn example(mut consumer: tidelog_client::Consumer) -> tidelog_client::Result<()> {
    /// loop {
    ///     let mut stream = consumer.next_stream().await?;
    ///     tokio::spawn(async move {
    ///         while let Some(record) = stream.next_record().await {
    ///             println!("{} {:?}", stream.partition(), record.value);
    ///         }
    ///     });
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Consumer::next`].
    ///
    /// # Cancel safety
    /// This method is cancel safe. No record is skipped, and a rebalance continues in the next call.
    #[boxed]
    pub async fn next_stream(&mut self) -> Result<PartitionStream> {
        self.fetcher.stream_changed.get_or_insert_default();
        if let Some(current) = self.current.take() {
            self.fetcher.discard_prefetched(current.id);
        }
        loop {
            if self.begin_poll() {
                self.apply_changes().await?;
            }
            if let Some(stream) = self.opened.pop() {
                return Ok(stream);
            }
            if let Some(prefetched) = self.fetch().await? {
                self.opened.extend(self.fetcher.feed(prefetched));
            }
        }
    }

    /// Like [`Consumer::fetch`], for records that do not go to a stream.
    async fn fetch_for_caller(&mut self) -> Result<Prefetched> {
        if self.fetcher.stream_changed.is_none()
            && let Some(prefetched) = self.fetch().await?
        {
            return Ok(prefetched);
        }
        Err(Error::Config {
            setting: "next_stream",
            reason: "has been called, so read the records from its streams".to_owned(),
        })
    }

    /// Waits for the next fetched records while handling rebalances and auto-commits. Returns `None` if
    /// a stream was opened during a rebalance.
    #[boxed]
    async fn fetch(&mut self) -> Result<Option<Prefetched>> {
        let _polling = self.member.as_ref().and_then(Member::polling);
        loop {
            self.finish_change().await?;
            if !self.opened.is_empty() {
                return Ok(None);
            }
            let Some(member) = &mut self.member else {
                return self.fetcher.next().await.map(Some);
            };
            member.commits.start_if_due(&mut self.fetcher);
            tokio::select! {
                biased;
                () = member.next_event() => {}
                prefetched = self.fetcher.next() => return prefetched.map(Some),
            }
        }
    }

    /// Moves a partition's position past the records that are being returned, which end with `last`.
    fn advance_position(&mut self, id: u64, position: Position, last: Option<&ConsumerRecord>) {
        if let Some(partition) = self.fetcher.by_id(id) {
            partition.position = Some(position);
            partition.processing = Some(position.offset);
            if let Some(last) = last {
                partition.returned_end = Some(last.offset + 1);
            }
            self.last = Some(id);
        }
    }

    /// Marks the records returned last as processed.
    fn mark_processed(&mut self) {
        if let Some(id) = self.last.take()
            && let Some(partition) = self.fetcher.by_id(id)
        {
            partition.processed = partition.processing.take().or(partition.processed);
        }
    }

    /// Discards the records buffered for `next_record` if they belong to this partition.
    fn drop_current(&mut self, topic_partition: &TopicPartition) {
        let fetched = self.current.as_ref().map(|current| &current.fetched);
        if fetched.is_some_and(|f| {
            f.topic == topic_partition.topic && f.partition == topic_partition.partition
        }) {
            self.current = None;
        }
    }

    /// Returns the current assignment, whether manual or from the group.
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.fetcher
            .partitions()
            .map(|p| p.topic_partition.clone())
            .collect()
    }

    /// Returns the offset of a partition's next record, or `None` while the offset is being looked
    /// up or if the partition is not assigned.
    pub fn position(&self, partition: &TopicPartition) -> Option<i64> {
        Some(self.fetcher.get(partition)?.next_position()?.offset)
    }

    /// Returns the position of every partition from which records have been returned. Pass these to
    /// [`Transaction::send_offsets`](crate::Transaction::send_offsets) after processing all
    /// returned records.
    ///
    /// Of [streams](Consumer::next_stream), these are only the processed records. A transaction for a
    /// stream's record must send that record's offset plus one instead.
    pub fn positions(&mut self) -> BTreeMap<TopicPartition, i64> {
        self.mark_processed();
        self.fetcher.processed()
    }

    /// Returns the distance from each partition's position to its end offset, as last reported by
    /// the leader. Omits partitions that have not been fetched yet. A partition that is paused, or whose
    /// stream is full, is not fetched, so watch the group's lag on the cluster to detect a stuck one.
    pub fn lag(&self) -> BTreeMap<TopicPartition, i64> {
        let known = self.fetcher.partitions().filter_map(|partition| {
            let lag = partition.end? - partition.next_position()?.offset;
            Some((partition.topic_partition.clone(), lag.max(0)))
        });
        known.collect()
    }

    /// Moves a partition's position and discards its prefetched records. The records that will be
    /// returned again no longer count as processed.
    ///
    /// # Errors
    /// [`Error::Config`] if the partition is not assigned.
    pub fn seek(&mut self, partition: &TopicPartition, to: StartPosition) -> Result<()> {
        self.drop_current(partition);
        if self.fetcher.seek(partition, to) {
            return Ok(());
        }
        Err(Error::Config {
            setting: "seek",
            reason: format!("{partition} is not assigned"),
        })
    }

    /// Stops returning records of these partitions until [`Consumer::resume`]. The consumer stays
    /// in its group as long as [`Consumer::next`] is called. Partitions that are not assigned are
    /// ignored.
    pub fn pause<'a>(&mut self, partitions: impl IntoIterator<Item = &'a TopicPartition>) {
        for topic_partition in partitions {
            self.drop_current(topic_partition);
            self.fetcher.pause(topic_partition);
        }
    }

    /// Resumes partitions where [`Consumer::pause`] stopped them.
    pub fn resume<'a>(&mut self, partitions: impl IntoIterator<Item = &'a TopicPartition>) {
        for topic_partition in partitions {
            if let Some(partition) = self.fetcher.get_mut(topic_partition) {
                partition.paused = false;
            }
        }
    }
}

/// Checks that the partitions exist and returns them with their start positions.
async fn existing<T: Into<Arc<str>>>(
    cluster: &Cluster,
    partitions: impl IntoIterator<Item = (T, i32, StartPosition)>,
) -> Result<Vec<(TopicPartition, StartPosition)>> {
    let partitions = partitions.into_iter();
    let partitions: Vec<_> = partitions
        .map(|(t, p, start)| (t.into(), p, start))
        .collect();
    let topics = partitions.iter().map(|(topic, ..)| &**topic);
    cluster.prefetch_topics(topics).await;
    let mut existing = Vec::new();
    for (topic, partition, start) in partitions {
        let mut info = cluster.topic(&topic, false).await?;
        if info.partition(partition).is_none() {
            // Partitions may have been added since the metadata was cached.
            info = cluster.topic_now(&topic).await?;
        }
        if info.partition(partition).is_none() {
            return Err(Error::UnknownPartition {
                topic: topic.to_string(),
                partition,
                count: info.partitions.len(),
            });
        }
        existing.push((TopicPartition { topic, partition }, start));
    }
    Ok(existing)
}

#[cfg(test)]
mod assignment_tests;
#[cfg(test)]
mod group_tests;
#[cfg(test)]
pub(crate) mod mock_cluster;
#[cfg(test)]
mod nearest_tests;
#[cfg(test)]
mod stream_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod validation_tests;
