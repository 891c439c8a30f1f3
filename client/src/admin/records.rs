//! Reads records at arbitrary offsets for inspection, with batch details that a consumer does not
//! expose, such as the compression codec. Reads neither prefetch nor wait for new records.

use super::Admin;
use crate::TopicPartition;
use crate::batch::FetchedBatch;
use crate::boxed;
use crate::consumer::fetch::{self, Answer, FetchDone, Target};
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
const ANSWER_BYTES_MAX: usize = 4 << 20;
/// A batch that decompresses to more than this is not read.
const BATCH_BYTES_MAX: usize = 64 << 20;
/// Compressed batches of at least this size are decompressed on a blocking thread.
const READ_INLINE_BYTES_MAX: usize = 16 << 10;
/// The number of attempts for a partition whose leader is unknown or has changed.
const TRIES: u32 = 4;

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
pub struct Excerpt {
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
    ) -> Result<Vec<(i32, Result<Excerpt>)>> {
        self.cluster.topic(topic, false).await?;
        let topic: Arc<str> = topic.into();
        let mut config = ConsumerConfig::default()
            .with_isolation(Isolation::ReadCommitted)
            .with_wait_max(Duration::ZERO)
            .with_bytes_max(ANSWER_BYTES_MAX);
        config.partition_bytes_max = bytes_max;
        let mut open: BTreeMap<i32, i64> = from.iter().copied().collect();
        let mut read = Vec::with_capacity(open.len());
        let mut pauses = self.cluster.config().retry.pauses();
        let mut tries = 0;
        let deadline = Instant::now() + self.cluster.config().call_timeout;
        while !open.is_empty() {
            let (targets, mut failed) = self.leaders(&topic, &open);
            let fetches = targets.into_iter().map(|(leader, targets)| {
                let cluster = self.cluster.clone();
                let fetch =
                    fetch::fetch(cluster, config.clone(), leader, ANSWER_BYTES_MAX, targets);
                timeout_at(deadline, fetch)
            });
            let done = join_all(fetches).await.into_iter().flatten();
            for (partition, from, answer) in done.flat_map(settled) {
                match answer {
                    Ok(answer) => {
                        open.remove(&partition);
                        let place = TopicPartition::new(topic.clone(), partition);
                        read.push((partition, excerpt(place, from, answer).await));
                    }
                    Err(error) => failed.push((partition, error)),
                }
            }
            if Instant::now() >= deadline {
                let late = || Error::Timeout {
                    what: "read records".to_owned(),
                    waited_ms: self.cluster.config().call_timeout.as_millis() as u64,
                    last: "the leader is not responding or is throttling the client".to_owned(),
                };
                failed.extend(open.keys().map(|&partition| (partition, late())));
                tries = TRIES;
            }
            if failed.is_empty() {
                continue;
            }
            tries += 1;
            for (partition, error) in failed {
                let is_over = tries >= TRIES || !error.wants_metadata();
                if is_over && open.remove(&partition).is_some() {
                    read.push((partition, Err(error)));
                }
            }
            if !open.is_empty() {
                tokio::time::sleep(pauses.next().unwrap_or_default()).await;
                self.look_again().await;
            }
        }
        read.sort_by_key(|(partition, _)| *partition);
        Ok(read)
    }

    /// Groups the fetch targets by leader, and returns the partitions without a leader separately.
    fn leaders(
        &self,
        topic: &Arc<str>,
        open: &BTreeMap<i32, i64>,
    ) -> (HashMap<i32, Vec<Target>>, Vec<Leaderless>) {
        let mut targets: HashMap<i32, Vec<Target>> = HashMap::new();
        let mut failed = Vec::new();
        for (&partition, &offset) in open {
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
fn settled(done: FetchDone) -> Vec<(i32, i64, Result<Answer>)> {
    let has_any = |answer: &Answer| !answer.batches.is_empty();
    let mut answers = done.answers.iter();
    let any = answers.any(|(_, _, answer)| answer.as_ref().is_ok_and(has_any));
    let is_final = |(_, from, answer): &(u64, i64, Result<Answer>)| match answer {
        Ok(answer) => !any || has_any(answer) || *from >= answer.last_stable_offset,
        // The batch was truncated because other partitions filled the response.
        Err(Error::RecordTooLarge { .. }) => !any,
        Err(_) => true,
    };
    let answers = done.answers.into_iter().filter(is_final);
    answers
        .map(|(id, from, answer)| (id as i32, from, answer))
        .collect()
}

async fn excerpt(place: TopicPartition, from: i64, answer: Answer) -> Result<Excerpt> {
    let is_large =
        |batch: &FetchedBatch| batch.is_compressed() && batch.len() >= READ_INLINE_BYTES_MAX;
    if answer.batches.iter().any(is_large) {
        let reading = tokio::task::spawn_blocking(move || decode(&place, from, &answer));
        return reading.await.map_err(|_| Error::Closed)?;
    }
    decode(&place, from, &answer)
}

fn decode(place: &TopicPartition, from: i64, answer: &Answer) -> Result<Excerpt> {
    let end_offset = answer.last_stable_offset;
    let mut excerpt = Excerpt {
        batches: Vec::with_capacity(answer.batches.len()),
        first_offset: from.max(end_offset),
        next_offset: from.max(end_offset),
        end_offset,
    };
    for batch in &answer.batches {
        let mut records = Vec::new();
        let read = batch.read(place, 0, BATCH_BYTES_MAX, &mut records);
        read.map_err(|damaged| Error::DamagedBatch {
            topic: place.topic.to_string(),
            partition: place.partition,
            offset: damaged.offset,
            reason: damaged.reason,
        })?;
        if excerpt.batches.is_empty() {
            let first = records.first().map(|record| record.offset);
            excerpt.first_offset = first.map_or(batch.base_offset, |o| o.min(batch.base_offset));
        }
        excerpt.next_offset = batch.last_offset + 1;
        excerpt.batches.push(StoredBatch {
            compression: batch.compression(),
            has_append_time: batch.has_append_time(),
            records,
        });
    }
    Ok(excerpt)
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
        let asked = topic.partitions.iter().enumerate();
        let partitions = asked.map(|(place, asked)| {
            let records = (place == 0 && asked.fetch_offset == 0).then(|| mock::batch("v"));
            PartitionData::default()
                .with_partition_index(asked.partition)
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
    async fn what_finds_no_room_is_asked_for_again_and_a_lost_partition_named() {
        let leaders = [Some(1), Some(1), None, Some(2)];
        let client = mock::client(move |asked| {
            let metadata = asked.with(|_: MetadataRequest| mock::cluster("t", &leaders));
            metadata.or_else(|| asked.with(fetch))
        });
        let admin = Admin::new(client).await.unwrap();
        let from = [(0, 0), (1, 0), (2, 0), (3, 1)];
        let read = admin.read("t", &from, 1_000).await.unwrap();
        let of = |place: usize| read[place].1.as_ref();
        for place in [0, 1] {
            let excerpt = of(place).unwrap();
            let record = &excerpt.batches[0].records[0];
            assert_eq!(record.value.as_deref(), Some(&b"v"[..]));
            assert_eq!((record.partition, excerpt.next_offset), (place as i32, 1));
        }
        assert!(matches!(of(2), Err(Error::NoLeader { partition: 2, .. })));
        let end = of(3).unwrap();
        assert_eq!((end.batches.len(), end.first_offset), (0, 1));
    }
}
