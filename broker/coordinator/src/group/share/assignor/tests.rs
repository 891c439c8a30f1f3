use super::*;
use proptest::prelude::*;
use std::collections::BTreeSet;

fn subscription(topics: impl IntoIterator<Item = (usize, i32)>) -> Subscription {
    let topics = topics.into_iter();
    topics
        .map(|(topic, size)| (Uuid::from_u128(topic as u128), size))
        .collect()
}

/// The assignments, in the order of the subscriptions.
fn assigned(subscriptions: &[Subscription]) -> Vec<Partitions> {
    let names: Vec<String> = (0..subscriptions.len())
        .map(|member| format!("m{member:03}"))
        .collect();
    let members = names.iter().map(String::as_str);
    let members: BTreeMap<_, _> = members.zip(subscriptions.iter().cloned()).collect();
    assign(&members).into_values().collect()
}

proptest! {
    #[test]
    fn every_member_gets_every_partition_of_its_topics(
        members in prop::collection::vec(prop::collection::btree_set(0..3usize, 0..=3), 1..12),
        sizes in prop::collection::vec(1i32..9, 3),
    ) {
        let subscriptions: Vec<Subscription> = members
            .iter()
            .map(|topics| subscription(topics.iter().map(|topic| (*topic, sizes[*topic]))))
            .collect();
        for (subscription, assigned) in subscriptions.iter().zip(assigned(&subscriptions)) {
            let all = subscription.iter().map(|(topic, size)| (*topic, (0..*size).collect()));
            prop_assert_eq!(assigned, all.collect::<Partitions>());
        }
    }
}

#[test]
fn a_very_large_group_has_several_members_per_partition_and_even_loads() {
    for (members, size, expected) in [(200, 81, 200), (200, 1_000, 16), (7, 9_000, 3)] {
        let target = assigned(&vec![subscription([(0, size)]); members]);
        let mut readers = vec![0; size as usize];
        let mut loads = BTreeSet::new();
        for partitions in target.iter().flat_map(Partitions::values) {
            loads.insert(partitions.len());
            partitions.iter().for_each(|p| readers[*p as usize] += 1);
        }
        assert!(target.iter().all(|partitions| !partitions.is_empty()));
        assert!(readers.iter().all(|count| *count == expected), "{size}");
        assert!(loads.last() <= loads.first().map(|least| least + 1).as_ref());
    }
}
