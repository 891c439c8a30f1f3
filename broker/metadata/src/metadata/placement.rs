//! Replica placement for new partitions.

use super::image::MetadataImage;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use tidelog_replication::BrokerId;

/// Partitions that have been placed but are not in the metadata yet.
#[derive(Default)]
pub struct PlannedReplicas {
    /// Counts by preferred leader, so that topics created together do not all start at the same
    /// broker.
    leaders: Mutex<BTreeMap<BrokerId, usize>>,
    /// Replicas per broker: those in the metadata at the first placement, plus those placed since.
    replicas: Mutex<Option<BTreeMap<BrokerId, usize>>>,
}

impl PlannedReplicas {
    /// Reserves capacity for the replicas of new partitions. Each broker may have up to `limit`
    /// replicas.
    ///
    /// # Errors
    /// Fails if a broker would exceed the limit.
    pub fn reserve(
        &self,
        image: &MetadataImage,
        sets: &[Vec<BrokerId>],
        limit: usize,
    ) -> Result<(), String> {
        let mut taken = self.replicas.lock();
        let mut replicas = taken.take().unwrap_or_else(|| {
            let replicas = |broker: &BrokerId| (*broker, image.topics.load_of(*broker).replicas);
            image.brokers.keys().map(replicas).collect()
        });
        for (broker, new) in count(sets.iter().flatten()) {
            let all = replicas.entry(broker).or_default();
            *all += new;
            if *all > limit {
                // The next call recounts from the metadata.
                return Err(format!(
                    "broker {broker} would have {all} replicas, more than max.broker.replicas = {limit}"
                ));
            }
        }
        *taken = Some(replicas);
        Ok(())
    }
}

fn count<'a>(brokers: impl Iterator<Item = &'a BrokerId>) -> BTreeMap<BrokerId, usize> {
    let mut counts = BTreeMap::new();
    for broker in brokers {
        *counts.entry(*broker).or_default() += 1;
    }
    counts
}

/// Returns replica sets for `count` new partitions, with the preferred leader first.
///
/// Leaders rotate over the `alive` brokers, starting at the one that leads the fewest partitions,
/// including those in `planned`. Each follower comes from the rack that has the fewest replicas of
/// the partition so far. A dead broker is used only if every live broker already has a replica. A
/// decommissioned broker is never used.
///
/// # Errors
/// Fails if the replication factor exceeds the number of brokers.
pub fn place(
    image: &MetadataImage,
    alive: &[BrokerId],
    count: usize,
    replication_factor: usize,
    planned: &PlannedReplicas,
) -> Result<Vec<Vec<BrokerId>>, String> {
    let mut brokers = alternate_racks(image, |broker| alive.contains(&broker));
    let mut dead = alternate_racks(image, |broker| !alive.contains(&broker));
    let staying = brokers.len() + dead.len();
    if replication_factor == 0 || replication_factor > staying {
        return Err(format!(
            "Unable to replicate the partition {replication_factor} time(s): there are \
             {staying} brokers that are not decommissioned."
        ));
    }
    if brokers.is_empty() {
        brokers = std::mem::take(&mut dead);
    }
    let n = brokers.len();
    let mut planned = planned.leaders.lock();
    let leaders = |broker: &BrokerId| {
        planned.get(broker).copied().unwrap_or(0) + image.topics.load_of(*broker).preferred_leaders
    };
    let load: Vec<usize> = brokers.iter().map(leaders).collect();
    let start = (0..n).min_by_key(|i| load[*i]).unwrap_or(0);
    Ok((0..count)
        .map(|partition| {
            let first = (start + partition) % n;
            *planned.entry(brokers[first]).or_default() += 1;
            // The offset between leader and followers shifts with every round, so that one broker's
            // followers are spread over all the others.
            let shift = partition / n;
            let live = (0..n - 1).map(|i| brokers[(first + 1 + (shift + i) % (n - 1)) % n]);
            let dead = (0..dead.len()).map(|i| dead[(partition + i) % dead.len()]);
            let mut replicas = vec![brokers[first]];
            add_followers(image, &mut replicas, live.collect(), replication_factor);
            add_followers(image, &mut replicas, dead.collect(), replication_factor);
            replicas
        })
        .collect())
}

/// Adds candidates until there are `target` replicas, each time from the rack that has the fewest.
fn add_followers(
    image: &MetadataImage,
    replicas: &mut Vec<BrokerId>,
    mut candidates: Vec<BrokerId>,
    target: usize,
) {
    while replicas.len() < target {
        let in_rack = |at: &usize| image.count_in_rack_of(candidates[*at], replicas);
        let Some(best) = (0..candidates.len()).min_by_key(in_rack) else {
            return;
        };
        replicas.push(candidates.remove(best));
    }
}

/// The `selected` brokers that are not decommissioned, ordered so that neighbours are in different
/// racks where possible.
fn alternate_racks(image: &MetadataImage, selected: impl Fn(BrokerId) -> bool) -> Vec<BrokerId> {
    let mut racks: BTreeMap<Option<&str>, Vec<BrokerId>> = BTreeMap::new();
    let leaving = image.decommissioning();
    for broker in image.brokers.values() {
        if selected(broker.id) && !leaving.contains(&broker.id) {
            let rack = racks.entry(broker.rack.as_deref()).or_default();
            rack.push(broker.id);
        }
    }
    let longest = racks.values().map(Vec::len).max().unwrap_or(0);
    (0..longest)
        .flat_map(|i| racks.values().filter_map(move |r| r.get(i).copied()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::image::BrokerMeta;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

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

    fn all(image: &MetadataImage) -> Vec<BrokerId> {
        image.brokers.keys().copied().collect()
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
            let mut alive = all(&image);
            alive.retain(|b| brokers[b.0 as usize - 1].1);
            let factor = factor.min(brokers.len());
            let sets = place(&image, &alive, count, factor, &PlannedReplicas::default()).expect("enough brokers");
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
        let first =
            |_| place(&image, &all(&image), 1, 3, &planned).expect("enough brokers")[0][0].0;
        assert_eq!((0..6).map(first).collect::<Vec<_>>(), [1, 2, 3, 1, 2, 3]);
    }

    #[test]
    fn the_replica_limit_per_broker_is_enforced() {
        let (image, planned) = (image(&[None; 3]), PlannedReplicas::default());
        let set = |brokers: [i32; 2]| brokers.map(BrokerId).to_vec();
        let take =
            |planned: &PlannedReplicas, sets: &[Vec<BrokerId>]| planned.reserve(&image, sets, 3);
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
        let sets = place(&image, &all(&image), 24, 3, &PlannedReplicas::default())
            .expect("enough brokers");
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
}
