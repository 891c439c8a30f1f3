//! Topics and partitions that come to be, or go, while new records are waited for.

use crate::places::{self, Existing, Places};
use anyhow::Result;
use std::collections::BTreeSet;
use std::future::pending;
use std::time::Duration;
use tidelog_client::{Admin, ClientConfig, TopicPartition};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

/// Between two looks at the topics.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Where a look takes long, it is so many times as long until the next one.
const PAUSES: u32 = 20;

/// Looks at the topics again and again.
pub struct Newcomers {
    looks: mpsc::Receiver<Existing>,
    known: Known,
}

impl Newcomers {
    /// `known` is read already.
    pub async fn watch(
        client: ClientConfig,
        wanted: Vec<Places>,
        known: BTreeSet<TopicPartition>,
    ) -> Result<Newcomers> {
        // A topic that is not there is no trouble here.
        let mut client = client.with_unknown_topic_timeout(Duration::ZERO);
        client.wait_hook = None;
        let admin = Admin::new(client).await?;
        let (sender, looks) = mpsc::channel(1);
        tokio::spawn(async move {
            let mut pause = LOOK_EVERY;
            while !sender.is_closed() {
                sleep(pause).await;
                let began = Instant::now();
                // Who reads is told when the cluster is not well.
                if let Ok(there) = places::find_existing(&admin, &wanted).await {
                    // The reader may have ended.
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

    /// Waits for a change; for ever where nobody looks. Dropping the future loses nothing.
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

    /// These went before they were read.
    pub fn forget(&mut self, places: &BTreeSet<TopicPartition>) {
        self.known.places.retain(|place| !places.contains(place));
    }
}

/// What two looks differ in.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Change {
    pub new: BTreeSet<TopicPartition>,
    /// Those of `new` that were there before: a broker had not heard of them, for a while.
    pub back: BTreeSet<TopicPartition>,
    pub gone: BTreeSet<TopicPartition>,
}

#[derive(Default)]
struct Known {
    places: BTreeSet<TopicPartition>,
    /// Those that the last look did not show.
    missed: BTreeSet<TopicPartition>,
    /// Of all that were ever there.
    ids: Existing,
}

impl Known {
    /// Brokers hear of topics one after another: what one look does not show may be there.
    fn look(&mut self, looked: Existing) -> Change {
        let there: BTreeSet<TopicPartition> = looked.keys().cloned().collect();
        // One whose name was given to another topic is as new.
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
