use super::*;
use proptest::prelude::*;

fn member(id: &str, topics: &str) -> MemberView {
    MemberView {
        member_id: id.to_owned(),
        instance_id: None,
        topics: topics.split_whitespace().map(str::to_owned).collect(),
        owned: BTreeSet::new(),
        generation: -1,
    }
}

fn topics(of: &[(&str, i32)]) -> BTreeMap<String, i32> {
    of.iter()
        .map(|(name, n)| ((*name).to_owned(), *n))
        .collect()
}

fn show(assignment: &Assignment) -> Vec<String> {
    let shown = assignment.iter().map(|(id, partitions)| {
        let partitions: Vec<_> = partitions.iter().map(ToString::to_string).collect();
        format!("{id}: {}", partitions.join(" "))
    });
    shown.collect()
}

/// The example from the documentation of Kafka's `RangeAssignor`, plus the ordering of static
/// members.
#[test]
fn range_assigns_contiguous_ranges_per_topic() {
    let mut members = [member("c1", "t0 t1"), member("c0", "t0 t1")];
    let topics = topics(&[("t0", 3), ("t1", 3), ("unwanted", 3)]);
    let assigned = show(&Assignor::Range.assign(&members, &topics).unwrap());
    let expected = ["c0: t0-0 t0-1 t1-0 t1-1", "c1: t0-2 t1-2"];
    assert_eq!(assigned, expected);
    members[0].instance_id = Some("first".to_owned());
    let assigned = show(&Assignor::Range.assign(&members, &topics).unwrap());
    assert_eq!(assigned[1], "c1: t0-0 t0-1 t1-0 t1-1");
}

/// The two examples in the documentation of Kafka's `RoundRobinAssignor`.
#[test]
fn round_robin_skips_members_that_are_not_subscribed() {
    let members = [member("c0", "t0 t1"), member("c1", "t0 t1")];
    let assigned = Assignor::RoundRobin
        .assign(&members, &topics(&[("t0", 3), ("t1", 3)]))
        .unwrap();
    let expected = ["c0: t0-0 t0-2 t1-1", "c1: t0-1 t1-0 t1-2"];
    assert_eq!(show(&assigned), expected);

    let members = [
        member("c0", "t0"),
        member("c1", "t0 t1"),
        member("c2", "t0 t1 t2"),
    ];
    let subscribed = topics(&[("t0", 1), ("t1", 2), ("t2", 3)]);
    let assigned = show(&Assignor::RoundRobin.assign(&members, &subscribed).unwrap());
    let expected = ["c0: t0-0", "c1: t1-0", "c2: t1-1 t2-0 t2-1 t2-2"];
    assert_eq!(assigned, expected);
}

#[test]
fn sticky_balances_across_different_subscriptions() {
    // Only c2 subscribes to t2, so c1 must take t1 from c2, and c0 must take t0 from c1.
    let members = [
        member("c0", "t0"),
        member("c1", "t0 t1"),
        member("c2", "t1 t2"),
    ];
    let subscribed = topics(&[("t0", 3), ("t1", 3), ("t2", 3)]);
    let assigned = Assignor::Sticky.assign(&members, &subscribed).unwrap();
    let loads: Vec<_> = assigned.values().map(BTreeSet::len).collect();
    assert_eq!(loads, [3, 3, 3], "{:?}", show(&assigned));
}

/// Updates the members to how the next generation's leader sees them.
fn rejoin(members: &mut [MemberView], assignment: &Assignment, generation: i32) {
    for member in members {
        member.owned = assignment[&member.member_id].clone();
        member.generation = generation;
    }
}

#[test]
fn sticky_minimizes_movement_when_a_member_joins_or_leaves() {
    let subscribed = topics(&[("t", 12)]);
    let mut members: Vec<_> = (0..3).map(|i| member(&format!("c{i}"), "t")).collect();
    let first = Assignor::Sticky.assign(&members, &subscribed).unwrap();
    rejoin(&mut members, &first, 1);
    members.push(member("c3", "t"));
    let second = Assignor::Sticky.assign(&members, &subscribed).unwrap();
    assert!(second.values().all(|partitions| partitions.len() == 3));
    for id in ["c0", "c1", "c2"] {
        assert!(second[id].is_subset(&first[id]), "{id} gained a partition");
    }
    rejoin(&mut members, &second, 2);
    members.remove(0);
    let third = Assignor::Sticky.assign(&members, &subscribed).unwrap();
    for id in ["c1", "c2", "c3"] {
        assert!(third[id].is_superset(&second[id]), "{id} lost a partition");
    }
}

#[test]
fn the_newer_generation_wins_conflicting_ownership() {
    let subscribed = topics(&[("t", 2)]);
    let mut members = [member("old", "t"), member("new", "t")];
    for (at, member) in members.iter_mut().enumerate() {
        member.generation = at as i32;
        member.owned = (0..2).map(|p| TopicPartition::new("t", p)).collect();
    }
    // "old" has lost both partitions. Balancing gives one back, but it is withheld until "new"
    // revokes it.
    let assigned = Assignor::CooperativeSticky
        .assign(&members, &subscribed)
        .unwrap();
    assert_eq!(assigned["new"].len(), 1);
    assert!(
        assigned["old"].is_empty(),
        "the partition is still owned by the other member"
    );
}

#[test]
fn cooperative_reassigns_only_revoked_partitions() {
    let subscribed = topics(&[("t", 4)]);
    let mut members = vec![member("a", "t")];
    let first = Assignor::CooperativeSticky
        .assign(&members, &subscribed)
        .unwrap();
    rejoin(&mut members, &first, 1);
    members.push(member("b", "t"));
    let second = Assignor::CooperativeSticky
        .assign(&members, &subscribed)
        .unwrap();
    assert_eq!((second["a"].len(), second["b"].len()), (2, 0));
    rejoin(&mut members, &second, 2);
    let third = Assignor::CooperativeSticky
        .assign(&members, &subscribed)
        .unwrap();
    assert_eq!(third["a"], second["a"]);
    assert_eq!(third["b"].len(), 2);
}

fn group() -> impl Strategy<Value = (Vec<MemberView>, BTreeMap<String, i32>)> {
    let names = ["t0", "t1", "t2", "t3"];
    let counts = proptest::collection::vec(0i32..8, names.len());
    let subscriptions = proptest::collection::vec(
        (
            proptest::collection::vec(any::<bool>(), names.len()),
            0..3i32,
        ),
        1..7,
    );
    let owners = proptest::collection::vec(proptest::option::of(0usize..7), 32);
    (counts, subscriptions, owners).prop_map(move |(counts, subscriptions, owners)| {
        let mut members: Vec<_> = subscriptions
            .iter()
            .enumerate()
            .map(|(at, (subscription, generation))| {
                let subscribed = names
                    .iter()
                    .zip(subscription)
                    .filter(|(_, subscribed)| **subscribed);
                let subscribed: Vec<_> = subscribed.map(|(name, _)| *name).collect();
                let mut member = member(&format!("m{at}"), &subscribed.join(" "));
                member.generation = *generation;
                member
            })
            .collect();
        for (at, owner) in owners.into_iter().enumerate() {
            let partition = TopicPartition::new(names[at / 8], (at % 8) as i32);
            if let Some(member) = owner.and_then(|owner| members.get_mut(owner)) {
                member.owned.insert(partition);
            }
        }
        let topics = names.iter().zip(counts);
        (members, topics.map(|(n, c)| ((*n).to_owned(), c)).collect())
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn every_subscribed_partition_is_assigned_to_one_subscriber((members, topics) in group()) {
        for assignor in [Assignor::Range, Assignor::RoundRobin, Assignor::Sticky] {
            let assignment = assignor.assign(&members, &topics).unwrap();
            let mut seen = BTreeSet::new();
            for member in &members {
                for partition in &assignment[&member.member_id] {
                    prop_assert!(member.topics.contains(&*partition.topic));
                    prop_assert!(seen.insert(partition.clone()), "{partition} assigned twice by {assignor}");
                }
            }
            let subscribed = topics.iter().filter(|(t, _)| members.iter().any(|m| m.topics.contains(*t)));
            prop_assert_eq!(seen.len() as i32, subscribed.map(|(_, n)| n).sum::<i32>());
        }
    }

    #[test]
    fn no_single_move_improves_a_sticky_assignment((members, topics) in group()) {
        let assignment = Assignor::Sticky.assign(&members, &topics).unwrap();
        for from in &members {
            for to in &members {
                let (has, gets) = (&assignment[&from.member_id], &assignment[&to.member_id]);
                let movable = has.iter().any(|p| to.topics.contains(&*p.topic));
                prop_assert!(!movable || has.len() < gets.len() + 2, "{assignment:?}");
            }
        }
    }

    #[test]
    fn sticky_keeps_a_balanced_assignment((members, topics) in group()) {
        let first = Assignor::Sticky.assign(&members, &topics).unwrap();
        let mut members = members;
        rejoin(&mut members, &first, 9);
        prop_assert_eq!(Assignor::Sticky.assign(&members, &topics).unwrap(), first);
    }

    #[test]
    fn cooperative_never_assigns_a_partition_twice_and_converges((members, topics) in group()) {
        let mut members = members;
        // Start from a group in which all members share a generation and each partition has one
        // owner.
        let start = Assignor::RoundRobin.assign(&members, &topics).unwrap();
        rejoin(&mut members, &start, 1);
        members.push(MemberView { member_id: "z".to_owned(), owned: BTreeSet::new(), ..members[0].clone() });
        let mut assignment = Assignor::CooperativeSticky.assign(&members, &topics).unwrap();
        for member in &members {
            for other in members.iter().filter(|o| o.member_id != member.member_id) {
                let assigned = &assignment[&member.member_id];
                prop_assert!(assigned.is_disjoint(&other.owned), "assigned while still owned by another member");
            }
        }
        for generation in 2..4 {
            rejoin(&mut members, &assignment, generation);
            assignment = Assignor::CooperativeSticky.assign(&members, &topics).unwrap();
        }
        rejoin(&mut members, &assignment, 4);
        prop_assert_eq!(Assignor::CooperativeSticky.assign(&members, &topics).unwrap(), assignment);
    }
}
