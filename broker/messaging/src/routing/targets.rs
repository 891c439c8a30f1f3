//! The targets of bindings.

use crate::catalog::QueueId;
use crate::persistent::PersistentMap;
use std::sync::Arc;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    Queue(QueueId),
    Exchange(Arc<str>),
}

/// A set that counts its insertions, because bindings that differ only in their arguments have the
/// same place in an index.
#[derive(Debug, Clone, PartialEq)]
pub struct Counted<T>(PersistentMap<T, u32>);

impl<T> Default for Counted<T> {
    fn default() -> Counted<T> {
        Counted(PersistentMap::default())
    }
}

impl<T: Ord + Clone> Counted<T> {
    pub fn add(&mut self, item: T) {
        *self.0.get_or_default(item) += 1;
    }

    pub fn remove(&mut self, item: &T) {
        match self.0.get_mut(item) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.0.remove(item)),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.keys()
    }
}
