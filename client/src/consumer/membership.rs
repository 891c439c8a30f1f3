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
    clock: Option<Clock>,
    committing: Option<Committing>,
    /// `None` with manual assignment.
    membership: Option<Membership>,
    /// The assignment change being applied, stored here for cancel safety.
    change: Option<(ChangeKind, oneshot::Sender<()>)>,
}

/// An auto-commit in flight.
#[derive(Debug)]
struct Committing {
    offsets: BTreeMap<TopicPartition, i64>,
    task: JoinHandle<Result<()>>,
}

impl Drop for Committing {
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
            clock: auto_commit.map(Clock::start),
            committing: None,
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
    pub(super) async fn commit_due(clock: Option<Clock>) {
        match clock {
            Some(clock) => clock.rang.notified().await,
            None => std::future::pending().await,
        }
    }

    pub(super) fn clock(&self) -> Option<Clock> {
        self.clock.clone()
    }

    /// Starts an auto-commit if one is due.
    pub(super) fn commit_if_due(&mut self, fetcher: &mut Fetcher) {
        let due = self.clock.as_ref().is_some_and(Clock::take);
        if due {
            self.begin_commit(fetcher);
        }
    }

    fn begin_commit(&mut self, fetcher: &mut Fetcher) {
        if let Some(committing) = &self.committing {
            if !committing.task.is_finished() {
                return;
            }
            // A failed commit is logged by its task; the new commit supersedes it.
            self.committing = None;
        }
        let offsets = uncommitted(fetcher, |partition| partition.settled);
        if offsets.is_empty() {
            return;
        }
        // If the commit fails, a later position is committed next time, or on revocation.
        note_committed(fetcher, &offsets);
        let (group, sent) = (self.group.clone(), offsets.clone());
        let task = tokio::spawn(async move {
            let done = group.commit(&sent).await;
            if let Err(error) = &done {
                tracing::warn!("auto-commit failed: {error}");
            }
            done
        });
        self.committing = Some(Committing { offsets, task });
    }

    /// Waits for the auto-commit in flight, if any.
    async fn finish_commit(&mut self, fetcher: &mut Fetcher) {
        if let Some(committing) = &mut self.committing {
            let done = (&mut committing.task).await;
            if !matches!(done, Ok(Ok(()))) {
                for place in committing.offsets.keys() {
                    if let Some(partition) = fetcher.get_mut(place) {
                        partition.committed = None;
                    }
                }
            }
            self.committing = None;
        }
    }
}

/// A periodic timer that is polled by reading a flag. It stops when its last handle is dropped.
#[derive(Debug, Clone)]
pub(super) struct Clock {
    due: Arc<AtomicBool>,
    rang: Arc<Notify>,
    _task: Arc<ClockTask>,
}

#[derive(Debug)]
struct ClockTask(JoinHandle<()>);

impl Drop for ClockTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Clock {
    fn start(every: Duration) -> Clock {
        let (due, rang) = (Arc::new(AtomicBool::new(false)), Arc::new(Notify::new()));
        let (sets, rings) = (due.clone(), rang.clone());
        let task = tokio::spawn(async move {
            loop {
                sleep(every.max(Duration::from_millis(1))).await;
                sets.store(true, Ordering::Relaxed);
                rings.notify_one();
            }
        });
        Clock {
            due,
            rang,
            _task: Arc::new(ClockTask(task)),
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
        new.then(|| (partition.place.clone(), offset))
    });
    partitions.collect()
}

fn note_committed(fetcher: &mut Fetcher, offsets: &BTreeMap<TopicPartition, i64>) {
    for (place, offset) in offsets {
        if let Some(partition) = fetcher.get_mut(place) {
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
        self.settle();
        let offsets = uncommitted(&self.fetcher, |partition| partition.settled);
        group.commit(&offsets).await?;
        note_committed(&mut self.fetcher, &offsets);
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
        let places = self.assignment();
        let group = self.member_mut()?.group.clone();
        let committed = group.committed(Some(&places)).await?;
        for place in &places {
            let start = self.start_of(&group, place, committed.get(place))?;
            self.drop_current(place);
            self.fetcher.seek(place, start);
            if let Some(partition) = self.fetcher.get_mut(place) {
                partition.settled = None;
                partition.committed = committed.get(place).map(|c| c.offset);
            }
        }
        self.last = None;
        Ok(())
    }

    fn start_of(
        &self,
        group: &Group,
        place: &TopicPartition,
        committed: Option<&CommittedOffset>,
    ) -> Result<StartPosition> {
        match (committed, self.config.offset_reset) {
            (Some(committed), _) => Ok(StartPosition::Offset(committed.offset)),
            (None, OffsetReset::Earliest) => Ok(StartPosition::Earliest),
            (None, OffsetReset::Latest) => Ok(StartPosition::Latest),
            (None, OffsetReset::Fail) => Err(no_offset(group, place)),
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
            ChangeKind::Assigned(places) => self.take_on(places).await?,
            ChangeKind::Revoked(places) => self.give_back(places).await,
            ChangeKind::Lost(places) => {
                self.forget(&places);
                if let Some(hook) = &mut self.hook.0 {
                    hook.lost(&places.into_iter().collect::<Vec<_>>());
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

    async fn take_on(&mut self, places: BTreeSet<TopicPartition>) -> Result<()> {
        let places: Vec<_> = places.into_iter().collect();
        let group = self.member_mut()?.group.clone();
        let committed = group.committed(Some(&places)).await?;
        for place in &places {
            let start = self.start_of(&group, place, committed.get(place))?;
            // The leaders of new topics may not be cached yet.
            self.cluster.topic(&place.topic, false).await?;
            self.fetcher.add(place.clone(), start);
            if let Some(partition) = self.fetcher.get_mut(place) {
                partition.committed = committed.get(place).map(|c| c.offset);
            }
        }
        if let Some(hook) = &mut self.hook.0 {
            hook.assigned(&places);
        }
        Ok(())
    }

    async fn give_back(&mut self, places: BTreeSet<TopicPartition>) {
        let places: Vec<_> = places.into_iter().collect();
        if let Some(member) = &mut self.member {
            if member.auto_commit.is_some() {
                member.finish_commit(&mut self.fetcher).await;
                let mut offsets = uncommitted(&self.fetcher, |partition| partition.settled);
                offsets.retain(|place, _| places.contains(place));
                match member.group.commit(&offsets).await {
                    Ok(()) => note_committed(&mut self.fetcher, &offsets),
                    Err(error) => {
                        tracing::warn!("commit before partition revocation failed: {error}")
                    }
                }
            }
            if let Some(hook) = &mut self.hook.0 {
                let group = member.group.clone();
                hook.revoked(&places, &Committer { group }).await;
            }
        }
        self.forget(&places.into_iter().collect());
    }

    fn forget(&mut self, places: &BTreeSet<TopicPartition>) {
        for place in places {
            self.drop_current(place);
            self.fetcher.remove(place);
        }
    }
}

fn no_offset(group: &Group, place: &TopicPartition) -> Error {
    Error::Config {
        setting: "offset_reset",
        reason: format!(
            "group {:?} has committed no offset for {place}",
            group.coordinator.name()
        ),
    }
}
