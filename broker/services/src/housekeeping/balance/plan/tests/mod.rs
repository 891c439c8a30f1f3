mod continuous;
mod failures;
mod returns;
mod space;

use super::*;
use proptest::prelude::*;
use std::sync::Arc;
use tidelog_broker_cluster::rpc::DiskRecord;
use tidelog_broker_metadata::metadata::command::RegisterBroker;
use tidelog_broker_metadata::metadata::home::Home;
use tidelog_broker_metadata::metadata::image::{Dropped, Reassignment};

const MIB: u64 = 1 << 20;

pub fn ids(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

fn set(ids: &[i32]) -> BTreeSet<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

/// One broker per entry of `racks`, with ids from 1, and one topic whose partition `i` is Raft
/// group `i`.
pub fn image(racks: &[Option<&str>], replicas: &[Vec<BrokerId>]) -> MetadataImage {
    let mut image = MetadataImage::default();
    for (id, rack) in (1..).zip(racks) {
        let broker = RegisterBroker {
            id,
            rack: rack.map(str::to_owned),
            ..RegisterBroker::default()
        };
        image.brokers.insert(BrokerId(id), broker.meta());
    }
    let partitions = (0..)
        .zip(replicas)
        .map(|(group, set)| PartitionMeta::new(GroupId(group), set.clone()));
    let topic = Topic {
        name: "t".to_owned(),
        id: Uuid::from_u128(7),
        partitions: partitions.collect(),
        configs: BTreeMap::new(),
        first_sequences: false,
        remote: None,
    };
    image.topic_names.insert(topic.id, topic.name.clone());
    image.topics.insert(topic.name.clone(), Arc::new(topic));
    image
}

/// All brokers are alive, and none reports a disk.
fn cluster_load<'a>(image: &'a MetadataImage, leaving: &[i32], spread: bool) -> ClusterLoad<'a> {
    ClusterLoad {
        image,
        alive: image.brokers.keys().copied().collect(),
        leaving: set(leaving),
        unwritable: BTreeSet::new(),
        failed: BTreeSet::new(),
        full: BTreeSet::new(),
        leaderless: HashSet::new(),
        survey: Survey::default(),
        limit: DiskLimit(80),
        goals: Goals {
            spread,
            ..Goals::default()
        },
    }
}

/// Partitions of the sizes `mebibytes` on disks of the sizes `disks`, which have nothing else.
fn survey(image: &MetadataImage, mebibytes: &[u64], disks: &[u64]) -> Survey {
    let mut survey = Survey::default();
    for (broker, total) in image.brokers.keys().zip(disks) {
        let disk = DiskRecord {
            total_bytes: total * MIB,
            free_bytes: total * MIB,
            reserve_bytes: 10 * MIB,
            ..DiskRecord::default()
        };
        survey.disks.insert(*broker, disk);
    }
    for (partition, size) in partitions(image).iter().zip(mebibytes) {
        survey.bytes.insert(partition.group, size * MIB);
        for broker in partition.voter_sets()[0] {
            survey.stored.insert((*broker, partition.group), size * MIB);
            if let Some(disk) = survey.disks.get_mut(broker) {
                disk.free_bytes = disk.free_bytes.saturating_sub(size * MIB);
            }
        }
    }
    survey
}

fn change_topic(image: &mut MetadataImage, change: impl FnOnce(&mut Topic)) {
    let mut topic = (*image.topics["t"]).clone();
    change(&mut topic);
    image.topics.insert("t".to_owned(), Arc::new(topic));
}

/// Starts a reassignment.
fn reassign(image: &mut MetadataImage, partition: usize, target: &[i32]) {
    change_topic(image, |topic| {
        let meta = &mut topic.partitions[partition];
        let original = std::mem::replace(&mut meta.replicas, ids(target));
        (meta.replicas).extend(original.iter().filter(|b| !target.contains(&b.0)));
        meta.reassignment = Some(Reassignment {
            id: 9,
            target: ids(target),
            original,
            is_automatic: false,
        });
    });
}

fn partitions(image: &MetadataImage) -> &[PartitionMeta] {
    &image.topics["t"].partitions
}

/// Completes all `moves`.
fn apply(image: &mut MetadataImage, moves: &[Move]) {
    let mut topic = (*image.topics["t"]).clone();
    for planned_move in moves {
        let partition = &mut topic.partitions[planned_move.partition as usize];
        let (kind, target) = (planned_move.reason.kind(), &planned_move.target);
        let home = Home::after_move(partition.home.take(), kind, &planned_move.replaces, target);
        partition.home = home.filter(|home| home.is_pending(target));
        partition.replicas = planned_move.target.clone();
        partition.reassignment = None;
    }
    image.topics.insert("t".to_owned(), Arc::new(topic));
}

fn targets(plan: &Plan) -> Vec<(i32, Vec<i32>)> {
    let moves = plan.moves.iter();
    moves
        .map(|m| (m.partition, m.target.iter().map(|b| b.0).collect()))
        .collect()
}

#[test]
fn a_replica_moves_to_the_least_loaded_broker() {
    let mut of = image(
        &[None; 5],
        &[ids(&[1, 2, 3]), ids(&[2, 3, 4]), ids(&[2, 3, 4])],
    );
    let planned = plan(&cluster_load(&of, &[1], false), 10);
    assert_eq!(targets(&planned), [(0, vec![5, 2, 3])]);
    assert_eq!(planned.unplaceable, 0);
    // A broker that is still removing its old replica does not get the partition back yet.
    let dropped = Dropped {
        dir_name: String::new(),
        removing: true,
    };
    of.dropped.insert((BrokerId(5), GroupId(0)), dropped);
    let planned = plan(&cluster_load(&of, &[1], false), 10);
    assert_eq!(targets(&planned), [(0, vec![4, 2, 3])]);
}

#[test]
fn a_topic_grows_into_other_racks_unless_an_operator_has_just_changed_it() {
    let racks = [Some("a"), Some("a"), Some("b"), Some("c")];
    let of = image(&racks, &[ids(&[1]), ids(&[2]), ids(&[1, 3, 4])]);
    let mut load = cluster_load(&of, &[], false);
    load.goals.replicas.insert("t".to_owned(), 3);
    load.goals.resting.insert(GroupId(1));
    assert_eq!(targets(&plan(&load, 10)), [(0, vec![1, 3, 4])]);
    load.unwritable = set(&[3, 4]);
    assert_eq!(targets(&plan(&load, 10)), [], "two replicas are no goal");
}

#[test]
fn an_unplaceable_replica_is_reported() {
    let of = image(&[None; 3], &[ids(&[1, 2, 3]), ids(&[1, 2])]);
    let planned = plan(&cluster_load(&of, &[1], true), 10);
    assert_eq!(targets(&planned), [(1, vec![3, 2])]);
    assert_eq!(planned.unplaceable, 1);
}

#[test]
fn racks_are_kept_apart_if_they_can_be() {
    let racks = [Some("a"), Some("b"), Some("c"), Some("a"), Some("b")];
    let of = image(&racks, &[ids(&[1, 2, 3])]);
    // Broker 5 is empty too, but shares a rack with broker 2.
    let planned = plan(&cluster_load(&of, &[1], false), 10);
    assert_eq!(targets(&planned), [(0, vec![4, 2, 3])]);
    let planned = plan(&cluster_load(&of, &[1, 4], false), 10);
    assert_eq!(targets(&planned), [(0, vec![5, 2, 3])]);
}

#[test]
fn moves_in_progress_use_capacity_and_are_redirected_from_leaving_brokers() {
    let mut of = image(
        &[None; 5],
        &[ids(&[1, 2, 3]), ids(&[1, 2, 3]), ids(&[1, 2, 3])],
    );
    reassign(&mut of, 0, &[4, 2, 3]);
    let planned = plan(&cluster_load(&of, &[1], false), 2);
    assert_eq!(targets(&planned), [(1, vec![5, 2, 3])]);
    assert!(!planned.is_balanced);
    let planned = plan(&cluster_load(&of, &[4], false), 1);
    assert_eq!(targets(&planned).len(), 1);
    assert_eq!(planned.moves[0].partition, 0);
    assert!(!planned.moves[0].target.contains(&BrokerId(4)));
}

#[test]
fn a_new_broker_gets_its_share_and_balanced_brokers_are_left_alone() {
    let sets: Vec<_> = (0..8)
        .map(|i| ids(&[1 + i % 3, 1 + (i + 1) % 3, 1 + (i + 2) % 3]))
        .collect();
    let mut of = image(&[None; 4], &sets);
    assert!(
        plan(&cluster_load(&of, &[], false), 100).moves.is_empty(),
        "rebalancing was not requested"
    );
    let first = plan(&cluster_load(&of, &[], true), 3);
    assert_eq!(first.moves.len(), 3, "limited by the capacity");
    assert!(!first.is_balanced);
    let mut rounds = 0;
    loop {
        let planned = plan(&cluster_load(&of, &[], true), 3);
        if planned.is_balanced && planned.moves.is_empty() {
            break;
        }
        apply(&mut of, &planned.moves);
        rounds += 1;
        assert!(rounds < 20);
    }
    let on = |id: i32| {
        let hosted = partitions(&of)
            .iter()
            .filter(|p| p.replicas.contains(&BrokerId(id)))
            .count();
        let led = partitions(&of)
            .iter()
            .filter(|p| p.replicas[0] == BrokerId(id))
            .count();
        (hosted, led)
    };
    assert_eq!([on(1), on(2), on(3), on(4)], [(6, 2); 4]);
}

#[test]
fn large_partitions_are_swapped_with_small_ones() {
    // Balanced by count, but both large partitions are on broker 1.
    let of = image(&[None; 2], &[ids(&[1]), ids(&[1]), ids(&[2]), ids(&[2])]);
    let mut cluster = cluster_load(&of, &[], true);
    cluster.survey = survey(&of, &[1000, 600, 10, 20], &[9000; 2]);
    let planned = plan(&cluster, 2);
    // Half the gap is 785 MiB. This swap moves 590 MiB, and another would move 990 MiB.
    assert_eq!(targets(&planned), [(1, vec![2]), (2, vec![1])]);
    cluster.survey = survey(&of, &[1000, 600, 10, 20], &[160_000, 3000]);
    assert!(
        plan(&cluster, 10).moves.is_empty(),
        "both disks are 1 % full"
    );
    cluster.survey = survey(&of, &[10, 6, 0, 0], &[9000; 2]);
    assert!(plan(&cluster, 10).moves.is_empty(), "not worth a move");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    /// From any placement, a few rounds drain the leaving brokers and balance the rest.
    #[test]
    fn plans_converge_to_a_balanced_cluster(
        brokers in 1_usize..8,
        factor in 1_usize..4,
        with_racks in any::<bool>(),
        starts in proptest::collection::vec((0_usize..8, 1_usize..7), 1..40),
        bytes in proptest::collection::vec(0_u64..2000, 40),
        leaving in proptest::collection::btree_set(1_i32..8, 0..3),
        capacity in 2_usize..10,
    ) {
        let factor = factor.min(brokers);
        let sets: Vec<Vec<BrokerId>> = starts.iter().map(|(at, step)| {
            let mut all: Vec<i32> = (1..=brokers as i32).collect();
            all.rotate_left(at % brokers);
            if step % 2 == 0 { all.reverse(); }
            ids(&all[..factor])
        }).collect();
        let names = [Some("a"), Some("b"), Some("c")];
        let racks: Vec<_> = (0..brokers).map(|i| if with_racks { names[i % 3] } else { None }).collect();
        let mut of = image(&racks, &sets);
        let leaving: Vec<i32> = leaving.into_iter().filter(|b| *b <= brokers as i32).collect();
        let rack_of = |b: &BrokerId| racks[b.0 as usize - 1];
        let mut rounds = 0;
        let unplaceable = loop {
            let mut cluster = cluster_load(&of, &leaving, true);
            cluster.survey = survey(&of, &bytes, &[1 << 20; 8]);
            let planned = plan(&cluster, capacity);
            prop_assert!(planned.moves.len() <= capacity.max(sets.len()));
            if planned.moves.is_empty() {
                prop_assert!(planned.is_balanced);
                break planned.unplaceable;
            }
            if leaving.is_empty() {
                for planned_move in &planned.moves {
                    let before: BTreeSet<_> = partitions(&of)[planned_move.partition as usize].replicas.iter().map(rack_of).collect();
                    let after: BTreeSet<_> = planned_move.target.iter().map(rack_of).collect();
                    prop_assert!(after.len() >= before.len());
                }
            }
            let moves = planned.moves;
            apply(&mut of, &moves);
            rounds += 1;
            prop_assert!(rounds < 200, "does not converge");
        };
        let stay = brokers - leaving.len();
        let mut hosted = vec![0_usize; brokers + 1];
        let mut led = hosted.clone();
        for partition in partitions(&of) {
            let distinct: BTreeSet<_> = partition.replicas.iter().collect();
            prop_assert_eq!(distinct.len(), factor);
            led[partition.replicas[0].0 as usize] += 1;
            for replica in &partition.replicas {
                hosted[replica.0 as usize] += 1;
            }
        }
        if stay >= factor {
            prop_assert_eq!(unplaceable, 0);
            for b in &leaving { prop_assert_eq!(hosted[*b as usize], 0); }
            if !with_racks {
                let even = |counts: &[usize]| {
                    let of = (1..=brokers).filter(|b| !leaving.contains(&(*b as i32))).map(|b| counts[b]);
                    of.clone().max().unwrap_or(0) - of.min().unwrap_or(0) <= 1
                };
                prop_assert!(even(&hosted), "replicas {:?}", hosted);
                prop_assert!(even(&led), "leaders {:?}", led);
            }
        }
    }
}

proptest! {
    /// From any placement, rebalancing spreads each partition across as many racks as possible.
    #[test]
    fn spreading_repairs_partitions_that_share_a_rack(
        racks in proptest::collection::vec(0_usize..4, 2..9),
        factor in 2_usize..6,
        orders in proptest::collection::vec(Just((1..9).collect::<Vec<i32>>()).prop_shuffle(), 1..16),
        capacity in 1_usize..10,
    ) {
        let racks: Vec<_> = racks.iter().map(|rack| Some(["a", "b", "c", "d"][*rack])).collect();
        let sets: Vec<Vec<BrokerId>> = orders.iter().map(|order| {
            let existing = order.iter().filter(|id| **id as usize <= racks.len());
            existing.take(factor).copied().map(BrokerId).collect()
        }).collect();
        let mut of = image(&racks, &sets);
        prop_assert!(plan(&cluster_load(&of, &[], false), capacity).moves.is_empty(), "not requested");
        for round in 0.. {
            let planned = plan(&cluster_load(&of, &[], true), capacity);
            if planned.moves.is_empty() {
                prop_assert!(planned.is_balanced);
                break;
            }
            apply(&mut of, &planned.moves);
            prop_assert!(round < 200, "does not converge");
        }
        let available = racks.iter().collect::<BTreeSet<_>>().len();
        for partition in partitions(&of) {
            let replicas = &partition.replicas;
            let used: BTreeSet<_> = replicas.iter().map(|b| racks[b.0 as usize - 1]).collect();
            prop_assert_eq!(used.len(), available.min(replicas.len()), "{:?}", replicas);
        }
    }
}
