//! Chooses the voters of the metadata group: live brokers, spread over the racks.

use std::collections::BTreeSet;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_replication::{BrokerId, Members, TargetMembers};

/// The most voters in the metadata group. The other brokers are learners.
const VOTERS_MAX: usize = 5;
/// With fewer voters, the group would not survive the loss of one.
const VOTERS_MIN: usize = 3;

/// Computes the target members of the metadata group.
///
/// A voter loses its seat if it is unregistered, absent, `dead` or being decommissioned, and live
/// brokers fill free seats. While all remaining voters are `alive`, seats also move between racks. All
/// other registered brokers that are not absent are learners.
pub(super) fn target_members(
    image: &MetadataImage,
    members: &Members,
    alive: &[BrokerId],
    dead: &BTreeSet<BrokerId>,
) -> TargetMembers {
    let current: BTreeSet<BrokerId> = members.configs.iter().flatten().copied().collect();
    let leaving = image.decommissioning();
    let is_gone = |b: &BrokerId| image.retired.contains(b) || image.replacements.is_absent(*b);
    let is_leaving = |b: &BrokerId| is_gone(b) || leaving.contains(b);
    let (dead_voters, staying): (Vec<BrokerId>, Vec<BrokerId>) = (current.iter())
        .filter(|b| !is_leaving(b))
        .partition(|b| dead.contains(b));
    let others = image.brokers.keys().copied();
    let others = others.filter(|b| !current.contains(b) && alive.contains(b) && !is_leaving(b));
    let candidates: Vec<BrokerId> = staying.iter().copied().chain(others).collect();

    let mut voters = spread(image, Vec::new(), &candidates, VOTERS_MAX);
    // Three voters in three racks survive the loss of any rack, and five of which three share one do not.
    let mut sizes = (VOTERS_MIN..=voters.len()).rev();
    if let Some(size) = sizes.find(|size| survives_a_rack(image, &voters[..*size])) {
        voters.truncate(size);
    }
    // A voter that has not registered yet is a seed broker of a cluster that is being formed.
    let is_up = |b: &BrokerId| alive.contains(b) && image.brokers.contains_key(b);
    if !staying.iter().all(is_up) {
        // Taking a live voter's seat away now could use up the reserve.
        voters = spread(image, staying, &candidates, voters.len());
    }
    let missing = VOTERS_MIN.saturating_sub(voters.len());
    voters.extend(dead_voters.into_iter().take(missing));
    if voters.is_empty() {
        // Decommissioned brokers remain voters if there are no others.
        voters.extend(current.iter().filter(|b| !is_gone(b)));
    }
    voters.sort_unstable();
    let learners = image.brokers.keys().copied().filter(|b| !is_gone(b));
    TargetMembers {
        learners: learners.filter(|b| !voters.contains(b)).collect(),
        voters,
    }
}

/// Extends `voters` to `seats` brokers, each time with the first of the candidates whose racks have
/// the fewest voters.
fn spread(
    image: &MetadataImage,
    mut voters: Vec<BrokerId>,
    candidates: &[BrokerId],
    seats: usize,
) -> Vec<BrokerId> {
    while voters.len() < seats {
        let free = candidates.iter().filter(|b| !voters.contains(b));
        match free.min_by_key(|b| in_rack_of(image, **b, &voters)) {
            Some(next) => voters.push(*next),
            None => break,
        }
    }
    voters
}

/// The number of `voters` in the rack of `broker`; 0 if it has no rack.
fn in_rack_of(image: &MetadataImage, broker: BrokerId, voters: &[BrokerId]) -> usize {
    let rack = |id: &BrokerId| image.brokers.get(id)?.rack.as_deref();
    let same = |own| voters.iter().filter(|b| rack(b) == Some(own)).count();
    rack(&broker).map_or(0, same)
}

fn survives_a_rack(image: &MetadataImage, voters: &[BrokerId]) -> bool {
    let is_minority = |b: &BrokerId| in_rack_of(image, *b, voters) * 2 < voters.len();
    voters.iter().all(is_minority)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tidelog_broker_metadata::metadata::command::RegisterBroker;

    /// Brokers from 1 on. Each letter is a rack, and `-` is a broker without one.
    fn image(racks: &str) -> MetadataImage {
        let mut image = MetadataImage::default();
        for (rack, id) in racks.chars().zip(1..) {
            let mut meta = RegisterBroker {
                id,
                ..RegisterBroker::default()
            }
            .meta();
            meta.rack = (rack != '-').then(|| rack.to_string());
            image.brokers.insert(BrokerId(id), meta);
        }
        image
    }

    /// The next voters. The `dead` brokers are down too.
    fn next(image: &MetadataImage, voters: &[i32], down: &[i32], dead: &[i32]) -> Vec<i32> {
        let members = Members {
            configs: vec![voters.iter().copied().map(BrokerId).collect()],
            learners: BTreeSet::new(),
            committed: true,
        };
        let alive = (1..=9).filter(|id| !down.contains(id) && !dead.contains(id));
        let alive: Vec<BrokerId> = alive.map(BrokerId).collect();
        let dead = dead.iter().copied().map(BrokerId).collect();
        let target = target_members(image, &members, &alive, &dead);
        for id in image.brokers.keys() {
            assert_ne!(target.voters.contains(id), target.learners.contains(id));
        }
        target.voters.iter().map(|id| id.0).collect()
    }

    #[test]
    fn live_brokers_fill_free_seats() {
        // The cluster is being formed, and only the first broker has registered.
        assert_eq!(next(&image("-"), &[1, 2, 3], &[], &[]), [1, 2, 3]);
        let mut seven = image("-------");
        assert_eq!(next(&seven, &[1, 2, 3], &[], &[]), [1, 2, 3, 4, 5]);
        assert_eq!(next(&seven, &[1, 2, 3], &[2, 4], &[]), [1, 2, 3, 5, 6]);
        seven.brokers.remove(&BrokerId(1));
        seven.retired.insert(BrokerId(1));
        assert_eq!(next(&seven, &[1, 2, 3], &[], &[]), [2, 3, 4, 5, 6]);
    }

    #[test]
    fn a_dead_voter_loses_its_seat_unless_fewer_than_three_would_remain() {
        let all = [1, 2, 3, 4, 5];
        assert_eq!(next(&image("-------"), &all, &[4], &[]), all);
        assert_eq!(next(&image("-------"), &all, &[], &[2, 4]), [1, 3, 5, 6, 7]);
        assert_eq!(next(&image("-----"), &all, &[], &[2, 4]), [1, 3, 5]);
        assert_eq!(next(&image("---"), &[1, 2, 3], &[], &[2]), [1, 2, 3]);
        let racks = image("abcabca");
        assert_eq!(next(&racks, &all, &[], &[2]), [1, 3, 4, 5, 6]);
    }

    #[test]
    fn voters_spread_over_the_racks_while_all_are_up() {
        let all = [1, 2, 3, 4, 5];
        assert_eq!(next(&image("abcaa"), &[1, 2, 3], &[], &[]), [1, 2, 3]);
        assert_eq!(next(&image("abcaa"), &[1, 2, 3], &[2], &[]), [1, 2, 3]);
        assert_eq!(next(&image("abcaabc"), &all, &[], &[]), [1, 2, 3, 4, 6]);
        assert_eq!(next(&image("abcaabc"), &all, &[3], &[]), all);
        assert_eq!(next(&image("aaabb"), &[1, 2, 3], &[], &[]), all);
    }

    proptest! {
        #[test]
        fn the_seats_settle_at_once_and_survive_a_rack_if_any_could(
            racks in "[abcd]{3,9}",
            voters in prop::collection::btree_set(1..=9_i32, 1..=5),
            dead in prop::collection::vec(1..=9_i32, 0..3),
        ) {
            let image = image(&racks);
            let is_known = |id: &i32| image.brokers.contains_key(&BrokerId(*id));
            let voters: Vec<i32> = voters.into_iter().filter(is_known).collect();
            let target = next(&image, &voters, &[], &dead);
            prop_assert_eq!(&next(&image, &target, &[], &dead), &target);
            prop_assert!(target.len() <= VOTERS_MAX);
            let live = image.brokers.values().filter(|b| !dead.contains(&b.id.0));
            if live.map(|b| &b.rack).collect::<BTreeSet<_>>().len() >= 3 {
                prop_assert!(target.iter().all(|id| !dead.contains(id)));
                let target: Vec<BrokerId> = target.into_iter().map(BrokerId).collect();
                prop_assert!(survives_a_rack(&image, &target));
            }
        }
    }
}
