//! Queues: what share groups (KIP-932) do with the records of partitions that this broker leads.
//!
//! A group's progress in a partition is part of the partition's log and replicated with it
//! ([`tidelog_storage::log::ShareProgress`]), so it moves, recovers and upgrades with the records.
//! The leader has a [`Queue`] for each group that uses a partition: it decides in memory, proposes
//! what changes, and answers when that is committed. When a change is refused, or leadership moves,
//! the queue is thrown away and made anew from the replicated progress. So nothing is ever undone.
//!
//! That a record was handed out is committed before the member gets it: the next leader knows how
//! often it was tried, and whose it is.
//!
//! [`sessions`] knows which member reads what, and hands out from its queues. `opening` keeps the
//! queues that are in memory, `beginning` says where a group's first one begins, `delay` how long it
//! waits for new records, and `isolation` separates records that may crash a consumer. What is given up becomes one of the [`dead_letters`].

pub mod dead_letters;
mod delay;
pub mod forget;
mod in_hand;
mod isolation;
pub mod leaders;
mod opening;
mod queue;
pub mod sessions;

use crate::config::Beginning;
pub use opening::COMMITTED_WITHIN;
pub use queue::{
    AcknowledgeType, Acknowledgement, Acquired, AcquiredRange, Appetite, Committed, Dead, Given,
    InLine, Queue, QueueRun, QueueStatus, Unwritten, Waiting,
};

use crate::blocking::blocking;
use crate::cluster::Cluster;
use crate::coordinator::Coordinator;
use crate::coordinator::group::GroupShard;
use crate::coordinator::group::share::begins_at_zero;
use crate::coordinator::topic::ensure;
use crate::metadata::Topic;
use crate::metadata::features::SHARE_VERSION;
use crate::metadata::version::FIRST_WITH_SHARES;
use crate::partitions::find::{Found, PartitionError, find_led};
use crate::topic_name::CONSUMER_OFFSETS;
use dead_letters::{DeadLetters, Source};
use kafka_protocol::error::ResponseError;
use opening::Slot;
use parking_lot::Mutex;
use queue::Place;
use std::collections::HashMap;
use std::sync::Arc;
use tidelog_replication::{GroupId, Partition, ProposeError};
use tidelog_storage::log::{ShareChange, ShareProgress, ShareVersion};

/// Why a queue does not do what it is asked for.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ShareError {
    #[error(transparent)]
    Partition(#[from] PartitionError),
    /// Leadership has moved, or a change was lost: nothing or all of it may be done.
    #[error("the partition's leader has changed")]
    Lost,
    #[error("{0}")]
    InvalidState(String),
    #[error("{0}")]
    InvalidRequest(String),
    #[error("the log cannot be read")]
    Storage,
}

/// How often a change is tried that nothing else is decided from. What was under way from a queue
/// before may come first, and is out of the way then.
const TRIES: usize = 4;

/// The queues of the partitions that this broker leads.
pub struct Shares {
    cluster: Arc<Cluster>,
    /// Knows which topics a share group uses.
    groups: Arc<Coordinator<GroupShard>>,
    /// By partition and group.
    queues: Mutex<HashMap<GroupId, HashMap<String, Arc<Slot>>>>,
    pub dead_letters: DeadLetters,
    pub sessions: sessions::Sessions,
}

impl Shares {
    pub fn new(cluster: &Arc<Cluster>, groups: &Arc<Coordinator<GroupShard>>) -> Arc<Shares> {
        Arc::new(Shares {
            cluster: cluster.clone(),
            groups: groups.clone(),
            queues: Mutex::default(),
            dead_letters: DeadLetters::default(),
            sessions: sessions::Sessions::default(),
        })
    }

    /// The queue of `group` in a partition that this broker leads. The group begins there when it
    /// has not yet.
    ///
    /// # Errors
    /// When this broker does not lead the partition, or the group cannot begin there now.
    pub async fn open(
        self: &Arc<Self>,
        topic: &Topic,
        partition: i32,
        group: &str,
    ) -> Result<Arc<Queue>, ShareError> {
        let found = find_led(&self.cluster, topic, partition, -1)?;
        if let Some(queue) = self.deciding(&found, group) {
            return Ok(queue);
        }
        // Before the slot, which goes first.
        let _tidying = self.tidying(&found, group);
        let slot = self.slot(&found, group);
        let _opening = slot.opening().await;
        if let Some(queue) = slot.deciding(&found) {
            return Ok(queue);
        }
        let replica = &found.partition;
        let progress = match take_over(replica, group).await? {
            Some(progress) => progress,
            None => {
                let start = self.beginning(topic, partition, replica, group).await?;
                begin(replica, group, start).await?
            }
        };
        let queue = Queue::start(self.place(topic, partition, group, found), progress);
        slot.replace(Some(queue.clone()));
        Ok(queue)
    }

    /// As [`Shares::open`], for who only wants to look: `None` where the group has not begun.
    ///
    /// # Errors
    /// When this broker does not lead the partition.
    pub fn find(
        self: &Arc<Self>,
        topic: &Topic,
        partition: i32,
        group: &str,
    ) -> Result<Option<Arc<Queue>>, ShareError> {
        let found = find_led(&self.cluster, topic, partition, -1)?;
        if let Some(queue) = self.deciding(&found, group) {
            return Ok(Some(queue));
        }
        let progress = found.partition.log().share_progress(group);
        let place = self.place(topic, partition, group, found);
        Ok(progress.map(|progress| Queue::view(place, progress)))
    }

    /// The queue of a group that has begun, taken over where nobody has yet.
    async fn known(self: &Arc<Self>, source: &Source) -> Result<Option<Arc<Queue>>, ShareError> {
        let image = self.cluster.metadata.load_full();
        let topic = image.topic_by_id(source.topic);
        let topic = topic.ok_or(PartitionError::UnknownTopicId)?;
        let found = self.find(topic, source.partition, &source.group)?;
        if found.is_none() {
            return Ok(None);
        }
        let opened = self.open_soon(topic, source.partition, &source.group);
        opened.await.map(Some)
    }

    /// Begins `group` at `start`, whether it has begun or not.
    ///
    /// # Errors
    /// When this broker does not lead the partition, or loses that.
    pub async fn begin_at(
        &self,
        topic: &Topic,
        partition: i32,
        group: &str,
        start: i64,
    ) -> Result<(), ShareError> {
        let found = find_led(&self.cluster, topic, partition, -1)?;
        let _tidying = self.tidying(&found, group);
        let slot = self.slot(&found, group);
        let _opening = slot.opening().await;
        slot.replace(None);
        let log = found.partition.log();
        let start = start.min(log.log_end_offset()).max(log.log_start_offset());
        let begun = begin(&found.partition, group, start).await;
        begun.map(|_| ())
    }

    /// Forgets what `group` has done there.
    ///
    /// # Errors
    /// When this broker does not lead the partition, or loses that.
    pub async fn forget(
        &self,
        topic: &Topic,
        partition: i32,
        group: &str,
    ) -> Result<(), ShareError> {
        let found = find_led(&self.cluster, topic, partition, -1)?;
        let _tidying = self.tidying(&found, group);
        let slot = self.slot(&found, group);
        let _opening = slot.opening().await;
        slot.replace(None);
        let forget = |follows| ShareChange::Forget {
            group: group.to_owned(),
            follows,
        };
        for _ in 0..TRIES {
            let Some(progress) = found.partition.log().share_progress(group) else {
                return Ok(());
            };
            let proposal = found.partition.propose_share(&forget(progress.version));
            if changed(proposal.await)?.is_some() {
                return Ok(());
            }
        }
        Err(ShareError::Lost)
    }

    /// How the queues are of all groups in the partitions that this broker leads.
    pub fn statuses(self: &Arc<Self>) -> Vec<(Source, QueueStatus)> {
        let image = self.cluster.metadata.load_full();
        let mut all = Vec::new();
        for topic in image.topics.values() {
            for index in 0..topic.partitions.len() as i32 {
                let Ok(found) = find_led(&self.cluster, topic, index, -1) else {
                    continue;
                };
                for group in found.partition.log().share_groups() {
                    if let Ok(Some(queue)) = self.find(topic, index, &group) {
                        all.push((queue.source().clone(), queue.status()));
                    }
                }
            }
        }
        all
    }

    fn place(self: &Arc<Self>, topic: &Topic, index: i32, group: &str, found: Found) -> Place {
        Place {
            shares: Arc::downgrade(self),
            cluster: self.cluster.clone(),
            partition: found.partition,
            epoch: found.epoch,
            source: Source {
                topic: topic.id,
                partition: index,
                group: group.to_owned(),
            },
        }
    }

    /// Where a group begins that comes to a partition for the first time.
    async fn beginning(
        &self,
        topic: &Topic,
        index: i32,
        partition: &Partition,
        group: &str,
    ) -> Result<i64, ShareError> {
        let image = self.cluster.metadata.load_full();
        if group.is_empty() {
            return Err(ShareError::InvalidRequest(
                "The group id is empty.".to_owned(),
            ));
        }
        let is_on = image.feature_level(SHARE_VERSION) > 0;
        if !is_on || image.metadata_version() < FIRST_WITH_SHARES {
            let message = "the cluster's share.version is 0: there are no share groups";
            return Err(ShareError::InvalidRequest(message.to_owned()));
        }
        // Without it nobody knows of any group.
        let groups = ensure(&self.cluster, CONSUMER_OFFSETS).await;
        groups.map_err(|_| ShareError::Lost)?;
        // All records of a partition that is newer than the subscription are for the group, even
        // those written before its members learned of the partition.
        let reset = match begins_at_zero(&self.groups, group, topic.id, index).await {
            Ok(true) => Beginning::Earliest,
            Ok(false) => {
                let settings = self.cluster.settings().group(group);
                let reset = settings.share_auto_offset_reset.parse();
                reset.map_err(ShareError::InvalidRequest)?
            }
            Err(ResponseError::GroupIdNotFound) => {
                let message = format!("group '{group}' is not a share group");
                return Err(ShareError::InvalidRequest(message));
            }
            Err(_) => return Err(ShareError::Lost),
        };
        blocking(|| reset.in_log(partition.log())).map_err(|error| {
            tracing::error!("share group {group}: {error}");
            ShareError::Storage
        })
    }
}

/// Has this broker decide from here on; `None` where the group has not begun.
async fn take_over(
    partition: &Partition,
    group: &str,
) -> Result<Option<ShareProgress>, ShareError> {
    for _ in 0..TRIES {
        let Some(mut progress) = partition.log().share_progress(group) else {
            return Ok(None);
        };
        let proposal = partition.propose_share(&ShareChange::TakeOver {
            group: group.to_owned(),
            follows: progress.version,
        });
        if let Some(since) = changed(proposal.await)? {
            progress.version = ShareVersion { since, changes: 0 };
            return Ok(Some(progress));
        }
    }
    Err(ShareError::Lost)
}

/// Begins at `start`, whatever there was.
async fn begin(
    partition: &Partition,
    group: &str,
    start: i64,
) -> Result<ShareProgress, ShareError> {
    for _ in 0..TRIES {
        let present = partition.log().share_progress(group);
        let proposal = partition.propose_share(&ShareChange::Begin {
            group: group.to_owned(),
            follows: present.map(|progress| progress.version).unwrap_or_default(),
            start,
        });
        if let Some(since) = changed(proposal.await)? {
            return Ok(ShareProgress::begin(since, start));
        }
    }
    Err(ShareError::Lost)
}

/// Whether a change was made; `None` when it was decided from another version.
fn changed(outcome: Result<u64, ProposeError>) -> Result<Option<u64>, ShareError> {
    match outcome {
        Ok(since) => Ok(Some(since)),
        Err(ProposeError::NotLeader { leader: None }) => Ok(None),
        Err(_) => Err(ShareError::Lost),
    }
}

#[cfg(test)]
mod tests;
