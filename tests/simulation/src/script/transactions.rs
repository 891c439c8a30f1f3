//! A transactional producer that a script drives request by request. It writes to the first partition
//! of a topic, and retries transient errors.

use super::records::Coordinator;
use super::{Site, until};
use anyhow::{Result, ensure};
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, GroupId, InitProducerIdRequest, ProducerId,
    TransactionalId, TxnOffsetCommitRequest,
};
use kafka_protocol::protocol::Request;
use std::collections::BTreeMap;
use tidelog_tests::batch::Batch;
use tidelog_tests::produce;
use tidelog_tests::read::topic_name;
use tidelog_tests::txn::is_transient;

/// Longer than any script, so that no timeout ends a transaction.
const TIMEOUT_MS: i32 = 600_000;
/// The attribute of a batch that belongs to a transaction.
const TRANSACTIONAL: i16 = 0x10;

/// The transaction version of a client (KIP-890).
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// The client adds partitions itself, and keeps its epoch.
    V1,
    /// Every transaction has its own epoch.
    V2,
}

pub struct TxnProducer<'a> {
    site: &'a Site,
    id: TransactionalId,
    protocol: Protocol,
    pub producer_id: i64,
    epoch: i16,
    /// The next sequence in each topic.
    sequences: BTreeMap<String, i32>,
}

impl<'a> TxnProducer<'a> {
    /// Obtains a producer id, and writes the transactional id as a record to each of `topics`.
    pub async fn begin(
        site: &'a Site,
        id: &str,
        protocol: Protocol,
        topics: &[&str],
    ) -> Result<TxnProducer<'a>> {
        let mut producer = TxnProducer {
            site,
            id: TransactionalId(id.to_owned().into()),
            protocol,
            producer_id: -1,
            epoch: -1,
            sequences: BTreeMap::new(),
        };
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(producer.id.clone()))
            .with_transaction_timeout_ms(TIMEOUT_MS);
        let response = producer.call(&request, 4, |r| r.error_code).await?;
        ensure!(response.error_code == 0, "{response:?}");
        (producer.producer_id, producer.epoch) = (response.producer_id.0, response.producer_epoch);
        for topic in topics {
            producer.write(topic, id).await?;
        }
        Ok(producer)
    }

    async fn call<R: Request>(
        &self,
        request: &R,
        version: i16,
        code_of: fn(&R::Response) -> i16,
    ) -> Result<R::Response> {
        until("the transaction coordinator responds", async || {
            let coordinator = self
                .site
                .coordinator(Coordinator::Transaction, &self.id)
                .await?;
            let response = self.site.call(coordinator, request, version).await?;
            let code = code_of(&response);
            ensure!(!is_transient(code), "error {code}");
            Ok(response)
        })
        .await
    }

    /// Adds a partition as [`Protocol::V1`] does, and returns the error code.
    pub async fn add(&self, topic: &str) -> Result<i16> {
        let topic = AddPartitionsToTxnTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(vec![0]);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.id.clone())
            .with_v3_and_below_producer_id(ProducerId(self.producer_id))
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![topic]);
        let code_of = |response: &<AddPartitionsToTxnRequest as Request>::Response| {
            response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        };
        Ok(code_of(&self.call(&request, 3, code_of).await?))
    }

    pub async fn write(&mut self, topic: &str, value: &str) -> Result<()> {
        if self.protocol == Protocol::V1 {
            ensure!(self.add(topic).await? == 0);
        }
        let sequence = self.sequences.entry(topic.to_owned()).or_default();
        let mut batch =
            Batch::of(&[value.as_bytes()]).with_producer(self.producer_id, self.epoch, *sequence);
        *sequence += 1;
        batch.attributes = TRANSACTIONAL;
        let request =
            produce::request(topic, 0, batch.encode()).with_transactional_id(Some(self.id.clone()));
        let version = match self.protocol {
            Protocol::V1 => 10,
            Protocol::V2 => 12,
        };
        let produced = until("the leader responds", async || {
            let produced = self.site.produce(&request, version).await?;
            ensure!(!is_transient(produced.error_code), "{produced:?}");
            Ok(produced)
        });
        let produced = produced.await?;
        ensure!(produced.error_code == 0, "{value}: {produced:?}");
        Ok(())
    }

    /// Adds a group's offset to a transaction of [`Protocol::V2`].
    pub async fn commit_offset(&self, group: &str, topic: &str, offset: i64) -> Result<()> {
        let partition = TxnOffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(vec![partition]);
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(self.id.clone())
            .with_group_id(GroupId(group.to_owned().into()))
            .with_producer_id(ProducerId(self.producer_id))
            .with_producer_epoch(self.epoch)
            .with_topics(vec![topic]);
        until("the transaction has the offset", async || {
            let coordinator = self.site.coordinator(Coordinator::Group, group).await?;
            let response = self.site.call(coordinator, &request, 5).await?;
            ensure!(
                response.topics[0].partitions[0].error_code == 0,
                "{response:?}"
            );
            Ok(())
        })
        .await
    }

    /// Returns the error code.
    pub async fn commit(&mut self) -> Result<i16> {
        self.end(true).await
    }

    /// Returns the error code.
    pub async fn abort(&mut self) -> Result<i16> {
        self.end(false).await
    }

    async fn end(&mut self, is_commit: bool) -> Result<i16> {
        let request = EndTxnRequest::default()
            .with_transactional_id(self.id.clone())
            .with_producer_id(ProducerId(self.producer_id))
            .with_producer_epoch(self.epoch)
            .with_committed(is_commit);
        let version = match self.protocol {
            Protocol::V1 => 3,
            Protocol::V2 => 5,
        };
        let response = self.call(&request, version, |r| r.error_code).await?;
        if response.error_code == 0 && self.protocol == Protocol::V2 {
            (self.producer_id, self.epoch) = (response.producer_id.0, response.producer_epoch);
            self.sequences.clear();
        }
        Ok(response.error_code)
    }
}
