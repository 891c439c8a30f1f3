//! Discovers topics and partitions that are created or deleted while following.

use crate::places::{self, Existing, Places};
use anyhow::Result;
use std::collections::BTreeSet;
use std::future::pending;
use std::time::Duration;
use tidelog_client::{Admin, ClientConfig, TopicPartition};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

/// Minimum interval between metadata scans.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// After a slow scan, the next one is delayed by this multiple of its duration.
const PAUSES: u32 = 20;

/// Scans the topic metadata periodically.
pub struct Newcomers {
    looks: mpsc::Receiver<Existing>,
    known: Known,
}

impl Newcomers {
    /// `known` holds the partitions that are already being consumed.
    pub async fn watch(
        client: ClientConfig,
        wanted: Vec<Places>,
        known: BTreeSet<TopicPartition>,
    ) -> Result<Newcomers> {
        // A missing topic is not an error here.
        let mut client = client.with_unknown_topic_timeout(Duration::ZERO);
        client.wait_hook = None;
        let admin = Admin::new(client).await?;
        let (sender, looks) = mpsc::channel(1);
        tokio::spawn(async move {
            let mut pause = LOOK_EVERY;
            while !sender.is_closed() {
                sleep(pause).await;
                let began = Instant::now();
                // The consumer reports cluster errors, so they are ignored here.
                if let Ok(there) = places::find_existing(&admin, &wanted).await {
                    // The receiver may be gone.
                    let _ = sender.send(there).await;
                }
                pause = LOOK_EVERY.max(began.elapsed() * PAUSES);
            }
        });
        let known = Known {
            places: known,
            ..Known::default()
        };
        Ok(Newcomers { looks, known })
    }

    /// Waits for a change; never completes if discovery is off. Cancel-safe.
    pub async fn next(newcomers: Option<&mut Newcomers>) -> Change {
        let Some(Newcomers { looks, known }) = newcomers else {
            return pending().await;
        };
        while let Some(there) = looks.recv().await {
            let change = known.look(there);
            if change != Change::default() {
                return change;
            }
        }
        pending().await
    }

    /// Removes partitions that were deleted before they could be consumed.
    pub fn forget(&mut self, places: &BTreeSet<TopicPartition>) {
        self.known.places.retain(|place| !places.contains(place));
    }
}

/// The difference between two scans.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Change {
    pub new: BTreeSet<TopicPartition>,
    /// The subset of `new` that existed before and was only missing from a broker's stale metadata.
    pub back: BTreeSet<TopicPartition>,
    pub gone: BTreeSet<TopicPartition>,
}

#[derive(Default)]
struct Known {
    places: BTreeSet<TopicPartition>,
    /// Partitions that were missing from the last scan.
    missed: BTreeSet<TopicPartition>,
    /// The topic ids of all partitions ever seen.
    ids: Existing,
}

impl Known {
    /// Metadata reaches brokers at different times, so a partition missing from a single scan may
    /// still exist.
    fn look(&mut self, looked: Existing) -> Change {
        let there: BTreeSet<TopicPartition> = looked.keys().cloned().collect();
        // A topic that was recreated under the same name counts as new.
        let is_other = |place: &&TopicPartition| {
            let known = self.ids.get(place);
            known.is_some_and(|id| looked.get(place) != Some(id))
        };
        let renewed: BTreeSet<_> = there.iter().filter(is_other).cloned().collect();
        let new = &(&there - &self.places) | &renewed;
        let is_back = |place: &&TopicPartition| {
            let id = looked.get(place).filter(|id| **id != [0; 16]);
            id.is_some() && id == self.ids.get(place)
        };
        let back = new.iter().filter(is_back).cloned().collect();
        self.ids.extend(looked);
        let missed = &self.places - &there;
        let gone = &missed & &self.missed;
        self.places = &(&self.places | &new) - &gone;
        self.missed = &missed - &gone;
        Change { new, back, gone }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn places(topics: &str) -> BTreeSet<TopicPartition> {
        let topics = topics.split_whitespace();
        topics.map(|topic| TopicPartition::new(topic, 0)).collect()
    }

    fn existing(topics: &str, id: u8) -> Existing {
        places(topics)
            .into_iter()
            .map(|place| (place, [id; 16]))
            .collect()
    }

    #[test]
    fn what_comes_is_new_at_once_and_what_goes_is_gone_at_the_second_look() {
        let mut known = Known {
            places: places("a b"),
            ..Known::default()
        };
        let mut look = |topics| {
            let Change { new, gone, .. } = known.look(existing(topics, 1));
            (new, gone)
        };
        assert_eq!(look("a b"), (places(""), places("")));
        assert_eq!(look("a c"), (places("c"), places("")));
        assert_eq!(look("a b c"), (places(""), places("")));
        assert_eq!(look("a c"), (places(""), places("")));
        assert_eq!(look("a c"), (places(""), places("b")));
        assert_eq!(look("a c"), (places(""), places("")));
        assert_eq!(look("a b c"), (places("b"), places("")));
    }

    #[test]
    fn a_topic_that_is_back_is_told_from_a_new_one_of_its_name() {
        let mut known = Known::default();
        for id in [0, 1, 1, 2] {
            let before = known.ids.values().next().copied();
            let Change { new, back, .. } = known.look(existing("a", id));
            assert_eq!(new, places("a"));
            let is_same = id > 0 && before == Some([id; 16]);
            assert_eq!(back, places(if is_same { "a" } else { "" }));
            known.look(existing("", 0));
            known.look(existing("", 0));
        }
        known.look(existing("a", 3));
        assert_eq!(known.look(existing("a", 3)), Change::default());
        assert_eq!(known.look(existing("a", 4)).new, places("a"));
    }
}
