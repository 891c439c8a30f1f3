//! The consumer's interface to its group membership. A background task keeps the membership alive
//! and sends assignment changes one at a time, waiting until the consumer has applied each.

use super::classic::ClassicMember;
use super::consumer::ConsumerGroupMember;
use super::offsets::Group;
use super::topics::Topics;
use crate::TopicPartition;
use crate::consumer::{GroupConfig, GroupProtocol};
use crate::error::{Error, Result};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

/// A change to a member's assignment.
#[derive(Debug, Clone)]
pub(crate) enum ChangeKind {
    Assigned(BTreeSet<TopicPartition>),
    /// The partitions must be released; their offsets can still be committed.
    Revoked(BTreeSet<TopicPartition>),
    /// The partitions already belong to other members.
    Lost(BTreeSet<TopicPartition>),
    /// The membership has failed permanently.
    Failed(Error),
}

/// A change for the consumer to apply. Sending on `done` lets the membership task continue.
#[derive(Debug)]
pub(crate) struct Change {
    pub kind: ChangeKind,
    pub done: oneshot::Sender<()>,
}

/// When the consumer last polled.
#[derive(Debug)]
struct LastPoll {
    /// `None` during a poll that waits.
    at: Mutex<Option<Instant>>,
    /// Set by a poll that returns a buffered record, for which reading the clock would cost too
    /// much. The membership task converts it to a time, at most one heartbeat later.
    is_recent: AtomicBool,
}

/// A group membership. Dropping it stops the heartbeats, and the group removes the member after the
/// session timeout.
#[derive(Debug)]
pub(crate) struct Membership {
    pub(crate) group: Group,
    config: GroupConfig,
    changes: mpsc::Receiver<Change>,
    last_poll: Arc<LastPoll>,
    task: JoinHandle<()>,
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Membership {
    /// Starts joining the group in the background.
    pub(crate) fn join(group: Group, config: GroupConfig, topics: Topics) -> Membership {
        let (sender, changes) = mpsc::channel(1);
        let last_poll = Arc::new(LastPoll {
            at: Mutex::new(Some(Instant::now())),
            is_recent: AtomicBool::new(false),
        });
        let notifier = Notifier {
            changes: sender,
            last_poll: last_poll.clone(),
            max_poll_interval: config.max_poll_interval,
        };
        let task = match &config.protocol {
            GroupProtocol::Classic { assignors } => {
                let assignors = assignors.clone();
                let member =
                    ClassicMember::new(group.clone(), config.clone(), assignors, topics, notifier);
                crate::tasks::spawn(member.run())
            }
            GroupProtocol::Consumer { assignor } => {
                let assignor = assignor.clone();
                let member = ConsumerGroupMember::new(
                    group.clone(),
                    config.clone(),
                    assignor,
                    topics,
                    notifier,
                );
                crate::tasks::spawn(member.run())
            }
        };
        Membership {
            group,
            config,
            changes,
            last_poll,
            task,
        }
    }

    /// Waits for the next change. Cancel safe.
    pub(crate) async fn change(&mut self) -> Change {
        match self.changes.recv().await {
            Some(change) => change,
            None => Change {
                kind: ChangeKind::Failed(Error::Closed),
                done: oneshot::channel().0,
            },
        }
    }

    /// Whether [`Membership::change`] would return a change at once.
    pub(crate) fn has_change(&self) -> bool {
        !self.changes.is_empty()
    }

    /// Records a poll that does not wait.
    pub(crate) fn record_poll(&self) {
        self.last_poll.is_recent.store(true, Ordering::Relaxed);
    }

    /// Marks the consumer as polling until the guard is dropped.
    pub(crate) fn polling(&self) -> Polling {
        *self.last_poll.at.lock() = None;
        Polling(self.last_poll.clone())
    }

    /// Leaves the group, so that other members need not wait for the session timeout. A static
    /// member stays in the group because it is expected to return.
    ///
    /// # Errors
    /// Fails if the request to the coordinator fails.
    pub(crate) async fn leave(self) -> Result<()> {
        self.task.abort();
        let left = match &self.config.protocol {
            GroupProtocol::Classic { .. } => super::classic::leave(&self.group, "closed").await,
            GroupProtocol::Consumer { .. } => super::consumer::leave(&self.group).await,
        };
        let mut identity = self.group.identity.lock();
        identity.generation = None;
        identity.owned.clear();
        left
    }
}

#[derive(Debug)]
pub(crate) struct Polling(Arc<LastPoll>);

impl Drop for Polling {
    fn drop(&mut self) {
        *self.0.at.lock() = Some(Instant::now());
    }
}

/// The outcome of notifying the consumer of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NotifyOutcome {
    Done,
    /// The consumer applied the change only after the member had left the group.
    Late,
    /// The consumer was dropped.
    ConsumerDropped,
}

/// The membership task's end of the channel to the consumer.
#[derive(Debug, Clone)]
pub(super) struct Notifier {
    changes: mpsc::Sender<Change>,
    last_poll: Arc<LastPoll>,
    max_poll_interval: Duration,
}

impl Notifier {
    /// Whether the consumer has exceeded the maximum poll interval.
    pub(super) fn is_idle(&self) -> bool {
        let mut last = self.last_poll.at.lock();
        if self.last_poll.is_recent.swap(false, Ordering::Relaxed) {
            *last = last.map(|_| Instant::now());
        }
        last.is_some_and(|last| last.elapsed() > self.max_poll_interval)
    }

    /// Sends a change to the consumer and waits until it is applied, calling `beat` periodically.
    /// If the consumer exceeds the maximum poll interval, calls `leave` and keeps waiting without
    /// heartbeats.
    pub(super) async fn notify<B: Future<Output = Instant>, L: Future<Output = ()>>(
        &self,
        kind: ChangeKind,
        mut next_beat: Instant,
        mut beat: impl FnMut() -> B,
        leave: impl FnOnce() -> L,
    ) -> NotifyOutcome {
        let notification = async {
            let (done, applied) = oneshot::channel();
            let sent = self.changes.send(Change { kind, done }).await;
            sent.is_ok() && applied.await.is_ok()
        };
        let mut notification = pin!(notification);
        while !self.is_idle() {
            tokio::select! {
                true = &mut notification => return NotifyOutcome::Done,
                () = sleep_until(next_beat) => next_beat = beat().await,
                else => return NotifyOutcome::ConsumerDropped,
            }
        }
        tracing::warn!(
            "left the group because the consumer did not poll for {} s (max_poll_interval)",
            self.max_poll_interval.as_secs_f64()
        );
        leave().await;
        if notification.await {
            NotifyOutcome::Late
        } else {
            NotifyOutcome::ConsumerDropped
        }
    }

    /// Waits until the consumer is dropped.
    pub(super) async fn consumer_dropped(&self) {
        self.changes.closed().await;
    }
}
