//! A protocol-level share group member that is connected to one broker.

use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::protocol::StrBytes;
use tidelog_proto_kafka::share_acknowledge::{AcknowledgePartition, AcknowledgeTopic};
use tidelog_proto_kafka::share_fetch::{
    AcknowledgementBatch, FetchPartition, FetchTopic, PartitionData,
};
use tidelog_proto_kafka::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
};
use tidelog_tests::read::topic_name;
use tidelog_tests::wire::Wire;
use uuid::Uuid;

pub const VERSION: i16 = 2;
pub const FINAL_EPOCH: i32 = -1;

pub const ACCEPT: i8 = 1;
pub const RELEASE: i8 = 2;
pub const REJECT: i8 = 3;
pub const RENEW: i8 = 4;

/// First offset, last offset and delivery count.
pub type AcquiredRange = (i64, i64, i16);

pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Builds an acknowledgement batch with one acknowledge type for the whole range.
pub fn ack_batch(first_offset: i64, last_offset: i64, ack_type: i8) -> AcknowledgementBatch {
    AcknowledgementBatch {
        first_offset,
        last_offset,
        acknowledge_types: vec![ack_type],
    }
}

pub async fn topic_id(wire: &mut Wire, topic: &str) -> Result<Uuid> {
    let requested = MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
    let request = MetadataRequest::default().with_topics(Some(vec![requested]));
    let response = wire.call(&request, 12).await?;
    Ok(response
        .topics
        .first()
        .context("topic missing from the response")?
        .topic_id)
}

/// A member that consumes partition 0 of one topic.
pub struct Member {
    pub wire: Wire,
    pub group: String,
    pub id: String,
    pub topic: Uuid,
    /// Share session epoch of the next request.
    pub epoch: i32,
}

impl Member {
    pub async fn connect(
        address: SocketAddr,
        topic: &str,
        group: &str,
        id: &str,
    ) -> Result<Member> {
        let mut wire = Wire::connect(address).await?;
        Ok(Member {
            topic: topic_id(&mut wire, topic).await?,
            wire,
            group: group.to_owned(),
            id: id.to_owned(),
            epoch: 0,
        })
    }

    /// Builds a ShareFetch request with default limits and the given acknowledgements.
    pub fn request(&self, batches: Vec<AcknowledgementBatch>) -> ShareFetchRequest {
        ShareFetchRequest {
            group_id: Some(text(&self.group)),
            member_id: Some(text(&self.id)),
            share_session_epoch: self.epoch,
            max_wait_ms: 0,
            min_bytes: 1,
            max_bytes: 1 << 20,
            max_records: 100,
            batch_size: 100,
            topics: vec![FetchTopic {
                topic_id: self.topic,
                partitions: vec![FetchPartition {
                    partition_index: 0,
                    acknowledgement_batches: batches,
                }],
            }],
            ..ShareFetchRequest::default()
        }
    }

    /// Sends the session's next request, and advances the epoch on success.
    pub async fn send(&mut self, request: &ShareFetchRequest) -> Result<ShareFetchResponse> {
        let response = self.wire.call(request, VERSION).await?;
        if response.error_code == 0 {
            self.epoch += 1;
        }
        Ok(response)
    }

    /// Sends the acknowledgements with a fetch, and returns the acquired ranges.
    pub async fn fetch(
        &mut self,
        batches: Vec<AcknowledgementBatch>,
    ) -> Result<Vec<AcquiredRange>> {
        let request = self.request(batches);
        acquired_ranges(&self.send(&request).await?)
    }

    /// Like [`fetch`](Self::fetch), but waits up to `max_wait_ms` for records.
    pub async fn fetch_within(&mut self, max_wait_ms: i32) -> Result<Vec<AcquiredRange>> {
        let request = ShareFetchRequest {
            max_wait_ms,
            ..self.request(Vec::new())
        };
        acquired_ranges(&self.send(&request).await?)
    }

    /// Acknowledges without fetching. Returns the response and the partition's error code.
    pub async fn acknowledge(
        &mut self,
        batches: Vec<AcknowledgementBatch>,
    ) -> Result<(ShareAcknowledgeResponse, i16)> {
        let renews = |batch: &AcknowledgementBatch| batch.acknowledge_types.contains(&RENEW);
        let request = ShareAcknowledgeRequest {
            group_id: Some(text(&self.group)),
            member_id: Some(text(&self.id)),
            share_session_epoch: self.epoch,
            is_renew_ack: batches.iter().any(renews),
            topics: vec![AcknowledgeTopic {
                topic_id: self.topic,
                partitions: vec![AcknowledgePartition {
                    partition_index: 0,
                    acknowledgement_batches: batches,
                }],
            }],
            is_rest_unseen: false,
        };
        let response = self.wire.call(&request, VERSION).await?;
        if response.error_code == 0 {
            self.epoch += 1;
        }
        let partitions = response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions);
        let error = partitions.map(|partition| partition.error_code).next();
        Ok((response, error.unwrap_or(0)))
    }
}

/// Returns the only partition, if the response includes it.
pub fn partition(response: &ShareFetchResponse) -> Option<&PartitionData> {
    response.responses.first()?.partitions.first()
}

pub fn acquired_ranges(response: &ShareFetchResponse) -> Result<Vec<AcquiredRange>> {
    ensure!(response.error_code == 0, "{response:?}");
    let Some(partition) = partition(response) else {
        return Ok(Vec::new());
    };
    let errors = (partition.error_code, partition.acknowledge_error_code);
    ensure!(errors == (0, 0), "{partition:?}");
    let has_records = partition.records.as_ref().is_some_and(|r| !r.is_empty());
    let ranges = &partition.acquired_records;
    ensure!(has_records != ranges.is_empty(), "{partition:?}");
    let ranges = ranges.iter();
    Ok(ranges
        .map(|r| (r.first_offset, r.last_offset, r.delivery_count))
        .collect())
}
