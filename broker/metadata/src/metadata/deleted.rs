//! The Raft groups and directory names of deleted partitions.
//!
//! Up to 100,000 are kept, and every metadata change creates a new image. They are therefore stored
//! in chunks that images share: a change copies one chunk, and comparing two images only inspects
//! the chunks that differ.

use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_replication::GroupId;

/// The number of consecutive group ids in one chunk.
const GROUPS_PER_CHUNK: u64 = 512;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Deleted {
    chunks: BTreeMap<u64, Arc<Chunk>>,
    len: usize,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Chunk {
    groups: BTreeMap<GroupId, Arc<str>>,
    /// How many groups had each directory name.
    dir_names: BTreeMap<Arc<str>, usize>,
}

impl Chunk {
    fn insert(&mut self, group: GroupId, dir_name: &str) -> bool {
        let known = self.dir_names.get_key_value(dir_name);
        let dir_name = known.map_or_else(|| Arc::from(dir_name), |(dir_name, _)| dir_name.clone());
        *self.dir_names.entry(dir_name.clone()).or_default() += 1;
        let replaced = self.groups.insert(group, dir_name);
        let is_new = replaced.is_none();
        self.release_dir_name(replaced);
        is_new
    }

    fn remove_first(&mut self) {
        let first = self.groups.pop_first();
        self.release_dir_name(first.map(|(_, dir_name)| dir_name));
    }

    fn release_dir_name(&mut self, dir_name: Option<Arc<str>>) {
        let Some(dir_name) = dir_name else { return };
        if let Some(count) = self.dir_names.get_mut(&dir_name) {
            *count -= 1;
            if *count == 0 {
                self.dir_names.remove(&dir_name);
            }
        }
    }
}

impl Deleted {
    /// The number of deletions kept for brokers that are offline.
    pub const MAX: usize = 100_000;

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn insert(&mut self, group: GroupId, dir_name: &str) {
        let chunk = self.chunks.entry(group.0 / GROUPS_PER_CHUNK).or_default();
        if Arc::make_mut(chunk).insert(group, dir_name) {
            self.len += 1;
        }
    }

    /// Evicts the group with the lowest id.
    pub fn evict_first(&mut self) {
        let Some(mut entry) = self.chunks.first_entry() else {
            return;
        };
        let chunk = Arc::make_mut(entry.get_mut());
        chunk.remove_first();
        self.len -= 1;
        if chunk.groups.is_empty() {
            entry.remove();
        }
    }

    /// Iterates in group order.
    pub fn iter(&self) -> impl Iterator<Item = (GroupId, &str)> {
        let groups = self.chunks.values().flat_map(|chunk| &chunk.groups);
        groups.map(|(group, dir_name)| (*group, &**dir_name))
    }

    /// Returns the entries that `earlier` does not have.
    pub fn since<'a>(&'a self, earlier: &'a Deleted) -> impl Iterator<Item = (GroupId, &'a str)> {
        let changed = self.chunks.iter().filter_map(|(number, chunk)| {
            let before = earlier.chunks.get(number);
            let is_same = before.is_some_and(|before| Arc::ptr_eq(before, chunk));
            (!is_same).then_some((chunk, before))
        });
        changed.flat_map(|(chunk, before)| {
            let is_new =
                move |group: &GroupId| before.is_none_or(|b| !b.groups.contains_key(group));
            let new = chunk.groups.iter().filter(move |(group, _)| is_new(group));
            new.map(|(group, dir_name)| (*group, &**dir_name))
        })
    }

    /// Whether a deleted partition had this directory name.
    pub fn had_dir(&self, dir_name: &str) -> bool {
        self.chunks
            .values()
            .any(|p| p.dir_names.contains_key(dir_name))
    }
}

impl FromIterator<(GroupId, String)> for Deleted {
    fn from_iter<T: IntoIterator<Item = (GroupId, String)>>(deleted: T) -> Deleted {
        let mut all = Deleted::default();
        for (group, dir_name) in deleted {
            all.insert(group, &dir_name);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deleted_of(groups: impl IntoIterator<Item = u64>) -> Deleted {
        let dir_name = |group: u64| format!("topic-{}", group % 3);
        groups
            .into_iter()
            .map(|g| (GroupId(g), dir_name(g)))
            .collect()
    }

    fn groups<'a>(deleted: impl Iterator<Item = (GroupId, &'a str)>) -> Vec<u64> {
        deleted.map(|(group, _)| group.0).collect()
    }

    #[test]
    fn new_entries_are_found_and_unchanged_chunks_are_shared() {
        let earlier = deleted_of((0..5_000).filter(|g| g % 2 == 0));
        let mut later = earlier.clone();
        later.insert(GroupId(4_001), "topic-0");
        later.insert(GroupId(6_000), "topic-1");
        later.insert(GroupId(1), "topic-2");
        assert_eq!(groups(later.since(&earlier)), [1, 4_001, 6_000]);
        assert_eq!(groups(later.since(&Deleted::default())).len(), 2_503);
        assert!(groups(later.since(&later)).is_empty());
        let shared = |(number, chunk): &(&u64, &Arc<Chunk>)| {
            let before = earlier.chunks.get(number);
            before.is_some_and(|before| Arc::ptr_eq(before, chunk))
        };
        assert_eq!(later.chunks.iter().filter(shared).count(), 8, "of ten");
        assert_eq!(later.len(), 2_503);
    }

    #[test]
    fn the_lowest_groups_are_evicted_first_with_their_directory_names() {
        let mut deleted = deleted_of([7, 600, 8, 1_300]);
        deleted.insert(GroupId(2), "other-0");
        deleted.insert(GroupId(2), "another-0");
        assert!(deleted.had_dir("another-0") && !deleted.had_dir("other-0"));
        assert_eq!(groups(deleted.iter()), [2, 7, 8, 600, 1_300]);
        for left in [4, 3, 2, 1, 0] {
            deleted.evict_first();
            assert_eq!((deleted.len(), deleted.iter().count()), (left, left));
            assert!(!deleted.had_dir("another-0"));
            assert_eq!(deleted.had_dir("topic-1"), left > 0, "1300's");
        }
        deleted.evict_first();
        assert_eq!(deleted, Deleted::default());
    }
}
