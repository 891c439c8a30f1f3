//! Sorts slices and builds maps with little generated code, for cold paths such as commands, pages
//! and administrative requests.
//!
//! The standard library compiles its whole sort again for each closure, and also for each iterator
//! that is collected into a `BTreeMap`. The functions here have the same results, but are somewhat
//! slower. Code that runs for each record or batch should use the standard ones.

use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Stable sorts that share one compiled algorithm.
pub trait ColdSort<T> {
    /// Like [`slice::sort_by`].
    fn cold_sort_by(&mut self, compare: impl Fn(&T, &T) -> Ordering);

    /// Like [`slice::sort_by_key`].
    fn cold_sort_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K) {
        self.cold_sort_by(|a, b| key(a).cmp(&key(b)));
    }
}

impl<T> ColdSort<T> for [T] {
    fn cold_sort_by(&mut self, compare: impl Fn(&T, &T) -> Ordering) {
        let order = sorted_indices(self.len(), &|a, b| compare(&self[a], &self[b]));
        permute(order, &mut |a, b| self.swap(a, b));
    }
}

fn sorted_indices(count: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let mut indices = Vec::from_iter(0..count);
    indices.sort_by(|a, b| compare(*a, *b));
    indices
}

/// Moves the item at `sources[at]` to `at`, by following each cycle of the permutation once.
fn permute(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..sources.len() {
        let mut at = start;
        loop {
            let source = std::mem::replace(&mut sources[at], at);
            if source == start {
                break;
            }
            swap(at, source);
            at = source;
        }
    }
}

/// Builds maps by insertion instead of sorting.
pub trait CollectMap<K: Ord, V>: Iterator<Item = (K, V)> + Sized {
    /// Like [`Iterator::collect`]: a repeated key gets its last value.
    fn collect_map(self) -> BTreeMap<K, V> {
        let mut map = BTreeMap::new();
        for (key, value) in self {
            map.insert(key, value);
        }
        map
    }
}

impl<K: Ord, V, I: Iterator<Item = (K, V)>> CollectMap<K, V> for I {}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn results_are_those_of_the_standard_library(
            mut pairs in prop::collection::vec((0..20u8, any::<u16>()), 0..100),
        ) {
            let mut expected = pairs.clone();
            let map = pairs.iter().copied().collect_map();
            prop_assert_eq!(map, BTreeMap::from_iter(pairs.clone()));
            pairs.cold_sort_by_key(|(key, _)| *key);
            expected.sort_by_key(|(key, _)| *key);
            prop_assert_eq!(pairs, expected);
        }
    }
}
