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
use crate::history::{AckType, AcquiredRecord};

/// The first version with lock renewal and strict record limits.
const VERSION: i16 = 2;
/// The epoch that closes a session.
const FINAL_EPOCH: i32 = -1;
const FETCH_BYTES: i32 = 1 << 20;

/// Acknowledgements by partition and offset.
pub type Acknowledgements = BTreeMap<i32, BTreeMap<i64, AckType>>;

/// The limits of a fetch.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    pub records: i32,
    /// Never exceed `records`, even if that splits a batch.
    pub is_strict: bool,
    pub wait_ms: i32,
}

/// The broker's response to a fetch or an acknowledgement.
#[derive(Debug, Default)]
pub struct ShareResponse {
    pub lock_ms: u64,
    /// The acknowledgement result for each acknowledged partition.
    pub ack_results: BTreeMap<i32, ErrorCode>,
    /// The partitions whose fetch failed.
    pub fetch_errors: BTreeMap<i32, ErrorCode>,
    /// The batches of each partition, and the acquired ranges in them.
    records: BTreeMap<i32, (Bytes, Vec<AcquiredRecords>)>,
}

/// The connection and parameters of a session.
pub struct SessionParams {
    pub stream: Box<dyn ByteStream>,
    pub group: String,
    pub member: String,
    pub topic: [u8; 16],
    pub partitions: Vec<i32>,
}

/// A share session.
pub struct ShareSession {
    params: SessionParams,
    epoch: i32,
    next_id: i32,
}

impl ShareSession {
    /// The session is opened by its first request.
    #[must_use]
    pub fn new(params: SessionParams) -> Self {
        Self {
            params,
            epoch: 0,
            next_id: 0,
        }
    }

    /// The session's partitions.
    #[must_use]
    pub fn partitions(&self) -> &[i32] {
        &self.params.partitions
    }

    /// Sends acknowledgements and fetches more records.
    ///
    /// # Errors
    /// Fails on a connection error or a top-level error code.
    pub async fn fetch(
        &mut self,
        limits: FetchLimits,
        acks: &Acknowledgements,
    ) -> Result<ShareResponse> {
        let opens = self.epoch == 0;
        let partitions = self.params.partitions.iter();
        let partitions = partitions.filter(|partition| opens || acks.contains_key(partition));
        let partitions = partitions.map(|partition| FetchPartition {
            partition_index: *partition,
            acknowledgement_batches: acks.get(partition).map(batches).unwrap_or_default(),
        });
        let topic = FetchTopic {
            topic_id: Uuid::from_bytes(self.params.topic),
            partitions: partitions.collect(),
        };
        let request = ShareFetchRequest {
            group_id: Some(self.group()),
            member_id: Some(self.member()),
            share_session_epoch: self.epoch,
            max_wait_ms: limits.wait_ms,
            min_bytes: 1,
            max_bytes: FETCH_BYTES,
            max_records: limits.records,
            batch_size: limits.records,
            share_acquire_mode: i8::from(limits.is_strict),
            topics: Some(topic)
                .filter(|topic| !topic.partitions.is_empty())
                .into_iter()
                .collect(),
            ..ShareFetchRequest::default()
        };
        let response = self.send(&request).await?;
        check(response.error_code)?;
        let mut result = ShareResponse {
            lock_ms: u64::try_from(response.acquisition_lock_timeout_ms)?,
            ..ShareResponse::default()
        };
        for part in response.responses.into_iter().flat_map(|t| t.partitions) {
            let partition = part.partition_index;
            if acks.contains_key(&partition) {
                let code = ErrorCode(part.acknowledge_error_code);
                result.ack_results.insert(partition, code);
            }
            if part.error_code != 0 {
                result
                    .fetch_errors
                    .insert(partition, ErrorCode(part.error_code));
            }
            let records = part.records.unwrap_or_default();
            let acquired = part.acquired_records;
            result.records.insert(partition, (records, acquired));
        }
        Ok(result)
    }

    /// Sends acknowledgements without fetching.
    ///
    /// # Errors
    /// Fails on a connection error or a top-level error code.
    pub async fn acknowledge(&mut self, acks: &Acknowledgements) -> Result<ShareResponse> {
        let renews = acks
            .values()
            .flat_map(BTreeMap::values)
            .any(|ack_type| *ack_type == AckType::Renew);
        let partitions = acks.iter().map(|(partition, acks)| AcknowledgePartition {
            partition_index: *partition,
            acknowledgement_batches: batches(acks),
        });
        let topic = AcknowledgeTopic {
            topic_id: Uuid::from_bytes(self.params.topic),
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
            is_rest_unseen: false,
        };
        let response = self.send(&request).await?;
        check(response.error_code)?;
        let parts = response.responses.iter().flat_map(|t| &t.partitions);
        let result = parts.map(|part| (part.partition_index, ErrorCode(part.error_code)));
        Ok(ShareResponse {
            lock_ms: u64::try_from(response.acquisition_lock_timeout_ms)?,
            ack_results: result.collect(),
            ..ShareResponse::default()
        })
    }

    /// Sends acknowledgements and closes the session. The broker releases all other acquired
    /// records.
    ///
    /// # Errors
    /// Fails on a connection error or a top-level error code.
    pub async fn close(mut self, acks: &Acknowledgements) -> Result<ShareResponse> {
        self.epoch = FINAL_EPOCH;
        self.acknowledge(acks).await
    }

    fn group(&self) -> StrBytes {
        StrBytes::from_string(self.params.group.clone())
    }

    fn member(&self) -> StrBytes {
        StrBytes::from_string(self.params.member.clone())
    }

    async fn send<R: Request>(&mut self, request: &R) -> Result<R::Response> {
        let id = self.next_id;
        let frame = wire::frame(request, VERSION, id)?;
        self.params.stream.write_all(&frame).await?;
        let response = wire::read_response::<R>(&mut self.params.stream, VERSION, id).await?;
        self.next_id += 1;
        self.epoch += 1;
        Ok(response)
    }
}

fn check(code: i16) -> Result<()> {
    ensure!(code == 0, "share session error: {}", ErrorCode(code));
    Ok(())
}

impl ShareResponse {
    /// The acquired records, by partition.
    ///
    /// # Errors
    /// Fails if an acquired offset has no record in the response.
    pub fn acquired_records(&self) -> Result<BTreeMap<i32, Vec<AcquiredRecord>>> {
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
                    taken.push(AcquiredRecord {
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

fn type_code(ack_type: AckType) -> i8 {
    match ack_type {
        AckType::Accept => 1,
        AckType::Release => 2,
        AckType::Reject => 3,
        AckType::Renew => 4,
    }
}

/// One batch per run of consecutive offsets, with a single type if all are equal.
fn batches(acks: &BTreeMap<i64, AckType>) -> Vec<AcknowledgementBatch> {
    let mut batches: Vec<AcknowledgementBatch> = Vec::new();
    for (offset, ack_type) in acks {
        match batches.last_mut() {
            Some(last) if last.last_offset + 1 == *offset => {
                last.last_offset = *offset;
                last.acknowledge_types.push(type_code(*ack_type));
            }
            _ => batches.push(AcknowledgementBatch {
                first_offset: *offset,
                last_offset: *offset,
                acknowledge_types: vec![type_code(*ack_type)],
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
    fn consecutive_offsets_share_a_batch_and_equal_types_collapse() {
        use AckType::{Accept, Reject, Release};
        let acks = [
            (3, Accept),
            (4, Accept),
            (6, Accept),
            (7, Release),
            (9, Reject),
        ];
        let batches = batches(&BTreeMap::from(acks));
        let found: Vec<_> = batches
            .iter()
            .map(|b| (b.first_offset, b.last_offset, &*b.acknowledge_types))
            .collect();
        assert_eq!(found, [(3, 4, &[1][..]), (6, 7, &[1, 2]), (9, 9, &[3])]);
    }
}
