//! A share session of one member with one broker, using the raw protocol. Tidelog's client would
//! hide the timing of individual responses.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kafka_protocol::protocol::{Request, StrBytes};
use kafka_protocol::records::RecordBatchDecoder;
use tidelog_client::{ByteStream, ErrorCode};
use tidelog_proto_kafka::share_acknowledge::{AcknowledgePartition, AcknowledgeTopic};
use tidelog_proto_kafka::share_fetch::{
    AcknowledgementBatch, AcquiredRecords, FetchPartition, FetchTopic,
};
use tidelog_proto_kafka::{ShareAcknowledgeRequest, ShareFetchRequest};
use tokio::io::AsyncWriteExt;
use uuid::Uuid;

use super::readers::number;
use super::wire;
use crate::history::{Settled, Taken};

/// The first version with lock renewal and strict record limits.
const VERSION: i16 = 2;
/// The epoch that closes a session.
const LAST: i32 = -1;
const FETCH_BYTES: i32 = 1 << 20;

/// Acknowledgements by partition and offset.
pub type Said = BTreeMap<i32, BTreeMap<i64, Settled>>;

/// The limits of a fetch.
#[derive(Clone, Copy, Debug)]
pub struct Appetite {
    pub records: i32,
    /// Never exceed `records`, even if that splits a batch.
    pub strictly: bool,
    pub wait_ms: i32,
}

/// The broker's response to a fetch or an acknowledgement.
#[derive(Debug, Default)]
pub struct Answer {
    pub lock_ms: u64,
    /// The acknowledgement result for each acknowledged partition.
    pub told: BTreeMap<i32, ErrorCode>,
    /// The partitions whose fetch failed.
    pub refused: BTreeMap<i32, ErrorCode>,
    /// The batches of each partition, and the acquired ranges in them.
    records: BTreeMap<i32, (Bytes, Vec<AcquiredRecords>)>,
}

/// The connection and parameters of a session.
pub struct Opening {
    pub stream: Box<dyn ByteStream>,
    pub group: String,
    pub member: String,
    pub topic: [u8; 16],
    pub partitions: Vec<i32>,
}

/// A share session.
pub struct ShareSession {
    of: Opening,
    epoch: i32,
    next_id: i32,
}

impl ShareSession {
    /// The session is opened by its first request.
    #[must_use]
    pub fn new(of: Opening) -> Self {
        Self {
            of,
            epoch: 0,
            next_id: 0,
        }
    }

    /// The session's partitions.
    #[must_use]
    pub fn partitions(&self) -> &[i32] {
        &self.of.partitions
    }

    /// Sends acknowledgements and fetches more records.
    ///
    /// # Errors
    /// Fails on a connection error or a top-level error code.
    pub async fn fetch(&mut self, appetite: Appetite, said: &Said) -> Result<Answer> {
        let opens = self.epoch == 0;
        let partitions = self.of.partitions.iter();
        let partitions = partitions.filter(|partition| opens || said.contains_key(partition));
        let partitions = partitions.map(|partition| FetchPartition {
            partition_index: *partition,
            acknowledgement_batches: said.get(partition).map(batches).unwrap_or_default(),
        });
        let topic = FetchTopic {
            topic_id: Uuid::from_bytes(self.of.topic),
            partitions: partitions.collect(),
        };
        let request = ShareFetchRequest {
            group_id: Some(self.group()),
            member_id: Some(self.member()),
            share_session_epoch: self.epoch,
            max_wait_ms: appetite.wait_ms,
            min_bytes: 1,
            max_bytes: FETCH_BYTES,
            max_records: appetite.records,
            batch_size: appetite.records,
            share_acquire_mode: i8::from(appetite.strictly),
            topics: Some(topic)
                .filter(|topic| !topic.partitions.is_empty())
                .into_iter()
                .collect(),
            ..ShareFetchRequest::default()
        };
        let answer = self.ask(&request).await?;
        check(answer.error_code)?;
        let mut told = Answer {
            lock_ms: u64::try_from(answer.acquisition_lock_timeout_ms)?,
            ..Answer::default()
        };
        for part in answer.responses.into_iter().flat_map(|t| t.partitions) {
            let partition = part.partition_index;
            if said.contains_key(&partition) {
                let code = ErrorCode(part.acknowledge_error_code);
                told.told.insert(partition, code);
            }
            if part.error_code != 0 {
                told.refused.insert(partition, ErrorCode(part.error_code));
            }
            let records = part.records.unwrap_or_default();
            let acquired = part.acquired_records;
            told.records.insert(partition, (records, acquired));
        }
        Ok(told)
    }

    /// Sends acknowledgements without fetching.
    ///
    /// # Errors
    /// Fails on a connection error or a top-level error code.
    pub async fn acknowledge(&mut self, said: &Said) -> Result<Answer> {
        let renews = said
            .values()
            .flat_map(BTreeMap::values)
            .any(|what| *what == Settled::Renew);
        let partitions = said.iter().map(|(partition, said)| AcknowledgePartition {
            partition_index: *partition,
            acknowledgement_batches: batches(said),
        });
        let topic = AcknowledgeTopic {
            topic_id: Uuid::from_bytes(self.of.topic),
            partitions: partitions.collect(),
        };
        let request = ShareAcknowledgeRequest {
            group_id: Some(self.group()),
            member_id: Some(self.member()),
            share_session_epoch: self.epoch,
            is_renew_ack: renews,
            topics: Some(topic)
                .filter(|topic| !topic.partitions.is_empty())
                .into_iter()
                .collect(),
        };
        let answer = self.ask(&request).await?;
        check(answer.error_code)?;
        let parts = answer.responses.iter().flat_map(|t| &t.partitions);
        let told = parts.map(|part| (part.partition_index, ErrorCode(part.error_code)));
        Ok(Answer {
            lock_ms: u64::try_from(answer.acquisition_lock_timeout_ms)?,
            told: told.collect(),
            ..Answer::default()
        })
    }

    /// Sends acknowledgements and closes the session. The broker releases all other acquired
    /// records.
    ///
    /// # Errors
    /// Fails on a connection error or a top-level error code.
    pub async fn close(mut self, said: &Said) -> Result<Answer> {
        self.epoch = LAST;
        self.acknowledge(said).await
    }

    fn group(&self) -> StrBytes {
        StrBytes::from_string(self.of.group.clone())
    }

    fn member(&self) -> StrBytes {
        StrBytes::from_string(self.of.member.clone())
    }

    async fn ask<R: Request>(&mut self, request: &R) -> Result<R::Response> {
        let id = self.next_id;
        let frame = wire::frame(request, VERSION, id)?;
        self.of.stream.write_all(&frame).await?;
        let answer = wire::answer::<R>(&mut self.of.stream, VERSION, id).await?;
        self.next_id += 1;
        self.epoch += 1;
        Ok(answer)
    }
}

fn check(code: i16) -> Result<()> {
    ensure!(code == 0, "share session error: {}", ErrorCode(code));
    Ok(())
}

impl Answer {
    /// The acquired records, by partition.
    ///
    /// # Errors
    /// Fails if an acquired offset has no record in the response.
    pub fn taken(&self) -> Result<BTreeMap<i32, Vec<Taken>>> {
        let mut all = BTreeMap::new();
        for (partition, (bytes, acquired)) in &self.records {
            let mut bytes = bytes.clone();
            let mut values = BTreeMap::new();
            while !bytes.is_empty() {
                for record in RecordBatchDecoder::decode(&mut bytes)?.records {
                    let value = record.value.context("a record without a value")?;
                    values.insert(record.offset, number(&value)?);
                }
            }
            let mut taken = Vec::new();
            for range in acquired {
                for offset in range.first_offset..=range.last_offset {
                    let value = values.get(&offset).with_context(|| {
                        format!(
                            "offset {offset} of partition {partition} was acquired without its \
                             record"
                        )
                    });
                    taken.push(Taken {
                        offset,
                        value: *value?,
                        deliveries: range.delivery_count.into(),
                    });
                }
            }
            if !taken.is_empty() {
                all.insert(*partition, taken);
            }
        }
        Ok(all)
    }
}

fn number_of(what: Settled) -> i8 {
    match what {
        Settled::Accept => 1,
        Settled::Release => 2,
        Settled::Reject => 3,
        Settled::Renew => 4,
    }
}

/// One batch per run of consecutive offsets, with a single type if all are equal.
fn batches(said: &BTreeMap<i64, Settled>) -> Vec<AcknowledgementBatch> {
    let mut batches: Vec<AcknowledgementBatch> = Vec::new();
    for (offset, what) in said {
        match batches.last_mut() {
            Some(last) if last.last_offset + 1 == *offset => {
                last.last_offset = *offset;
                last.acknowledge_types.push(number_of(*what));
            }
            _ => batches.push(AcknowledgementBatch {
                first_offset: *offset,
                last_offset: *offset,
                acknowledge_types: vec![number_of(*what)],
            }),
        }
    }
    for batch in &mut batches {
        let types = &mut batch.acknowledge_types;
        if types.iter().all(|one| *one == types[0]) {
            types.truncate(1);
        }
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbours_are_one_batch_and_have_one_type_if_it_is_the_same() {
        use Settled::{Accept, Reject, Release};
        let said = [
            (3, Accept),
            (4, Accept),
            (6, Accept),
            (7, Release),
            (9, Reject),
        ];
        let batches = batches(&BTreeMap::from(said));
        let found: Vec<_> = batches
            .iter()
            .map(|b| (b.first_offset, b.last_offset, &*b.acknowledge_types))
            .collect();
        assert_eq!(found, [(3, 4, &[1][..]), (6, 7, &[1, 2]), (9, 9, &[3])]);
    }
}
