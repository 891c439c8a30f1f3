//! A copy-on-write sorted map that is cloned often and modified rarely.

use std::borrow::Borrow;
use std::collections::HashSet;
use std::sync::Arc;

/// A part is split when it exceeds this many entries.
const PART_MAX: usize = 128;

type Part<K, V> = Arc<Vec<(K, V)>>;

/// Clones share every part that has not been modified.
#[derive(Debug, Clone)]
pub struct Sorted<K, V> {
    /// No part is empty, and all keys of a part sort before those of the next.
    parts: Vec<Part<K, V>>,
}

impl<K, V> Default for Sorted<K, V> {
    fn default() -> Sorted<K, V> {
        Sorted { parts: Vec::new() }
    }
}

impl<K: Ord, V> Sorted<K, V> {
    /// The part for a key, and the key's index or insertion point in it.
    fn find<Q: Ord + ?Sized>(&self, key: &Q) -> (usize, Result<usize, usize>)
    where
        K: Borrow<Q>,
    {
        let begins_before = |part: &Part<K, V>| part.first().is_some_and(|f| f.0.borrow() <= key);
        let part = self.parts.partition_point(begins_before).saturating_sub(1);
        let of_part = self.parts.get(part);
        let place = of_part.map_or(Err(0), |own| {
            own.binary_search_by(|o| o.0.borrow().cmp(key))
        });
        (part, place)
    }

    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&(K, V)>
    where
        K: Borrow<Q>,
    {
        let (part, place) = self.find(key);
        self.parts.get(part)?.get(place.ok()?)
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.get_key_value(key).map(|(_, value)| value)
    }

    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.get(key).is_some()
    }

    /// Iterates in key order.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        let all = self.parts.iter().flat_map(|part| part.iter());
        all.map(|(key, value)| (key, value))
    }

    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    pub fn len(&self) -> usize {
        self.parts.iter().map(|part| part.len()).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// The entries of the parts that are not shared with `other`.
    pub fn outside<'a>(
        &'a self,
        other: &Sorted<K, V>,
    ) -> impl Iterator<Item = &'a (K, V)> + use<'a, K, V> {
        let shared: HashSet<_> = other.parts.iter().map(Arc::as_ptr).collect();
        let parts = self.parts.iter();
        let own = parts.filter(move |part| !shared.contains(&Arc::as_ptr(part)));
        own.flat_map(|part| part.iter())
    }
}

impl<K: Ord + Clone, V: Clone> Sorted<K, V> {
    /// Returns the previous value.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let (part, place) = self.find(&key);
        let Some(own) = self.parts.get_mut(part).map(Arc::make_mut) else {
            self.parts.push(Arc::new(vec![(key, value)]));
            return None;
        };
        let place = match place {
            Ok(place) => {
                let present = own.get_mut(place)?;
                return Some(std::mem::replace(&mut present.1, value));
            }
            Err(place) => place,
        };
        own.insert(place, (key, value));
        if own.len() > PART_MAX {
            let rest = own.split_off(PART_MAX / 2);
            self.parts.insert(part + 1, Arc::new(rest));
        }
        None
    }

    /// Returns the removed value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let (part, Ok(place)) = self.find(key) else {
            return None;
        };
        let own = self.parts.get_mut(part).map(Arc::make_mut)?;
        let (_, value) = own.remove(place);
        if own.is_empty() {
            self.parts.remove(part);
        }
        Some(value)
    }
}

impl<K: Ord, V: PartialEq> PartialEq for Sorted<K, V> {
    fn eq(&self, other: &Sorted<K, V>) -> bool {
        // Shared parts are equal, so only the rest is compared, regardless of where it is split.
        self.outside(other).eq(other.outside(self))
    }
}

#[cfg(test)]
impl<K: Ord + Borrow<Q>, V, Q: Ord + ?Sized> std::ops::Index<&Q> for Sorted<K, V> {
    type Output = V;

    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("no entry found for key")
    }
}

impl<K: Ord + Clone, V: Clone> FromIterator<(K, V)> for Sorted<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Sorted<K, V> {
        let mut map = Sorted::default();
        for (key, value) in entries {
            map.insert(key, value);
        }
        map
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #[test]
        fn it_is_a_map_and_copies_stay_as_they_were(
            changes in prop::collection::vec((any::<bool>(), 0..600_u16, 1..200_u16, 0..3_u8), 0..20),
        ) {
            let (mut map, mut model) = (Sorted::default(), BTreeMap::new());
            for (adds, from, count, value) in changes {
                let (before, model_before) = (map.clone(), model.clone());
                for key in from..from + count {
                    match adds {
                        true => prop_assert_eq!(map.insert(key, value), model.insert(key, value)),
                        false => prop_assert_eq!(map.remove(&key), model.remove(&key)),
                    }
                }
                prop_assert!(map.iter().eq(&model));
                prop_assert!(before.iter().eq(&model_before));
                prop_assert_eq!((map.len(), map.is_empty()), (model.len(), model.is_empty()));
                prop_assert_eq!(map.get(&from), model.get(&from));
                prop_assert_eq!(before == map, model_before == model);
                let anew: Sorted<_, _> = model.iter().map(|(key, value)| (*key, *value)).collect();
                prop_assert!(anew == map);
            }
        }
    }

    #[test]
    fn a_change_copies_one_part() {
        let before: Sorted<u32, u32> = (0..10_000).map(|n| (n, n)).collect();
        let mut after = before.clone();
        after.insert(5_000, 0);
        assert!(after.outside(&before).count() <= PART_MAX);
    }
}
