//! Handles duplicate entries in requests.

use std::collections::HashMap;
use std::hash::Hash;

/// Removes all entries whose key occurs more than once, and returns one entry per such key. Such
/// entries are ambiguous.
pub fn take_repeated<T, K: Eq + Hash>(asked: &mut Vec<T>, key: impl Fn(&T) -> K) -> Vec<T> {
    let mut counts: HashMap<K, usize> = HashMap::new();
    for one in asked.iter() {
        *counts.entry(key(one)).or_default() += 1;
    }
    let is_single = |one: &T| counts.get(&key(one)) == Some(&1);
    let (single, mut repeated): (Vec<T>, Vec<T>) =
        std::mem::take(asked).into_iter().partition(is_single);
    *asked = single;
    repeated.retain(|one| counts.remove(&key(one)).is_some());
    repeated
}

#[cfg(test)]
mod tests {
    #[test]
    fn what_is_named_more_than_once_is_taken_out_and_told_once() {
        let mut asked = vec!["a", "b", "a", "c", "a", "c"];
        let repeated = super::take_repeated(&mut asked, |name| *name);
        assert_eq!((asked, repeated), (vec!["b"], vec!["a", "c"]));
    }
}
