//! The consumer's group operations: subscribing, applying assignment changes and committing.

use super::fetcher::Fetcher;
use super::{Committer, Consumer, GroupConfig, OffsetReset, RebalanceHook};
use crate::TopicPartition;
use crate::boxed;
use crate::error::{Error, Result};
use crate::group::{ChangeKind, CommittedOffset, Group, Membership};
use crate::offsets::StartPosition;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// The consumer's link to a group, either as a member or only for committing offsets.
#[derive(Debug)]
pub(super) struct Member {
    group: Group,
    auto_commit: Option<Duration>,
    /// The auto-commit timer.
    timer: Option<CommitTimer>,
    pending_commit: Option<PendingCommit>,
    /// `None` with manual assignment.
    membership: Option<Membership>,
    /// The assignment change being applied, stored here for cancel safety.
    change: Option<(ChangeKind, oneshot::Sender<()>)>,
}

/// An auto-commit in flight.
#[derive(Debug)]
struct PendingCommit {
    offsets: BTreeMap<TopicPartition, i64>,
    task: JoinHandle<Result<()>>,
}

impl Drop for PendingCommit {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Member {
    fn new(group: Group, config: &GroupConfig, membership: Option<Membership>) -> Member {
        let auto_commit = config.auto_commit;
        Member {
            group,
            auto_commit,
            timer: auto_commit.map(CommitTimer::start),
            pending_commit: None,
            membership,
            change: None,
        }
    }

    /// Whether the group controls the assignment.
    pub(super) fn has_joined(&self) -> bool {
        self.membership.is_some()
    }

    pub(super) fn polling(&self) -> Option<impl Drop + use<>> {
        self.membership.as_ref().map(Membership::polling)
    }

    /// Waits for the next assignment change.
    pub(super) async fn next_change(&mut self) {
        match &mut self.membership {
            Some(membership) => {
                let change = membership.change().await;
                self.change = Some((change.kind, change.done));
            }
            None => std::future::pending().await,
        }
    }

    /// Waits until an auto-commit is due.
    pub(super) async fn commit_due(timer: Option<CommitTimer>) {
        match timer {
            Some(timer) => timer.fired.notified().await,
            None => std::future::pending().await,
        }
    }

    pub(super) fn timer(&self) -> Option<CommitTimer> {
        self.timer.clone()
    }

    /// Starts an auto-commit if one is due.
    pub(super) fn commit_if_due(&mut self, fetcher: &mut Fetcher) {
        let due = self.timer.as_ref().is_some_and(CommitTimer::take);
        if due {
            self.begin_commit(fetcher);
        }
    }

    fn begin_commit(&mut self, fetcher: &mut Fetcher) {
        if let Some(pending_commit) = &self.pending_commit {
            if !pending_commit.task.is_finished() {
                return;
            }
            // A failed commit is logged by its task; the new commit supersedes it.
            self.pending_commit = None;
        }
        let offsets = uncommitted(fetcher, |partition| partition.processed);
        if offsets.is_empty() {
            return;
        }
        // If the commit fails, a later position is committed next time, or on revocation.
        record_committed(fetcher, &offsets);
        let (group, sent) = (self.group.clone(), offsets.clone());
        let task = tokio::spawn(async move {
            let done = group.commit(&sent).await;
            if let Err(error) = &done {
                tracing::warn!("auto-commit failed: {error}");
            }
            done
        });
        self.pending_commit = Some(PendingCommit { offsets, task });
    }

    /// Waits for the auto-commit in flight, if any.
    async fn finish_commit(&mut self, fetcher: &mut Fetcher) {
        if let Some(pending_commit) = &mut self.pending_commit {
            let done = (&mut pending_commit.task).await;
            if !matches!(done, Ok(Ok(()))) {
                for topic_partition in pending_commit.offsets.keys() {
                    if let Some(partition) = fetcher.get_mut(topic_partition) {
                        partition.committed = None;
                    }
                }
            }
            self.pending_commit = None;
        }
    }
}

/// A periodic timer that is polled by reading a flag. It stops when its last handle is dropped.
#[derive(Debug, Clone)]
pub(super) struct CommitTimer {
    due: Arc<AtomicBool>,
    fired: Arc<Notify>,
    _task: Arc<TimerTask>,
}

#[derive(Debug)]
struct TimerTask(JoinHandle<()>);

impl Drop for TimerTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl CommitTimer {
    fn start(every: Duration) -> CommitTimer {
        let (due, fired) = (Arc::new(AtomicBool::new(false)), Arc::new(Notify::new()));
        let (due_flag, notifier) = (due.clone(), fired.clone());
        let task = tokio::spawn(async move {
            loop {
                sleep(every.max(Duration::from_millis(1))).await;
                due_flag.store(true, Ordering::Relaxed);
                notifier.notify_one();
            }
        });
        CommitTimer {
            due,
            fired,
            _task: Arc::new(TimerTask(task)),
        }
    }

    fn take(&self) -> bool {
        self.due.load(Ordering::Relaxed) && self.due.swap(false, Ordering::Relaxed)
    }
}

fn uncommitted(
    fetcher: &Fetcher,
    upto: impl Fn(&super::fetcher::Partition) -> Option<i64>,
) -> BTreeMap<TopicPartition, i64> {
    let partitions = fetcher.partitions().filter_map(|partition| {
        let offset = upto(partition)?;
        let new = partition.committed != Some(offset);
        new.then(|| (partition.topic_partition.clone(), offset))
    });
    partitions.collect()
}

fn record_committed(fetcher: &mut Fetcher, offsets: &BTreeMap<TopicPartition, i64>) {
    for (topic_partition, offset) in offsets {
        if let Some(partition) = fetcher.get_mut(topic_partition) {
            partition.committed = Some(*offset);
        }
    }
}

impl Consumer {
    /// Joins [`ConsumerConfig::group`](crate::ConsumerConfig::group) with a subscription to these
    /// topics. [`Consumer::next`] then returns records of the partitions that the group assigns.
    /// Topics that do not exist yet are read once they are created.
    ///
    /// # Errors
    /// [`Error::Config`] if no group is configured or `topics` is empty.
    pub async fn subscribe<T: Into<String>>(
        &mut self,
        topics: impl IntoIterator<Item = T>,
    ) -> Result<()> {
        let config = self.group_config()?.clone();
        let topics: BTreeSet<String> = topics.into_iter().map(Into::into).collect();
        if topics.is_empty() {
            return Err(Error::Config {
                setting: "subscribe",
                reason: "requires at least one topic".to_owned(),
            });
        }
        self.unsubscribe().await?;
        let instance = config.instance_id.as_deref();
        let group = Group::new(self.cluster.clone(), &config.group_id, instance);
        let topics = topics.into_iter().collect();
        let membership = Membership::join(group.clone(), config.clone(), topics);
        self.member = Some(Member::new(group, &config, Some(membership)));
        Ok(())
    }

    /// Sets the hook that is notified of assignment changes.
    pub fn set_rebalance_hook(&mut self, hook: impl RebalanceHook + 'static) {
        self.hook.0 = Some(Box::new(hook));
    }

    fn group_config(&self) -> Result<&GroupConfig> {
        self.config.group.as_ref().ok_or_else(|| Error::Config {
            setting: "group",
            reason: "is not set".to_owned(),
        })
    }

    /// Returns the link to the group, creating a commit-only one if necessary.
    fn member_mut(&mut self) -> Result<&mut Member> {
        if self.member.is_none() {
            let config = self.group_config()?.clone();
            let group = Group::new(self.cluster.clone(), &config.group_id, None);
            self.member = Some(Member::new(group, &config, None));
        }
        self.member.as_mut().ok_or(Error::Closed)
    }

    /// Returns a handle that commits for this consumer's group from any task.
    ///
    /// # Errors
    /// [`Error::Config`] if [`ConsumerConfig::group`](crate::ConsumerConfig::group) is not set.
    pub fn committer(&mut self) -> Result<Committer> {
        let group = self.member_mut()?.group.clone();
        Ok(Committer { group })
    }

    /// Commits all records returned so far, including the latest ones.
    ///
    /// # Errors
    /// As [`Committer::commit`]; [`Error::Config`] without a group.
    #[boxed]
    pub async fn commit(&mut self) -> Result<()> {
        let group = self.member_mut()?.group.clone();
        if let Some(member) = &mut self.member {
            member.finish_commit(&mut self.fetcher).await;
        }
        self.mark_processed();
        let offsets = uncommitted(&self.fetcher, |partition| partition.processed);
        group.commit(&offsets).await?;
        record_committed(&mut self.fetcher, &offsets);
        Ok(())
    }

    /// Returns the group's committed offsets for these partitions, omitting partitions without one.
    ///
    /// # Errors
    /// As [`Committer::committed`]; [`Error::Config`] without a group.
    #[boxed]
    pub async fn committed(
        &mut self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, CommittedOffset>> {
        self.committer()?.committed(partitions).await
    }

    /// Seeks to the group's committed offsets, for example after an aborted transaction, so that
    /// uncommitted records are returned again. Partitions without a committed offset follow
    /// [`ConsumerConfig::offset_reset`](crate::ConsumerConfig::offset_reset).
    ///
    /// # Errors
    /// As [`Committer::committed`]; [`Error::Config`] without a group.
    #[boxed]
    pub async fn rewind(&mut self) -> Result<()> {
        let topic_partitions = self.assignment();
        let group = self.member_mut()?.group.clone();
        let committed = group.committed(Some(&topic_partitions)).await?;
        for topic_partition in &topic_partitions {
            let start = self.start_of(&group, topic_partition, committed.get(topic_partition))?;
            self.drop_current(topic_partition);
            self.fetcher.seek(topic_partition, start);
            if let Some(partition) = self.fetcher.get_mut(topic_partition) {
                partition.processed = None;
                partition.committed = committed.get(topic_partition).map(|c| c.offset);
            }
        }
        self.last = None;
        Ok(())
    }

    fn start_of(
        &self,
        group: &Group,
        topic_partition: &TopicPartition,
        committed: Option<&CommittedOffset>,
    ) -> Result<StartPosition> {
        match (committed, self.config.offset_reset) {
            (Some(committed), _) => Ok(StartPosition::Offset(committed.offset)),
            (None, OffsetReset::Earliest) => Ok(StartPosition::Earliest),
            (None, OffsetReset::Latest) => Ok(StartPosition::Latest),
            (None, OffsetReset::Fail) => Err(no_offset(group, topic_partition)),
        }
    }

    /// Stops consuming: commits the remaining offsets if auto-commit is enabled, and leaves the
    /// group. A static member keeps its membership.
    ///
    /// # Errors
    /// Fails if the final commit fails. The consumer still leaves the group.
    #[boxed]
    pub async fn unsubscribe(&mut self) -> Result<()> {
        let automatic = self
            .member
            .as_ref()
            .is_some_and(|m| m.auto_commit.is_some());
        let committed = if automatic {
            self.commit().await
        } else {
            Ok(())
        };
        self.current = None;
        self.last = None;
        self.fetcher.clear();
        if let Some(member) = self.member.take()
            && let Some(membership) = member.membership
            && let Err(error) = membership.leave().await
        {
            tracing::warn!("cannot leave the group: {error}");
        }
        match committed {
            // The partitions already belong to other members.
            Err(Error::Rebalanced { .. }) => Ok(()),
            other => other,
        }
    }

    /// Calls [`Consumer::unsubscribe`] and drops the consumer.
    ///
    /// # Errors
    /// As [`Consumer::unsubscribe`].
    #[boxed]
    pub async fn close(mut self) -> Result<()> {
        self.unsubscribe().await
    }

    /// Applies the pending assignment change, if any.
    pub(super) async fn finish_change(&mut self) -> Result<()> {
        let change = self.member.as_ref().and_then(|m| m.change.as_ref());
        let Some((kind, _)) = change else {
            return Ok(());
        };
        match kind.clone() {
            ChangeKind::Assigned(topic_partitions) => self.add_partitions(topic_partitions).await?,
            ChangeKind::Revoked(topic_partitions) => self.revoke_partitions(topic_partitions).await,
            ChangeKind::Lost(topic_partitions) => {
                self.remove_partitions(&topic_partitions);
                if let Some(hook) = &mut self.hook.0 {
                    hook.lost(&topic_partitions.into_iter().collect::<Vec<_>>());
                }
            }
            ChangeKind::Failed(error) => {
                // The change stays pending, so every later call returns the same error.
                return Err(error);
            }
        }
        if let Some((_, done)) = self.member.as_mut().and_then(|m| m.change.take()) {
            // The membership task may have ended.
            let _ = done.send(());
        }
        Ok(())
    }

    async fn add_partitions(&mut self, topic_partitions: BTreeSet<TopicPartition>) -> Result<()> {
        let topic_partitions: Vec<_> = topic_partitions.into_iter().collect();
        let group = self.member_mut()?.group.clone();
        let committed = group.committed(Some(&topic_partitions)).await?;
        for topic_partition in &topic_partitions {
            let start = self.start_of(&group, topic_partition, committed.get(topic_partition))?;
            // The leaders of new topics may not be cached yet.
            self.cluster.topic(&topic_partition.topic, false).await?;
            self.fetcher.add(topic_partition.clone(), start);
            if let Some(partition) = self.fetcher.get_mut(topic_partition) {
                partition.committed = committed.get(topic_partition).map(|c| c.offset);
            }
        }
        if let Some(hook) = &mut self.hook.0 {
            hook.assigned(&topic_partitions);
        }
        Ok(())
    }

    async fn revoke_partitions(&mut self, topic_partitions: BTreeSet<TopicPartition>) {
        let topic_partitions: Vec<_> = topic_partitions.into_iter().collect();
        if let Some(member) = &mut self.member {
            if member.auto_commit.is_some() {
                member.finish_commit(&mut self.fetcher).await;
                let mut offsets = uncommitted(&self.fetcher, |partition| partition.processed);
                offsets.retain(|topic_partition, _| topic_partitions.contains(topic_partition));
                match member.group.commit(&offsets).await {
                    Ok(()) => record_committed(&mut self.fetcher, &offsets),
                    Err(error) => {
                        tracing::warn!("commit before partition revocation failed: {error}")
                    }
                }
            }
            if let Some(hook) = &mut self.hook.0 {
                let group = member.group.clone();
                hook.revoked(&topic_partitions, &Committer { group }).await;
            }
        }
        self.remove_partitions(&topic_partitions.into_iter().collect());
    }

    fn remove_partitions(&mut self, topic_partitions: &BTreeSet<TopicPartition>) {
        for topic_partition in topic_partitions {
            self.drop_current(topic_partition);
            self.fetcher.remove(topic_partition);
        }
    }
}

fn no_offset(group: &Group, topic_partition: &TopicPartition) -> Error {
    Error::Config {
        setting: "offset_reset",
        reason: format!(
            "group {:?} has committed no offset for {topic_partition}",
            group.coordinator.name()
        ),
    }
}
