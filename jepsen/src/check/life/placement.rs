//! Checks that the members of a Raft group are on live brokers, and spread over the racks.

use std::collections::{BTreeMap, BTreeSet};

/// The rack of each live broker.
pub type Racks = BTreeMap<i32, char>;

/// The most voters that the metadata has.
pub const VOTERS_MAX: usize = 5;

/// The number of voters that the metadata should have: three if only three can be placed so that
/// they survive the loss of any rack.
#[must_use]
pub fn voter_count(live: &Racks) -> usize {
    let racks: BTreeSet<&char> = live.values().collect();
    let survives_a_rack = |voters: &usize| {
        let brokers = |rack: &&char| live.values().filter(|its| its == rack).count();
        let seats = racks.iter().map(|rack| brokers(rack).min((voters - 1) / 2));
        seats.sum::<usize>() >= *voters
    };
    (3..=VOTERS_MAX)
        .rfind(survives_a_rack)
        .unwrap_or(VOTERS_MAX)
}

/// Says how the live brokers would allow a better placement of a group that should have `size`
/// members. Returns `None` if they allow none.
#[must_use]
pub fn misplacement(members: &[i32], size: usize, live: &Racks) -> Option<String> {
    let in_rack = |rack: char| {
        let members = members.iter();
        members.filter(|id| live.get(id) == Some(&rack)).count()
    };
    if members.len() > size {
        return Some(format!("{members:?} are more than {size}"));
    }
    let outsiders = live.iter().filter(|(id, _)| !members.contains(id));
    let (spare, spare_rack) = outsiders.min_by_key(|(_, rack)| in_rack(**rack))?;
    if let Some(dead) = members.iter().find(|id| !live.contains_key(id)) {
        return Some(format!(
            "{members:?} include the dead broker {dead}, although broker {spare} is free"
        ));
    }
    if members.len() < size {
        return Some(format!(
            "{members:?} are fewer than {size}, although broker {spare} is free"
        ));
    }
    let crowded = *live.values().max_by_key(|rack| in_rack(**rack))?;
    let (most, fewest) = (in_rack(crowded), in_rack(*spare_rack));
    (most > fewest + 1).then(|| {
        format!(
            "{most} of {members:?} are in rack {crowded} and {fewest} in rack {spare_rack}, \
             although broker {spare} is free there"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn racks(racks: &str) -> Racks {
        (1..)
            .zip(racks.chars())
            .filter(|(_, rack)| *rack != '-')
            .collect()
    }

    #[test]
    fn the_quorum_is_the_largest_that_survives_a_rack() {
        let counts = ["abc", "abca", "abcaaa", "abcab", "abab"].map(|all| voter_count(&racks(all)));
        assert_eq!(counts, [3, 3, 3, 5, 5]);
    }

    #[test]
    fn a_dead_member_is_reported_only_if_a_live_broker_could_replace_it() {
        assert_eq!(misplacement(&[1, 2, 3], 3, &racks("ab-")), None);
        let found = misplacement(&[1, 2, 3], 3, &racks("ab-a")).unwrap();
        assert!(found.contains("dead broker 3"), "{found}");
    }

    #[test]
    fn a_crowded_rack_is_reported_only_if_an_emptier_one_has_a_free_broker() {
        let voters = [1, 2, 3, 4, 5];
        assert_eq!(misplacement(&voters, 5, &racks("abcaaa")), None);
        assert_eq!(misplacement(&voters, 5, &racks("abcabc")), None);
        let found = misplacement(&voters, 5, &racks("abcaab")).unwrap();
        assert!(found.contains("are in rack a and 1 in rack b"), "{found}");
        assert!(misplacement(&[1, 2, 4], 3, &racks("abca")).is_some());
    }

    #[test]
    fn a_group_has_its_size_if_there_are_enough_brokers() {
        assert_eq!(misplacement(&[1, 2, 3], 5, &racks("abc")), None);
        assert!(misplacement(&[1, 2, 3], 5, &racks("abca")).is_some());
        assert!(misplacement(&[1, 2, 3, 4], 3, &racks("abca")).is_some());
    }
}
