//! Discovers topics and partitions that are created or deleted while following.

use crate::partitions::{self, Existing, PartitionSelector};
use anyhow::Result;
use std::collections::BTreeSet;
use std::future::pending;
use std::time::Duration;
use tidelog_client::{Admin, ClientConfig, TopicPartition};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

/// Minimum interval between metadata scans.
const SCAN_INTERVAL: Duration = Duration::from_secs(2);
/// After a slow scan, the next one is delayed by this multiple of its duration.
const BACKOFF_FACTOR: u32 = 20;

/// Scans the topic metadata periodically.
pub struct Discovery {
    scans: mpsc::Receiver<Existing>,
    known: KnownPartitions,
}

impl Discovery {
    /// `known` holds the partitions that are already being consumed.
    pub async fn watch(
        client: ClientConfig,
        selectors: Vec<PartitionSelector>,
        known: BTreeSet<TopicPartition>,
    ) -> Result<Discovery> {
        // A missing topic is not an error here.
        let mut client = client.with_unknown_topic_timeout(Duration::ZERO);
        client.wait_hook = None;
        let admin = Admin::new(client).await?;
        let (sender, scans) = mpsc::channel(1);
        tokio::spawn(async move {
            let mut pause = SCAN_INTERVAL;
            while !sender.is_closed() {
                sleep(pause).await;
                let began = Instant::now();
                // The consumer reports cluster errors, so they are ignored here.
                if let Ok(current) = partitions::find_existing(&admin, &selectors).await {
                    // The receiver may be gone.
                    let _ = sender.send(current).await;
                }
                pause = SCAN_INTERVAL.max(began.elapsed() * BACKOFF_FACTOR);
            }
        });
        let known = KnownPartitions {
            partitions: known,
            ..KnownPartitions::default()
        };
        Ok(Discovery { scans, known })
    }

    /// Waits for a change; never completes if discovery is off. Cancel-safe.
    pub async fn next(discovery: Option<&mut Discovery>) -> Change {
        let Some(Discovery { scans, known }) = discovery else {
            return pending().await;
        };
        while let Some(current) = scans.recv().await {
            let change = known.scan(current);
            if change != Change::default() {
                return change;
            }
        }
        pending().await
    }

    /// Removes partitions that were deleted before they could be consumed.
    pub fn remove(&mut self, partitions: &BTreeSet<TopicPartition>) {
        self.known
            .partitions
            .retain(|partition| !partitions.contains(partition));
    }
}

/// The difference between two scans.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Change {
    pub new: BTreeSet<TopicPartition>,
    /// The subset of `new` that existed before and was only missing from a broker's stale metadata.
    pub reappeared: BTreeSet<TopicPartition>,
    pub deleted: BTreeSet<TopicPartition>,
}

#[derive(Default)]
struct KnownPartitions {
    partitions: BTreeSet<TopicPartition>,
    /// Partitions that were missing from the last scan.
    missed: BTreeSet<TopicPartition>,
    /// The topic ids of all partitions ever seen.
    ids: Existing,
}

impl KnownPartitions {
    /// Metadata reaches brokers at different times, so a partition missing from a single scan may
    /// still exist.
    fn scan(&mut self, scanned: Existing) -> Change {
        let current: BTreeSet<TopicPartition> = scanned.keys().cloned().collect();
        // A topic that was recreated under the same name counts as new.
        let is_recreated = |partition: &&TopicPartition| {
            let known = self.ids.get(partition);
            known.is_some_and(|id| scanned.get(partition) != Some(id))
        };
        let recreated: BTreeSet<_> = current.iter().filter(is_recreated).cloned().collect();
        let new = &(&current - &self.partitions) | &recreated;
        let has_reappeared = |partition: &&TopicPartition| {
            let id = scanned.get(partition).filter(|id| **id != [0; 16]);
            id.is_some() && id == self.ids.get(partition)
        };
        let reappeared = new.iter().filter(has_reappeared).cloned().collect();
        self.ids.extend(scanned);
        let missed = &self.partitions - &current;
        let deleted = &missed & &self.missed;
        self.partitions = &(&self.partitions | &new) - &deleted;
        self.missed = &missed - &deleted;
        Change {
            new,
            reappeared,
            deleted,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partitions(topics: &str) -> BTreeSet<TopicPartition> {
        let topics = topics.split_whitespace();
        topics.map(|topic| TopicPartition::new(topic, 0)).collect()
    }

    fn existing(topics: &str, id: u8) -> Existing {
        partitions(topics)
            .into_iter()
            .map(|partition| (partition, [id; 16]))
            .collect()
    }

    #[test]
    fn additions_are_reported_at_once_and_deletions_on_the_second_scan() {
        let mut known = KnownPartitions {
            partitions: partitions("a b"),
            ..KnownPartitions::default()
        };
        let mut scan = |topics| {
            let Change { new, deleted, .. } = known.scan(existing(topics, 1));
            (new, deleted)
        };
        assert_eq!(scan("a b"), (partitions(""), partitions("")));
        assert_eq!(scan("a c"), (partitions("c"), partitions("")));
        assert_eq!(scan("a b c"), (partitions(""), partitions("")));
        assert_eq!(scan("a c"), (partitions(""), partitions("")));
        assert_eq!(scan("a c"), (partitions(""), partitions("b")));
        assert_eq!(scan("a c"), (partitions(""), partitions("")));
        assert_eq!(scan("a b c"), (partitions("b"), partitions("")));
    }

    #[test]
    fn a_reappearing_topic_is_distinguished_from_a_recreated_one() {
        let mut known = KnownPartitions::default();
        for id in [0, 1, 1, 2] {
            let before = known.ids.values().next().copied();
            let Change {
                new, reappeared, ..
            } = known.scan(existing("a", id));
            assert_eq!(new, partitions("a"));
            let is_same = id > 0 && before == Some([id; 16]);
            assert_eq!(reappeared, partitions(if is_same { "a" } else { "" }));
            known.scan(existing("", 0));
            known.scan(existing("", 0));
        }
        known.scan(existing("a", 3));
        assert_eq!(known.scan(existing("a", 3)), Change::default());
        assert_eq!(known.scan(existing("a", 4)).new, partitions("a"));
    }
}
