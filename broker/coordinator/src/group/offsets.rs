//! The committed offsets of a shard's groups, and the pending offsets of open transactions, for
//! both group protocols. Validating commits and writing records is done in `commits`.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

/// One committed offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    pub offset: i64,
    pub leader_epoch: Option<i32>,
    pub metadata: Box<str>,
    /// The commit time in milliseconds since the Unix epoch.
    pub commit_ms: i64,
    /// The expiry time, which old clients may request.
    pub expire_ms: Option<i64>,
    /// The position among the partition's records. Between a transactional and a plain commit, the
    /// later *record* wins, regardless of when the transaction ends.
    pub order: u64,
}

type ByPartition = BTreeMap<i32, Committed>;
type ByTopic = BTreeMap<String, ByPartition>;

/// Offsets by group, topic and partition.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
struct Table {
    groups: HashMap<Arc<str>, ByTopic>,
    /// The groups with an offset in each topic.
    readers: HashMap<String, HashSet<Arc<str>>>,
    /// See [`Offsets::take_changed`].
    changed: HashSet<Arc<str>>,
}

impl Table {
    fn get(&self, group: &str, topic: &str, partition: i32) -> Option<&Committed> {
        self.groups.get(group)?.get(topic)?.get(&partition)
    }

    fn put(&mut self, group: &str, topic: &str, partition: i32, value: Committed) {
        // Names are copied only when they are new.
        let known = self.groups.get_key_value(group);
        let name: Arc<str> = known.map_or_else(|| Arc::from(group), |(name, _)| name.clone());
        self.changed.insert(name.clone());
        let topics = self.groups.entry(name.clone()).or_default();
        match topics.get_mut(topic) {
            Some(partitions) => {
                partitions.insert(partition, value);
            }
            None => {
                topics.insert(topic.to_owned(), BTreeMap::from([(partition, value)]));
                self.readers
                    .entry(topic.to_owned())
                    .or_default()
                    .insert(name);
            }
        }
    }

    fn remove(&mut self, group: &str, topic: &str, partition: i32) -> Option<Committed> {
        let topics = self.groups.get_mut(group)?;
        let partitions = topics.get_mut(topic)?;
        let removed = partitions.remove(&partition);
        self.changed.insert(Arc::from(group));
        if partitions.is_empty() {
            topics.remove(topic);
            if let Some(readers) = self.readers.get_mut(topic) {
                readers.remove(group);
                if readers.is_empty() {
                    self.readers.remove(topic);
                }
            }
        }
        if topics.is_empty() {
            self.groups.remove(group);
        }
        removed
    }

    fn entries(&self, group: &str) -> impl Iterator<Item = (&str, i32, &Committed)> {
        self.groups.get(group).into_iter().flat_map(|topics| {
            topics.iter().flat_map(|(topic, partitions)| {
                partitions
                    .iter()
                    .map(|(partition, value)| (topic.as_str(), *partition, value))
            })
        })
    }
}

/// All offsets of a shard.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Offsets {
    committed: Table,
    /// Offsets of open transactions, by producer id: visible when the transaction commits.
    pending: BTreeMap<i64, Table>,
    /// Producers with pending offsets, by group.
    open: HashMap<String, HashSet<i64>>,
    next_order: u64,
}

impl Offsets {
    fn order(&mut self) -> u64 {
        self.next_order += 1;
        self.next_order
    }

    /// Applies a non-transactional commit.
    pub fn commit(&mut self, group: &str, topic: &str, partition: i32, mut value: Committed) {
        value.order = self.order();
        self.committed.put(group, topic, partition, value);
    }

    /// Applies a commit that becomes visible when the producer's transaction commits.
    pub fn commit_pending(
        &mut self,
        producer_id: i64,
        group: &str,
        topic: &str,
        partition: i32,
        mut value: Committed,
    ) {
        value.order = self.order();
        let table = self.pending.entry(producer_id).or_default();
        table.put(group, topic, partition, value);
        self.open
            .entry(group.to_owned())
            .or_default()
            .insert(producer_id);
    }

    /// Ends a producer's transaction. A pending offset is discarded if a later plain commit has
    /// superseded it.
    pub fn end_transaction(&mut self, producer_id: i64, commit: bool) {
        let Some(pending) = self.pending.remove(&producer_id) else {
            return;
        };
        // Also covers groups whose pending offset was removed by a tombstone.
        self.open.retain(|_, producers| {
            producers.remove(&producer_id);
            !producers.is_empty()
        });
        if !commit {
            return;
        }
        for (group, topics) in pending.groups {
            for (topic, partitions) in topics {
                for (partition, value) in partitions {
                    let current = self.committed.get(&group, &topic, partition);
                    if current.is_none_or(|p| p.order < value.order) {
                        self.committed.put(&group, &topic, partition, value);
                    }
                }
            }
        }
    }

    /// Applies a tombstone, which removes the partition's committed offset and all its pending
    /// offsets.
    pub fn remove(&mut self, group: &str, topic: &str, partition: i32) {
        self.committed.remove(group, topic, partition);
        for producer in self.open.get(group).into_iter().flatten() {
            if let Some(table) = self.pending.get_mut(producer) {
                table.remove(group, topic, partition);
            }
        }
    }

    pub fn get(&self, group: &str, topic: &str, partition: i32) -> Option<&Committed> {
        self.committed.get(group, topic, partition)
    }

    /// Whether an open transaction has an offset for this partition.
    pub fn is_pending(&self, group: &str, topic: &str, partition: i32) -> bool {
        self.open.get(group).into_iter().flatten().any(|producer| {
            self.pending
                .get(producer)
                .is_some_and(|t| t.get(group, topic, partition).is_some())
        })
    }

    /// Whether a transaction with offsets of the group is open.
    pub fn has_open_transactions(&self, group: &str) -> bool {
        self.open.contains_key(group)
    }

    /// Committed offsets of a group, by topic and partition.
    pub fn of_group(&self, group: &str) -> impl Iterator<Item = (&str, i32, &Committed)> {
        self.committed.entries(group)
    }

    /// The offsets of all groups, including those of open transactions.
    pub fn committed_and_pending(&self) -> impl Iterator<Item = (&str, i32, &Committed)> {
        let tables = self.pending.values().chain([&self.committed]);
        tables.flat_map(|table| table.groups.keys().flat_map(|group| table.entries(group)))
    }

    /// The distinct partitions for which a group has a committed or pending offset.
    pub fn partitions(&self, group: &str) -> Vec<(String, i32)> {
        let mut partitions: Vec<(String, i32)> = self
            .committed
            .entries(group)
            .chain(
                self.open
                    .get(group)
                    .into_iter()
                    .flatten()
                    .filter_map(|p| self.pending.get(p))
                    .flat_map(|t| t.entries(group)),
            )
            .map(|(topic, partition, _)| (topic.to_owned(), partition))
            .collect();
        partitions.sort_unstable();
        partitions.dedup();
        partitions
    }

    /// Groups with committed or pending offsets.
    pub fn groups(&self) -> HashSet<&str> {
        let open = self.open.keys().map(String::as_str);
        let committed = self.committed.groups.keys().map(|group| &**group);
        committed.chain(open).collect()
    }

    /// Groups with committed or pending offsets in the topic. A group may be repeated.
    pub fn readers(&self, topic: &str) -> Vec<Arc<str>> {
        let tables = self.pending.values().chain([&self.committed]);
        let readers = tables.filter_map(|table| table.readers.get(topic));
        readers.flatten().cloned().collect()
    }

    /// Topics with committed offsets.
    pub fn topics(&self) -> BTreeSet<String> {
        self.committed.readers.keys().cloned().collect()
    }

    /// Returns the groups whose committed offsets have changed since the last call.
    pub fn take_changed(&mut self) -> HashSet<Arc<str>> {
        std::mem::take(&mut self.committed.changed)
    }

    /// The number of committed offsets.
    pub fn len(&self) -> usize {
        let topics = self.committed.groups.values().flat_map(BTreeMap::values);
        topics.map(BTreeMap::len).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.committed.groups.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: i64) -> Committed {
        Committed {
            offset,
            leader_epoch: None,
            metadata: "".into(),
            commit_ms: 0,
            expire_ms: None,
            order: 0,
        }
    }

    #[test]
    fn a_transactional_offset_becomes_visible_on_commit() {
        let mut offsets = Offsets::default();
        offsets.commit("g", "t", 0, at(1));
        offsets.commit_pending(7, "g", "t", 0, at(5));
        assert!(offsets.is_pending("g", "t", 0) && !offsets.is_pending("g", "t", 1));
        assert_eq!(offsets.get("g", "t", 0).map(|c| c.offset), Some(1));
        let mut aborted = offsets.clone();
        aborted.end_transaction(7, false);
        assert_eq!(aborted.get("g", "t", 0).map(|c| c.offset), Some(1));
        offsets.end_transaction(7, true);
        assert_eq!(offsets.get("g", "t", 0).map(|c| c.offset), Some(5));
        assert!(!offsets.is_pending("g", "t", 0) && !offsets.has_open_transactions("g"));
    }

    #[test]
    fn the_later_record_wins() {
        let mut offsets = Offsets::default();
        offsets.commit_pending(7, "g", "t", 0, at(5));
        offsets.commit("g", "t", 0, at(9));
        offsets.end_transaction(7, true);
        assert_eq!(offsets.get("g", "t", 0).map(|c| c.offset), Some(9));
    }

    #[test]
    fn a_tombstone_removes_pending_offsets() {
        let mut offsets = Offsets::default();
        offsets.commit_pending(7, "g", "t", 0, at(5));
        assert_eq!(offsets.partitions("g"), [("t".to_owned(), 0)]);
        offsets.remove("g", "t", 0);
        offsets.end_transaction(7, true);
        assert_eq!(offsets.get("g", "t", 0), None);
        assert!(offsets.is_empty() && offsets.groups().is_empty());
    }

    #[test]
    fn a_topic_knows_only_the_groups_that_have_offsets_in_it() {
        let mut offsets = Offsets::default();
        offsets.commit("g", "t", 0, at(1));
        offsets.commit("g", "t", 1, at(1));
        offsets.commit("other", "u", 0, at(1));
        offsets.commit_pending(7, "pending", "t", 0, at(5));
        offsets.remove("g", "t", 0);
        assert_eq!(offsets.readers("t"), ["pending", "g"].map(Arc::<str>::from));
        offsets.remove("g", "t", 1);
        offsets.end_transaction(7, false);
        assert!(offsets.readers("t").is_empty());
        assert_eq!(offsets.topics(), BTreeSet::from(["u".to_owned()]));
    }
}
