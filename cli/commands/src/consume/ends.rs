//! The start and end offsets for consuming each partition.

use crate::places::position::Position;
use anyhow::Result;
use std::future::pending;
use std::time::Duration;
use tidelog_client::{Consumer, StartPosition, TopicPartition};
pub use tidelog_ops::Offsets;
pub use tidelog_ops::position::find;
use tidelog_values::clock::now_ms;

/// The offsets at which to stop, and the progress towards them.
#[derive(Debug, Default)]
pub struct Ends {
    until: Option<Position>,
    /// Whether to wait for new records.
    follow: bool,
    /// End offsets. A partition without an entry is read indefinitely.
    at: Offsets,
    next: Offsets,
    /// A future time, in milliseconds since the Unix epoch, at which the end offsets are resolved.
    coming_ms: Option<i64>,
}

impl Ends {
    /// Stops at `until` and, without `follow`, no later than the current end of each partition.
    pub fn new(until: Option<Position>, follow: bool) -> Ends {
        let coming_ms = match until {
            Some(Position::At(StartPosition::Timestamp(ms))) if follow && ms > now_ms() => Some(ms),
            _ => None,
        };
        Ends {
            until,
            follow,
            coming_ms,
            ..Ends::default()
        }
    }

    /// Resolves the end offsets of `partitions`.
    pub async fn find(&mut self, consumer: &Consumer, places: &[TopicPartition]) -> Result<()> {
        if let Some(until) = self.until.filter(|_| self.coming_ms.is_none()) {
            self.at.extend(find(consumer, places, until).await?);
        }
        if !self.follow {
            let there = find(consumer, places, Position::At(StartPosition::Latest)).await?;
            for (place, end) in there {
                let at = self.at.entry(place).or_insert(end);
                *at = end.min(*at);
            }
        }
        Ok(())
    }

    /// Waits until the future `until` time has come; never completes without one.
    pub async fn due(&self) {
        match self.coming_ms {
            Some(ms) => {
                let left_ms = (ms - now_ms()).max(0) as u64;
                tokio::time::sleep(Duration::from_millis(left_ms)).await;
            }
            None => pending().await,
        }
    }

    /// Resolves the end offsets once they are [`Ends::due`].
    pub async fn look_up(&mut self, consumer: &Consumer, places: &[TopicPartition]) -> Result<()> {
        self.coming_ms = None;
        self.find(consumer, places).await
    }

    /// The first offset not to read.
    pub fn of(&self, place: &TopicPartition) -> Option<i64> {
        self.at.get(place).copied()
    }

    /// The partition with the highest end offset.
    pub fn last(&self) -> Option<(&TopicPartition, i64)> {
        let ends = self.at.iter().map(|(place, &end)| (place, end));
        ends.max_by_key(|&(_, end)| end)
    }

    /// Records that all offsets before `next` have been processed.
    pub fn note(&mut self, place: TopicPartition, next: i64) {
        self.next.insert(place, next);
    }

    pub fn is_reached(&self, place: &TopicPartition) -> bool {
        let next = self.next.get(place);
        next.is_some_and(|next| self.at.get(place).is_some_and(|end| next >= end))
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
    fn an_end_is_reached_when_all_before_it_is_dealt_with() {
        let place = |partition| TopicPartition::new("t", partition);
        let mut ends = Ends {
            at: Offsets::from([(place(0), 5), (place(1), 7)]),
            ..Ends::default()
        };
        assert_eq!(ends.last(), Some((&place(1), 7)));
        assert!(!ends.is_reached(&place(0)), "no progress is recorded yet");
        ends.note(place(0), 4);
        assert!(!ends.is_reached(&place(0)));
        ends.note(place(0), 5);
        assert!(ends.is_reached(&place(0)));
        ends.note(place(2), 100);
        assert!(
            !ends.is_reached(&place(2)),
            "the partition has no end offset"
        );
    }
}
