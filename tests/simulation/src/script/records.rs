//! Writes and reads the records and committed offsets of a site. A function that takes only a topic
//! uses its first partition.

use super::{Site, until};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{
    FindCoordinatorRequest, GroupId, MetadataRequest, OffsetFetchRequest, ProduceRequest,
};
use std::ops::Range;
use tidelog_client::{StartPosition, TopicPartition};
use tidelog_tests::batch::Batch;
use tidelog_tests::produce::{self, PRODUCE_VERSION, Produced};
use tidelog_tests::read::topic_name;
use tidelog_tests::txn::{Committed, fetch_request, take_records};

/// The key types of FindCoordinator.
#[derive(Clone, Copy)]
pub(super) enum Coordinator {
    Group = 0,
    Transaction = 1,
}

impl Site {
    async fn leader(&self, topic: &str, partition: i32) -> Result<i32> {
        let topic = MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
        let request = MetadataRequest::default()
            .with_topics(Some(vec![topic]))
            .with_allow_auto_topic_creation(false);
        let response = self.call(self.any_broker()?, &request, 9).await?;
        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let led = partitions.find(|p| p.partition_index == partition && p.leader_id.0 >= 0);
        Ok(led
            .with_context(|| format!("partition {partition} has no leader"))?
            .leader_id
            .0)
    }

    pub(super) async fn coordinator(&self, kind: Coordinator, key: &str) -> Result<i32> {
        let request = FindCoordinatorRequest::default()
            .with_key_type(kind as i8)
            .with_key(key.to_owned().into());
        let response = self.call(self.any_broker()?, &request, 3).await?;
        ensure!(response.error_code == 0, "{response:?}");
        Ok(response.node_id.0)
    }

    /// Sends a request for one partition to its leader, once.
    pub async fn produce(&self, request: &ProduceRequest, version: i16) -> Result<Produced> {
        let topic = &request.topic_data[0];
        let leader = self
            .leader(&topic.name, topic.partition_data[0].index)
            .await?;
        let response = self.call(leader, request, version).await?;
        let response = &response.responses[0].partition_responses[0];
        self.testbed.history.lock().acknowledged += u64::from(response.error_code == 0);
        Ok(Produced {
            error_code: response.error_code,
            base_offset: response.base_offset,
        })
    }

    /// Sends a batch until it is acknowledged, and returns its offset.
    pub async fn write_batch(&self, topic: &str, partition: i32, batch: Bytes) -> Result<i64> {
        let request = produce::request(topic, partition, batch);
        until(
            &format!("{topic}-{partition} accepts a write"),
            async || {
                let produced = self.produce(&request, PRODUCE_VERSION).await?;
                ensure!(produced.error_code == 0, "{produced:?}");
                Ok(produced.base_offset)
            },
        )
        .await
    }

    /// Appends one record for each of `values`, exactly once, and returns the offset of the first.
    pub async fn write_to(&self, topic: &str, partition: i32, values: Range<i64>) -> Result<i64> {
        let values = Vec::from_iter(values.map(|value| value.to_string()));
        let batch = Batch::of(&Vec::from_iter(values.iter().map(String::as_bytes)));
        let producer_id = (self.testbed.random().next() >> 2) as i64;
        self.write_batch(
            topic,
            partition,
            batch.with_producer(producer_id, 0, 0).encode(),
        )
        .await
    }

    pub async fn write(&self, topic: &str, values: Range<i64>) -> Result<i64> {
        self.write_to(topic, 0, values).await
    }

    /// Reads one broker's replica from offset 0, as a `read_committed` consumer does.
    pub async fn read(&self, broker: i32, topic: &str, partition: i32) -> Result<Committed> {
        let (mut next, mut values) = (0, Vec::new());
        loop {
            let response = self
                .call(broker, &fetch_request(topic, partition, next), 12)
                .await?;
            let data = &response.responses.first().context("a topic")?.partitions[0];
            ensure!(
                data.error_code == 0,
                "broker {broker} returns error {} at offset {next}",
                data.error_code
            );
            let aborted = data.aborted_transactions.iter().flatten();
            let mut aborted = Vec::from_iter(aborted.map(|a| (a.first_offset, a.producer_id.0)));
            aborted.sort_unstable();
            take_records(
                data.records.clone().unwrap_or_default(),
                &mut next,
                aborted,
                &mut values,
            )?;
            if next >= data.last_stable_offset {
                return Ok(Committed {
                    values,
                    last_stable_offset: data.last_stable_offset,
                    high_watermark: data.high_watermark,
                });
            }
        }
    }

    /// Waits until a partition has no open transaction, and returns its committed values.
    pub async fn stable_values(&self, topic: &str) -> Result<Vec<String>> {
        until("no transaction is open", async || {
            let latest = [(topic.to_owned(), 0, StartPosition::Latest)];
            let (_, _, end) = self.admin().await?.offsets(latest).await?.remove(0);
            let read = self.read(self.leader(topic, 0).await?, topic, 0).await?;
            ensure!(
                read.last_stable_offset == read.high_watermark.max(end),
                "{read:?}"
            );
            Ok(read.values)
        })
        .await
    }

    /// Waits until the replicas on `brokers` are long enough, and checks that they have exactly these
    /// values from offset 0 on.
    pub async fn expect_values_in(
        &self,
        topic: &str,
        partition: i32,
        brokers: &[i32],
        values: impl Iterator<Item = i64>,
    ) -> Result<()> {
        let expected = Vec::from_iter(values.map(|value| value.to_string()));
        let end = expected.len() as i64;
        for broker in brokers {
            let what = format!("{topic}-{partition} reaches offset {end} on broker {broker}");
            let read = until(&what, async || {
                let read = self.read(*broker, topic, partition).await?;
                ensure!(read.high_watermark >= end, "{read:?}");
                Ok(read)
            });
            let read = read.await?;
            ensure!(
                read.values == expected && read.high_watermark == end,
                "broker {broker} has {read:?} in {topic}-{partition}, instead of {expected:?}"
            );
        }
        Ok(())
    }

    pub async fn expect_values(
        &self,
        topic: &str,
        brokers: &[i32],
        values: impl Iterator<Item = i64>,
    ) -> Result<()> {
        self.expect_values_in(topic, 0, brokers, values).await
    }

    /// Commits an offset without a leader epoch.
    pub async fn commit(&self, group: &str, topic: &str, offset: i64) -> Result<()> {
        let offsets = [(TopicPartition::new(topic, 0), offset)].into();
        until("the offset is committed", async || {
            Ok(self
                .admin()
                .await?
                .alter_group_offsets(group, &offsets)
                .await?)
        })
        .await
    }

    /// A group's committed offset, once no open transaction can change it.
    pub async fn committed(&self, group: &str, topic: &str) -> Result<Option<i64>> {
        let topic = OffsetFetchRequestTopic::default()
            .with_name(topic_name(topic))
            .with_partition_indexes(vec![0]);
        let request = OffsetFetchRequest::default()
            .with_group_id(GroupId(group.to_owned().into()))
            .with_topics(Some(vec![topic]))
            .with_require_stable(true);
        until("the committed offset is stable", async || {
            let coordinator = self.coordinator(Coordinator::Group, group).await?;
            let response = self.call(coordinator, &request, 7).await?;
            ensure!(response.error_code == 0, "{response:?}");
            let partition = &response.topics[0].partitions[0];
            ensure!(partition.error_code == 0, "{partition:?}");
            Ok(Some(partition.committed_offset).filter(|offset| *offset >= 0))
        })
        .await
    }
}
