//! A copy-on-write map that is cloned often and modified rarely.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::Arc;

/// Number of shards, a power of two. Clones share every shard that has not been modified.
const PARTS: usize = 256;

/// Keyed by hashes. The caller computes them and handles collisions. An entry whose value equals
/// the default is removed.
#[derive(Debug, Clone)]
pub struct SharedMap<V>(Vec<Arc<Part<V>>>);

type Part<V> = HashMap<u64, V, BuildHasherDefault<IdentityHasher>>;

impl<V> Default for SharedMap<V> {
    fn default() -> SharedMap<V> {
        SharedMap(vec![Arc::default(); PARTS])
    }
}

/// Uses the bits that matter least to [`HashMap`] itself.
fn part(hash: u64) -> usize {
    (hash >> 40) as usize % PARTS
}

impl<V: Clone + Default + PartialEq> SharedMap<V> {
    pub fn get(&self, hash: u64) -> Option<&V> {
        self.0.get(part(hash))?.get(&hash)
    }

    pub fn update(&mut self, hash: u64, change: impl FnOnce(&mut V)) {
        let Some(part) = self.0.get_mut(part(hash)).map(Arc::make_mut) else {
            return;
        };
        let value = part.entry(hash).or_default();
        change(value);
        if *value == V::default() {
            part.remove(&hash);
        }
    }
}

/// An identity hasher for keys that are hashes already.
#[derive(Debug, Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
