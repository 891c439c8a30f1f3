//! Producer IDs and transactions.

use super::groups::Offset;
use super::state::{Outcome, State, code};
use crate::{ErrorCode, TopicPartition};
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse, EndTxnRequest, EndTxnResponse, InitProducerIdRequest,
    InitProducerIdResponse,
};
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use tidelog_proto_kafka::txn_offset_commit::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use tidelog_proto_kafka::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};

/// The producer of a transactional ID, and what its open transaction has changed.
#[derive(Default)]
pub(super) struct Transaction {
    producer_id: i64,
    epoch: i16,
    /// The epoch that its own producer has replaced, so that the request can be repeated (KIP-360).
    replaced_epoch: Option<i16>,
    pub partitions: BTreeSet<TopicPartition>,
    /// By group and partition.
    pub offsets: BTreeMap<(String, TopicPartition), Offset>,
}

impl State {
    /// Returns the transaction, unless the producer is fenced.
    pub(super) fn transaction(
        &mut self,
        id: &str,
        producer_id: i64,
        epoch: i16,
    ) -> Outcome<&mut Transaction> {
        let found = self
            .transactions
            .get_mut(id)
            .filter(|it| it.producer_id == producer_id);
        let transaction = found.ok_or(ErrorCode::INVALID_PRODUCER_ID_MAPPING)?;
        if transaction.epoch == epoch {
            Ok(transaction)
        } else {
            Err(ErrorCode::PRODUCER_FENCED)
        }
    }

    fn finish(&mut self, id: &str, commit: bool) {
        let Some(transaction) = self.transactions.get_mut(id) else {
            return;
        };
        let (producer_id, epoch) = (transaction.producer_id, transaction.epoch);
        let (partitions, offsets) = (
            take(&mut transaction.partitions),
            take(&mut transaction.offsets),
        );
        for partition in partitions {
            if let Ok(log) = self.log(&partition.topic, partition.partition) {
                log.end_transaction(producer_id, epoch, commit);
            }
        }
        for ((group, partition), offset) in offsets.into_iter().filter(|_| commit) {
            self.group(&group).offsets.insert(partition, offset);
        }
    }

    pub(super) fn init_producer_id(
        &mut self,
        request: InitProducerIdRequest,
        injected: Outcome,
    ) -> InitProducerIdResponse {
        let given = injected.and_then(|()| self.next_epoch(request));
        let (id, epoch) = given.unwrap_or((-1, -1));
        InitProducerIdResponse::default()
            .with_error_code(code(&given))
            .with_producer_id(id.into())
            .with_producer_epoch(epoch)
    }

    fn next_epoch(&mut self, request: InitProducerIdRequest) -> Outcome<(i64, i16)> {
        self.producer_ids += 1;
        let Some(id) = request.transactional_id else {
            return Ok((self.producer_ids, 0));
        };
        let own_epoch = Some(request.producer_epoch).filter(|epoch| *epoch >= 0);
        if let Some(known) = self
            .transactions
            .get(id.as_str())
            .filter(|_| own_epoch.is_some())
        {
            if known.replaced_epoch == own_epoch {
                return Ok((known.producer_id, known.epoch));
            }
            self.transaction(&id, request.producer_id.0, request.producer_epoch)?;
        }
        self.finish(&id, false);
        let first = Transaction {
            producer_id: self.producer_ids,
            epoch: -1,
            ..Transaction::default()
        };
        let transaction = self.transactions.entry(id.to_string()).or_insert(first);
        transaction.epoch = transaction.epoch.saturating_add(1);
        transaction.replaced_epoch = own_epoch;
        Ok((transaction.producer_id, transaction.epoch))
    }

    pub(super) fn add_partitions(
        &mut self,
        request: AddPartitionsToTxnRequest,
    ) -> AddPartitionsToTxnResponse {
        let (id, producer_id) = (
            &request.v3_and_below_transactional_id,
            request.v3_and_below_producer_id.0,
        );
        let topics = request.v3_and_below_topics.into_iter().map(|topic| {
            let results = topic.partitions.iter().map(|&index| {
                let transaction =
                    self.transaction(id, producer_id, request.v3_and_below_producer_epoch);
                let added = transaction.map(|it| {
                    it.partitions
                        .insert(TopicPartition::new(topic.name.as_str(), index))
                });
                AddPartitionsToTxnPartitionResult::default()
                    .with_partition_index(index)
                    .with_partition_error_code(code(&added))
            });
            AddPartitionsToTxnTopicResult::default()
                .with_results_by_partition(results.collect())
                .with_name(topic.name)
        });
        AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(topics.collect())
    }

    pub(super) fn add_offsets(
        &mut self,
        request: AddOffsetsToTxnRequest,
    ) -> AddOffsetsToTxnResponse {
        let transaction = self.transaction(
            &request.transactional_id,
            request.producer_id.0,
            request.producer_epoch,
        );
        AddOffsetsToTxnResponse::default().with_error_code(code(&transaction))
    }

    pub(super) fn commit_in_transaction(
        &mut self,
        request: TxnOffsetCommitRequest,
        injected: Outcome,
    ) -> TxnOffsetCommitResponse {
        let (epoch, instance) = (
            request.generation_id_or_member_epoch,
            request.group_instance_id.as_deref(),
        );
        let allowed =
            match self
                .group(&request.group_id)
                .check_commit(&request.member_id, instance, epoch)
            {
                _ if epoch < 0 => Ok(()),
                Err(ErrorCode::REBALANCE_IN_PROGRESS) => Ok(()),
                Err(ErrorCode::STALE_MEMBER_EPOCH) => Err(ErrorCode::ILLEGAL_GENERATION),
                other => other,
            };
        let transaction = self.transaction(
            &request.transactional_id,
            request.producer_id,
            request.producer_epoch,
        );
        let mut transaction = injected
            .and(transaction)
            .and_then(|it| allowed.map(|()| it));
        let mut response = TxnOffsetCommitResponse::default();
        for topic in request.topics {
            let mut results = TxnOffsetCommitResponseTopic {
                name: topic.name.clone(),
                ..Default::default()
            };
            for partition in topic.partitions {
                let partition_index = partition.partition_index;
                if let Ok(transaction) = &mut transaction {
                    let key = (
                        request.group_id.to_string(),
                        TopicPartition::new(topic.name.as_str(), partition_index),
                    );
                    transaction.offsets.insert(
                        key,
                        Offset {
                            offset: partition.committed_offset,
                            metadata: partition.committed_metadata,
                        },
                    );
                }
                results.partitions.push(TxnOffsetCommitResponsePartition {
                    partition_index,
                    error_code: code(&transaction),
                });
            }
            response.topics.push(results);
        }
        response
    }

    pub(super) fn end_transaction(
        &mut self,
        request: EndTxnRequest,
        injected: Outcome,
    ) -> EndTxnResponse {
        let id = request.transactional_id;
        let allowed = injected.and(
            self.transaction(&id, request.producer_id.0, request.producer_epoch)
                .map(drop),
        );
        if allowed.is_ok() {
            self.finish(&id, request.committed);
        }
        EndTxnResponse::default().with_error_code(code(&allowed))
    }
}
