//! A sorted map whose clones share their nodes: a copy-on-write B-tree.
//!
//! A clone takes constant time, and a change copies one path from the root, whatever the size.

use std::borrow::Borrow;
use std::fmt;
use std::slice;
use std::sync::Arc;

/// The length beyond which a node is split. Nodes are never merged, only dropped when empty.
const NODE_LEN_MAX: usize = 32;

pub struct PersistentMap<K, V> {
    root: Option<Arc<Node<K, V>>>,
    len: usize,
}

/// A subtree, with a key that separates it from the one before. The key of a first child is not
/// used.
type Child<K, V> = (K, Arc<Node<K, V>>);

/// A node of the tree, which is never empty.
#[derive(Clone)]
enum Node<K, V> {
    Leaf(Vec<(K, V)>),
    Branch(Vec<Child<K, V>>),
}

fn child_index<K: Borrow<Q>, V, Q: Ord + ?Sized>(children: &[Child<K, V>], key: &Q) -> usize {
    children[1..].partition_point(|(first, _)| first.borrow() <= key)
}

fn entry_index<K: Borrow<Q>, V, Q: Ord + ?Sized>(
    entries: &[(K, V)],
    key: &Q,
) -> Result<usize, usize> {
    entries.binary_search_by(|(other, _)| other.borrow().cmp(key))
}

impl<K, V> Node<K, V> {
    fn len(&self) -> usize {
        match self {
            Node::Leaf(entries) => entries.len(),
            Node::Branch(children) => children.len(),
        }
    }

    fn lowest_key(&self) -> &K {
        match self {
            Node::Leaf(entries) => &entries[0].0,
            Node::Branch(children) => children[0].1.lowest_key(),
        }
    }
}

impl<K: Ord + Clone, V: Clone> Node<K, V> {
    fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self {
            Node::Leaf(entries) => match entry_index(entries, &key) {
                Ok(index) => Some(std::mem::replace(&mut entries[index].1, value)),
                Err(index) => {
                    entries.insert(index, (key, value));
                    None
                }
            },
            Node::Branch(children) => {
                let index = child_index(children, &key);
                let child = Arc::make_mut(&mut children[index].1);
                let previous = child.insert(key, value);
                if let Some(upper) = child.split_if_full() {
                    children.insert(index + 1, upper);
                }
                previous
            }
        }
    }

    fn split_if_full(&mut self) -> Option<Child<K, V>> {
        if self.len() <= NODE_LEN_MAX {
            return None;
        }
        Some(match self {
            Node::Leaf(entries) => {
                let upper = entries.split_off(NODE_LEN_MAX / 2);
                entries.shrink_to_fit();
                (upper[0].0.clone(), Arc::new(Node::Leaf(upper)))
            }
            Node::Branch(children) => {
                let upper = children.split_off(NODE_LEN_MAX / 2);
                (upper[0].0.clone(), Arc::new(Node::Branch(upper)))
            }
        })
    }

    fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        match self {
            Node::Leaf(entries) => {
                let index = entry_index(entries, key).ok()?;
                Some(entries.remove(index).1)
            }
            Node::Branch(children) => {
                let index = child_index(children, key);
                let child = Arc::make_mut(&mut children[index].1);
                let removed = child.remove(key);
                if child.len() == 0 {
                    children.remove(index);
                }
                removed
            }
        }
    }
}

impl<K, V> PersistentMap<K, V> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Iterates in key order.
    pub fn iter(&self) -> Iter<'_, K, V> {
        self.iter_from(|_| false)
    }

    /// Iterates from the first key for which `is_before` is false. It must be true for all keys up
    /// to some point, and for no other.
    pub fn iter_from(&self, is_before: impl Fn(&K) -> bool) -> Iter<'_, K, V> {
        let mut iter = Iter {
            branches: Vec::new(),
            leaf: [].iter(),
        };
        if let Some(root) = &self.root {
            iter.descend(root, is_before);
        }
        iter
    }

    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }
}

impl<K: Ord, V> PersistentMap<K, V> {
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let mut node = self.root.as_deref()?;
        loop {
            match node {
                Node::Leaf(entries) => return Some(&entries[entry_index(entries, key).ok()?].1),
                Node::Branch(children) => node = &children[child_index(children, key)].1,
            }
        }
    }

    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.get(key).is_some()
    }

    /// Returns the entries of the leaves that are not shared with `other`, in key order. They
    /// include all that differ. The time depends on the changes between the two versions.
    pub fn unshared(&self, other: &PersistentMap<K, V>) -> Vec<&(K, V)> {
        let mut found = Vec::new();
        let mut pending: Vec<_> = self.root.iter().collect();
        while let Some(node) = pending.pop() {
            match &**node {
                _ if other.has_node(node) => {}
                Node::Leaf(entries) => found.extend(entries),
                Node::Branch(children) => pending.extend(children.iter().rev().map(|c| &c.1)),
            }
        }
        found
    }

    fn has_node(&self, wanted: &Arc<Node<K, V>>) -> bool {
        let key = wanted.lowest_key();
        let mut next = self.root.as_ref();
        while let Some(node) = next {
            next = match &**node {
                _ if Arc::ptr_eq(node, wanted) => return true,
                Node::Leaf(_) => None,
                Node::Branch(children) => Some(&children[child_index(children, key)].1),
            };
        }
        false
    }
}

impl<K: Ord + Clone, V: Clone> PersistentMap<K, V> {
    /// Inserts a value, and returns the previous one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let Some(root) = &mut self.root else {
            self.root = Some(Arc::new(Node::Leaf(vec![(key, value)])));
            self.len = 1;
            return None;
        };
        let node = Arc::make_mut(root);
        let previous = node.insert(key, value);
        if let Some(upper) = node.split_if_full() {
            let lower = (root.lowest_key().clone(), root.clone());
            *root = Arc::new(Node::Branch(vec![lower, upper]));
        }
        self.len += usize::from(previous.is_none());
        previous
    }

    /// Returns a mutable reference to the value. The path to it is copied if a clone shares it.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let mut node = Arc::make_mut(self.root.as_mut()?);
        loop {
            match node {
                Node::Leaf(entries) => {
                    let index = entry_index(entries, key).ok()?;
                    return Some(&mut entries[index].1);
                }
                Node::Branch(children) => {
                    let index = child_index(children, key);
                    node = Arc::make_mut(&mut children[index].1);
                }
            }
        }
    }

    /// Returns the value of `key`, which is inserted with the default value if it is absent.
    pub fn get_or_default(&mut self, key: K) -> &mut V
    where
        V: Default,
    {
        if !self.contains_key(&key) {
            self.insert(key.clone(), V::default());
        }
        self.get_mut(&key).expect("the key is present")
    }

    /// Removes a value, and returns it.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.get(key)?;
        let removed = Arc::make_mut(self.root.as_mut()?).remove(key);
        self.len -= 1;
        if self.len == 0 {
            self.root = None;
        }
        while let Some(Node::Branch(children)) = self.root.as_deref()
            && let [(_, only)] = &children[..]
        {
            self.root = Some(only.clone());
        }
        removed
    }
}

pub struct Iter<'a, K, V> {
    /// The remaining children of each branch above the leaf.
    branches: Vec<slice::Iter<'a, Child<K, V>>>,
    leaf: slice::Iter<'a, (K, V)>,
}

impl<'a, K, V> Iter<'a, K, V> {
    fn descend(&mut self, mut node: &'a Node<K, V>, is_before: impl Fn(&K) -> bool) {
        loop {
            match node {
                Node::Leaf(entries) => {
                    let first = entries.partition_point(|(key, _)| is_before(key));
                    self.leaf = entries[first..].iter();
                    return;
                }
                Node::Branch(children) => {
                    let index = children[1..].partition_point(|(key, _)| is_before(key));
                    self.branches.push(children[index + 1..].iter());
                    node = &children[index].1;
                }
            }
        }
    }
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((key, value)) = self.leaf.next() {
                return Some((key, value));
            }
            match self.branches.last_mut()?.next() {
                Some((_, child)) => self.descend(child, |_| false),
                None => drop(self.branches.pop()),
            }
        }
    }
}

impl<K, V> Default for PersistentMap<K, V> {
    fn default() -> Self {
        PersistentMap { root: None, len: 0 }
    }
}

impl<K, V> Clone for PersistentMap<K, V> {
    fn clone(&self) -> Self {
        PersistentMap {
            root: self.root.clone(),
            len: self.len,
        }
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for PersistentMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for PersistentMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn behaves_like_a_map_and_clones_are_unaffected(
            changes in prop::collection::vec((0..4_u8, 0..2_000_u16, 1..900_u16, any::<bool>()), 0..16),
        ) {
            let (mut map, mut model) = (PersistentMap::default(), BTreeMap::new());
            for (operation, from, count, is_descending) in changes {
                let (before, model_before) = (map.clone(), model.clone());
                for step in 0..count {
                    let key = if is_descending { from + count - step } else { from + step };
                    match operation {
                        0 => prop_assert_eq!(map.remove(&key), model.remove(&key)),
                        1 => {
                            *map.get_or_default(key) += 1_u16;
                            *model.entry(key).or_default() += 1_u16;
                        }
                        _ => prop_assert_eq!(map.insert(key, from), model.insert(key, from)),
                    }
                }
                prop_assert!(map.iter().eq(&model) && before.iter().eq(&model_before));
                prop_assert!(map.iter_from(|key| *key < from).eq(model.range(from..)));
                prop_assert_eq!((map.len(), map.get(&from)), (model.len(), model.get(&from)));
                let is_changed = |(key, value): &(u16, u16)| model_before.get(key) != Some(value);
                let unshared = map.unshared(&before).into_iter().copied().filter(is_changed);
                prop_assert!(unshared.eq(model.clone().into_iter().filter(is_changed)));
            }
        }
    }

    #[test]
    fn a_change_copies_one_leaf() {
        let mut before = PersistentMap::default();
        for key in 0..20_000 {
            before.insert(key, key);
        }
        let mut after = before.clone();
        after.insert(5_000, 0);
        assert!((1..=NODE_LEN_MAX).contains(&after.unshared(&before).len()));
    }
}
