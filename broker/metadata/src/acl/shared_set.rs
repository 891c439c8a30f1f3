//! A copy-on-write sorted set that is cloned often and modified rarely.

use crate::sorted::SortedMap;
use std::cmp::Ordering;
use std::sync::Arc;

/// Clones share the parts that have not been modified.
#[derive(Debug, Clone)]
pub struct SharedSet<T>(SortedMap<Arc<T>, ()>);

impl<T: Ord> Default for SharedSet<T> {
    fn default() -> SharedSet<T> {
        SharedSet(SortedMap::default())
    }
}

impl<T: Ord> SharedSet<T> {
    pub fn get(&self, item: &T) -> Option<&Arc<T>> {
        self.0.get_key_value(item).map(|(item, ())| item)
    }

    /// Returns whether the item is new.
    pub fn insert(&mut self, item: Arc<T>) -> bool {
        self.0.insert(item, ()).is_none()
    }

    /// Returns whether the item was present.
    pub fn remove(&mut self, item: &T) -> bool {
        self.0.remove(item).is_some()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Arc<T>> {
        self.0.keys()
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the items that are only in this set, and the items that are only in `other`.
    pub fn differences<'a>(
        &'a self,
        other: &'a SharedSet<T>,
    ) -> (Vec<&'a Arc<T>>, Vec<&'a Arc<T>>) {
        let (mut here, mut there) = (Vec::new(), Vec::new());
        let outside = |of: &'a Self, other: &Self| of.0.unshared(&other.0).map(|(item, ())| item);
        let (mut own, mut others) = (outside(self, other), outside(other, self));
        let (mut one, mut another) = (own.next(), others.next());
        loop {
            let order = match (one, another) {
                (None, None) => return (here, there),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some(one), Some(another)) => one.cmp(another),
            };
            if order.is_lt() {
                here.extend(one);
            }
            if order.is_gt() {
                there.extend(another);
            }
            if order.is_le() {
                one = own.next();
            }
            if order.is_ge() {
                another = others.next();
            }
        }
    }
}

impl<T: Ord> PartialEq for SharedSet<T> {
    fn eq(&self, other: &SharedSet<T>) -> bool {
        self.0 == other.0
    }
}

impl<T: Ord> Extend<Arc<T>> for SharedSet<T> {
    fn extend<I: IntoIterator<Item = Arc<T>>>(&mut self, items: I) {
        for item in items {
            self.insert(item);
        }
    }
}

impl<T: Ord> FromIterator<Arc<T>> for SharedSet<T> {
    fn from_iter<I: IntoIterator<Item = Arc<T>>>(items: I) -> SharedSet<T> {
        let mut set = SharedSet::default();
        set.extend(items);
        set
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn behaves_like_a_set_and_clones_are_unaffected(
            changes in prop::collection::vec((any::<bool>(), 0..600_u16, 1..200_u16), 0..20),
        ) {
            let (mut set, mut model) = (SharedSet::default(), BTreeSet::new());
            for (adds, from, count) in changes {
                let (before, model_before) = (set.clone(), model.clone());
                for item in from..from + count {
                    match adds {
                        true => prop_assert_eq!(set.insert(Arc::new(item)), model.insert(item)),
                        false => prop_assert_eq!(set.remove(&item), model.remove(&item)),
                    }
                }
                prop_assert!(set.iter().map(|item| **item).eq(model.iter().copied()));
                prop_assert!(before.iter().map(|item| **item).eq(model_before.iter().copied()));
                prop_assert_eq!((set.len(), set.is_empty()), (model.len(), model.is_empty()));
                prop_assert_eq!(set.get(&from).map(|item| **item), model.get(&from).copied());
                let (removed, new) = before.differences(&set);
                prop_assert!(removed.into_iter().map(|i| **i).eq(model_before.difference(&model).copied()));
                prop_assert!(new.into_iter().map(|i| **i).eq(model.difference(&model_before).copied()));
                prop_assert_eq!(before == set, model_before == model);
                let rebuilt: SharedSet<u16> = model.iter().copied().map(Arc::new).collect();
                prop_assert!(rebuilt == set);
            }
        }
    }
}
