//! Handles duplicate entries in requests.

use std::collections::HashMap;
use std::hash::Hash;

/// Removes all entries whose key occurs more than once, and returns one entry per such key. Such
/// entries are ambiguous.
pub fn take_repeated<T, K: Eq + Hash>(entries: &mut Vec<T>, key: impl Fn(&T) -> K) -> Vec<T> {
    let mut counts: HashMap<K, usize> = HashMap::new();
    for entry in entries.iter() {
        *counts.entry(key(entry)).or_default() += 1;
    }
    let is_single = |entry: &T| counts.get(&key(entry)) == Some(&1);
    let (single, mut repeated): (Vec<T>, Vec<T>) =
        std::mem::take(entries).into_iter().partition(is_single);
    *entries = single;
    repeated.retain(|entry| counts.remove(&key(entry)).is_some());
    repeated
}

#[cfg(test)]
mod tests {
    #[test]
    fn duplicates_are_removed_and_reported_once() {
        let mut entries = vec!["a", "b", "a", "c", "a", "c"];
        let repeated = super::take_repeated(&mut entries, |name| *name);
        assert_eq!((entries, repeated), (vec!["b"], vec!["a", "c"]));
    }
}
