//! Administers a site through Kafka's protocol.

use super::{Site, until};
use crate::network::{self, SimulatedConnector};
use crate::world::CLIENTS;
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use kafka_protocol::messages::RequestHeader;
use kafka_protocol::protocol::{Encodable as _, Request};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{Admin, ClientConfig, NewTopic, PartitionInfo, RetryPolicy, TopicPartition};
use tidelog_tests::wire::Wire;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The controller checks its voters every second.
const VOTERS_CHECK_TIME: Duration = Duration::from_millis(1_200);

impl Site {
    /// The configuration of a client that bootstraps from `brokers`.
    pub fn client(&self, brokers: &[i32]) -> ClientConfig {
        let bootstrap = Vec::from_iter(brokers.iter().map(|b| self.kafka_address(*b)));
        let connector = SimulatedConnector(self.testbed.links.clone(), CLIENTS);
        let mut config = ClientConfig::new(&bootstrap.join(","))
            .with_connector(Arc::new(connector))
            .with_request_timeout(REQUEST_TIMEOUT);
        config.connect_timeout = Duration::from_millis(200);
        config
    }

    /// Any broker that is started.
    pub fn any_broker(&self) -> Result<i32> {
        self.testbed
            .random()
            .shuffled(self.started())
            .pop()
            .context("no broker is started")
    }

    /// A new client, which does not retry.
    pub async fn admin(&self) -> Result<Admin> {
        let config = self.client(&[self.any_broker()?]);
        Ok(Admin::new(config.with_retry(RetryPolicy::never())).await?)
    }

    /// Sends one request to one broker, on a new connection.
    pub async fn call<R: Request>(
        &self,
        broker: i32,
        request: &R,
        version: i16,
    ) -> Result<R::Response> {
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version);
        let mut frame = Vec::new();
        header.encode(&mut frame, R::header_version(version))?;
        request.encode(&mut frame, version)?;
        let mut response = timeout(REQUEST_TIMEOUT, self.exchange(broker, &frame)).await??;
        Wire::decode::<R>(&mut response, version, header.correlation_id)
    }

    async fn exchange(&self, broker: i32, frame: &[u8]) -> Result<Bytes> {
        ensure!(self.started().contains(&broker), "broker {broker} is down");
        let links = self.testbed.links.clone();
        let mut stream = network::connect(links, CLIENTS, self.kafka_address(broker)).await?;
        let length = u32::try_from(frame.len())?.to_be_bytes();
        stream.write_all(&[&length, frame].concat()).await?;
        let mut response = vec![0; stream.read_u32().await? as usize];
        stream.read_exact(&mut response).await?;
        Ok(response.into())
    }

    /// Creates a topic, and waits until its started replicas are in sync.
    pub async fn create(&self, topic: &NewTopic) -> Result<()> {
        until("the topic is created", async || {
            match self.admin().await?.create_topic(topic, false).await {
                // The response to an earlier attempt was lost.
                Err(error) if error.to_string().contains("exists") => Ok(()),
                result => Ok(result?),
            }
        })
        .await?;
        self.await_in_sync(&topic.name).await
    }

    /// Creates a topic of one partition on these brokers.
    pub async fn create_on(&self, topic: &str, brokers: &[i32]) -> Result<()> {
        let topic = NewTopic {
            name: topic.to_owned(),
            assignments: vec![brokers.to_vec()],
            ..NewTopic::default()
        };
        self.create(&topic).await
    }

    pub async fn partitions(&self, topic: &str) -> Result<Vec<PartitionInfo>> {
        until("the topic is described", async || {
            Ok(self
                .admin()
                .await?
                .describe_topic(topic)
                .await?
                .partitions
                .clone())
        })
        .await
    }

    /// Waits until every partition of a topic has a leader, and its started replicas are in sync.
    pub async fn await_in_sync(&self, topic: &str) -> Result<()> {
        until("the started replicas are in sync", async || {
            for partition in self.partitions(topic).await? {
                let mut started = self.started();
                started.retain(|broker| partition.replicas.contains(broker));
                let is_in_sync = started.iter().all(|b| partition.in_sync.contains(b));
                ensure!(
                    partition.leader.is_some() && is_in_sync,
                    "{topic}: {partition:?}"
                );
            }
            Ok(())
        })
        .await
    }

    /// Reassigns every partition of a topic, and waits until that has finished.
    pub async fn reassign(&self, topic: &str, brokers: &[i32]) -> Result<()> {
        let target =
            |p: &PartitionInfo| (TopicPartition::new(topic, p.index), Some(brokers.to_vec()));
        let targets = BTreeMap::from_iter(self.partitions(topic).await?.iter().map(target));
        until("the reassignment begins", async || {
            let results = self.admin().await?.alter_reassignments(&targets).await?;
            Ok(results.into_values().collect::<Result<(), _>>()?)
        })
        .await?;
        until("the reassignment ends", async || {
            let moving = self.admin().await?.list_reassignments(None).await?;
            ensure!(moving.is_empty(), "{moving:?}");
            let partitions = self.partitions(topic).await?;
            ensure!(
                partitions.iter().all(|p| p.replicas == brokers),
                "{partitions:?}"
            );
            Ok(())
        })
        .await?;
        self.await_in_sync(topic).await
    }

    /// The sorted voters of the metadata group. Fails if the cluster has no controller.
    pub async fn voters(&self) -> Result<Vec<i32>> {
        let quorum = self.admin().await?.describe_quorum().await?;
        let mut voters = Vec::from_iter(quorum.voters.iter().map(|voter| voter.id));
        voters.sort_unstable();
        Ok(voters)
    }

    /// The voters, once a check of the controller has left them as they are.
    pub async fn stable_voters(&self) -> Result<Vec<i32>> {
        until("the voters are stable", async || {
            let voters = self.voters().await?;
            sleep(VOTERS_CHECK_TIME).await;
            ensure!(self.voters().await? == voters);
            Ok(voters)
        })
        .await
    }

    pub async fn await_no_controller(&self) -> Result<()> {
        until("the cluster has no controller", async || {
            ensure!(self.voters().await.is_err());
            Ok(())
        })
        .await
    }

    /// The names of the findings that `tidelog cluster status` shows, once there is a controller.
    pub async fn findings(&self) -> Result<Vec<String>> {
        until("the controller reports its findings", async || {
            let admin = self.admin().await?;
            admin.describe_quorum().await?;
            let findings = admin.check_recovery().await?;
            Ok(findings.into_iter().map(|found| found.check).collect())
        })
        .await
    }

    /// Waits until every replica is in sync, and no broker is absent or being rebuilt.
    pub async fn await_healed(&self) -> Result<()> {
        until("the cluster has healed", async || {
            for topic in self.admin().await?.list_topics().await? {
                for partition in &topic.partitions {
                    let is_in_sync = partition.in_sync.len() == partition.replicas.len();
                    ensure!(
                        partition.leader.is_some() && is_in_sync,
                        "{}: {partition:?}",
                        topic.name
                    );
                }
            }
            let findings = self.findings().await?;
            ensure!(findings.iter().all(|check| check == "held"), "{findings:?}");
            Ok(())
        })
        .await
    }
}
