//! Reads records at arbitrary offsets for inspection, with batch details that a consumer does not
//! expose, such as the compression codec. Reads neither prefetch nor wait for new records.

use super::Admin;
use crate::TopicPartition;
use crate::batch::{FetchedBatch, RecordFilter};
use crate::boxed;
use crate::consumer::fetch::{self, FetchDone, PartitionResponse, Target};
use crate::consumer::{ConsumerConfig, Isolation};
use crate::error::{Error, Result};
use crate::record::ConsumerRecord;
use crate::retry::Backoff;
use futures_util::future::join_all;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tidelog_records::Compression;
use tidelog_values::cold::CollectMap as _;
use tokio::time::{Instant, timeout_at};

/// The size limit of a fetch response. Only a single larger batch can exceed it.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// A batch that decompresses to more than this is not read.
const BATCH_BYTES_MAX: usize = 64 << 20;
/// Compressed batches of at least this size are decompressed on a blocking thread.
const READ_INLINE_BYTES_MAX: usize = 16 << 10;
/// The number of attempts for a partition whose leader is unknown or has changed.
const ATTEMPTS_MAX: u32 = 4;
/// The number of attempts after a storage error. A broker repeats a failed download after a second,
/// which the default backoff outlasts.
const STORAGE_ATTEMPTS_MAX: u32 = 8;
const ISOLATION: Isolation = Isolation::ReadCommitted;

/// A record batch as stored.
#[derive(Debug, Clone)]
pub struct StoredBatch {
    /// The compression codec, or `None` if this client does not know it.
    pub compression: Option<Compression>,
    /// Whether the timestamps are the broker's log append time rather than the producer's create
    /// time.
    pub has_append_time: bool,
    /// All records of the batch. Empty for control batches and batches of aborted transactions.
    pub records: Vec<ConsumerRecord>,
}

/// Consecutive batches of a partition.
#[derive(Debug, Clone)]
pub struct RecordPage {
    /// The batches; empty only at the end of the partition. The first may start before the requested
    /// offset.
    pub batches: Vec<StoredBatch>,
    /// The offset of the first record, counting control records and records of aborted
    /// transactions.
    pub first_offset: i64,
    /// The offset after the last batch.
    pub next_offset: i64,
    /// The last stable offset.
    pub end_offset: i64,
}

/// A partition that currently has no known leader, and the reason.
type Leaderless = (i32, Error);

/// The state of one call of [`Admin::read`], by partition.
#[derive(Default)]
struct Reads {
    /// The offsets that have yet to be read.
    pending: BTreeMap<i32, i64>,
    /// The number of failed attempts, and the last error.
    failures: HashMap<i32, (u32, Error)>,
    /// The partitions that have received an empty response below their end.
    deferred: HashSet<i32>,
    done: BTreeMap<i32, Result<RecordPage>>,
}

impl Reads {
    fn new(from: &[(i32, i64)]) -> Reads {
        Reads {
            pending: from.iter().copied().collect_map(),
            ..Reads::default()
        }
    }

    fn defer(&mut self, partition: i32) {
        self.deferred.insert(partition);
    }

    fn finish(&mut self, partition: i32, result: Result<RecordPage>) {
        self.pending.remove(&partition);
        self.done.insert(partition, result);
    }

    /// Records a failed attempt. The partition stays pending if another one may help.
    fn fail(&mut self, partition: i32, error: Error) {
        let attempts = self.failures.get(&partition).map_or(0, |(n, _)| *n) + 1;
        let attempts_max = match error.is_storage_error() {
            true => STORAGE_ATTEMPTS_MAX,
            false => ATTEMPTS_MAX,
        };
        if attempts >= attempts_max || !error.needs_metadata_refresh() {
            self.finish(partition, Err(error));
        } else {
            self.failures.insert(partition, (attempts, error));
        }
    }

    /// Fails all pending partitions.
    fn time_out(&mut self, waited: Duration) {
        for partition in std::mem::take(&mut self.pending).into_keys() {
            let last = match self.failures.get(&partition) {
                Some((_, error)) => error.to_string(),
                None if self.deferred.contains(&partition) => {
                    "the leader has not returned the records yet; it may be downloading them from \
                     remote storage"
                        .to_owned()
                }
                None => "the leader is not responding or is throttling the client".to_owned(),
            };
            let error = Error::Timeout {
                what: "read records".to_owned(),
                waited_ms: waited.as_millis() as u64,
                last,
            };
            self.done.insert(partition, Err(error));
        }
    }
}

impl Admin {
    /// Reads committed records from partitions of a topic, each from the given offset. Returns a
    /// result per partition with at most about `bytes_max` bytes as stored, but at least one batch
    /// unless the offset is the end. Waits up to the call timeout for records that the broker
    /// downloads from remote storage.
    ///
    /// # Errors
    /// Fails if the topic does not exist or no broker responds.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn read(
        &self,
        topic: &str,
        from: &[(i32, i64)],
        bytes_max: usize,
    ) -> Result<Vec<(i32, Result<RecordPage>)>> {
        self.read_filtered(topic, from, bytes_max, None).await
    }

    /// Like [`Admin::read`], but with a filter the batches have exactly the records that it keeps,
    /// which may belong to aborted transactions. This is for Tidelog's own crates.
    ///
    /// # Errors
    /// As [`Admin::read`].
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[doc(hidden)]
    #[boxed]
    pub async fn read_filtered(
        &self,
        topic: &str,
        from: &[(i32, i64)],
        bytes_max: usize,
        filter: Option<Arc<dyn RecordFilter>>,
    ) -> Result<Vec<(i32, Result<RecordPage>)>> {
        self.cluster.topic(topic, false).await?;
        let topic: Arc<str> = topic.into();
        let mut config = ConsumerConfig::default()
            .with_isolation(ISOLATION)
            .with_wait_max(Duration::ZERO)
            .with_bytes_max(RESPONSE_BYTES_MAX);
        config.partition_bytes_max = bytes_max;
        let mut reads = Reads::new(from);
        let mut backoff = Backoff::new(self.cluster.config());
        let timeout = self.cluster.config().call_timeout;
        let deadline = Instant::now() + timeout;
        while !reads.pending.is_empty() {
            let (targets, mut failed) = self.leaders(&topic, &reads.pending);
            let fetches = targets.into_iter().map(|(leader, targets)| {
                let cluster = self.cluster.clone();
                let fetch =
                    fetch::fetch(cluster, config.clone(), leader, RESPONSE_BYTES_MAX, targets);
                timeout_at(deadline, fetch)
            });
            let done = join_all(fetches).await.into_iter().flatten();
            let mut has_progress = false;
            for (partition, from, response) in done.flat_map(results) {
                match response {
                    Ok(response) if response.is_deferred(from, ISOLATION) => reads.defer(partition),
                    Ok(response) => {
                        has_progress = true;
                        let topic_partition = TopicPartition::new(topic.clone(), partition);
                        let read = page(topic_partition, from, response, filter.clone()).await;
                        reads.finish(partition, read);
                    }
                    Err(error) => failed.push((partition, error)),
                }
            }
            let has_failures = !failed.is_empty();
            for (partition, error) in failed {
                reads.fail(partition, error);
            }
            if Instant::now() >= deadline {
                reads.time_out(timeout);
            }
            if !reads.pending.is_empty() && (has_failures || !has_progress) {
                tokio::time::sleep(backoff.next()).await;
                if has_failures {
                    self.refresh_metadata().await;
                }
            }
        }
        Ok(reads.done.into_iter().collect())
    }

    /// Groups the fetch targets by leader, and returns the partitions without a leader separately.
    fn leaders(
        &self,
        topic: &Arc<str>,
        pending: &BTreeMap<i32, i64>,
    ) -> (HashMap<i32, Vec<Target>>, Vec<Leaderless>) {
        let mut targets: HashMap<i32, Vec<Target>> = HashMap::new();
        let mut failed = Vec::new();
        for (&partition, &offset) in pending {
            match self.cluster.leader(topic, partition) {
                Ok((info, led, leader)) => targets.entry(leader).or_default().push(Target {
                    id: partition as u64,
                    topic: topic.clone(),
                    topic_id: info.uuid(),
                    partition,
                    leader_epoch: led.leader_epoch,
                    offset,
                }),
                Err(error) => failed.push((partition, error)),
            }
        }
        (targets, failed)
    }
}

/// The results of a fetch, without the batches that were truncated because other partitions filled
/// the response. The first partition with data always gets at least one batch.
fn results(done: FetchDone) -> Vec<(i32, i64, Result<PartitionResponse>)> {
    let mut responses = done.responses.iter();
    let any = responses.any(|(_, _, result)| result.as_ref().is_ok_and(|r| !r.batches.is_empty()));
    let responses = done.responses.into_iter();
    responses
        .filter(|(_, _, result)| !(any && matches!(result, Err(Error::RecordTooLarge { .. }))))
        .map(|(id, from, result)| (id as i32, from, result))
        .collect()
}

async fn page(
    topic_partition: TopicPartition,
    from: i64,
    response: PartitionResponse,
    filter: Option<Arc<dyn RecordFilter>>,
) -> Result<RecordPage> {
    let is_large =
        |batch: &FetchedBatch| batch.is_compressed() && batch.len() >= READ_INLINE_BYTES_MAX;
    if response.batches.iter().any(is_large) {
        let reading =
            tokio::task::spawn_blocking(move || decode(&topic_partition, from, &response, filter));
        return reading.await.map_err(|_| Error::Closed)?;
    }
    decode(&topic_partition, from, &response, filter)
}

fn decode(
    topic_partition: &TopicPartition,
    from: i64,
    response: &PartitionResponse,
    filter: Option<Arc<dyn RecordFilter>>,
) -> Result<RecordPage> {
    let end_offset = response.last_stable_offset;
    let mut page = RecordPage {
        batches: Vec::with_capacity(response.batches.len()),
        first_offset: from.max(end_offset),
        next_offset: from.max(end_offset),
        end_offset,
    };
    for batch in &response.batches {
        let mut records = Vec::new();
        let read = match filter.as_deref() {
            Some(filter) => {
                batch.read_filtered(topic_partition, BATCH_BYTES_MAX, filter, &mut records)
            }
            None => batch.read(topic_partition, 0, BATCH_BYTES_MAX, &mut records),
        };
        read.map_err(|corrupt| Error::DamagedBatch {
            topic: topic_partition.topic.to_string(),
            partition: topic_partition.partition,
            offset: corrupt.offset,
            reason: corrupt.reason,
        })?;
        if page.batches.is_empty() {
            let first = records.first().map(|record| record.offset);
            page.first_offset = first.map_or(batch.base_offset, |o| o.min(batch.base_offset));
        }
        page.next_offset = batch.last_offset + 1;
        page.batches.push(StoredBatch {
            compression: batch.compression(),
            has_append_time: batch.has_append_time(),
            records,
        });
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ErrorCode, mock};
    use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
    use kafka_protocol::messages::{FetchRequest, FetchResponse, MetadataRequest};
    use parking_lot::Mutex;

    /// A broker with one record per partition, whose responses have space for only one partition's
    /// record.
    fn fetch(request: FetchRequest) -> FetchResponse {
        let topic = &request.topics[0];
        let incoming = topic.partitions.iter().enumerate();
        let partitions = incoming.map(|(index, incoming)| {
            let records = (index == 0 && incoming.fetch_offset == 0).then(|| mock::batch("v"));
            PartitionData::default()
                .with_partition_index(incoming.partition)
                .with_high_watermark(1)
                .with_last_stable_offset(1)
                .with_records(Some(records.unwrap_or_default()))
        });
        let topic = FetchableTopicResponse::default()
            .with_topic_id(topic.topic_id)
            .with_partitions(partitions.collect());
        FetchResponse::default().with_responses(vec![topic])
    }

    #[tokio::test(start_paused = true)]
    async fn partitions_that_do_not_fit_are_refetched_and_leaderless_ones_fail() {
        let leaders = [Some(1), Some(1), None, Some(2)];
        let client = mock::client(move |incoming| {
            let metadata = incoming.with(|_: MetadataRequest| mock::cluster("t", &leaders));
            metadata.or_else(|| incoming.with(fetch))
        });
        let admin = Admin::new(client).await.unwrap();
        let from = [(0, 0), (1, 0), (2, 0), (3, 1)];
        let read = admin.read("t", &from, 1_000).await.unwrap();
        let of = |index: usize| read[index].1.as_ref();
        for index in [0, 1] {
            let page = of(index).unwrap();
            let record = &page.batches[0].records[0];
            assert_eq!(record.value.as_deref(), Some(&b"v"[..]));
            assert_eq!((record.partition, page.next_offset), (index as i32, 1));
        }
        assert!(matches!(of(2), Err(Error::NoLeader { partition: 2, .. })));
        let end = of(3).unwrap();
        assert_eq!((end.batches.len(), end.first_offset), (0, 1));
    }

    /// Reads a partition whose leader first responds without records, with each of these codes.
    async fn read_after(codes: impl Iterator<Item = i16> + Send + 'static) -> Result<RecordPage> {
        let codes = Mutex::new(codes);
        let client = mock::client(move |incoming| {
            let metadata = incoming.with(|_: MetadataRequest| mock::cluster("t", &[Some(1)]));
            metadata.or_else(|| {
                incoming.with(|request: FetchRequest| {
                    let mut response = fetch(request);
                    if let Some(code) = codes.lock().next() {
                        let partition = &mut response.responses[0].partitions[0];
                        (partition.error_code, partition.records) = (code, None);
                    }
                    response
                })
            })
        });
        let admin = Admin::new(client).await.unwrap();
        let mut read = admin.read("t", &[(0, 0)], 1_000).await.unwrap();
        read.remove(0).1
    }

    const STORAGE: i16 = ErrorCode::KAFKA_STORAGE_ERROR.0;

    #[tokio::test(start_paused = true)]
    async fn empty_responses_below_the_end_and_storage_errors_are_retried() {
        let codes = [0; 10].into_iter().chain([STORAGE; 5]).chain([0]);
        let page = read_after(codes).await.unwrap();
        assert_eq!((page.batches.len(), page.first_offset), (1, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn records_that_never_arrive_are_an_error_and_not_the_end() {
        let slow = read_after(std::iter::repeat(0)).await.unwrap_err();
        assert!(matches!(slow, Error::Timeout { .. }), "{slow}");
        assert!(slow.to_string().contains("downloading"), "{slow}");
        let failed = read_after([0, STORAGE].into_iter().cycle()).await;
        let failed = failed.unwrap_err();
        assert!(failed.is_storage_error(), "{failed}");
        assert!(failed.to_string().contains("remote storage"), "{failed}");
    }
}
