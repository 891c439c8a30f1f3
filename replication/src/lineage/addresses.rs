//! The peer addresses that a data directory stores, and whether they still apply (decision 0055).
//!
//! A copy of a directory has the addresses of its original's cluster. A broker that starts at another
//! address, with seed brokers that name none of those, may be such a copy, and must not call them.

use super::roster::Roster;
use std::collections::BTreeMap;

/// `HOST:PORT` by broker id.
pub type AddressMap = BTreeMap<i32, String>;

impl Roster {
    /// Whether this broker or its sponsor has ever changed its address. The metadata may then have the
    /// addresses of another cluster.
    pub fn has_moved(&self) -> bool {
        !self.former_addresses.is_empty()
    }

    /// Whether broker `me` may call the former addresses in a run with these seed brokers.
    pub fn trusts_former_addresses(&self, me: i32, seeds: &AddressMap) -> bool {
        let mut others = seeds.iter().filter(|(seed, _)| **seed != me);
        others.any(|(seed, at)| self.former_addresses.get(seed) == Some(at))
    }

    /// Records that broker `me` starts at `address`. `registered` has the addresses in the stored
    /// metadata. Returns true if the broker has moved, and has set its peers' addresses aside.
    pub fn start_at(&mut self, me: i32, address: &str, mut registered: AddressMap) -> bool {
        let stored = std::mem::replace(&mut self.own_address, address.to_owned());
        let previous = Some(stored).filter(|own| !own.is_empty());
        let previous = previous.or(registered.remove(&me));
        let Some(previous) = previous.filter(|previous| previous != address) else {
            return false;
        };
        let mut known = if self.has_moved() {
            AddressMap::new()
        } else {
            registered
        };
        known.append(&mut self.addresses);
        let former = &mut self.former_addresses;
        let has_returned = former.get(&me).is_some_and(|own| own == address);
        if has_returned {
            self.addresses.clone_from(former);
            self.addresses.retain(|id, at| *id != me && !at.is_empty());
        }
        if !known.is_empty() {
            *former = known;
            former.insert(me, previous);
        }
        !has_returned && self.has_moved()
    }

    /// Records the address from a peer's hello, or from a sponsor. Returns whether anything has changed.
    pub fn record_announced(&mut self, peer: i32, address: &str) -> bool {
        self.addresses.insert(peer, address.to_owned()).as_deref() != Some(address)
    }

    /// Forgets an unregistered peer. Returns whether anything has changed.
    pub fn forget_address(&mut self, peer: i32) -> bool {
        let former = self.former_addresses.get_mut(&peer).map(std::mem::take);
        self.addresses.remove(&peer).is_some() || former.is_some_and(|at| !at.is_empty())
    }

    /// Records an address from the metadata, which may be older than a stored one. Returns whether
    /// anything has changed.
    pub fn record_registered(&mut self, peer: i32, address: &str) -> bool {
        let is_unknown = !self.addresses.contains_key(&peer) && !self.has_moved();
        is_unknown && self.record_announced(peer, address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn at(site: &str, brokers: &[i32]) -> AddressMap {
        brokers
            .iter()
            .map(|id| (*id, format!("{site}:{id}")))
            .collect()
    }

    /// Starts broker 1 of three that are registered at the site `a`, and returns the addresses that it
    /// calls besides its seeds.
    fn start(stored: &mut Roster, site: &str, seeds: &AddressMap) -> AddressMap {
        stored.start_at(1, &format!("{site}:1"), at("a", &[1, 2, 3]));
        for (peer, address) in at("a", &[2, 3]) {
            stored.record_registered(peer, &address);
        }
        let mut called = stored.former_addresses.clone();
        called.retain(|id, _| *id != 1 && stored.trusts_former_addresses(1, seeds));
        called.extend(stored.addresses.clone());
        called
    }

    /// The addresses of that broker, as this build and two older ones store them.
    fn originals() -> [Roster; 3] {
        let stored = |own: &str, peers| Roster {
            own_address: own.to_owned(),
            addresses: at("a", peers),
            ..Roster::default()
        };
        [stored("a:1", &[2, 3]), stored("", &[2, 3]), stored("", &[])]
    }

    #[test]
    fn a_broker_keeps_its_peers_if_it_has_stayed_or_its_seeds_name_one() {
        for original in originals() {
            for (site, seeds) in [
                ("a", at("a", &[])),
                ("a", at("b", &[2, 7])),
                ("b", at("a", &[3])),
            ] {
                assert_eq!(start(&mut original.clone(), site, &seeds), at("a", &[2, 3]));
            }
        }
    }

    #[test]
    fn starts_at_wrong_addresses_are_undone_by_one_at_the_right_address() {
        for mut stored in originals() {
            let called = ["b", "c", "a"].map(|site| start(&mut stored, site, &AddressMap::new()));
            assert_eq!(called, [at("a", &[]), at("a", &[]), at("a", &[2, 3])]);
        }
    }

    #[test]
    fn a_seed_of_the_original_has_no_effect_once_it_is_removed_from_the_list() {
        for mut stored in originals() {
            start(&mut stored, "b", &at("a", &[3]));
            stored.record_announced(2, "b:2");
            assert_eq!(start(&mut stored, "b", &at("b", &[1, 2])), at("b", &[2]));
        }
    }

    proptest! {
        #[test]
        fn a_copy_at_other_addresses_never_calls_one_of_its_original(
            original in 0..3_usize,
            starts in prop::collection::vec(("[bcd]", prop::collection::vec(1..4, 0..3)), 1..8),
        ) {
            let mut stored = originals()[original].clone();
            for (site, running) in starts {
                let seeds = at(&site, &running);
                let called = start(&mut stored, &site, &seeds);
                for (peer, address) in seeds.iter().filter(|(peer, _)| **peer != 1) {
                    stored.record_announced(*peer, address);
                }
                // The copy may learn of a broker that has joined the original.
                stored.record_registered(4, "a:4");
                prop_assert!(stored.has_moved(), "{stored:?}");
                prop_assert!(called.values().all(|at| !at.starts_with('a')), "{stored:?}");
            }
        }
    }
}
