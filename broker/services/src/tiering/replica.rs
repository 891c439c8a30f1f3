//! The replica that a tiering task works on.

use super::cut::{Limits, Searcher};
use std::sync::Arc;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::remote::{Bucket, PartitionKey, RemoteError};
use tidelog_broker_metadata::config::TopicConfig;
use tidelog_broker_metadata::metadata::Topic;
use tidelog_replication::{Partition, ProposeError, Role};
use tidelog_storage::error::StorageError;
use tidelog_storage::log::{PartitionLog, RemoteChange};

/// Why a task ended early.
#[derive(Debug, thiserror::Error)]
pub enum TaskError {
    #[error(transparent)]
    Remote(#[from] RemoteError),
    /// The partition has changed or has no majority, which is no fault of remote storage.
    #[error("{0}")]
    Interrupted(String),
}

impl From<ProposeError> for TaskError {
    fn from(error: ProposeError) -> TaskError {
        TaskError::Interrupted(error.to_string())
    }
}

impl From<StorageError> for TaskError {
    fn from(error: StorageError) -> TaskError {
        match error {
            StorageError::Closed { .. } | StorageError::OffsetOutOfRange { .. } => {
                TaskError::Interrupted(error.to_string())
            }
            error => RemoteError::local(error).into(),
        }
    }
}

/// A local replica of a tiered topic, with the metadata of the scan that found it.
#[derive(Clone)]
pub struct Replica {
    pub cluster: Arc<Cluster>,
    pub bucket: Arc<Bucket>,
    pub topic: Arc<Topic>,
    pub config: Arc<TopicConfig>,
    pub partition: Arc<Partition>,
    /// The epoch in which the replica leads, if it is ready to.
    pub leader_epoch: Option<i32>,
}

impl Replica {
    pub fn log(&self) -> &Arc<PartitionLog> {
        self.partition.log()
    }

    pub fn key(&self) -> PartitionKey {
        PartitionKey::of(&self.partition)
    }

    /// A search of the partition's objects for cut transactions.
    pub fn searcher(&self, limits: Limits) -> Searcher<'_> {
        Searcher {
            bucket: &self.bucket,
            host: self.cluster.node.host(),
            partition: self.key(),
            limits,
        }
    }

    /// `TOPIC-PARTITION`, for the log.
    pub fn name(&self) -> String {
        format!("{}-{}", self.topic.name, self.partition.spec().partition)
    }

    /// The leader epoch, if the replica still leads in it and its topic still exists.
    pub fn check_leader(&self) -> Result<i32, TaskError> {
        let is_current = |epoch: &i32| {
            self.partition.role()
                == Role::Leader {
                    epoch: *epoch,
                    ready: true,
                }
        };
        let exists = self
            .cluster
            .metadata
            .load()
            .topic_by_id(self.topic.id)
            .is_some();
        let epoch = self
            .leader_epoch
            .filter(|epoch| exists && is_current(epoch));
        epoch.ok_or_else(|| TaskError::Interrupted("the replica no longer leads".to_owned()))
    }

    /// Checks with a majority that no other leader has listed objects that this replica does not know.
    pub async fn confirm_leader(&self) -> Result<(), TaskError> {
        match self.partition.confirm_leader(self.check_leader()?).await {
            true => Ok(()),
            false => Err(TaskError::Interrupted(
                "the leadership is unconfirmed".to_owned(),
            )),
        }
    }

    /// Proposes a change, and fails unless it is applied.
    pub async fn propose(&self, change: RemoteChange) -> Result<(), TaskError> {
        let epoch = self.check_leader()?;
        match self.partition.propose_remote(epoch, &change).await? {
            true => Ok(()),
            false => Err(TaskError::Interrupted(
                "the remote ranges have changed".to_owned(),
            )),
        }
    }

    /// Runs disk work on a blocking thread.
    pub async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Arc<Partition>) -> T + Send + 'static,
    ) -> Result<T, RemoteError> {
        let partition = self.partition.clone();
        let done = self
            .cluster
            .node
            .host()
            .spawn_blocking(move || work(&partition));
        done.await.map_err(RemoteError::local)
    }
}
