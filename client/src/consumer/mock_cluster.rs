//! A mock cluster for the consumer's tests: the topic `t`, a classic group, and a transaction
//! coordinator. A test changes it while the consumer runs.

use crate::batch::NO_EPOCH;
use crate::group::encode_assignment;
use crate::mock::{self, MockRequest};
use crate::{ClientConfig, ErrorCode, TopicPartition};
use bytes::BytesMut;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, BrokerId, EndTxnRequest, EndTxnResponse,
    FetchRequest, FetchResponse, FindCoordinatorRequest, FindCoordinatorResponse, HeartbeatRequest,
    HeartbeatResponse, InitProducerIdRequest, InitProducerIdResponse, JoinGroupRequest,
    JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse, ListOffsetsRequest,
    ListOffsetsResponse, MetadataRequest, MetadataResponse, OffsetCommitResponse,
    OffsetFetchRequest, OffsetFetchResponse, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse, SyncGroupRequest, SyncGroupResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_proto_kafka::{OffsetCommitRequest, TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use uuid::Uuid;

#[derive(Debug)]
pub(crate) struct MockCluster {
    pub topic_id: Uuid,
    /// The topic ID in the metadata, if that lags.
    pub stale_topic_id: Option<Uuid>,
    pub leader_epoch: i32,
    /// For each partition, the leader epoch of each record.
    pub logs: Vec<Vec<i32>>,
    /// The offset and leader epoch of each partition.
    pub committed: BTreeMap<i32, (i64, i32)>,
    /// The offsets of the open transaction.
    pending: BTreeMap<i32, (i64, i32)>,
    /// The error with which the next commits fail, and how many do.
    pub failing_commits: (ErrorCode, usize),
    /// The partitions of the only member, and the generation in which it gets them.
    assignment: (Vec<i32>, i32),
    pub has_left: bool,
}

pub(crate) type Shared = Arc<Mutex<MockCluster>>;

/// Starts a cluster whose partitions have these numbers of records, and are all assigned to the
/// group's member.
pub(crate) fn start(records: &[usize]) -> (ClientConfig, Shared) {
    let cluster = Arc::new(Mutex::new(MockCluster {
        topic_id: Uuid::from_u128(1),
        stale_topic_id: None,
        leader_epoch: 3,
        logs: records.iter().map(|&count| vec![3; count]).collect(),
        committed: BTreeMap::new(),
        pending: BTreeMap::new(),
        failing_commits: (ErrorCode(0), 0),
        assignment: ((0..records.len() as i32).collect(), 1),
        has_left: false,
    }));
    let shared = cluster.clone();
    let client = mock::client(move |incoming| shared.lock().respond(incoming));
    (
        client.with_call_timeout(std::time::Duration::from_secs(60)),
        cluster,
    )
}

pub(crate) fn partition(index: i32) -> TopicPartition {
    TopicPartition::new("t", index)
}

impl MockCluster {
    /// Elects a leader that has only `kept` records of partition 0, and appends `added` records.
    pub(crate) fn elect(&mut self, kept: usize, added: usize) {
        self.leader_epoch += 1;
        self.logs[0].truncate(kept);
        self.append(added);
    }

    pub(crate) fn append(&mut self, records: usize) {
        self.logs[0].extend(std::iter::repeat_n(self.leader_epoch, records));
    }

    /// Deletes the topic with its offsets, and creates it with these records in partition 0.
    pub(crate) fn recreate(&mut self, records: usize) {
        self.topic_id = Uuid::from_u128(self.topic_id.as_u128() + 1);
        self.committed.clear();
        self.logs.iter_mut().for_each(Vec::clear);
        self.append(records);
    }

    /// Starts a rebalance after which the member has these partitions.
    pub(crate) fn reassign(&mut self, partitions: &[i32]) {
        self.assignment = (partitions.to_vec(), self.assignment.1 + 1);
    }

    pub(crate) fn offset(&self, partition: i32) -> Option<i64> {
        self.committed.get(&partition).map(|(offset, _)| *offset)
    }

    fn respond(&mut self, incoming: &MockRequest) -> Option<BytesMut> {
        incoming
            .with(|_: MetadataRequest| self.metadata())
            .or_else(|| incoming.with(|request| self.fetch(request)))
            .or_else(|| incoming.with(|request| self.list_offsets(request)))
            .or_else(|| incoming.with(|request| self.epoch_ends(request)))
            .or_else(|| incoming.with(|request| self.commit(request)))
            .or_else(|| incoming.with(|_: OffsetFetchRequest| self.fetch_offsets()))
            .or_else(|| self.respond_to_member(incoming))
            .or_else(|| self.respond_to_producer(incoming))
    }

    fn metadata(&self) -> MetadataResponse {
        let mut response = mock::cluster("t", &vec![Some(1); self.logs.len()]);
        response.topics[0].topic_id = self.stale_topic_id.unwrap_or(self.topic_id);
        for partition in &mut response.topics[0].partitions {
            partition.leader_epoch = self.leader_epoch;
        }
        response
    }

    fn epoch_error(&self, current_leader_epoch: i32) -> Option<ErrorCode> {
        (current_leader_epoch < self.leader_epoch).then_some(ErrorCode::FENCED_LEADER_EPOCH)
    }

    fn fetch(&self, request: FetchRequest) -> FetchResponse {
        let topic = &request.topics[0];
        let partitions = topic.partitions.iter().map(|p| {
            let (log, from) = (&self.logs[p.partition as usize], p.fetch_offset as usize);
            let error = (topic.topic_id != self.topic_id)
                .then_some(ErrorCode::UNKNOWN_TOPIC_ID)
                .or(self.epoch_error(p.current_leader_epoch))
                .or((from > log.len()).then_some(ErrorCode::OFFSET_OUT_OF_RANGE));
            let batches = log
                .iter()
                .zip(0_i64..)
                .skip(from)
                .flat_map(|(epoch, offset)| {
                    let mut batch = mock::batch("v").to_vec();
                    batch[..8].copy_from_slice(&offset.to_be_bytes());
                    batch[12..16].copy_from_slice(&epoch.to_be_bytes());
                    batch
                });
            PartitionData::default()
                .with_partition_index(p.partition)
                .with_error_code(error.map_or(0, |code| code.0))
                .with_high_watermark(log.len() as i64)
                .with_last_stable_offset(log.len() as i64)
                .with_records(error.is_none().then(|| batches.collect()))
        });
        let topic = FetchableTopicResponse::default()
            .with_topic_id(topic.topic_id)
            .with_partitions(partitions.collect());
        FetchResponse::default().with_responses(vec![topic])
    }

    fn list_offsets(&self, request: ListOffsetsRequest) -> ListOffsetsResponse {
        let partitions = request.topics[0].partitions.iter().map(|p| {
            let end = self.logs[p.partition_index as usize].len() as i64;
            ListOffsetsPartitionResponse::default()
                .with_partition_index(p.partition_index)
                .with_offset(if p.timestamp == -1 { end } else { 0 })
        });
        let topic = ListOffsetsTopicResponse::default()
            .with_name(name())
            .with_partitions(partitions.collect());
        ListOffsetsResponse::default().with_topics(vec![topic])
    }

    fn epoch_ends(&self, request: OffsetForLeaderEpochRequest) -> OffsetForLeaderEpochResponse {
        let partitions = request.topics[0].partitions.iter().map(|p| {
            let log = &self.logs[p.partition as usize];
            let end = log.partition_point(|&epoch| epoch <= p.leader_epoch);
            let epoch = log[..end].last().copied().unwrap_or(p.leader_epoch);
            let is_known = p.leader_epoch <= self.leader_epoch;
            EpochEndOffset::default()
                .with_partition(p.partition)
                .with_error_code(
                    self.epoch_error(p.current_leader_epoch)
                        .map_or(0, |code| code.0),
                )
                .with_leader_epoch(if is_known { epoch } else { NO_EPOCH })
                .with_end_offset(if is_known { end as i64 } else { -1 })
        });
        let topic = OffsetForLeaderTopicResult::default()
            .with_topic(name())
            .with_partitions(partitions.collect());
        OffsetForLeaderEpochResponse::default().with_topics(vec![topic])
    }

    fn commit(&mut self, request: OffsetCommitRequest) -> OffsetCommitResponse {
        let (code, failing) = &mut self.failing_commits;
        let failure = (*failing > 0).then_some(*code);
        *failing = failing.saturating_sub(1);
        let mut response = OffsetCommitResponse::default();
        for topic in request.topics {
            let is_deleted = !topic.topic_id.is_nil() && topic.topic_id != self.topic_id;
            let error = failure.or(is_deleted.then_some(ErrorCode::UNKNOWN_TOPIC_ID));
            let mut results = OffsetCommitResponseTopic::default().with_topic_id(topic.topic_id);
            for p in topic.partitions {
                if error.is_none() {
                    let commit = (p.committed_offset, p.committed_leader_epoch);
                    self.committed.insert(p.partition_index, commit);
                }
                let result = OffsetCommitResponsePartition::default()
                    .with_partition_index(p.partition_index)
                    .with_error_code(error.map_or(0, |code| code.0));
                results.partitions.push(result);
            }
            response.topics.push(results);
        }
        response
    }

    fn fetch_offsets(&self) -> OffsetFetchResponse {
        let partitions = self.committed.iter().map(|(&index, &(offset, epoch))| {
            OffsetFetchResponsePartitions::default()
                .with_partition_index(index)
                .with_committed_offset(offset)
                .with_committed_leader_epoch(epoch)
        });
        let topic = OffsetFetchResponseTopics::default()
            .with_name(name())
            .with_partitions(partitions.collect());
        let group = OffsetFetchResponseGroup::default().with_topics(vec![topic]);
        OffsetFetchResponse::default().with_groups(vec![group])
    }

    fn respond_to_member(&mut self, incoming: &MockRequest) -> Option<BytesMut> {
        let (partitions, generation) = self.assignment.clone();
        let find = |_: FindCoordinatorRequest| {
            let found = Coordinator::default().with_node_id(BrokerId(1));
            FindCoordinatorResponse::default().with_coordinators(vec![found])
        };
        let join = |_: JoinGroupRequest| {
            JoinGroupResponse::default()
                .with_generation_id(generation)
                .with_member_id(StrBytes::from_static_str("member"))
                .with_leader(StrBytes::from_static_str("other"))
        };
        let sync = |_: SyncGroupRequest| {
            let partitions: Vec<_> = partitions.into_iter().map(partition).collect();
            SyncGroupResponse::default().with_assignment(encode_assignment(&partitions))
        };
        let heartbeat = |request: HeartbeatRequest| {
            let is_stale = request.generation_id != generation;
            let code = i16::from(is_stale) * ErrorCode::REBALANCE_IN_PROGRESS.0;
            HeartbeatResponse::default().with_error_code(code)
        };
        let leave = |_: LeaveGroupRequest| {
            self.has_left = true;
            LeaveGroupResponse::default()
        };
        incoming
            .with(find)
            .or_else(|| incoming.with(join))
            .or_else(|| incoming.with(sync))
            .or_else(|| incoming.with(heartbeat))
            .or_else(|| incoming.with(leave))
    }

    fn respond_to_producer(&mut self, incoming: &MockRequest) -> Option<BytesMut> {
        incoming
            .with(|_: InitProducerIdRequest| InitProducerIdResponse::default())
            .or_else(|| {
                incoming.with(|_: AddOffsetsToTxnRequest| AddOffsetsToTxnResponse::default())
            })
            .or_else(|| {
                incoming.with(|request: TxnOffsetCommitRequest| {
                    for p in request.topics.iter().flat_map(|topic| &topic.partitions) {
                        let commit = (p.committed_offset, p.committed_leader_epoch);
                        self.pending.insert(p.partition_index, commit);
                    }
                    TxnOffsetCommitResponse::default()
                })
            })
            .or_else(|| {
                incoming.with(|request: EndTxnRequest| {
                    let pending = std::mem::take(&mut self.pending);
                    self.committed
                        .extend(pending.into_iter().filter(|_| request.committed));
                    EndTxnResponse::default()
                })
            })
    }
}

fn name() -> TopicName {
    TopicName(StrBytes::from_static_str("t"))
}
