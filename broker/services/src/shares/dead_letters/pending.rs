//! Tracks the share partitions with pending dead letters, and the errors that block them.

use super::DeadLetterError;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::Notify;
use uuid::Uuid;

/// One group in one partition.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Source {
    pub topic: Uuid,
    pub partition: i32,
    pub group: String,
}

/// Dead letters that cannot be written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blocked {
    /// A human-readable reason.
    pub error: String,
    /// A lower bound on the number of blocked records.
    pub count: usize,
}

/// Pending work for the dead-letter writer, and blocked dead letters for status reports.
#[derive(Debug, Default)]
pub struct DeadLetters {
    pending: Mutex<BTreeSet<Source>>,
    added: Notify,
    blocked: Mutex<BTreeMap<Source, Blocked>>,
}

impl DeadLetters {
    /// Schedules writing the dead letters of `group` in a partition. Called once the records' state
    /// change is committed.
    pub fn wake(&self, topic: Uuid, partition: i32, group: &str) {
        self.pending.lock().insert(Source {
            topic,
            partition,
            group: group.to_owned(),
        });
        self.added.notify_one();
    }

    /// Waits for share partitions with pending dead letters.
    pub(crate) async fn next_pending(&self) -> BTreeSet<Source> {
        loop {
            let pending = std::mem::take(&mut *self.pending.lock());
            if !pending.is_empty() {
                return pending;
            }
            self.added.notified().await;
        }
    }

    /// The blocked dead letters, by source.
    pub fn blocked(&self) -> Vec<(Source, Blocked)> {
        let blocked = self.blocked.lock();
        let all = blocked.iter();
        all.map(|(source, blocked)| (source.clone(), blocked.clone()))
            .collect()
    }

    /// Why the dead letters of `group` in a partition cannot be written, or `None` if they are not
    /// blocked.
    pub fn error(&self, topic: Uuid, partition: i32, group: &str) -> Option<String> {
        let source = Source {
            topic,
            partition,
            group: group.to_owned(),
        };
        let blocked = self.blocked.lock();
        blocked.get(&source).map(|blocked| blocked.error.clone())
    }

    /// Records an error. Logs it only once, even if several partitions of the group have the same
    /// error.
    pub(crate) fn mark_blocked(&self, source: &Source, error: &DeadLetterError, count: usize) {
        let error = error.to_string();
        let mut blocked = self.blocked.lock();
        let mut of_group = blocked.iter().filter(|(at, _)| at.group == source.group);
        if !of_group.any(|(_, known)| known.error == error) {
            let group = &source.group;
            tracing::warn!(group, "cannot write dead letters; will retry: {error}");
        }
        blocked.insert(source.clone(), Blocked { error, count });
    }

    pub(crate) fn mark_unblocked(&self, source: &Source) {
        let mut blocked = self.blocked.lock();
        let was_blocked = blocked.remove(source).is_some();
        if was_blocked && !blocked.keys().any(|at| at.group == source.group) {
            let group = &source.group;
            tracing::info!(group, "dead letters are no longer blocked");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(partition: i32, group: &str) -> Source {
        Source {
            topic: Uuid::nil(),
            partition,
            group: group.to_owned(),
        }
    }

    #[test]
    fn an_error_is_reported_until_the_source_is_unblocked() {
        let dead_letters = DeadLetters::default();
        let missing = DeadLetterError::Missing("dlq.jobs".to_owned());
        dead_letters.mark_blocked(&source(0, "g"), &missing, 3);
        dead_letters.mark_blocked(&source(1, "g"), &missing, 4);
        dead_letters.mark_blocked(&source(1, "g"), &missing, 5);
        let counts: Vec<_> = dead_letters
            .blocked()
            .iter()
            .map(|(_, s)| s.count)
            .collect();
        assert_eq!(counts, [3, 5]);
        dead_letters.mark_unblocked(&source(0, "g"));
        assert_eq!(dead_letters.error(Uuid::nil(), 0, "g"), None);
        let message = dead_letters.error(Uuid::nil(), 1, "g").unwrap_or_default();
        assert!(message.contains("dlq.jobs does not exist"), "{message}");
    }

    #[tokio::test]
    async fn wake_ups_for_one_source_are_coalesced() {
        let dead_letters = DeadLetters::default();
        dead_letters.wake(Uuid::nil(), 0, "g");
        dead_letters.wake(Uuid::nil(), 0, "g");
        dead_letters.wake(Uuid::nil(), 1, "g");
        assert_eq!(dead_letters.next_pending().await.len(), 2);
        let next_pending = dead_letters.next_pending();
        tokio::pin!(next_pending);
        tokio::select! {
            biased;
            _ = &mut next_pending => panic!("spurious wake-up"),
            () = std::future::ready(()) => {}
        }
        dead_letters.wake(Uuid::nil(), 2, "g");
        assert_eq!(next_pending.await, BTreeSet::from([source(2, "g")]));
    }
}
