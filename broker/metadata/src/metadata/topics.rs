//! The topics of an image, with the summaries that a change would otherwise need a scan for.

use super::image::Topic;
use crate::sorted::SortedMap;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use tidelog_replication::BrokerId;

/// Topics by name. It is read like the map that it dereferences to.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Topics {
    by_name: SortedMap<String, Arc<Topic>>,
    /// The names that contain a period, by their [`folded`] form.
    with_periods: SortedMap<String, String>,
    /// Only brokers that have replicas.
    loads: BTreeMap<BrokerId, BrokerLoad>,
}

/// What the metadata assigns to one broker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BrokerLoad {
    pub replicas: usize,
    /// The partitions that list the broker first.
    pub preferred_leaders: usize,
}

/// Metric names cannot distinguish a period from an underscore.
fn folded(name: &str) -> String {
    name.replace('.', "_")
}

impl Topics {
    /// Adds or replaces a topic.
    pub fn insert(&mut self, name: String, topic: Arc<Topic>) {
        if name.contains('.') {
            self.with_periods.insert(folded(&name), name.clone());
        }
        self.count(&topic, |count| count + 1);
        if let Some(replaced) = self.by_name.insert(name, topic) {
            self.count(&replaced, |count| count - 1);
        }
    }

    pub fn remove(&mut self, name: &str) -> Option<Arc<Topic>> {
        let removed = self.by_name.remove(name)?;
        if name.contains('.') {
            self.with_periods.remove(&folded(name));
        }
        self.count(&removed, |count| count - 1);
        Some(removed)
    }

    pub fn load_of(&self, broker: BrokerId) -> BrokerLoad {
        self.loads.get(&broker).copied().unwrap_or_default()
    }

    /// The topic whose name differs from `name` at most in periods and underscores. Two such topics
    /// never exist together.
    pub fn colliding(&self, name: &str) -> Option<&String> {
        let folded = folded(name);
        let plain = self.by_name.get_key_value(&folded).map(|(name, _)| name);
        plain.or_else(|| self.with_periods.get(&folded))
    }

    fn count(&mut self, topic: &Topic, change: impl Fn(usize) -> usize) {
        for partition in &topic.partitions {
            for (rank, broker) in partition.replicas.iter().enumerate() {
                let load = self.loads.entry(*broker).or_default();
                load.replicas = change(load.replicas);
                if rank == 0 {
                    load.preferred_leaders = change(load.preferred_leaders);
                }
            }
        }
        self.loads.retain(|_, load| load.replicas > 0);
    }
}

impl Deref for Topics {
    type Target = SortedMap<String, Arc<Topic>>;

    fn deref(&self) -> &Self::Target {
        &self.by_name
    }
}

impl FromIterator<(String, Arc<Topic>)> for Topics {
    fn from_iter<I: IntoIterator<Item = (String, Arc<Topic>)>>(entries: I) -> Topics {
        let mut topics = Topics::default();
        for (name, topic) in entries {
            topics.insert(name, topic);
        }
        topics
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::PartitionMeta;
    use proptest::prelude::*;
    use tidelog_replication::GroupId;

    fn topic(name: &str, sets: Vec<Vec<i32>>) -> Arc<Topic> {
        let partition =
            |set: Vec<i32>| PartitionMeta::new(GroupId(1), set.into_iter().map(BrokerId).collect());
        Arc::new(Topic {
            name: name.to_owned(),
            id: uuid::Uuid::nil(),
            partitions: sets.into_iter().map(partition).collect(),
            configs: BTreeMap::new(),
            first_sequences: true,
            remote: None,
        })
    }

    proptest! {
        #[test]
        fn the_summaries_agree_with_a_scan(
            changes in prop::collection::vec(
                ("[a._]{1,2}", prop::option::of(prop::collection::vec(prop::collection::vec(0..3, 1..4), 0..3))),
                0..30,
            ),
        ) {
            let mut topics = Topics::default();
            for (name, sets) in changes {
                let scanned = topics.keys().find(|other| folded(other) == folded(&name)).cloned();
                prop_assert_eq!(topics.colliding(&name), scanned.as_ref());
                match sets.filter(|_| scanned.is_none_or(|other| other == name)) {
                    Some(sets) => topics.insert(name.clone(), topic(&name, sets)),
                    None => drop(topics.remove(&name)),
                }
                for broker in (0..3).map(BrokerId) {
                    let sets = || topics.values().flat_map(|t| &t.partitions).map(|p| &p.replicas);
                    let expected = BrokerLoad {
                        replicas: sets().flatten().filter(|other| **other == broker).count(),
                        preferred_leaders: sets().filter(|set| set[0] == broker).count(),
                    };
                    prop_assert_eq!(topics.load_of(broker), expected);
                }
            }
        }
    }
}
