//! The Raft groups and directory names of deleted partitions.
//!
//! Up to 100,000 are kept, and every metadata change creates a new image. They are therefore stored
//! in chunks that images share: a change copies one chunk, and comparing two images only inspects
//! the chunks that differ.

use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_replication::GroupId;

/// The number of consecutive group ids in one chunk.
const GROUPS_A_PART: u64 = 512;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Deleted {
    parts: BTreeMap<u64, Arc<Part>>,
    len: usize,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Part {
    groups: BTreeMap<GroupId, Arc<str>>,
    /// How many groups had each directory name.
    folders: BTreeMap<Arc<str>, usize>,
}

impl Part {
    fn insert(&mut self, group: GroupId, folder: &str) -> bool {
        let known = self.folders.get_key_value(folder);
        let folder = known.map_or_else(|| Arc::from(folder), |(folder, _)| folder.clone());
        *self.folders.entry(folder.clone()).or_default() += 1;
        let replaced = self.groups.insert(group, folder);
        let is_new = replaced.is_none();
        self.count_out(replaced);
        is_new
    }

    fn remove_first(&mut self) {
        let first = self.groups.pop_first();
        self.count_out(first.map(|(_, folder)| folder));
    }

    fn count_out(&mut self, folder: Option<Arc<str>>) {
        let Some(folder) = folder else { return };
        if let Some(count) = self.folders.get_mut(&folder) {
            *count -= 1;
            if *count == 0 {
                self.folders.remove(&folder);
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

    pub fn insert(&mut self, group: GroupId, folder: &str) {
        let part = self.parts.entry(group.0 / GROUPS_A_PART).or_default();
        if Arc::make_mut(part).insert(group, folder) {
            self.len += 1;
        }
    }

    /// Evicts the group with the lowest id.
    pub fn forget_first(&mut self) {
        let Some(mut entry) = self.parts.first_entry() else {
            return;
        };
        let part = Arc::make_mut(entry.get_mut());
        part.remove_first();
        self.len -= 1;
        if part.groups.is_empty() {
            entry.remove();
        }
    }

    /// Iterates in group order.
    pub fn iter(&self) -> impl Iterator<Item = (GroupId, &str)> {
        let groups = self.parts.values().flat_map(|part| &part.groups);
        groups.map(|(group, folder)| (*group, &**folder))
    }

    /// Returns the entries that `earlier` does not have.
    pub fn since<'a>(&'a self, earlier: &'a Deleted) -> impl Iterator<Item = (GroupId, &'a str)> {
        let changed = self.parts.iter().filter_map(|(number, part)| {
            let before = earlier.parts.get(number);
            let is_same = before.is_some_and(|before| Arc::ptr_eq(before, part));
            (!is_same).then_some((part, before))
        });
        changed.flat_map(|(part, before)| {
            let is_new =
                move |group: &GroupId| before.is_none_or(|b| !b.groups.contains_key(group));
            let new = part.groups.iter().filter(move |(group, _)| is_new(group));
            new.map(|(group, folder)| (*group, &**folder))
        })
    }

    /// Whether a deleted partition had this directory name.
    pub fn had_folder(&self, folder: &str) -> bool {
        self.parts.values().any(|p| p.folders.contains_key(folder))
    }
}

impl FromIterator<(GroupId, String)> for Deleted {
    fn from_iter<T: IntoIterator<Item = (GroupId, String)>>(deleted: T) -> Deleted {
        let mut all = Deleted::default();
        for (group, folder) in deleted {
            all.insert(group, &folder);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn some(groups: impl IntoIterator<Item = u64>) -> Deleted {
        let folder = |group: u64| format!("topic-{}", group % 3);
        groups
            .into_iter()
            .map(|g| (GroupId(g), folder(g)))
            .collect()
    }

    fn groups<'a>(deleted: impl Iterator<Item = (GroupId, &'a str)>) -> Vec<u64> {
        deleted.map(|(group, _)| group.0).collect()
    }

    #[test]
    fn what_is_new_is_found_and_the_rest_is_shared() {
        let earlier = some((0..5_000).filter(|g| g % 2 == 0));
        let mut later = earlier.clone();
        later.insert(GroupId(4_001), "topic-0");
        later.insert(GroupId(6_000), "topic-1");
        later.insert(GroupId(1), "topic-2");
        assert_eq!(groups(later.since(&earlier)), [1, 4_001, 6_000]);
        assert_eq!(groups(later.since(&Deleted::default())).len(), 2_503);
        assert!(groups(later.since(&later)).is_empty());
        let shared = |(number, part): &(&u64, &Arc<Part>)| {
            let before = earlier.parts.get(number);
            before.is_some_and(|before| Arc::ptr_eq(before, part))
        };
        assert_eq!(later.parts.iter().filter(shared).count(), 8, "of ten");
        assert_eq!(later.len(), 2_503);
    }

    #[test]
    fn the_lowest_are_forgotten_first_and_their_folders_with_them() {
        let mut deleted = some([7, 600, 8, 1_300]);
        deleted.insert(GroupId(2), "other-0");
        deleted.insert(GroupId(2), "another-0");
        assert!(deleted.had_folder("another-0") && !deleted.had_folder("other-0"));
        assert_eq!(groups(deleted.iter()), [2, 7, 8, 600, 1_300]);
        for left in [4, 3, 2, 1, 0] {
            deleted.forget_first();
            assert_eq!((deleted.len(), deleted.iter().count()), (left, left));
            assert!(!deleted.had_folder("another-0"));
            assert_eq!(deleted.had_folder("topic-1"), left > 0, "1300's");
        }
        deleted.forget_first();
        assert_eq!(deleted, Deleted::default());
    }
}
