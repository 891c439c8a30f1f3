//! A secured cluster of a release, with a producer, a consumer group and a queue that stay busy
//! while its brokers are upgraded.

use anyhow::{Context, Result, ensure};
use tidelog_client::GroupConfig;
use tidelog_tests::broker::BrokerId;
use tidelog_tests::cluster::{binary, previous_binary};
use tidelog_tests::load::Load;
use tidelog_tests::{Cluster, ClusterOptions, topics};

use super::queue_load::{self, QueueLoad};
use super::secured_cluster::SecuredCluster;
use super::{PARTITIONS, Reader, TOPIC, exercise_clients, rolling_restart};
use crate::features::{METADATA, level};
use crate::{RECOVERY_TIMEOUT, verify_topic_history};

/// The restart of one broker with another build.
#[derive(Clone, Copy)]
pub(super) struct Step {
    pub(super) name: &'static str,
    pub(super) broker: BrokerId,
    is_rollback: bool,
}

impl Step {
    const fn upgrade(name: &'static str, broker: BrokerId) -> Self {
        Self {
            name,
            broker,
            is_rollback: false,
        }
    }
}

/// The other two brokers lead while one restarts. So the first step has old leaders with a new
/// follower, and the rollback has new leaders with an old follower.
pub(super) const STEPS: [Step; 4] = [
    Step::upgrade("one-upgraded", 1),
    Step::upgrade("two-upgraded", 2),
    Step::upgrade("all-upgraded", 3),
    Step {
        name: "rolled-back",
        broker: 1,
        is_rollback: true,
    },
];

pub(super) struct LoadedCluster {
    /// The `metadata.version` of the release.
    version: u32,
    load: Load,
    reader: Reader,
    queue: QueueLoad,
    secured: SecuredCluster,
}

impl LoadedCluster {
    /// Starts three brokers of the release of `version`, and the load.
    pub(super) async fn start(version: u32, options: ClusterOptions) -> Result<Self> {
        let mut secured = SecuredCluster::start(ClusterOptions {
            previous: Some(version),
            ..options
        })
        .await?;
        topics::create(&secured.cluster, TOPIC, PARTITIONS, 3).await?;
        queue_load::create(&secured.cluster).await?;
        secured.add_user("worker").await?;
        let loaded = Self {
            version,
            load: Load::start(&secured.cluster.bootstrap(), TOPIC, PARTITIONS).await?,
            reader: Reader::start(&secured.cluster, "reader", GroupConfig::new("reader")),
            queue: QueueLoad::start(secured.client("worker")).await?,
            secured,
        };
        loaded.progress().await?;
        Ok(loaded)
    }

    pub(super) fn cluster(&self) -> &Cluster {
        &self.secured.cluster
    }

    pub(super) fn cluster_mut(&mut self) -> &mut Cluster {
        &mut self.secured.cluster
    }

    async fn progress(&self) -> Result<()> {
        self.load.wait_for_acks(100, RECOVERY_TIMEOUT).await?;
        self.reader.progress().await?;
        self.queue.progress().await
    }

    /// Restarts a broker, and checks that clients work with the resulting mix of builds.
    pub(super) async fn roll(&mut self, step: Step) -> Result<()> {
        let build = if step.is_rollback {
            previous_binary(self.version)?
        } else {
            binary()?.to_owned()
        };
        self.cluster_mut().use_binary(&build);
        rolling_restart(self.cluster_mut(), step.broker).await?;
        self.progress().await?;
        exercise_clients(self.cluster(), step.name).await?;
        self.secured.add_user(step.name).await
    }

    /// Kills broker 2. After [`STEPS`], every majority then needs one broker of each build.
    pub(super) async fn kill_a_new_broker(&mut self) -> Result<()> {
        self.cluster_mut().broker_mut(2).kill()?;
        let progress = self.progress().await;
        progress.context("with one broker of each build")
    }

    pub(super) async fn ensure_version_unchanged(&self) -> Result<()> {
        let found = level(self.cluster(), 1, METADATA).await?.0;
        ensure!(
            u32::try_from(found)? == self.version,
            "metadata.version was raised to {found} automatically"
        );
        Ok(())
    }

    /// Stops the load, and checks that no record or job was lost.
    pub(super) async fn finish(mut self) -> Result<()> {
        self.secured.add_user("finished").await?;
        self.progress().await?;
        let cluster = &self.secured.cluster;
        self.queue.finish(cluster).await?;
        let written = self.load.finish().await?;
        self.reader.finish(cluster).await?;
        verify_topic_history(cluster, TOPIC, PARTITIONS, written.history).await?;
        Ok(())
    }
}
