//! Consuming as a member of a consumer group: follows rebalances and commits the printed records.

use anyhow::Result;
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{
    Assignor, ClientConfig, Committer, Consumer, Error, ErrorCode, GroupConfig, RebalanceHook,
    TopicPartition, WaitHook,
};
use tokio::sync::Notify;
use tokio::time::sleep;

/// The partitions of a killed process stay unavailable to other members for this long.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// In a cooperative rebalance, members release partitions in a second round after a heartbeat or
/// two, so an empty assignment is not final before this delay.
const UNASSIGNED_AFTER: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A new group waits three seconds for members (`group.initial.rebalance.delay.ms`), which should
/// not trigger a wait notice.
const JOIN_NOTICE_DELAY: Duration = Duration::from_secs(8);

/// A group configuration that supports every assignor, to be compatible with any other client, and
/// commits manually.
pub fn config(group: &str) -> GroupConfig {
    GroupConfig::new(group)
        .with_assignors(Assignor::ALL)
        .with_session_timeout(SESSION_TIMEOUT)
        .with_auto_commit(None)
}

/// Prints the same wait notices as other commands, but after a longer delay.
#[derive(Debug)]
struct DelayedWaitHook(Arc<dyn WaitHook>);

impl WaitHook for DelayedWaitHook {
    fn patience(&self) -> Duration {
        JOIN_NOTICE_DELAY
    }

    fn waits(&self, waited: Duration, cause: &Error) {
        self.0.waits(waited, cause);
    }
}

/// Adapts the client configuration for a group member.
pub fn client(client: ClientConfig) -> ClientConfig {
    match client.wait_hook.clone() {
        Some(hook) => client.with_wait_hook(Arc::new(DelayedWaitHook(hook))),
        None => client,
    }
}

pub struct Member {
    committer: Committer,
    changes: Arc<Notify>,
}

/// Signals changes of the assignment.
struct AssignmentListener(Arc<Notify>);

impl RebalanceHook for AssignmentListener {
    fn assigned(&mut self, _: &[TopicPartition]) {
        self.0.notify_one();
    }

    fn revoked<'a>(&'a mut self, _: &'a [TopicPartition], _: &'a Committer) -> BoxFuture<'a, ()> {
        self.0.notify_one();
        Box::pin(async {})
    }

    fn lost(&mut self, _: &[TopicPartition]) {
        self.0.notify_one();
    }
}

impl Member {
    /// Starts joining the group that `consumer` is configured for.
    pub async fn join(consumer: &mut Consumer, topics: Vec<String>) -> Result<Member> {
        let changes = Arc::new(Notify::new());
        consumer.set_rebalance_hook(AssignmentListener(changes.clone()));
        consumer.subscribe(topics).await?;
        let committer = consumer.committer()?;
        Ok(Member { committer, changes })
    }

    /// Waits until the assignment changes; never completes without a group.
    pub async fn changed(member: Option<&Member>) {
        match member {
            Some(member) => member.changes.notified().await,
            None => pending().await,
        }
    }

    /// Waits until this member has had no partitions for a while; never completes without a group.
    /// Call only while the assignment is empty.
    pub async fn unassigned(member: Option<&Member>) {
        let Some(member) = member else {
            return pending().await;
        };
        let mut unassigned_for = Duration::ZERO;
        while unassigned_for < UNASSIGNED_AFTER {
            sleep(POLL_INTERVAL).await;
            // No member has partitions while the group is still waiting for others to join.
            unassigned_for = match member.committer.generation() {
                Some(_) => unassigned_for + POLL_INTERVAL,
                None => Duration::ZERO,
            };
        }
    }

    /// Commits those of the `starts` whose partitions have no committed offset yet.
    pub async fn commit_missing(&self, mut starts: BTreeMap<TopicPartition, i64>) -> Result<()> {
        let partitions: Vec<TopicPartition> = starts.keys().cloned().collect();
        let committed = self.committer.committed(&partitions).await?;
        starts.retain(|partition, _| !committed.contains_key(partition));
        if starts.is_empty() {
            return Ok(());
        }
        match self.committer.commit(&starts).await {
            // The partitions are now another member's concern.
            Err(Error::Rebalanced { .. }) => Ok(()),
            done => Ok(done?),
        }
    }

    /// Commits `next` as the offset at which the group resumes.
    pub async fn commit(&self, partition: &TopicPartition, next: i64) -> Result<()> {
        let offsets = BTreeMap::from([(partition.clone(), next)]);
        match self.committer.commit(&offsets).await {
            Err(Error::Rebalanced { .. }) => {
                eprintln!(
                    "tidelog: {partition} was reassigned to another member before offset {next} \
                     was committed; some of its records may be consumed again"
                );
                Ok(())
            }
            // The offsets of a deleted topic are deleted with it.
            Err(error) if error.code().is_some_and(ErrorCode::is_unknown_topic) => Ok(()),
            done => Ok(done?),
        }
    }
}
