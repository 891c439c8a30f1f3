//! Groups members by subscription. Most members of a group have the same one, so work that visits
//! each distinct subscription once does not grow with members times topics.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The ids of the members that have each subscription `S`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Subscribers<S>(BTreeMap<S, BTreeSet<String>>);

impl<S: Ord> Subscribers<S> {
    pub fn insert(&mut self, subscription: S, id: &str) {
        self.0
            .entry(subscription)
            .or_default()
            .insert(id.to_owned());
    }

    pub fn remove(&mut self, subscription: &S, id: &str) {
        if let Some(ids) = self.0.get_mut(subscription) {
            ids.remove(id);
            if ids.is_empty() {
                self.0.remove(subscription);
            }
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = (&S, &BTreeSet<String>)> {
        self.0.iter()
    }

    pub fn subscriptions(&self) -> impl Iterator<Item = &S> {
        self.0.keys()
    }
}

/// Returns the subscribers of each topic, as ascending positions in `members`, which yields each
/// member's subscription. A subscription that several members borrow is read only once.
pub fn by_topic<'a, S: 'a, T: Ord, I: Iterator<Item = T>>(
    members: impl Iterator<Item = &'a S>,
    topics_of: impl Fn(&'a S) -> I,
) -> BTreeMap<T, Rc<[usize]>> {
    let mut members_of: BTreeMap<*const S, Vec<usize>> = BTreeMap::new();
    let mut subscriptions_of: BTreeMap<T, Vec<*const S>> = BTreeMap::new();
    for (position, subscription) in members.enumerate() {
        let address = std::ptr::from_ref(subscription);
        let positions = members_of.entry(address).or_default();
        if positions.is_empty() {
            for topic in topics_of(subscription) {
                subscriptions_of.entry(topic).or_default().push(address);
            }
        }
        positions.push(position);
    }
    let mut lists: BTreeMap<Vec<*const S>, Rc<[usize]>> = BTreeMap::new();
    let each = subscriptions_of.into_iter().map(|(topic, addresses)| {
        let list = lists.entry(addresses).or_insert_with_key(|addresses| {
            let all = addresses.iter().flat_map(|address| &members_of[address]);
            let mut positions: Vec<usize> = all.copied().collect();
            positions.sort_unstable();
            Rc::from(positions)
        });
        (topic, Rc::clone(list))
    });
    each.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[test]
    fn a_shared_subscription_is_read_once() {
        let (wide, narrow) = (BTreeSet::from(['a', 'b', 'c']), BTreeSet::from(['c']));
        let reads = Cell::new(0);
        let found = by_topic([&wide, &narrow, &wide].into_iter(), |topics| {
            reads.set(reads.get() + 1);
            topics.iter().copied()
        });
        assert_eq!(reads.get(), 2);
        assert_eq!(found[&'a'].to_vec(), [0, 2]);
        assert_eq!(found[&'c'].to_vec(), [0, 1, 2]);
        assert!(Rc::ptr_eq(&found[&'a'], &found[&'b']));
    }
}
