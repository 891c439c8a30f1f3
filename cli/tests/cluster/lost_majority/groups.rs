//! Groups of the Rust client that resume from their committed offsets after a recovery.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{GroupId, OffsetCommitRequest};
use tidelog_client::{ClientConfig, Consumer, ConsumerConfig, GroupConfig, OffsetReset};
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, group, read};
use tokio::time::timeout;

use crate::RECOVERY_TIMEOUT;

/// One group for each protocol and reset policy.
pub struct Groups(Vec<(String, ConsumerConfig)>);

impl Groups {
    pub fn new(prefix: &str) -> Groups {
        let mut all = Vec::new();
        for reset in [
            OffsetReset::Earliest,
            OffsetReset::Latest,
            OffsetReset::Fail,
        ] {
            for is_classic in [true, false] {
                let name = format!("{prefix}-{reset:?}-{is_classic}");
                let mut group = GroupConfig::new(&name).with_auto_commit(None);
                if !is_classic {
                    group = group.assigned_by_broker();
                }
                let config = ConsumerConfig::default().with_offset_reset(reset);
                all.push((name, config.with_group(group)));
            }
        }
        Groups(all)
    }

    /// Commits an offset with a leader epoch for each group, as a consumer does that has read so far.
    pub async fn commit(&self, cluster: &Cluster, topic: &str, offset: i64) -> Result<()> {
        for (name, _) in &self.0 {
            commit_with_epoch(cluster, name, topic, offset).await?;
        }
        Ok(())
    }

    /// Starts one member of each group.
    pub async fn join(&self, cluster: &Cluster, topics: &[&str]) -> Result<Vec<Consumer>> {
        let join = async |(_, config): &(String, ConsumerConfig)| {
            let client = ClientConfig::new(&cluster.broker(1).kafka.to_string());
            let mut consumer = Consumer::new(client, config.clone()).await?;
            consumer.subscribe(topics.iter().copied()).await?;
            Ok::<_, anyhow::Error>(consumer)
        };
        try_join_all(self.0.iter().map(join)).await
    }
}

/// Commits an offset of the first leader's epoch.
pub async fn commit_with_epoch(
    cluster: &Cluster,
    name: &str,
    topic: &str,
    offset: i64,
) -> Result<()> {
    let partition = OffsetCommitRequestPartition::default()
        .with_committed_offset(offset)
        .with_committed_leader_epoch(1);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(read::topic_name(topic))
        .with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(name.to_owned().into()))
        .with_topics(vec![topic]);
    tidelog_tests::wait::until("the offset is committed", RECOVERY_TIMEOUT, async || {
        let mut wire = Wire::connect(group::coordinator(cluster, name).await?.kafka).await?;
        let response = wire.call(&request, 8).await?;
        Ok((response.topics[0].partitions[0].error_code == 0).then_some(()))
    })
    .await
}

/// Reads with each member until it has a record of every topic, which must have the expected offset.
pub async fn expect_first_offsets(members: Vec<Consumer>, expected: &[(&str, i64)]) -> Result<()> {
    let check = async |mut member: Consumer| {
        let mut first = BTreeMap::new();
        while first.len() < expected.len() {
            let record = timeout(RECOVERY_TIMEOUT, member.next_record()).await??;
            first
                .entry(record.topic.to_string())
                .or_insert(record.offset);
        }
        let is_expected = |(topic, offset): &(&str, i64)| first.get(*topic) == Some(offset);
        ensure!(expected.iter().all(is_expected), "{first:?}");
        Ok(())
    };
    try_join_all(members.into_iter().map(check)).await.map(drop)
}

/// Polls each member until it has a position in `count` partitions, which have no records to read.
pub async fn await_positions(members: &mut [Consumer], count: usize) -> Result<()> {
    let poll = async |member: &mut Consumer| {
        while member.positions().len() < count {
            let polled = timeout(std::time::Duration::from_millis(50), member.next_record()).await;
            ensure!(polled.is_err(), "{polled:?}");
        }
        Ok(())
    };
    timeout(RECOVERY_TIMEOUT, try_join_all(members.iter_mut().map(poll)))
        .await?
        .map(drop)
}
