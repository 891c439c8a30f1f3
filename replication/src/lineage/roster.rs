//! `peers.json`: which data directory of each broker this broker accepts, and what it knows about
//! its own.

use crate::ids::BrokerId;
use crate::state_files::{self, write_json};
use crate::status::Facts;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

pub const FILE_NAME: &str = state_files::PEERS;

/// One data directory of a broker, much as KIP-853 pairs a voter's id with a directory id.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Incarnation {
    /// Chosen at random when the directory is created.
    #[serde(with = "hexadecimal")]
    pub id: u128,
    /// 0 for the first directory of a broker. It rises with each one that the cluster admits later.
    pub generation: u64,
}

/// How an incarnation relates to the one that is accepted for the same broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    Accepted,
    /// It takes the place of the accepted one, if there is any.
    Newer,
    /// The accepted one has replaced it.
    Replaced,
    /// It is another directory of the same generation.
    Conflicting,
}

impl Incarnation {
    pub fn relation_to(self, accepted: Option<Incarnation>) -> Relation {
        let Some(accepted) = accepted else {
            return Relation::Newer;
        };
        match self.generation.cmp(&accepted.generation) {
            Ordering::Greater => Relation::Newer,
            _ if self.id == accepted.id => Relation::Accepted,
            Ordering::Less => Relation::Replaced,
            Ordering::Equal => Relation::Conflicting,
        }
    }
}

/// The contents of the file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    pub own: Incarnation,
    /// The cluster that this directory has met before it joined one. Empty if there is none.
    pub met_cluster: String,
    /// The cluster has admitted another directory in place of this one.
    pub is_replaced: bool,
    /// The checksum of the forced recovery that has declared this directory lost. If `is_replaced` is
    /// not set, an operator has overruled that recovery.
    #[serde(default)]
    pub lost_by: Option<u32>,
    /// Another process with this broker's id was running when this directory was last started.
    #[serde(default)]
    pub is_duplicate: bool,
    /// The brokers that have seen a later state of this directory, which is therefore an older copy.
    #[serde(default)]
    pub witnesses: Vec<i32>,
    /// By broker id.
    pub peers: BTreeMap<i32, Incarnation>,
    /// The peer addresses of the metadata group's voters at this directory's admission, by broker
    /// id. They are kept until the rebuild has ended.
    pub voters_at_admission: BTreeMap<i32, String>,
    /// The last known peer addresses, by broker id.
    #[serde(default)]
    pub addresses: BTreeMap<i32, String>,
    /// This broker's peer address at its last start. Older builds store none.
    #[serde(default)]
    pub own_address: String,
    /// The addresses from before this broker has moved, including its own; empty where unknown. They
    /// apply again if it moves back.
    #[serde(default)]
    pub former_addresses: BTreeMap<i32, String>,
}

impl Roster {
    /// Reads the roster of the directory with this incarnation id. Older builds have written none.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is corrupt.
    pub fn read(data_dir: &Path, incarnation: u128) -> io::Result<Roster> {
        let stored = state_files::read_json::<Roster>(data_dir, FILE_NAME)?;
        // The file may be all that is left of an earlier directory at this path.
        let own = stored.filter(|roster| roster.own.id == incarnation);
        Ok(own.unwrap_or_else(|| Roster::new(incarnation)))
    }

    pub fn new(incarnation: u128) -> Roster {
        Roster {
            own: Incarnation {
                id: incarnation,
                generation: 0,
            },
            ..Roster::default()
        }
    }

    /// Replaces the file atomically and durably.
    pub fn write(&self, data_dir: &Path) -> io::Result<()> {
        write_json(data_dir, FILE_NAME, self)
    }

    /// Removes the marks with which its peers keep this directory from taking part. Returns whether it
    /// had one.
    pub fn clear_marks(&mut self) -> bool {
        let was_older_copy = !std::mem::take(&mut self.witnesses).is_empty();
        std::mem::take(&mut self.is_replaced) || was_older_copy
    }

    /// What the marks say about the directory before its broker has started.
    pub fn facts(&self) -> Facts {
        Facts {
            is_replaced: self.is_replaced,
            is_older_copy: !self.witnesses.is_empty(),
            ..Facts::default()
        }
    }

    pub fn peer(&self, broker: BrokerId) -> Option<Incarnation> {
        self.peers.get(&broker.0).copied()
    }
}

/// Many JSON readers round integers of 128 bits.
mod hexadecimal {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub fn serialize<S: Serializer>(value: &u128, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&format!("{value:032x}"))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u128, D::Error> {
        u128::from_str_radix(&String::deserialize(deserializer)?, 16).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn incarnation() -> impl Strategy<Value = Incarnation> {
        any::<(u128, u64)>().prop_map(|(id, generation)| Incarnation { id, generation })
    }

    #[test]
    fn only_a_higher_generation_takes_the_place_of_a_directory() {
        let of = |id, generation| Incarnation { id, generation };
        for (presented, relation) in [
            (of(7, 2), Relation::Accepted),
            (of(7, 0), Relation::Accepted),
            (of(7, 3), Relation::Newer),
            (of(8, 3), Relation::Newer),
            (of(8, 2), Relation::Conflicting),
            (of(8, 1), Relation::Replaced),
        ] {
            assert_eq!(presented.relation_to(Some(of(7, 2))), relation);
            assert_eq!(presented.relation_to(None), Relation::Newer);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn a_roster_is_read_back_only_whole_and_only_by_its_directory(
            own in incarnation(),
            (met_cluster, is_replaced) in any::<(String, bool)>(),
            peers in prop::collection::btree_map(any::<i32>(), incarnation(), 0..4),
            voters_at_admission in prop::collection::btree_map(any::<i32>(), ".*", 0..4),
            cut in any::<prop::sample::Index>(),
        ) {
            let dir = tempfile::tempdir().expect("a directory");
            let addresses = voters_at_admission.clone();
            let (own_address, former_addresses) = (met_cluster.clone(), addresses.clone());
            let (lost_by, is_duplicate) = (is_replaced.then_some(7), !is_replaced);
            let witnesses = peers.keys().copied().collect();
            let roster = Roster {
                own, met_cluster, is_replaced, lost_by, is_duplicate, witnesses, peers,
                voters_at_admission, addresses, own_address, former_addresses,
            };
            roster.write(dir.path()).expect("written");
            prop_assert_eq!(Roster::read(dir.path(), own.id).expect("read"), roster);
            let other = !own.id;
            prop_assert_eq!(Roster::read(dir.path(), other).expect("read"), Roster::new(other));

            let file = dir.path().join(FILE_NAME);
            let bytes = std::fs::read(&file).expect("read");
            std::fs::write(&file, &bytes[..cut.index(bytes.len())]).expect("written");
            prop_assert!(Roster::read(dir.path(), own.id).is_err());
        }
    }
}
