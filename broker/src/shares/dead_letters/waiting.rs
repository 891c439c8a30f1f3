//! Tracks the share partitions with pending dead letters, and the errors that block them.

use super::Trouble;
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
pub struct Stuck {
    /// A human-readable reason.
    pub trouble: String,
    /// A lower bound on the number of blocked records.
    pub count: usize,
}

/// Pending work for the dead-letter writer, and blocked dead letters for status reports.
#[derive(Debug, Default)]
pub struct DeadLetters {
    wanted: Mutex<BTreeSet<Source>>,
    added: Notify,
    stuck: Mutex<BTreeMap<Source, Stuck>>,
}

impl DeadLetters {
    /// Schedules writing the dead letters of `group` in a partition. Called once the records' state
    /// change is committed.
    pub fn wake(&self, topic: Uuid, partition: i32, group: &str) {
        self.wanted.lock().insert(Source {
            topic,
            partition,
            group: group.to_owned(),
        });
        self.added.notify_one();
    }

    /// Waits for share partitions with pending dead letters.
    pub(crate) async fn woken(&self) -> BTreeSet<Source> {
        loop {
            let wanted = std::mem::take(&mut *self.wanted.lock());
            if !wanted.is_empty() {
                return wanted;
            }
            self.added.notified().await;
        }
    }

    /// The blocked dead letters, by source.
    pub fn stuck(&self) -> Vec<(Source, Stuck)> {
        let stuck = self.stuck.lock();
        let all = stuck.iter();
        all.map(|(source, stuck)| (source.clone(), stuck.clone()))
            .collect()
    }

    /// Why the dead letters of `group` in a partition cannot be written, or `None` if they are not
    /// blocked.
    pub fn trouble(&self, topic: Uuid, partition: i32, group: &str) -> Option<String> {
        let source = Source {
            topic,
            partition,
            group: group.to_owned(),
        };
        let stuck = self.stuck.lock();
        stuck.get(&source).map(|stuck| stuck.trouble.clone())
    }

    /// Records an error. Logs it only once, even if several partitions of the group have the same
    /// error.
    pub(crate) fn is_stuck(&self, source: &Source, trouble: &Trouble, count: usize) {
        let trouble = trouble.to_string();
        let mut stuck = self.stuck.lock();
        let mut of_group = stuck.iter().filter(|(at, _)| at.group == source.group);
        if !of_group.any(|(_, known)| known.trouble == trouble) {
            let group = &source.group;
            tracing::warn!(group, "cannot write dead letters; will retry: {trouble}");
        }
        stuck.insert(source.clone(), Stuck { trouble, count });
    }

    pub(crate) fn flows(&self, source: &Source) {
        let mut stuck = self.stuck.lock();
        let was_stuck = stuck.remove(source).is_some();
        if was_stuck && !stuck.keys().any(|at| at.group == source.group) {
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
    fn what_is_stuck_is_told_until_it_flows() {
        let letters = DeadLetters::default();
        let missing = Trouble::Missing("dlq.jobs".to_owned());
        letters.is_stuck(&source(0, "g"), &missing, 3);
        letters.is_stuck(&source(1, "g"), &missing, 4);
        letters.is_stuck(&source(1, "g"), &missing, 5);
        let counts: Vec<_> = letters.stuck().iter().map(|(_, s)| s.count).collect();
        assert_eq!(counts, [3, 5]);
        letters.flows(&source(0, "g"));
        assert_eq!(letters.trouble(Uuid::nil(), 0, "g"), None);
        let told = letters.trouble(Uuid::nil(), 1, "g").unwrap_or_default();
        assert!(told.contains("dlq.jobs does not exist"), "{told}");
    }

    #[tokio::test]
    async fn nobody_is_woken_twice_for_one_place() {
        let letters = DeadLetters::default();
        letters.wake(Uuid::nil(), 0, "g");
        letters.wake(Uuid::nil(), 0, "g");
        letters.wake(Uuid::nil(), 1, "g");
        assert_eq!(letters.woken().await.len(), 2);
        let woken = letters.woken();
        tokio::pin!(woken);
        tokio::select! {
            biased;
            _ = &mut woken => panic!("spurious wake-up"),
            () = std::future::ready(()) => {}
        }
        letters.wake(Uuid::nil(), 2, "g");
        assert_eq!(woken.await, BTreeSet::from([source(2, "g")]));
    }
}
