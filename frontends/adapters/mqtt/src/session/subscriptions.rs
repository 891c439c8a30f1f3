//! The subscriptions of a session. A session may have many thousands of them, so neither the
//! delivery of a message nor a change of one subscription visits them all.

use crate::routes::Address;
use crate::topic::Trie;
use prost::Message;
use std::collections::HashMap;
use std::ops::{Deref, Range};
use std::sync::Arc;
use tidelog_messaging::Topic;

/// The estimated memory of a subscription, without its filter.
const SUBSCRIPTION_BYTES: usize = 256;
/// The estimated memory of each level of a filter in a feed.
const LEVEL_BYTES: usize = 128;
/// The number of subscriptions up to which they are searched without an index, which keeps most
/// sessions small.
const UNINDEXED_MAX: usize = 16;

/// An offset for each partition of a Kafka topic. A partition that was added later has the
/// offset 0.
#[derive(Clone, PartialEq, Message)]
pub struct Offsets {
    #[prost(string, tag = "1")]
    pub topic: String,
    #[prost(bytes = "vec", tag = "2")]
    pub topic_id: Vec<u8>,
    #[prost(int64, repeated, tag = "3")]
    pub offsets: Vec<i64>,
    /// The [`Topic::recovery`] that these offsets refer to.
    #[prost(uint64, tag = "4")]
    pub recovery: u64,
}

impl Offsets {
    pub fn new(topic: &Topic, offsets: Vec<i64>) -> Offsets {
        Offsets {
            topic: topic.name.clone(),
            topic_id: topic.id.into(),
            offsets,
            recovery: topic.recovery,
        }
    }

    pub fn of(&self, partition: usize) -> i64 {
        self.offsets.get(partition).copied().unwrap_or(0)
    }

    /// Returns the first partition whose offset is before its end in `ends`, and the range between
    /// the two.
    pub fn first_gap(&self, ends: &[i64]) -> Option<(usize, Range<i64>)> {
        let ends = ends.iter().enumerate();
        let mut gaps = ends.map(|(partition, end)| (partition, self.of(partition)..*end));
        gaps.find(|(_, gap)| !gap.is_empty())
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct Subscription {
    #[prost(uint32, tag = "1")]
    pub options: u32,
    #[prost(uint32, optional, tag = "2")]
    pub identifier: Option<u32>,
    /// The offsets from which the subscription reads each of its topics. The list is empty for a
    /// shared subscription.
    #[prost(message, repeated, tag = "3")]
    pub starts: Vec<Offsets>,
    /// The generation of the routes whose topics the subscription reads.
    #[prost(uint64, tag = "4")]
    pub generation: u64,
    /// Whether this is a shared subscription of a session that is not stored. Such a subscription
    /// ends with its broker.
    #[prost(bool, tag = "5")]
    pub is_transient: bool,
}

impl Subscription {
    pub fn reads(&self, topic_id: &[u8]) -> bool {
        self.starts.iter().any(|starts| starts.topic_id == topic_id)
    }

    pub fn memory_bytes(&self, filter: &str) -> usize {
        let in_feed = 2 * filter.len() + LEVEL_BYTES * filter.split('/').count();
        let of_topic = |starts: &Offsets| in_feed + size_of_val(&starts.offsets[..]);
        // `in_feed` is added once more, because the session's index takes as much memory as a feed
        // does.
        SUBSCRIPTION_BYTES
            + filter.len()
            + in_feed
            + self.starts.iter().map(of_topic).sum::<usize>()
    }
}

/// The subscriptions of a session, by filter.
#[derive(Debug, Clone, Default)]
pub struct Subscriptions {
    all: HashMap<String, Subscription>,
    /// An index that finds the filters that match a key.
    index: Option<Box<Trie<Arc<str>>>>,
    filter_bytes: usize,
    memory_bytes: usize,
    shared: usize,
}

impl Deref for Subscriptions {
    type Target = HashMap<String, Subscription>;

    fn deref(&self) -> &Self::Target {
        &self.all
    }
}

impl PartialEq for Subscriptions {
    fn eq(&self, other: &Subscriptions) -> bool {
        self.all == other.all
    }
}

impl Subscriptions {
    pub fn insert(&mut self, filter: &str, subscription: Subscription) {
        self.remove(filter);
        self.filter_bytes += filter.len();
        self.memory_bytes += subscription.memory_bytes(filter);
        self.shared += usize::from(Address::of(filter).group.is_some());
        self.all.insert(filter.to_owned(), subscription);
        let add =
            |index: &mut Trie<_>, filter: &str| index.add(Address::of(filter).keys, filter.into());
        match &mut self.index {
            Some(index) => add(index, filter),
            None if self.all.len() > UNINDEXED_MAX => {
                let index = self.index.insert(Box::default());
                self.all.keys().for_each(|filter| add(index, filter));
            }
            None => {}
        }
    }

    pub fn remove(&mut self, filter: &str) -> Option<Subscription> {
        let (subscription, address) = (self.all.remove(filter)?, Address::of(filter));
        self.filter_bytes -= filter.len();
        self.memory_bytes -= subscription.memory_bytes(filter);
        self.shared -= usize::from(address.group.is_some());
        if let Some(index) = &mut self.index {
            index.remove(address.keys, filter.into());
        }
        Some(subscription)
    }

    pub fn remove_transient(&mut self) {
        let transient = self.all.iter().filter(|(_, it)| it.is_transient);
        for filter in Vec::from_iter(transient.map(|(filter, _)| filter.clone())) {
            self.remove(&filter);
        }
    }

    pub fn change_all(&mut self, mut change: impl FnMut(&str, &mut Subscription)) {
        self.memory_bytes = 0;
        for (filter, subscription) in &mut self.all {
            change(filter, subscription);
            self.memory_bytes += subscription.memory_bytes(filter);
        }
    }

    /// Returns the subscriptions that may match a record with this key. The caller must check each
    /// of them.
    pub fn candidates(&self, key: &str) -> impl Iterator<Item = (&String, &Subscription)> {
        let mut found = Vec::new();
        if let Some(index) = &self.index {
            index.select(Some(key), &mut found);
        }
        let unindexed = self.index.is_none().then(|| self.all.iter());
        let indexed = found
            .into_iter()
            .filter_map(|filter| self.all.get_key_value(&*filter));
        unindexed.into_iter().flatten().chain(indexed)
    }

    pub fn filter_bytes(&self) -> usize {
        self.filter_bytes
    }

    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Returns the number of shared subscriptions.
    pub fn shared(&self) -> usize {
        self.shared
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const FILTER: &str = r"(\$share/g/)?(\$kafka/t/)?([ab+]/){0,2}[ab+#]";

    proptest! {
        #[test]
        fn the_index_and_the_totals_agree_with_the_subscriptions(
            changes in proptest::collection::vec((FILTER, 0..4), 0..80),
            key in "(([ab]/){0,2}[ab])?",
        ) {
            let mut all = Subscriptions::default();
            for (filter, choice) in changes {
                match choice {
                    0 => drop(all.remove(&filter)),
                    _ => all.insert(&filter, Subscription { starts: vec![Offsets::default(); choice as usize], ..Subscription::default() }),
                }
            }
            let matches = |filter: &&String| Address::of(filter).matches(&key);
            let mut found = Vec::from_iter(all.candidates(&key).map(|(filter, _)| filter).filter(matches));
            let mut expected = Vec::from_iter(all.keys().filter(matches));
            found.sort();
            expected.sort();
            prop_assert_eq!(found, expected);
            prop_assert_eq!(all.filter_bytes(), all.keys().map(String::len).sum::<usize>());
            prop_assert_eq!(all.memory_bytes(), all.iter().map(|(filter, it)| it.memory_bytes(filter)).sum::<usize>());
            prop_assert_eq!(all.shared(), all.keys().filter(|filter| filter.starts_with("$share/")).count());
        }
    }
}
