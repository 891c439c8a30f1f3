//! Where records wait for their dead letters, and what keeps them waiting.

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
    /// Why not, in words for people.
    pub trouble: String,
    /// How many records wait for it; there may be more.
    pub count: usize,
}

/// What is to be written, for who writes it, and what cannot be, for who asks.
#[derive(Debug, Default)]
pub struct DeadLetters {
    wanted: Mutex<BTreeSet<Source>>,
    added: Notify,
    stuck: Mutex<BTreeMap<Source, Stuck>>,
}

impl DeadLetters {
    /// Has the dead letters of `group` written: it has given up records there, and that is
    /// committed.
    pub fn wake(&self, topic: Uuid, partition: i32, group: &str) {
        self.wanted.lock().insert(Source {
            topic,
            partition,
            group: group.to_owned(),
        });
        self.added.notify_one();
    }

    /// Waits until there are some to be written.
    pub(crate) async fn woken(&self) -> BTreeSet<Source> {
        loop {
            let wanted = std::mem::take(&mut *self.wanted.lock());
            if !wanted.is_empty() {
                return wanted;
            }
            self.added.notified().await;
        }
    }

    /// Those that cannot be written, by where their records are.
    pub fn stuck(&self) -> Vec<(Source, Stuck)> {
        let stuck = self.stuck.lock();
        let all = stuck.iter();
        all.map(|(source, stuck)| (source.clone(), stuck.clone()))
            .collect()
    }

    /// Why those of `group` cannot be written there; `None` when nothing stands in the way.
    pub fn trouble(&self, topic: Uuid, partition: i32, group: &str) -> Option<String> {
        let source = Source {
            topic,
            partition,
            group: group.to_owned(),
        };
        let stuck = self.stuck.lock();
        stuck.get(&source).map(|stuck| stuck.trouble.clone())
    }

    /// Says so once, however many of the group's partitions have the same trouble.
    pub(crate) fn is_stuck(&self, source: &Source, trouble: &Trouble, count: usize) {
        let trouble = trouble.to_string();
        let mut stuck = self.stuck.lock();
        let mut of_group = stuck.iter().filter(|(at, _)| at.group == source.group);
        if !of_group.any(|(_, known)| known.trouble == trouble) {
            let group = &source.group;
            tracing::warn!(group, "records that were given up wait: {trouble}");
        }
        stuck.insert(source.clone(), Stuck { trouble, count });
    }

    pub(crate) fn flows(&self, source: &Source) {
        let mut stuck = self.stuck.lock();
        let was_stuck = stuck.remove(source).is_some();
        if was_stuck && !stuck.keys().any(|at| at.group == source.group) {
            let group = &source.group;
            tracing::info!(group, "no record waits for its dead letter any more");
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
        assert!(told.contains("no topic dlq.jobs"), "{told}");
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
            _ = &mut woken => panic!("woken for nothing"),
            () = std::future::ready(()) => {}
        }
        letters.wake(Uuid::nil(), 2, "g");
        assert_eq!(woken.await, BTreeSet::from([source(2, "g")]));
    }
}
