//! Checks that a partition has at most one owner in a consumer group at a time.

use std::collections::{BTreeMap, HashMap};

use super::Anomaly;
use crate::history::{History, Key, Kind, Op, ProcessId};

/// Finds partitions that two members of a group owned in the same generation.
///
/// A member that missed a generation may still own a partition that has since been reassigned. The
/// protocol allows this: the member revokes it when it learns of its next generation.
#[must_use]
pub fn two_owners(history: &History) -> Vec<Anomaly> {
    let mut found = Vec::new();
    let mut group_of: HashMap<ProcessId, &str> = HashMap::new();
    // The last generation in which each member owned each partition.
    let mut last_owned: HashMap<(ProcessId, &Key), i32> = HashMap::new();
    let mut owners: BTreeMap<(&str, i32, &Key), ProcessId> = BTreeMap::new();
    for event in history.events.iter().filter(|event| event.kind == Kind::Ok) {
        let process = event.process;
        match &event.op {
            Op::Join { group } => {
                group_of.insert(process, group);
            }
            Op::Own {
                generation,
                gained,
                keys,
            } => {
                let group = group_of.get(&process).copied().unwrap_or_default();
                for key in keys {
                    let before = last_owned.insert((process, key), *generation);
                    let missed_none = before.is_some_and(|before| before + 1 >= *generation);
                    if !gained && !missed_none {
                        continue;
                    }
                    let owner = owners.entry((group, *generation, key)).or_insert(process);
                    if *owner != process {
                        found.push(Anomaly::TwoOwners {
                            group: group.to_owned(),
                            generation: *generation,
                            key: key.clone(),
                            processes: [*owner, process],
                        });
                    }
                }
            }
            _ => {}
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a sequence of `(process, generation, gained)` events for one partition. Processes 1
    /// and 2 are in the same group.
    fn found(owned: &[(ProcessId, i32, bool)]) -> Vec<Anomaly> {
        let mut history = History::default();
        history.join(1, "g");
        history.join(2, "g");
        history.join(3, "another");
        for (process, generation, gained) in owned {
            let own = Op::Own {
                generation: *generation,
                gained: *gained,
                keys: vec!["t-0".into()],
            };
            history.push(*process, Kind::Ok, own);
        }
        two_owners(&history)
    }

    #[test]
    fn a_partition_reassigned_between_generations_has_one_owner() {
        let transferred = [(1, 1, true), (1, 2, false), (2, 3, true), (1, 4, true)];
        assert_eq!(found(&transferred), []);
        // Generations are per group.
        assert_eq!(found(&[(1, 1, true), (3, 1, true)]), []);
    }

    #[test]
    fn a_partition_given_to_two_in_one_generation_has_two_owners() {
        let expected = Anomaly::TwoOwners {
            group: "g".into(),
            generation: 4,
            key: "t-0".into(),
            processes: [1, 2],
        };
        assert_eq!(found(&[(1, 4, true), (2, 4, true)]), [expected]);
    }

    #[test]
    fn a_partition_reassigned_before_its_revocation_has_two_owners() {
        assert_eq!(found(&[(1, 4, true), (2, 5, true), (1, 5, false)]).len(), 1);
        assert_eq!(found(&[(1, 4, true), (1, 5, false), (2, 5, true)]).len(), 1);
    }

    #[test]
    fn a_member_that_missed_a_generation_may_revoke_late() {
        assert_eq!(found(&[(1, 4, true), (2, 6, true), (1, 6, false)]), []);
    }
}
