//! Topic patterns: words between periods, where `*` matches one word and `#` any number.

use super::Steps;
use super::targets::{Counted, Target};
use crate::persistent::PersistentMap;
use std::collections::BTreeSet;
use std::sync::Arc;

const ONE_WORD: &str = "*";
const ANY_WORDS: &str = "#";

/// The patterns that share the words that lead to this node.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Trie {
    /// The child nodes by the next word, which may be a wildcard. No child is empty.
    children: PersistentMap<Arc<str>, Trie>,
    /// The targets of the patterns that end at this node.
    targets: Counted<Target>,
}

/// Splits a key into its words. The empty key has no words.
fn words(key: &str) -> impl Iterator<Item = &str> {
    key.split('.').filter(move |_| !key.is_empty())
}

/// Splits a pattern into its words. Adjacent `#` become one, because they match the same keys.
fn pattern_words(pattern: &str) -> impl Iterator<Item = &str> {
    let mut previous = "";
    words(pattern).filter(move |word| {
        let is_repeated = std::mem::replace(&mut previous, *word) == ANY_WORDS;
        !(is_repeated && *word == ANY_WORDS)
    })
}

impl Trie {
    pub fn add(&mut self, pattern: &str, target: Target) {
        let mut node = self;
        for word in pattern_words(pattern) {
            node = node.children.get_or_default(word.into());
        }
        node.targets.add(target);
    }

    pub fn remove(&mut self, pattern: &str, target: &Target) {
        self.remove_below(&mut pattern_words(pattern), target);
    }

    fn remove_below<'a>(&mut self, words: &mut impl Iterator<Item = &'a str>, target: &Target) {
        let Some(word) = words.next() else {
            return self.targets.remove(target);
        };
        if let Some(child) = self.children.get_mut(word) {
            child.remove_below(words, target);
            if child.children.is_empty() && child.targets.is_empty() {
                self.children.remove(word);
            }
        }
    }

    /// Appends the targets of the patterns that match any of the keys, once for each pattern.
    pub fn select<'a>(
        &'a self,
        keys: &[&str],
        found: &mut Vec<&'a Target>,
        steps: &mut Steps,
    ) -> Option<()> {
        let mut reported = BTreeSet::new();
        for key in keys {
            for node in self.matching(key, steps)? {
                if keys.len() == 1 || reported.insert(std::ptr::from_ref(node)) {
                    found.extend(node.targets.iter());
                }
            }
        }
        Some(())
    }

    /// Returns the nodes that match the key. It follows all patterns at once, so that each word
    /// visits a node at most once.
    fn matching(&self, key: &str, steps: &mut Steps) -> Option<Vec<&Trie>> {
        let mut states = States::default();
        states.enter(self);
        let mut previous = Vec::new();
        for word in words(key) {
            std::mem::swap(&mut previous, &mut states.current);
            steps.take(1 + 2 * previous.len())?;
            states.current.extend(&states.repeating);
            let is_literal = word != ONE_WORD && word != ANY_WORDS;
            for node in previous.drain(..) {
                let literal = node.children.get(word).filter(|_| is_literal);
                for child in literal.into_iter().chain(node.children.get(ONE_WORD)) {
                    states.enter(child);
                }
            }
        }
        Some(states.current)
    }
}

/// The nodes that match the words so far.
#[derive(Default)]
struct States<'a> {
    current: Vec<&'a Trie>,
    /// The nodes of `#` that were reached. They match whatever follows.
    repeating: Vec<&'a Trie>,
    repeating_addresses: BTreeSet<*const Trie>,
}

impl<'a> States<'a> {
    fn enter(&mut self, mut node: &'a Trie) {
        self.current.push(node);
        while let Some(child) = node.children.get(ANY_WORDS)
            && self.repeating_addresses.insert(std::ptr::from_ref(child))
        {
            self.repeating.push(child);
            self.current.push(child);
            node = child;
        }
    }
}
