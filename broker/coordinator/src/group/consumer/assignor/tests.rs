use super::*;
use proptest::prelude::*;
use std::collections::BTreeMap;

/// A test group: topic sizes, and members with their subscriptions and previous assignments.
#[derive(Debug, Clone)]
struct TestGroup {
    topics: Vec<u32>,
    members: Vec<(BTreeSet<usize>, Partitions)>,
}

fn topic(index: usize) -> Uuid {
    Uuid::from_u128(index as u128 + 1)
}

fn member(index: usize) -> String {
    format!("member-{index:04}")
}

fn run(group: &TestGroup, assignor: Assignor) -> BTreeMap<String, Partitions> {
    let names: Vec<String> = (0..group.members.len()).map(member).collect();
    let spec = GroupSpec {
        members: group
            .members
            .iter()
            .enumerate()
            .map(|(i, (topics, previous))| {
                let spec = MemberSpec {
                    instance_id: None,
                    topics: Arc::new(topics.iter().copied().map(topic).collect()),
                    previous: Some(previous),
                };
                (names[i].as_str(), spec)
            })
            .collect(),
        topics: group
            .topics
            .iter()
            .enumerate()
            .map(|(i, count)| (topic(i), *count))
            .collect(),
    };
    assignor.assign(&spec)
}

fn count(assigned: &Partitions) -> usize {
    assigned.values().map(BTreeSet::len).sum()
}

/// Every partition of every subscribed topic has exactly one owner, which is subscribed to it.
fn check_complete(group: &TestGroup, assigned: &BTreeMap<String, Partitions>) {
    assert_eq!(assigned.len(), group.members.len());
    for (t, partitions) in group.topics.iter().enumerate() {
        let subscribed = group.members.iter().any(|(topics, _)| topics.contains(&t));
        let mut owners = BTreeMap::new();
        for (m, (topics, _)) in group.members.iter().enumerate() {
            for p in assigned[&member(m)].get(&topic(t)).into_iter().flatten() {
                assert!(topics.contains(&t), "member {m} is not subscribed to {t}");
                assert!(owners.insert(*p, m).is_none(), "{t}-{p} has two owners");
            }
        }
        let expected = if subscribed { *partitions as usize } else { 0 };
        assert_eq!(owners.len(), expected, "topic {t}");
        assert!(owners.keys().all(|p| (0..*partitions as i32).contains(p)));
    }
}

/// Generates a group whose members have disjoint previous assignments.
fn arb_group(homogeneous: bool) -> impl Strategy<Value = TestGroup> {
    (prop::collection::vec(1u32..12, 1..6), 1usize..9).prop_flat_map(move |(topics, members)| {
        let all = topics.len();
        let subscription = prop::collection::btree_set(0..all, 0..=all);
        // The previous owner of each possible partition.
        let owners = prop::collection::vec(prop::option::of(0..members + 2), all * 14);
        (
            Just(topics),
            prop::collection::vec(subscription.clone(), members),
            subscription,
            owners,
        )
            .prop_map(move |(topics, subscriptions, common, owners)| {
                let mut members: Vec<_> = subscriptions
                    .into_iter()
                    .map(|own| {
                        let topics = if homogeneous { common.clone() } else { own };
                        (topics, Partitions::new())
                    })
                    .collect();
                for (i, owner) in owners.into_iter().enumerate() {
                    if let Some((_, previous)) = owner.and_then(|o| members.get_mut(o)) {
                        previous
                            .entry(topic(i / 14))
                            .or_default()
                            .insert((i % 14) as i32);
                    }
                }
                TestGroup { topics, members }
            })
    })
}

/// The number of partitions that moved or were newly assigned.
fn movements(group: &TestGroup, assigned: &BTreeMap<String, Partitions>) -> usize {
    (0..group.members.len())
        .map(|m| {
            let previous = &group.members[m].1;
            assigned[&member(m)]
                .iter()
                .flat_map(|(t, ps)| ps.iter().map(move |p| (t, p)))
                .filter(|(t, p)| !previous.get(*t).is_some_and(|had| had.contains(*p)))
                .count()
        })
        .sum()
}

/// The minimum number of movements for a balanced assignment, where each member keeps as many
/// partitions as it can.
fn least_movements(group: &TestGroup) -> usize {
    let members = group.members.len();
    let common = &group.members[0].0;
    let total: usize = common.iter().map(|t| group.topics[*t] as usize).sum();
    let (quota, mut extra) = (total / members, total % members);
    let mut kept = 0;
    for (_, previous) in &group.members {
        let valid = previous
            .iter()
            .map(|(t, ps)| {
                let index = (t.as_u128() - 1) as usize;
                let below = |p: &&i32| (**p as u32) < group.topics[index];
                if common.contains(&index) {
                    ps.iter().filter(below).count()
                } else {
                    0
                }
            })
            .sum::<usize>();
        kept += valid.min(quota);
        if valid > quota && extra > 0 {
            extra -= 1;
            kept += 1;
        }
    }
    total - kept
}

proptest! {
    #[test]
    fn uniform_is_even_and_moves_the_least(group in arb_group(true)) {
        let assigned = run(&group, Assignor::Uniform);
        check_complete(&group, &assigned);
        let loads: Vec<usize> = assigned.values().map(count).collect();
        let (least, most) = (loads.iter().min().unwrap(), loads.iter().max().unwrap());
        prop_assert!(most - least <= 1, "{loads:?}");
        prop_assert_eq!(movements(&group, &assigned), least_movements(&group));
    }

    #[test]
    fn uniform_over_different_subscriptions_is_as_even_as_single_moves_make_it(
        group in arb_group(false)
    ) {
        let assigned = run(&group, Assignor::Uniform);
        check_complete(&group, &assigned);
        let loads: Vec<usize> = (0..group.members.len()).map(|m| count(&assigned[&member(m)])).collect();
        for (m, load) in loads.iter().enumerate() {
            for t in assigned[&member(m)].keys() {
                for (other, (topics, _)) in group.members.iter().enumerate() {
                    if topics.contains(&((t.as_u128() - 1) as usize)) {
                        prop_assert!(*load <= loads[other] + 1, "{m} could give {t} to {other}: {loads:?}");
                    }
                }
            }
        }
    }

    #[test]
    fn uniform_is_stable_on_its_own_result(mut group in arb_group(false)) {
        let first = run(&group, Assignor::Uniform);
        for (m, (_, previous)) in group.members.iter_mut().enumerate() {
            *previous = first[&member(m)].clone();
        }
        prop_assert_eq!(run(&group, Assignor::Uniform), first);
    }

    #[test]
    fn range_is_complete_and_contiguous(group in arb_group(false)) {
        let assigned = run(&group, Assignor::Range);
        check_complete(&group, &assigned);
        for partitions in assigned.values().flat_map(Partitions::values) {
            let (first, last) = (partitions.first().unwrap(), partitions.last().unwrap());
            prop_assert_eq!(partitions.len() as i32, last - first + 1);
        }
    }
}

#[test]
fn range_co_partitions_topics_of_the_same_size() {
    let both: BTreeSet<usize> = [0, 1].into();
    let group = TestGroup {
        topics: vec![3, 3],
        members: vec![(both.clone(), Partitions::new()), (both, Partitions::new())],
    };
    let assigned = run(&group, Assignor::Range);
    let first: BTreeSet<i32> = [0, 1].into();
    let second: BTreeSet<i32> = [2].into();
    assert_eq!(
        assigned[&member(0)],
        [(topic(0), first.clone()), (topic(1), first)].into()
    );
    assert_eq!(
        assigned[&member(1)],
        [(topic(0), second.clone()), (topic(1), second)].into()
    );
}

#[test]
fn range_follows_instance_ids() {
    let topics = Arc::new(BTreeSet::from([topic(0)]));
    let static_member = |instance_id| MemberSpec {
        instance_id: Some(instance_id),
        topics: topics.clone(),
        previous: None,
    };
    let spec = GroupSpec {
        members: [("z", static_member("i0")), ("a", static_member("i1"))].into(),
        topics: [(topic(0), 2)].into(),
    };
    let assigned = Assignor::Range.assign(&spec);
    assert_eq!(assigned["z"], [(topic(0), [0].into())].into());
    assert_eq!(assigned["a"], [(topic(0), [1].into())].into());
}

#[test]
fn one_of_many_members_leaves() {
    let topics: Vec<u32> = vec![100; 10];
    let all: BTreeSet<usize> = (0..10).collect();
    let mut group = TestGroup {
        topics,
        members: vec![(all, Partitions::new()); 500],
    };
    let first = run(&group, Assignor::Uniform);
    for (m, (_, previous)) in group.members.iter_mut().enumerate() {
        *previous = first[&member(m)].clone();
    }
    group.members.pop();
    let started = std::time::Instant::now();
    let second = run(&group, Assignor::Uniform);
    println!(
        "500 members, 1,000 partitions, one leaves: {:?}",
        started.elapsed()
    );
    check_complete(&group, &second);
    assert_eq!(movements(&group, &second), 2);
    // One different subscription selects the heterogeneous algorithm.
    group.members[0].0.remove(&3);
    let started = std::time::Instant::now();
    let third = run(&group, Assignor::Uniform);
    println!(
        "the same with different subscriptions: {:?}",
        started.elapsed()
    );
    check_complete(&group, &third);
}
