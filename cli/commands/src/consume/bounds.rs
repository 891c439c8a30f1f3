//! The start and end offsets for consuming each partition.

use crate::partitions::position::Position;
use anyhow::Result;
use std::future::pending;
use std::time::Duration;
use tidelog_client::{Consumer, StartPosition, TopicPartition};
pub use tidelog_ops::Offsets;
pub use tidelog_ops::position::find;
use tidelog_values::clock::now_ms;

/// The offsets at which to stop, and the progress towards them.
#[derive(Debug, Default)]
pub struct EndBounds {
    until: Option<Position>,
    /// Whether to wait for new records.
    follow: bool,
    /// End offsets. A partition without an entry is read indefinitely.
    at: Offsets,
    next: Offsets,
    /// A future time, in milliseconds since the Unix epoch, at which the end offsets are resolved.
    deadline_ms: Option<i64>,
}

impl EndBounds {
    /// Stops at `until` and, without `follow`, no later than the current end of each partition.
    pub fn new(until: Option<Position>, follow: bool) -> EndBounds {
        let deadline_ms = match until {
            Some(Position::At(StartPosition::Timestamp(ms))) if follow && ms > now_ms() => Some(ms),
            _ => None,
        };
        EndBounds {
            until,
            follow,
            deadline_ms,
            ..EndBounds::default()
        }
    }

    /// Resolves the end offsets of `partitions`.
    pub async fn find(&mut self, consumer: &Consumer, partitions: &[TopicPartition]) -> Result<()> {
        if let Some(until) = self.until.filter(|_| self.deadline_ms.is_none()) {
            self.at.extend(find(consumer, partitions, until).await?);
        }
        if !self.follow {
            let latest = find(consumer, partitions, Position::At(StartPosition::Latest)).await?;
            for (topic_partition, end) in latest {
                let at = self.at.entry(topic_partition).or_insert(end);
                *at = end.min(*at);
            }
        }
        Ok(())
    }

    /// Waits until the future `until` time has come; never completes without one.
    pub async fn due(&self) {
        match self.deadline_ms {
            Some(ms) => {
                let left_ms = (ms - now_ms()).max(0) as u64;
                tokio::time::sleep(Duration::from_millis(left_ms)).await;
            }
            None => pending().await,
        }
    }

    /// Resolves the end offsets once they are [`EndBounds::due`].
    pub async fn resolve_deferred(
        &mut self,
        consumer: &Consumer,
        partitions: &[TopicPartition],
    ) -> Result<()> {
        self.deadline_ms = None;
        self.find(consumer, partitions).await
    }

    /// The first offset not to read.
    pub fn of(&self, topic_partition: &TopicPartition) -> Option<i64> {
        self.at.get(topic_partition).copied()
    }

    /// The partition with the highest end offset.
    pub fn last(&self) -> Option<(&TopicPartition, i64)> {
        let ends = self
            .at
            .iter()
            .map(|(topic_partition, &end)| (topic_partition, end));
        ends.max_by_key(|&(_, end)| end)
    }

    /// Records that all offsets before `next` have been processed.
    pub fn record_progress(&mut self, topic_partition: TopicPartition, next: i64) {
        self.next.insert(topic_partition, next);
    }

    pub fn is_reached(&self, topic_partition: &TopicPartition) -> bool {
        let next = self.next.get(topic_partition);
        next.is_some_and(|next| self.at.get(topic_partition).is_some_and(|end| next >= end))
    }

    /// The next offset to read in each partition with known progress.
    pub fn next(&self) -> &Offsets {
        &self.next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_end_is_reached_when_all_earlier_offsets_are_processed() {
        let topic_partition = |partition| TopicPartition::new("t", partition);
        let mut ends = EndBounds {
            at: Offsets::from([(topic_partition(0), 5), (topic_partition(1), 7)]),
            ..EndBounds::default()
        };
        assert_eq!(ends.last(), Some((&topic_partition(1), 7)));
        assert!(
            !ends.is_reached(&topic_partition(0)),
            "no progress is recorded yet"
        );
        ends.record_progress(topic_partition(0), 4);
        assert!(!ends.is_reached(&topic_partition(0)));
        ends.record_progress(topic_partition(0), 5);
        assert!(ends.is_reached(&topic_partition(0)));
        ends.record_progress(topic_partition(2), 100);
        assert!(
            !ends.is_reached(&topic_partition(2)),
            "the partition has no end offset"
        );
    }
}
