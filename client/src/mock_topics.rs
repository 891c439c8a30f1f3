//! A mock broker that stores what producers send and serves it to consumers. Every topic exists,
//! except `missing`, and has two partitions.

use crate::batch::split_batches;
use crate::mock::{self, MockRequest};
use crate::{ClientConfig, ConsumerRecord, ErrorCode, TopicPartition};
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{
    FetchRequest, FetchResponse, InitProducerIdRequest, InitProducerIdResponse, MetadataRequest,
    MetadataResponse, ProduceRequest, ProduceResponse,
};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

#[derive(Debug, Default)]
pub(crate) struct MockTopics {
    /// The batches of each partition, each with its end offset.
    batches: BTreeMap<TopicPartition, Vec<(i64, Bytes)>>,
    /// The number of batches in each Produce request.
    pub requests: Vec<usize>,
    /// The error with which every batch is rejected.
    pub produce_error: Option<ErrorCode>,
    /// Whether partitions have no leader.
    pub is_leaderless: bool,
    /// Whether the last Metadata request allowed the creation of topics.
    pub may_create: bool,
}

pub(crate) fn start() -> (ClientConfig, Arc<Mutex<MockTopics>>) {
    let topics = Arc::new(Mutex::new(MockTopics::default()));
    let shared = topics.clone();
    let client = mock::client(move |incoming| shared.lock().respond(incoming));
    (client, topics)
}

impl MockTopics {
    /// Returns the records of each batch of a partition.
    pub(crate) fn batches(&self, topic: &str, partition: i32) -> Vec<Vec<ConsumerRecord>> {
        let partition = TopicPartition::new(topic, partition);
        let batches = self.batches.get(&partition).into_iter().flatten();
        batches.map(|(_, batch)| read(&partition, batch)).collect()
    }

    /// Returns a topic's records, ordered by partition and offset.
    pub(crate) fn records(&self, topic: &str) -> Vec<ConsumerRecord> {
        let batches = (0..2).flat_map(|partition| self.batches(topic, partition));
        batches.flatten().collect()
    }

    fn respond(&mut self, incoming: &MockRequest) -> Option<BytesMut> {
        incoming
            .with(|request| self.metadata(request))
            .or_else(|| incoming.with(|_: InitProducerIdRequest| InitProducerIdResponse::default()))
            .or_else(|| incoming.with(|request| self.produce(request)))
            .or_else(|| incoming.with(|request| self.fetch(request)))
    }

    fn metadata(&mut self, request: MetadataRequest) -> MetadataResponse {
        self.may_create = request.allow_auto_topic_creation;
        let mut response = mock::cluster("t", &[(!self.is_leaderless).then_some(1); 2]);
        // Without topic IDs, the client identifies topics by name.
        let topic = response.topics.remove(0).with_topic_id(Uuid::nil());
        let names = request.topics.into_iter().flatten().filter_map(|t| t.name);
        let existing = names.filter(|name| name.as_str() != "missing");
        let topics = existing.map(|name| topic.clone().with_name(Some(name)));
        response.with_topics(topics.collect())
    }

    fn produce(&mut self, request: ProduceRequest) -> ProduceResponse {
        let counts = request.topic_data.iter().map(|t| t.partition_data.len());
        self.requests.push(counts.sum());
        let mut response = ProduceResponse::default();
        for topic in request.topic_data {
            let mut results = TopicProduceResponse::default().with_name(topic.name.clone());
            for data in topic.partition_data {
                let partition = TopicPartition::new(topic.name.as_str(), data.index);
                let mut result = PartitionProduceResponse::default().with_index(data.index);
                match self.produce_error {
                    Some(code) => result.error_code = code.0,
                    None => result.base_offset = self.append(partition, &data.records.unwrap()),
                }
                results.partition_responses.push(result);
            }
            response.responses.push(results);
        }
        response
    }

    /// Returns the batch's base offset.
    fn append(&mut self, partition: TopicPartition, batch: &Bytes) -> i64 {
        let count = read(&partition, batch).len() as i64;
        let log = self.batches.entry(partition).or_default();
        let base_offset = log.last().map_or(0, |(end, _)| *end);
        let mut batch = batch.to_vec();
        batch[..8].copy_from_slice(&base_offset.to_be_bytes());
        log.push((base_offset + count, batch.into()));
        base_offset
    }

    fn fetch(&self, request: FetchRequest) -> FetchResponse {
        let topics = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|p| {
                let partition = TopicPartition::new(topic.topic.as_str(), p.partition);
                let log = self.batches.get(&partition).map_or(&[][..], Vec::as_slice);
                let end = log.last().map_or(0, |(end, _)| *end);
                let left = log.iter().filter(|(end, _)| *end > p.fetch_offset);
                PartitionData::default()
                    .with_partition_index(p.partition)
                    .with_high_watermark(end)
                    .with_last_stable_offset(end)
                    .with_records(Some(left.flat_map(|(_, batch)| batch.to_vec()).collect()))
            });
            FetchableTopicResponse::default()
                .with_partitions(partitions.collect())
                .with_topic(topic.topic)
        });
        FetchResponse::default().with_responses(topics.collect())
    }
}

fn read(partition: &TopicPartition, batch: &Bytes) -> Vec<ConsumerRecord> {
    let mut records = Vec::new();
    for batch in split_batches(batch.clone()).expect("the batch is complete") {
        let read = batch.read(partition, 0, 1 << 20, &mut records);
        read.expect("the batch is valid");
    }
    records
}
