//! Chooses the replicas to add or remove when only the replication factor changes.

use anyhow::{Result, bail};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A live broker.
#[derive(Debug, Clone)]
pub struct Candidate {
    pub rack: Option<String>,
    /// The number of replicas that the broker has, or is planned to have.
    pub replicas: usize,
    pub is_decommissioning: bool,
    pub is_cordoned: bool,
}

/// The live brokers, by id.
pub struct Placement(pub BTreeMap<i32, Candidate>);

impl Placement {
    /// The replica list with `factor` replicas that is nearest to `current`.
    ///
    /// A new replica goes to the rack with the fewest replicas of the partition, and there to the
    /// broker with the fewest replicas in total. Replicas are removed from dead and decommissioned
    /// brokers first, then those that are not `in_sync`, and then from the fullest rack. The preferred
    /// leader stays unless it is one of the first two kinds.
    ///
    /// # Errors
    /// Fails if too few live brokers can take the new replicas.
    pub fn resize(&mut self, current: &[i32], in_sync: &[i32], factor: usize) -> Result<Vec<i32>> {
        let mut replicas = current.to_vec();
        while replicas.len() < factor {
            let Some(added) = self.best_addition(&replicas) else {
                bail!(
                    "--replication-factor {factor} exceeds the number of live brokers that are not \
                     cordoned or being decommissioned; `tidelog cluster balance` shows the brokers"
                );
            };
            self.0.entry(added).and_modify(|b| b.replicas += 1);
            replicas.push(added);
        }
        while replicas.len() > factor {
            let removed = replicas.remove(self.best_removal(&replicas, in_sync));
            let broker = self.0.entry(removed);
            broker.and_modify(|b| b.replicas = b.replicas.saturating_sub(1));
        }
        Ok(replicas)
    }

    fn best_addition(&self, replicas: &[i32]) -> Option<i32> {
        let brokers = self.0.iter().filter(|(_, b)| !b.is_cordoned);
        let free = brokers.filter(|(id, b)| !b.is_decommissioning && !replicas.contains(id));
        let best = free.min_by_key(|(_, b)| (self.count_in_rack(b, replicas), b.replicas));
        best.map(|(id, _)| *id)
    }

    /// Returns a position in `replicas`.
    fn best_removal(&self, replicas: &[i32], in_sync: &[i32]) -> usize {
        let value = |position: &usize| {
            let id = replicas[*position];
            let staying = self.0.get(&id).filter(|b| !b.is_decommissioning);
            let load = staying.map(|b| Reverse((self.count_in_rack(b, replicas), b.replicas)));
            let is_alive = self.0.contains_key(&id);
            let is_preferred = *position == 0;
            (
                is_alive,
                staying.is_some(),
                in_sync.contains(&id),
                is_preferred,
                load,
            )
        };
        (0..replicas.len()).rev().min_by_key(value).unwrap_or(0)
    }

    /// How many of `replicas` are in the rack of `broker`. The racks of dead brokers are unknown.
    fn count_in_rack(&self, broker: &Candidate, replicas: &[i32]) -> usize {
        let known = replicas.iter().filter_map(|id| self.0.get(id));
        known.filter(|other| other.rack == broker.rack).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Brokers 1, 2 and so on, in these racks.
    fn placement(racks: &str) -> Placement {
        let candidate = |rack: char| Candidate {
            rack: Some(rack.to_string()),
            replicas: 0,
            is_decommissioning: false,
            is_cordoned: false,
        };
        Placement((1..).zip(racks.chars().map(candidate)).collect())
    }

    #[test]
    fn new_replicas_are_spread_over_racks_and_then_over_brokers() {
        let mut brokers = placement("aabbcc");
        assert_eq!(brokers.resize(&[2], &[2], 3).unwrap(), [2, 3, 5]);
        assert_eq!(brokers.resize(&[2], &[2], 3).unwrap(), [2, 4, 6]);
        assert_eq!(brokers.resize(&[6, 1], &[6, 1], 2).unwrap(), [6, 1]);
    }

    #[test]
    fn a_decommissioned_broker_gets_no_replica_and_loses_its_own_first() {
        let mut brokers = placement("abc");
        brokers.0.get_mut(&1).unwrap().is_decommissioning = true;
        assert_eq!(brokers.resize(&[3], &[3], 2).unwrap(), [3, 2]);
        let error = brokers.resize(&[3], &[3], 3).unwrap_err().to_string();
        assert!(
            error.contains("exceeds the number of live brokers"),
            "{error}"
        );
        assert_eq!(brokers.resize(&[1, 2, 3], &[1, 2, 3], 2).unwrap(), [2, 3]);
    }

    #[test]
    fn the_replicas_that_protect_least_are_removed() {
        let all = [1, 2, 3, 4];
        let resize = |current: &[i32], in_sync: &[i32], factor| {
            placement("aabc").resize(current, in_sync, factor).unwrap()
        };
        assert_eq!(resize(&all, &all, 3), [1, 3, 4], "the fullest rack");
        assert_eq!(resize(&all, &[1, 2, 4], 3), [1, 2, 4], "out of sync");
        assert_eq!(resize(&[9, 3, 4], &[9, 3, 4], 2), [3, 4], "dead");
        assert_eq!(resize(&all, &all, 1), [1], "the preferred leader stays");
    }
}
