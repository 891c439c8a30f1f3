//! The consumer's group operations: subscribing, applying assignment changes and committing.

use super::commit_queue::CommitQueue;
use super::partition::Start;
use super::{Committer, Consumer, GroupConfig, RebalanceHook};
use crate::TopicPartition;
use crate::boxed;
use crate::error::{Error, Result};
use crate::group::{ChangeKind, CommittedOffset, Group, Membership, Topics};
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::oneshot;

/// The consumer's link to a group, either as a member or only for committing offsets.
#[derive(Debug)]
pub(super) struct Member {
    pub commits: CommitQueue,
    /// `None` with manual assignment.
    membership: Option<Membership>,
    /// The assignment change being applied, stored here for cancel safety.
    change: Option<PendingChange>,
}

#[derive(Debug)]
struct PendingChange {
    kind: ChangeKind,
    done: oneshot::Sender<()>,
    /// Whether the auto-commit before a revocation has been started.
    has_committed: bool,
}

impl Member {
    /// Whether the group controls the assignment.
    pub(super) fn has_joined(&self) -> bool {
        self.membership.is_some()
    }

    pub(super) fn polling(&self) -> Option<impl Drop + use<>> {
        self.membership.as_ref().map(Membership::polling)
    }

    /// Records a poll that does not wait, and returns whether an assignment change is pending.
    pub(super) fn poll_for_change(&self) -> bool {
        self.membership.as_ref().is_some_and(|membership| {
            membership.record_poll();
            self.change.is_some() || membership.has_change()
        })
    }

    /// Waits until an assignment change is pending or an auto-commit may be due. Cancel safe.
    pub(super) async fn next_event(&mut self) {
        let Some(membership) = &mut self.membership else {
            return self.commits.due().await;
        };
        if self.change.is_some() {
            return;
        }
        tokio::select! {
            biased;
            change = membership.change() => {
                self.change = Some(PendingChange {
                    kind: change.kind,
                    done: change.done,
                    has_committed: false,
                });
            }
            () = self.commits.due() => {}
        }
    }
}

impl Consumer {
    /// Joins [`ConsumerConfig::group`](crate::ConsumerConfig::group) with a subscription to these
    /// topics. [`Consumer::next`] then returns records of the partitions that the group assigns.
    /// Topics that do not exist yet are read once they are created.
    ///
    /// # Errors
    /// [`Error::Config`] if no group is configured or `topics` is empty. Also fails as
    /// [`Consumer::unsubscribe`], which ends the previous subscription.
    ///
    /// # Cancel safety
    /// If the call is cancelled, the consumer has not subscribed to these topics, and is in the state
    /// after a cancelled [`Consumer::unsubscribe`].
    pub async fn subscribe<T: Into<String>>(
        &mut self,
        topics: impl IntoIterator<Item = T>,
    ) -> Result<()> {
        let topics: BTreeSet<String> = topics.into_iter().map(Into::into).collect();
        if topics.is_empty() {
            return Err(Error::Config {
                setting: "subscribe",
                reason: "requires at least one topic".to_owned(),
            });
        }
        self.join(Topics::named(topics.into_iter().collect())).await
    }

    /// Like [`Consumer::subscribe`], for the topics whose whole names match a regular expression, such as
    /// `orders\..*`. Internal topics, and those that the user may not describe, never match.
    ///
    /// The consumer looks for new topics every 30 seconds, or after
    /// [`ClientConfig::metadata_age_max`](crate::ClientConfig::metadata_age_max) if that is less. With
    /// [`OffsetReset::Latest`](crate::OffsetReset::Latest), it skips the records that a topic has by then.
    ///
    /// # Errors
    /// [`Error::Config`] if the pattern is invalid, and as [`Consumer::subscribe`].
    ///
    /// # Cancel safety
    /// As [`Consumer::subscribe`].
    pub async fn subscribe_pattern(&mut self, pattern: &str) -> Result<()> {
        self.join(Topics::matching(pattern)?).await
    }

    async fn join(&mut self, topics: Topics) -> Result<()> {
        let config = self.group_config()?.clone();
        self.unsubscribe().await?;
        let instance = config.instance_id.as_deref();
        let group = Group::new(self.cluster.clone(), &config.group_id, instance);
        let membership = Membership::join(group.clone(), config.clone(), topics);
        self.member = Some(self.new_member(group, &config, Some(membership)));
        Ok(())
    }

    fn new_member(
        &self,
        group: Group,
        config: &GroupConfig,
        membership: Option<Membership>,
    ) -> Member {
        let committer = Committer {
            group,
            history: self.fetcher.history.clone(),
            is_member: membership.is_some(),
        };
        Member {
            commits: CommitQueue::new(committer, config.auto_commit),
            membership,
            change: None,
        }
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
            self.member = Some(self.new_member(group, &config, None));
        }
        self.member.as_mut().ok_or(Error::Closed)
    }

    /// Returns a handle that commits for this consumer's group from any task.
    ///
    /// # Errors
    /// [`Error::Config`] if [`ConsumerConfig::group`](crate::ConsumerConfig::group) is not set.
    pub fn committer(&mut self) -> Result<Committer> {
        Ok(self.member_mut()?.commits.committer.clone())
    }

    /// Commits all records returned so far, including the latest ones. Of a
    /// [stream](Consumer::next_stream), it commits only the processed records.
    ///
    /// # Errors
    /// As [`Committer::commit`]; [`Error::Config`] without a group.
    ///
    /// # Cancel safety
    /// If the call is cancelled, the returned records count as processed, and a commit that has begun
    /// continues in the background. Call the method again to learn whether they are committed.
    #[boxed]
    pub async fn commit(&mut self) -> Result<()> {
        self.member_mut()?;
        self.mark_processed();
        let commits = &mut self.member.as_mut().ok_or(Error::Closed)?.commits;
        // If the earlier commit fails, this one includes its offsets.
        let _ = commits.finish().await;
        commits.start(&mut self.fetcher, None);
        commits.finish().await
    }

    /// Returns the group's committed offsets for these partitions, omitting partitions without one.
    ///
    /// # Errors
    /// As [`Committer::committed`]; [`Error::Config`] without a group.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes no position.
    #[boxed]
    pub async fn committed(
        &mut self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, CommittedOffset>> {
        self.committer()?.committed(partitions).await
    }

    /// Seeks to the group's committed offsets, for example after an aborted transaction, so that
    /// uncommitted records are returned again. Waits for transactions that commit offsets of these
    /// partitions. Partitions without a committed offset follow
    /// [`ConsumerConfig::offset_reset`](crate::ConsumerConfig::offset_reset); one that was reset to
    /// its end returns to the same offset.
    ///
    /// # Errors
    /// As [`Committer::committed`]; [`Error::Config`] without a group.
    ///
    /// # Cancel safety
    /// This method is cancel safe. If it is cancelled or fails, the next read completes the rewind,
    /// and the old positions are never committed.
    #[boxed]
    pub async fn rewind(&mut self) -> Result<()> {
        let group = self.committer()?.group;
        self.current = None;
        self.fetcher.begin_rewind(&group);
        // The caller has discarded its results for all uncommitted records.
        self.fetcher.history.take_abandoned();
        // Whether or not a commit in flight succeeds, the offsets are looked up afterwards.
        let _ = self.member_mut()?.commits.finish().await;
        self.fetcher.finish_rewind(group).await
    }

    /// Stops consuming: commits the remaining offsets if auto-commit is enabled, calls the
    /// [`RebalanceHook`], and leaves the group. A static member keeps its membership.
    ///
    /// # Errors
    /// Fails if the final commit fails. The consumer still leaves the group. It is no error if the
    /// group has already given the partitions to other members, which read the uncommitted records
    /// again.
    ///
    /// # Cancel safety
    /// If the call is cancelled during the commit or the hook, the consumer is in the state after a
    /// cancelled [`Consumer::commit`]. If it is cancelled later, the consumer has no partitions, and the group
    /// removes it after the session timeout at the latest. The call can be repeated.
    #[boxed]
    pub async fn unsubscribe(&mut self) -> Result<()> {
        let polling = self.member.as_ref().and_then(Member::polling);
        self.fetcher.end_streams(&self.assignment()).await;
        drop(polling);
        let automatic = self
            .member
            .as_ref()
            .is_some_and(|m| m.commits.is_automatic());
        let committed = if automatic {
            self.commit().await
        } else {
            Ok(())
        };
        self.report_departure(matches!(committed, Err(Error::Rebalanced { .. })))
            .await;
        let membership = self.member.take().and_then(|member| member.membership);
        if membership.is_some() {
            self.release_partitions(&self.assignment());
        }
        self.current = None;
        self.last = None;
        self.fetcher.clear();
        if let Some(membership) = membership
            && let Err(error) = membership.leave().await
        {
            tracing::warn!("cannot leave the group: {error}");
        }
        match committed {
            Err(Error::Rebalanced { .. }) => Ok(()),
            other => other,
        }
    }

    /// Tells the hook that a member gives up all its partitions.
    async fn report_departure(&mut self, has_rebalanced: bool) {
        let partitions = self.assignment();
        let member = self
            .member
            .as_mut()
            .filter(|m| m.has_joined() && !partitions.is_empty());
        let Some((member, hook)) = member.zip(self.hook.0.as_mut()) else {
            return;
        };
        let _polling = member.polling();
        if member.poll_for_change() {
            member.next_event().await;
        }
        let change = member.change.as_ref().map(|change| &change.kind);
        if has_rebalanced || matches!(change, Some(ChangeKind::Lost(_) | ChangeKind::Failed(_))) {
            return hook.lost(&partitions);
        }
        // An earlier commit must not overtake those of the hook.
        let _ = member.commits.finish().await;
        hook.revoked(&partitions, &member.commits.committer).await;
    }

    /// Calls [`Consumer::unsubscribe`] and drops the consumer.
    ///
    /// # Errors
    /// As [`Consumer::unsubscribe`].
    ///
    /// # Cancel safety
    /// Cancelling the call drops the consumer. The last processed records may then be uncommitted
    /// and read again, and the group removes the member after the session timeout.
    #[boxed]
    pub async fn close(mut self) -> Result<()> {
        self.unsubscribe().await
    }

    /// Applies the pending assignment changes, if any. Cancel safe.
    #[boxed]
    pub(super) async fn apply_changes(&mut self) -> Result<()> {
        let _polling = self.member.as_ref().and_then(Member::polling);
        while let Some(member) = self.member.as_mut().filter(|m| m.poll_for_change()) {
            member.next_event().await;
            self.finish_change().await?;
        }
        Ok(())
    }

    /// Applies the assignment change that has been received, if any. Cancel safe.
    pub(super) async fn finish_change(&mut self) -> Result<()> {
        let Some(member) = &mut self.member else {
            return Ok(());
        };
        let Some(change) = &member.change else {
            return Ok(());
        };
        match change.kind.clone() {
            ChangeKind::Assigned(partitions) => {
                let start = Start::Committed(member.commits.committer.group.clone());
                let partitions = Vec::from_iter(partitions);
                for partition in &partitions {
                    self.add_partition(partition.clone(), start.clone());
                }
                if let Some(hook) = &mut self.hook.0 {
                    hook.assigned(&partitions);
                }
            }
            ChangeKind::Revoked(partitions) => {
                let partitions = Vec::from_iter(partitions);
                self.finish_streams(&partitions).await?;
                self.revoke(&partitions).await;
            }
            ChangeKind::Lost(partitions) => {
                // A retry in a later generation could replace another member's offsets.
                member.commits.cancel();
                let partitions = Vec::from_iter(partitions);
                self.release_partitions(&partitions);
                if let Some(hook) = &mut self.hook.0 {
                    hook.lost(&partitions);
                }
            }
            // The change stays pending, so every later call returns the same error.
            ChangeKind::Failed(error) => return Err(error),
        }
        if let Some(change) = self.member.as_mut().and_then(|m| m.change.take()) {
            // The membership task may have ended.
            let _ = change.done.send(());
        }
        Ok(())
    }

    /// Ends the streams of partitions that are being revoked, and feeds the others until they have
    /// finished. Cancel safe.
    async fn finish_streams(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        if self.fetcher.stream_changed.is_none() {
            return Ok(());
        }
        let mut finished = std::pin::pin!(self.fetcher.end_streams(partitions));
        self.pause(partitions);
        loop {
            tokio::select! {
                biased;
                () = &mut finished => return Ok(()),
                prefetched = self.fetcher.next() => self.opened.extend(self.fetcher.feed(prefetched?)),
            }
        }
    }

    async fn revoke(&mut self, partitions: &[TopicPartition]) {
        if let Some(Member {
            commits,
            change: Some(change),
            ..
        }) = &mut self.member
        {
            // A failure is logged, and the next owner reads the records again.
            let _ = commits.finish().await;
            if commits.is_automatic() && !std::mem::replace(&mut change.has_committed, true) {
                commits.start(&mut self.fetcher, Some("the commit before a revocation"));
                let _ = commits.finish().await;
            }
            if let Some(hook) = &mut self.hook.0 {
                hook.revoked(partitions, &commits.committer).await;
            }
        }
        self.release_partitions(partitions);
    }

    /// Removes partitions that other members will read.
    fn release_partitions(&mut self, partitions: &[TopicPartition]) {
        for topic_partition in partitions {
            let partition = self.fetcher.get_mut(topic_partition);
            let returned_end = partition.and_then(|partition| {
                partition.recall_stream();
                partition.returned_end
            });
            self.fetcher.history.release(topic_partition, returned_end);
        }
        self.unassign(partitions);
    }
}
