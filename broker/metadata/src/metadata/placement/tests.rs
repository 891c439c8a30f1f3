use super::*;
use crate::metadata::image::BrokerMeta;
use proptest::prelude::*;

fn image(racks: &[Option<&str>]) -> MetadataImage {
    let mut image = MetadataImage::default();
    for (i, rack) in racks.iter().enumerate() {
        let id = BrokerId(i as i32 + 1);
        image.brokers.insert(
            id,
            BrokerMeta {
                id,
                host: "h".to_owned(),
                port: 1,
                endpoints: Vec::new(),
                rack: rack.map(str::to_owned),
                peer_address: "h:2".to_owned(),
                incarnation: uuid::Uuid::nil(),
            },
        );
    }
    image
}

fn all(image: &MetadataImage) -> Conditions<'static> {
    Conditions {
        alive: image.brokers.keys().copied().collect(),
        ..Conditions::default()
    }
}

/// The brokers that get replicas of twelve partitions, and those that lead some.
fn used(image: &MetadataImage, conditions: &Conditions<'_>, factor: usize) -> [Vec<i32>; 2] {
    let sets = place(image, conditions, 12, factor, &PlannedReplicas::default());
    let sets = sets.expect("enough brokers");
    let leaders = count(sets.iter().map(|set| &set[0]));
    [count(sets.iter().flatten()), leaders].map(|of| of.keys().map(|b| b.0).collect())
}

#[test]
fn a_broker_that_cannot_write_is_the_last_choice_and_does_not_lead() {
    let image = image(&["a", "b", "c", "c"].map(Some));
    let mut conditions = all(&image);
    conditions.unwritable.insert(BrokerId(2));
    assert_eq!(used(&image, &conditions, 3), [[1, 3, 4], [1, 3, 4]]);
    assert_eq!(
        used(&image, &conditions, 4),
        [vec![1, 2, 3, 4], vec![1, 3, 4]]
    );
    conditions.unwritable.extend(conditions.alive.clone());
    assert_eq!(used(&image, &conditions, 3), [[1, 2, 3, 4], [1, 2, 3, 4]]);
}

#[test]
fn a_filling_disk_is_avoided_unless_its_broker_or_its_rack_is_needed() {
    let image = image(&["a", "b", "c", "c"].map(Some));
    let filling = |ids: &[i32]| Conditions {
        filling: ids.iter().copied().map(BrokerId).collect(),
        ..all(&image)
    };
    assert_eq!(used(&image, &filling(&[4]), 3), [[1, 2, 3], [1, 2, 3]]);
    assert_eq!(used(&image, &filling(&[1]), 2), [[2, 3, 4], [2, 3, 4]]);
    assert_eq!(used(&image, &filling(&[1]), 3)[0], [1, 2, 3, 4]);
    assert_eq!(used(&image, &filling(&[1, 2, 3]), 4)[1], [1, 2, 3, 4]);
}

#[test]
fn a_cordoned_broker_gets_only_the_internal_replicas_that_need_it() {
    let mut image = image(&[None; 3]);
    let cordon = [(crate::config::CORDONED.to_owned(), "*".to_owned())];
    image
        .broker_configs
        .insert(Some(BrokerId(1)), cordon.into());
    let mut conditions = all(&image);
    assert_eq!(used(&image, &conditions, 2), [[2, 3], [2, 3]]);
    assert!(place(&image, &conditions, 1, 3, &PlannedReplicas::default()).is_err());
    conditions.is_internal = true;
    assert_eq!(used(&image, &conditions, 2)[0], [2, 3]);
    assert_eq!(used(&image, &conditions, 3)[0], [1, 2, 3]);
}

#[test]
fn leaders_are_in_the_first_listed_rack_that_has_a_healthy_broker() {
    let image = image(&["a", "b", "c", "c"].map(Some));
    let mut conditions = Conditions {
        leader_racks: LeaderRacks("x, c,b"),
        ..all(&image)
    };
    assert_eq!(used(&image, &conditions, 3), [vec![1, 2, 3, 4], vec![3, 4]]);
    let sets = place(&image, &conditions, 6, 3, &PlannedReplicas::default());
    assert!(
        sets.expect("enough brokers")
            .iter()
            .all(|set| set[1].0 == 2)
    );
    conditions.alive.truncate(2);
    assert_eq!(used(&image, &conditions, 3)[1], [2]);
}

proptest! {
    #[test]
    fn replicas_are_on_live_brokers_and_spread_over_racks(
        brokers in proptest::collection::vec((0_usize..4, proptest::bool::weighted(0.75)), 1..10),
        count in 1_usize..40,
        factor in 1_usize..6,
    ) {
        let names = [None, Some("a"), Some("b"), Some("c")];
        let racks: Vec<_> = brokers.iter().map(|(rack, _)| names[*rack]).collect();
        let image = image(&racks);
        let rack = |b: &BrokerId| racks[b.0 as usize - 1];
        let mut alive = all(&image).alive;
        alive.retain(|b| brokers[b.0 as usize - 1].1);
        let factor = factor.min(brokers.len());
        let conditions = Conditions { alive: alive.clone(), ..Conditions::default() };
        let sets = place(&image, &conditions, count, factor, &PlannedReplicas::default()).expect("enough brokers");
        let live_racks: BTreeSet<_> = alive.iter().map(rack).collect();
        for set in &sets {
            prop_assert_eq!(set.iter().collect::<BTreeSet<_>>().len(), factor);
            let live: Vec<_> = set.iter().copied().take_while(|b| alive.contains(b)).collect();
            prop_assert_eq!(live.len(), factor.min(alive.len()), "{:?}", set);
            let used: BTreeSet<_> = live.iter().map(rack).collect();
            prop_assert_eq!(used.len(), factor.min(live_racks.len()), "{:?}", set);
            // No rack has two replicas more than a rack with an unused live broker.
            let in_rack = |b: &BrokerId| live.iter().filter(|r| rack(r) == rack(b)).count();
            let fullest = live.iter().map(in_rack).max().unwrap_or(0);
            for unused in alive.iter().filter(|b| !set.contains(b)) {
                prop_assert!(in_rack(unused) + 1 >= fullest, "{:?}", set);
            }
        }
        let leads = alive.iter().map(|b| sets.iter().filter(|set| set[0] == *b).count());
        prop_assert!(leads.clone().max().unwrap_or(0) - leads.min().unwrap_or(0) <= 1);
    }

    #[test]
    fn replicas_are_distinct_and_leaders_even(brokers in 1_usize..8, count in 1_usize..60, rf in 1_usize..8) {
        let image = image(&vec![None; brokers]);
        match place(&image, &all(&image), count, rf, &PlannedReplicas::default()) {
            Err(_) => prop_assert!(rf > brokers),
            Ok(sets) => {
                prop_assert!(rf <= brokers);
                let mut leaders: BTreeMap<BrokerId, usize> = BTreeMap::new();
                for set in &sets {
                    let mut distinct = set.clone();
                    distinct.sort_unstable();
                    distinct.dedup();
                    prop_assert_eq!(distinct.len(), rf);
                    *leaders.entry(set[0]).or_default() += 1;
                }
                let limit = leaders.values().max().copied().unwrap_or(0);
                let least = if leaders.len() < brokers { 0 } else { leaders.values().min().copied().unwrap_or(0) };
                prop_assert!(limit - least <= 1);
            }
        }
    }
}

#[test]
fn topics_that_are_created_at_once_begin_at_different_brokers() {
    let (image, planned) = (image(&[None; 3]), PlannedReplicas::default());
    let first = |_| place(&image, &all(&image), 1, 3, &planned).expect("enough brokers")[0][0].0;
    assert_eq!((0..6).map(first).collect::<Vec<_>>(), [1, 2, 3, 1, 2, 3]);
}

#[test]
fn the_replica_limit_per_broker_is_enforced() {
    let (image, planned) = (image(&[None; 3]), PlannedReplicas::default());
    let set = |brokers: [i32; 2]| brokers.map(BrokerId).to_vec();
    let take = |planned: &PlannedReplicas, sets: &[Vec<BrokerId>]| planned.reserve(&image, sets, 3);
    assert_eq!(take(&planned, &[set([1, 2]), set([1, 3])]), Ok(()));
    let error = "broker 1 would have 4 replicas, more than max.broker.replicas = 3";
    let more = [set([2, 1]), set([3, 1])];
    assert_eq!(take(&planned, &more), Err(error.to_owned()));
    // The earlier reservations are in the metadata by now, or never will be.
    assert_eq!(take(&planned, &more), Ok(()));
}

#[test]
fn equal_racks_get_equal_numbers_of_replicas() {
    let image = image(&["a", "a", "b", "b", "c", "c"].map(Some));
    let sets =
        place(&image, &all(&image), 24, 3, &PlannedReplicas::default()).expect("enough brokers");
    let replicas = count(sets.iter().flatten());
    assert!(replicas.values().all(|count| *count == 12), "{replicas:?}");
}

#[test]
fn racks_alternate() {
    let image = image(&[Some("a"), Some("a"), Some("b"), Some("b")]);
    for set in
        place(&image, &all(&image), 4, 2, &PlannedReplicas::default()).expect("enough brokers")
    {
        let rack = |b: &BrokerId| image.brokers[b].rack.clone();
        assert_ne!(rack(&set[0]), rack(&set[1]));
    }
}

#[test]
fn a_partition_that_is_created_without_a_rack_has_its_home_there() {
    let image = image(&["a", "a", "b", "b", "c", "c"].map(Some));
    let home = |image: &MetadataImage, down: &[i32], replicas: [i32; 3], turn: usize| {
        let mut conditions = all(image);
        conditions.alive.retain(|broker| !down.contains(&broker.0));
        home_of(image, &conditions, &replicas.map(BrokerId), turn).map(|home| home.replicas)
    };
    assert_eq!(home(&image, &[5, 6], [1, 3, 2], 0), Some(vec![1, 3, 5]));
    assert_eq!(home(&image, &[5, 6], [1, 3, 2], 1), Some(vec![1, 3, 6]));
    assert_eq!(home(&image, &[6], [1, 3, 5], 0), None);
}
