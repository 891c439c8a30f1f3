//! Offsets that are committed as part of a transaction.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;

use crate::cluster::Cluster;
use crate::read::topic_name;
use crate::txn::{TxnProducer, is_transient};
use crate::wire::Wire;
use crate::{group, wait};

const TIMEOUT: Duration = Duration::from_secs(30);
/// The API versions of clients with and without support for transaction version 2.
const COMMIT: [i16; 2] = [5, 3];
const ADD: i16 = 3;
/// The first version that can request stable offsets.
const FETCH: i16 = 7;

fn group_id(group: &str) -> GroupId {
    GroupId(StrBytes::from_string(group.to_owned()))
}

impl TxnProducer {
    /// Adds a group's offset to the transaction, retrying transient errors, and returns the error
    /// code. A legacy client first adds the group to the transaction.
    ///
    /// # Errors
    /// Fails if there is no final response in time.
    pub async fn commit_offset(
        &self,
        cluster: &Cluster,
        group: &str,
        (topic, partition): (&str, i32),
        offset: i64,
    ) -> Result<i16> {
        if self.legacy {
            let add = AddOffsetsToTxnRequest::default()
                .with_transactional_id(self.transactional_id())
                .with_producer_id(ProducerId(self.producer_id))
                .with_producer_epoch(self.epoch)
                .with_group_id(group_id(group));
            let added = self
                .call_coordinator(cluster, &add, ADD, |a| a.error_code)
                .await?;
            if added.error_code != 0 {
                return Ok(added.error_code);
            }
        }
        let commit_partition = TxnOffsetCommitRequestPartition::default()
            .with_partition_index(partition)
            .with_committed_offset(offset);
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(vec![commit_partition]);
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(self.transactional_id())
            .with_group_id(group_id(group))
            .with_producer_id(ProducerId(self.producer_id))
            .with_producer_epoch(self.epoch)
            .with_topics(vec![topic]);
        let version = COMMIT[usize::from(self.legacy)];
        wait::until("a TxnOffsetCommit response", TIMEOUT, async || {
            let coordinator = group::coordinator(cluster, group).await?.kafka;
            let Ok(mut wire) = Wire::connect(coordinator).await else {
                return Ok(None);
            };
            let Ok(response) = wire.call(&request, version).await else {
                return Ok(None);
            };
            let code = response.topics[0].partitions[0].error_code;
            Ok((!is_transient(code)).then_some(code))
        })
        .await
    }
}

/// Returns the group's committed offset, or 0 if there is none, once no open transaction can change
/// it.
///
/// # Errors
/// Fails if no stable offset is returned in time.
pub async fn stable_offset(
    cluster: &Cluster,
    group: &str,
    (topic, partition): (&str, i32),
) -> Result<i64> {
    let topic = OffsetFetchRequestTopic::default()
        .with_name(topic_name(topic))
        .with_partition_indexes(vec![partition]);
    let request = OffsetFetchRequest::default()
        .with_group_id(group_id(group))
        .with_topics(Some(vec![topic]))
        .with_require_stable(true);
    wait::until("a stable offset", TIMEOUT, async || {
        let coordinator = group::coordinator(cluster, group).await?.kafka;
        let mut wire = Wire::connect(coordinator).await?;
        let response = wire.call(&request, FETCH).await?;
        let topic = response.topics.first().context("a topic")?;
        let result = topic.partitions.first().context("a partition")?;
        let code = match response.error_code {
            0 => result.error_code,
            code => code,
        };
        if code == ResponseError::UnstableOffsetCommit.code() || is_transient(code) {
            return Ok(None);
        }
        if code != 0 {
            bail!("OffsetFetch: error {code}");
        }
        Ok(Some(result.committed_offset.max(0)))
    })
    .await
}
