//! Reads records at arbitrary offsets for inspection, with batch details that a consumer does not
//! expose, such as the compression codec. Reads neither prefetch nor wait for new records.

use super::Admin;
use crate::TopicPartition;
use crate::batch::FetchedBatch;
use crate::boxed;
use crate::consumer::fetch::{self, FetchDone, PartitionResponse, Target};
use crate::consumer::{ConsumerConfig, Isolation};
use crate::error::{Error, Result};
use crate::record::ConsumerRecord;
use futures_util::future::join_all;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tidelog_records::Compression;
use tokio::time::{Instant, timeout_at};

/// The size limit of a fetch response. Only a single larger batch can exceed it.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// A batch that decompresses to more than this is not read.
const BATCH_BYTES_MAX: usize = 64 << 20;
/// Compressed batches of at least this size are decompressed on a blocking thread.
const READ_INLINE_BYTES_MAX: usize = 16 << 10;
/// The number of attempts for a partition whose leader is unknown or has changed.
const ATTEMPTS_MAX: u32 = 4;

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
    /// The batches; empty at the end of the partition. The first may start before the requested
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

impl Admin {
    /// Reads committed records from partitions of a topic, each from the given offset. Returns a
    /// result per partition with at least one batch and at most about `bytes_max` bytes as stored.
    ///
    /// # Errors
    /// Fails if the topic does not exist or no broker responds.
    #[boxed]
    pub async fn read(
        &self,
        topic: &str,
        from: &[(i32, i64)],
        bytes_max: usize,
    ) -> Result<Vec<(i32, Result<RecordPage>)>> {
        self.cluster.topic(topic, false).await?;
        let topic: Arc<str> = topic.into();
        let mut config = ConsumerConfig::default()
            .with_isolation(Isolation::ReadCommitted)
            .with_wait_max(Duration::ZERO)
            .with_bytes_max(RESPONSE_BYTES_MAX);
        config.partition_bytes_max = bytes_max;
        let mut pending: BTreeMap<i32, i64> = from.iter().copied().collect();
        let mut read = Vec::with_capacity(pending.len());
        let mut pauses = self.cluster.config().retry.pauses();
        let mut attempts = 0;
        let deadline = Instant::now() + self.cluster.config().call_timeout;
        while !pending.is_empty() {
            let (targets, mut failed) = self.leaders(&topic, &pending);
            let fetches = targets.into_iter().map(|(leader, targets)| {
                let cluster = self.cluster.clone();
                let fetch =
                    fetch::fetch(cluster, config.clone(), leader, RESPONSE_BYTES_MAX, targets);
                timeout_at(deadline, fetch)
            });
            let done = join_all(fetches).await.into_iter().flatten();
            for (partition, from, response) in done.flat_map(final_results) {
                match response {
                    Ok(response) => {
                        pending.remove(&partition);
                        let topic_partition = TopicPartition::new(topic.clone(), partition);
                        read.push((partition, page(topic_partition, from, response).await));
                    }
                    Err(error) => failed.push((partition, error)),
                }
            }
            if Instant::now() >= deadline {
                let timeout_error = || Error::Timeout {
                    what: "read records".to_owned(),
                    waited_ms: self.cluster.config().call_timeout.as_millis() as u64,
                    last: "the leader is not responding or is throttling the client".to_owned(),
                };
                failed.extend(
                    pending
                        .keys()
                        .map(|&partition| (partition, timeout_error())),
                );
                attempts = ATTEMPTS_MAX;
            }
            if failed.is_empty() {
                continue;
            }
            attempts += 1;
            for (partition, error) in failed {
                let is_final = attempts >= ATTEMPTS_MAX || !error.needs_metadata_refresh();
                if is_final && pending.remove(&partition).is_some() {
                    read.push((partition, Err(error)));
                }
            }
            if !pending.is_empty() {
                tokio::time::sleep(pauses.next().unwrap_or_default()).await;
                self.refresh_metadata().await;
            }
        }
        read.sort_by_key(|(partition, _)| *partition);
        Ok(read)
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

/// Returns the results that are final. A partition whose data did not fit into the response must be
/// fetched again; the first partition with data always gets at least one batch.
fn final_results(done: FetchDone) -> Vec<(i32, i64, Result<PartitionResponse>)> {
    let has_any = |response: &PartitionResponse| !response.batches.is_empty();
    let mut responses = done.responses.iter();
    let any = responses.any(|(_, _, response)| response.as_ref().is_ok_and(has_any));
    let is_final = |(_, from, response): &(u64, i64, Result<PartitionResponse>)| match response {
        Ok(response) => !any || has_any(response) || *from >= response.last_stable_offset,
        // The batch was truncated because other partitions filled the response.
        Err(Error::RecordTooLarge { .. }) => !any,
        Err(_) => true,
    };
    let responses = done.responses.into_iter().filter(is_final);
    responses
        .map(|(id, from, response)| (id as i32, from, response))
        .collect()
}

async fn page(
    topic_partition: TopicPartition,
    from: i64,
    response: PartitionResponse,
) -> Result<RecordPage> {
    let is_large =
        |batch: &FetchedBatch| batch.is_compressed() && batch.len() >= READ_INLINE_BYTES_MAX;
    if response.batches.iter().any(is_large) {
        let reading =
            tokio::task::spawn_blocking(move || decode(&topic_partition, from, &response));
        return reading.await.map_err(|_| Error::Closed)?;
    }
    decode(&topic_partition, from, &response)
}

fn decode(
    topic_partition: &TopicPartition,
    from: i64,
    response: &PartitionResponse,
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
        let read = batch.read(topic_partition, 0, BATCH_BYTES_MAX, &mut records);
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
    use crate::mock;
    use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
    use kafka_protocol::messages::{FetchRequest, FetchResponse, MetadataRequest};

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
}
