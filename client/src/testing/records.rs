//! Writes and reads records.

use super::log;
use super::state::{Outcome, Shared, State, code};
use crate::{ErrorCode, Isolation, TopicPartition};
use kafka_protocol::messages::fetch_request::FetchPartition;
use kafka_protocol::messages::fetch_response::{
    AbortedTransaction, FetchableTopicResponse, PartitionData,
};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{
    FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse, ProduceRequest,
    ProduceResponse,
};
use uuid::Uuid;

/// The times in a ListOffsets request that stand for the ends of a partition.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

pub(super) async fn fetch(
    shared: &Shared,
    request: FetchRequest,
    injected: Outcome,
) -> FetchResponse {
    let is_committed = request.isolation_level == Isolation::ReadCommitted.level();
    let respond = |state: &mut State, is_late: bool| {
        let (mut bytes, mut has_error) = (0, false);
        let mut response = FetchResponse::default();
        for topic in &request.topics {
            let mut results = FetchableTopicResponse::default().with_topic_id(topic.topic_id);
            for partition in &topic.partitions {
                let room = (request.max_bytes as usize).saturating_sub(bytes);
                let read = injected
                    .and_then(|()| state.read(topic.topic_id, partition, is_committed, room));
                let error_code = code(&read);
                let data = read
                    .unwrap_or_default()
                    .with_partition_index(partition.partition);
                bytes += data.records.as_ref().map_or(0, bytes::Bytes::len);
                has_error |= error_code != 0;
                results.partitions.push(data.with_error_code(error_code));
            }
            response.responses.push(results);
        }
        (is_late || has_error || bytes >= request.min_bytes as usize).then_some(response)
    };
    shared.until(request.max_wait_ms, respond).await
}

impl State {
    fn read(
        &mut self,
        topic: Uuid,
        at: &FetchPartition,
        is_committed: bool,
        room: usize,
    ) -> Outcome<PartitionData> {
        let log = self.log(&self.name_of(topic)?, at.partition)?;
        if !(0..=log.end()).contains(&at.fetch_offset) {
            return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
        }
        let end = if is_committed {
            log.last_stable_offset()
        } else {
            log.end()
        };
        let bytes_max = room.min(at.partition_max_bytes as usize);
        let aborted = log
            .aborted_since(at.fetch_offset)
            .into_iter()
            .map(|(producer_id, first)| {
                AbortedTransaction::default()
                    .with_producer_id(producer_id.into())
                    .with_first_offset(first)
            });
        Ok(PartitionData::default()
            .with_high_watermark(log.end())
            .with_last_stable_offset(log.last_stable_offset())
            .with_log_start_offset(0)
            .with_aborted_transactions(is_committed.then(|| aborted.collect()))
            .with_records((room > 0).then(|| log.read(at.fetch_offset, end, bytes_max))))
    }

    pub(super) fn produce(
        &mut self,
        request: ProduceRequest,
        injected: Outcome,
    ) -> ProduceResponse {
        let transactional_id = request.transactional_id.unwrap_or_default();
        let mut response = ProduceResponse::default();
        for topic in request.topic_data {
            let name = injected.and(self.resolve(&topic.name, topic.topic_id));
            let mut results = TopicProduceResponse::default()
                .with_name(topic.name)
                .with_topic_id(topic.topic_id);
            for data in topic.partition_data {
                let partition = name
                    .clone()
                    .map(|name| TopicPartition::new(name, data.index));
                let batch = data.records.unwrap_or_default();
                let offset = partition.and_then(|it| self.append(&transactional_id, &it, &batch));
                let result = PartitionProduceResponse::default()
                    .with_index(data.index)
                    .with_error_code(code(&offset));
                results
                    .partition_responses
                    .push(result.with_base_offset(offset.unwrap_or(-1)));
            }
            response.responses.push(results);
        }
        response
    }

    fn append(
        &mut self,
        transactional_id: &str,
        partition: &TopicPartition,
        batch: &[u8],
    ) -> Outcome<i64> {
        let header = log::validate(batch)?;
        if header.is_transactional() {
            let transaction =
                self.transaction(transactional_id, header.producer_id, header.producer_epoch);
            let transaction = transaction.map_err(|_| ErrorCode::INVALID_PRODUCER_EPOCH)?;
            if !transaction.partitions.contains(partition) {
                return Err(ErrorCode::INVALID_TXN_STATE);
            }
        }
        self.log(&partition.topic, partition.partition)?
            .produce(header, batch)
    }

    pub(super) fn list_offsets(
        &mut self,
        request: ListOffsetsRequest,
        injected: Outcome,
    ) -> ListOffsetsResponse {
        let is_committed = request.isolation_level == Isolation::ReadCommitted.level();
        let topics = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                let log = injected.and(self.log(&topic.name, partition.partition_index));
                let found = log.map(|log| match partition.timestamp {
                    LATEST if is_committed => (log.last_stable_offset(), -1),
                    LATEST => (log.end(), -1),
                    EARLIEST => (0, -1),
                    time => log.find(time).unwrap_or((-1, -1)),
                });
                let (offset, timestamp) = found.unwrap_or((-1, -1));
                ListOffsetsPartitionResponse::default()
                    .with_partition_index(partition.partition_index)
                    .with_error_code(code(&found))
                    .with_offset(offset)
                    .with_timestamp(timestamp)
            });
            ListOffsetsTopicResponse::default()
                .with_partitions(partitions.collect())
                .with_name(topic.name)
        });
        ListOffsetsResponse::default().with_topics(topics.collect())
    }
}
