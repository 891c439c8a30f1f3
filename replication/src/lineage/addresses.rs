//! The peer addresses that a data directory stores, and whether they still apply (decision 0055).
//!
//! A copy of a directory has the addresses of its original's cluster. A broker that starts at another
//! address, with seed brokers that name none of those, may be such a copy, and must not call them.

use super::roster::Roster;
use std::collections::BTreeMap;

/// `HOST:PORT` by broker id.
pub type AddressMap = BTreeMap<i32, String>;

impl Roster {
    /// Whether this broker or its sponsor has ever moved away from its peers. The metadata may then have
    /// the addresses of another cluster.
    pub fn has_moved(&self) -> bool {
        !self.former_addresses.is_empty()
    }

    /// Records that broker `me` starts at `address`. `registered` has the addresses in the stored
    /// metadata. Returns true if the broker has moved away from the peers that it knows.
    pub fn start_at(
        &mut self,
        me: i32,
        address: &str,
        seeds: &AddressMap,
        mut registered: AddressMap,
    ) -> bool {
        let stored = std::mem::replace(&mut self.own_address, address.to_owned());
        let registered_own = registered.remove(&me);
        let previous = Some(stored)
            .filter(|own| !own.is_empty())
            .or(registered_own);
        let Some(previous) = previous.filter(|previous| previous != address) else {
            return false;
        };
        let mut known = registered;
        known.retain(|_, _| !self.has_moved());
        known.extend(self.addresses.clone());
        if seeds.iter().any(|(seed, at)| known.get(seed) == Some(at)) {
            return false;
        }
        let has_returned = self
            .former_addresses
            .get(&me)
            .is_some_and(|former| former == address);
        self.addresses.clone_from(&self.former_addresses);
        self.addresses
            .retain(|peer, at| has_returned && *peer != me && !at.is_empty());
        if !known.is_empty() {
            // A return must not mix these addresses with those of an earlier site.
            self.former_addresses.values_mut().for_each(String::clear);
            self.former_addresses.extend(known);
            self.former_addresses.insert(me, previous);
        }
        !has_returned && self.has_moved()
    }

    /// Records the address from a peer's hello, or from a sponsor. Returns whether anything has changed.
    pub fn record_announced(&mut self, peer: i32, address: &str) -> bool {
        self.addresses.insert(peer, address.to_owned()).as_deref() != Some(address)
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

    /// Starts broker 1 of three that are registered at the site `a`.
    fn start(stored: &mut Roster, site: &str, seeds: &AddressMap) -> bool {
        stored.start_at(1, &format!("{site}:1"), seeds, at("a", &[1, 2, 3]))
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
                let mut stored = original.clone();
                assert!(!start(&mut stored, site, &seeds));
                assert!(
                    stored.addresses == original.addresses && stored.former_addresses.is_empty()
                );
            }
        }
    }

    #[test]
    fn starts_at_wrong_addresses_are_undone_by_one_at_the_right_address() {
        for mut stored in originals() {
            let moves = ["b", "c", "a"].map(|site| start(&mut stored, site, &AddressMap::new()));
            assert_eq!(moves, [true, true, false]);
            assert_eq!(stored.addresses, originals()[0].addresses);
        }
    }

    proptest! {
        #[test]
        fn a_copy_at_other_addresses_never_stores_one_of_its_original(
            original in 0..3_usize,
            starts in prop::collection::vec(("[bcd]", prop::collection::vec(1..4, 0..3)), 1..8),
        ) {
            let mut stored = originals()[original].clone();
            for (site, running) in starts {
                let seeds = at(&site, &running);
                start(&mut stored, &site, &seeds);
                for (peer, address) in seeds.iter().filter(|(peer, _)| **peer != 1) {
                    stored.record_announced(*peer, address);
                }
                // The copy may learn of a broker that has joined the original.
                stored.record_registered(4, "a:4");
                prop_assert!(stored.has_moved(), "{stored:?}");
                prop_assert!(stored.addresses.values().all(|at| !at.starts_with('a')), "{stored:?}");
            }
        }
    }
}
