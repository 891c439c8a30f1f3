//! A map that is bounded in entries and in bytes.

use std::collections::{HashMap, VecDeque};
use std::hash::Hash;

/// Evicts the oldest entries first.
pub(super) struct Cache<K, V> {
    entries: HashMap<K, (V, usize)>,
    order: VecDeque<K>,
    bytes: usize,
    entries_max: usize,
    bytes_max: usize,
}

impl<K: Copy + Eq + Hash, V> Cache<K, V> {
    pub(super) fn new(entries_max: usize, bytes_max: usize) -> Cache<K, V> {
        Cache {
            entries: HashMap::new(),
            order: VecDeque::new(),
            bytes: 0,
            entries_max,
            bytes_max,
        }
    }

    pub(super) fn get(&self, key: &K) -> Option<&V> {
        self.entries.get(key).map(|(value, _)| value)
    }

    pub(super) fn insert(&mut self, key: K, value: V, bytes: usize) {
        self.bytes += bytes;
        match self.entries.insert(key, (value, bytes)) {
            Some((_, replaced_bytes)) => self.bytes -= replaced_bytes,
            None => self.order.push_back(key),
        }
        while (self.entries.len() > self.entries_max || self.bytes > self.bytes_max)
            && let Some(oldest) = self.order.pop_front()
        {
            self.bytes -= self.entries.remove(&oldest).map_or(0, |(_, bytes)| bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn both_bounds_hold_and_a_new_key_is_kept(
            inserted in prop::collection::vec((0_u8..10, 0_usize..50), 0..60),
        ) {
            let mut cache = Cache::new(4, 100);
            for (key, bytes) in inserted {
                let is_new = cache.get(&key).is_none();
                cache.insert(key, bytes, bytes);
                let total: usize = (0..10).filter_map(|key| cache.get(&key)).sum();
                prop_assert!(total == cache.bytes && total <= 100 && cache.order.len() <= 4);
                prop_assert!(!is_new || cache.get(&key) == Some(&bytes));
            }
        }
    }
}
