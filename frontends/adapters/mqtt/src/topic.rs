//! Validates and matches topic names and topic filters (section 4.7).

use crate::codec::is_text;
use std::collections::{HashMap, HashSet};
use std::hash::Hash;
pub use tidelog_messaging::covers_levels;

pub const LEVELS_MAX: usize = 128;
const BYTES_MAX: usize = 4096;
const WILDCARDS: [char; 2] = ['+', '#'];

fn is_within_limits(text: &str) -> bool {
    (1..=BYTES_MAX).contains(&text.len()) && text.split('/').count() <= LEVELS_MAX && is_text(text)
}

pub fn is_name(text: &str) -> bool {
    is_within_limits(text) && !text.contains(WILDCARDS)
}

pub fn is_filter(text: &str) -> bool {
    let is_level = |(from_end, level): (usize, &str)| {
        matches!((from_end, level), (_, "+") | (0, "#")) || !level.contains(WILDCARDS)
    };
    is_within_limits(text) && text.rsplit('/').enumerate().all(is_level)
}

/// Returns whether the filter matches every name that `inner` matches. `inner` is a name or a
/// filter.
pub fn covers(filter: &str, inner: &str) -> bool {
    !hides(filter, inner) && covers_levels(filter, inner)
}

/// Returns whether some name matches both filters.
pub fn overlaps(one: &str, other: &str) -> bool {
    let (mut left, mut right) = (one.split('/'), other.split('/'));
    loop {
        match (left.next(), right.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => {
                return !hides(one, other) && !hides(other, one);
            }
            (Some(a), Some(b)) if a == b || a == "+" || b == "+" => {}
            _ => return false,
        }
    }
}

fn hides(filter: &str, name: &str) -> bool {
    name.starts_with('$') && filter.starts_with(WILDCARDS)
}

/// Returns the levels of the filter before its first wildcard, or `None` if that prefix is empty.
pub fn literal_path(filter: &str) -> Option<&str> {
    let end = filter
        .find(WILDCARDS)
        .map_or(filter.len(), |at| at.saturating_sub(1));
    Some(&filter[..end]).filter(|path| !path.is_empty())
}

/// An index that finds the subscribers of a name, as [`covers_levels`] would. Each node is one
/// level of one or more filters.
#[derive(Debug, Clone)]
pub struct Trie<T = u64> {
    children: HashMap<Box<str>, Box<Trie<T>>>,
    subscribers: HashSet<T>,
}

impl<T> Default for Trie<T> {
    fn default() -> Trie<T> {
        Trie {
            children: HashMap::new(),
            subscribers: HashSet::new(),
        }
    }
}

impl<T: Clone + Eq + Hash> Trie<T> {
    pub fn add(&mut self, filter: &str, subscriber: T) {
        let node = filter.split('/').fold(self, |node, level| {
            node.children.entry(level.into()).or_default()
        });
        node.subscribers.insert(subscriber);
    }

    pub fn remove(&mut self, filter: &str, subscriber: T) {
        let (level, rest) = first_level(filter);
        let Some(child) = self.children.get_mut(level) else {
            return;
        };
        match rest {
            Some(rest) => child.remove(rest, subscriber),
            None => drop(child.subscribers.remove(&subscriber)),
        }
        if child.children.is_empty() && child.subscribers.is_empty() {
            self.children.remove(level);
        }
    }

    /// Appends a subscriber once for each of its filters that matches the remaining levels.
    pub fn select(&self, levels: Option<&str>, found: &mut Vec<T>) {
        found.extend(
            self.children
                .get("#")
                .iter()
                .flat_map(|all| all.subscribers.iter().cloned()),
        );
        let Some((level, rest)) = levels.map(first_level) else {
            return found.extend(self.subscribers.iter().cloned());
        };
        for child in [level, "+"]
            .iter()
            .filter_map(|level| self.children.get(*level))
        {
            child.select(rest, found);
        }
    }
}

pub fn first_level(text: &str) -> (&str, Option<&str>) {
    text.split_once('/')
        .map_or((text, None), |(level, rest)| (level, Some(rest)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    const FILTER: &str = "([ab+]?/){0,3}[ab+#]";

    #[test]
    fn wildcards_follow_the_specification() {
        for (filter, name) in [("a/#", "a"), ("+/+", "/a"), ("a/+", "a/"), ("$a/#", "$a/b")] {
            assert!(covers(filter, name), "{filter}");
        }
        for (filter, name) in [
            ("a/+", "a"),
            ("+", "/a"),
            ("#", "$a"),
            ("+/b", "$a/b"),
            ("a", "A"),
        ] {
            assert!(!covers(filter, name), "{filter}");
        }
        for invalid in ["", "a#", "#/a", "a/+b", "a\n", &"/".repeat(LEVELS_MAX)] {
            assert!(!is_filter(invalid) && !is_name(invalid), "{invalid}");
        }
    }

    proptest! {
        #[test]
        fn all_matchers_agree(filters in vec(FILTER, 1..12), name in "([ab]?/){0,3}[ab]") {
            let (mut trie, mut found) = (Trie::<u64>::default(), Vec::new());
            filters.iter().zip(0..).for_each(|(filter, id)| trie.add(filter, id));
            trie.select(Some(&name), &mut found);
            for (filter, id) in filters.iter().zip(0..) {
                prop_assert_eq!(found.contains(&id), covers(filter, &name));
                if covers(filter, &name) {
                    prop_assert!(name.starts_with(literal_path(filter).unwrap_or_default()));
                    match covers(&filters[0], &name) {
                        true => prop_assert!(overlaps(&filters[0], filter)),
                        false => prop_assert!(!covers(&filters[0], filter)),
                    }
                }
                trie.remove(filter, id);
            }
            prop_assert!(trie.children.is_empty());
        }
    }
}
