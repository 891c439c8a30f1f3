//! The rules for disks, racks and the load of leaders.

use super::*;
use crate::housekeeping::balance::history::Level;
use tidelog_broker_metadata::config::LEADER_RACKS;

const MB: u64 = 1_000_000;

/// A cluster in which the balancer has all continuous goals, and never waits.
#[derive(Debug, Clone)]
struct Model {
    image: MetadataImage,
    /// The sizes of partitions and disks in MiB, and the rates of partitions in bytes per second.
    sizes: Vec<u64>,
    disks: Vec<u64>,
    rates: Vec<u64>,
    spread: bool,
    full: BTreeSet<BrokerId>,
    overloaded: BTreeSet<BrokerId>,
}

fn follow(brokers: &mut BTreeSet<BrokerId>, broker: BrokerId, level: Level) {
    match level {
        Level::High => brokers.insert(broker),
        Level::Between => false,
        Level::AtGoal => brokers.remove(&broker),
    };
}

impl Model {
    fn new(image: MetadataImage, sizes: &[u64], disks: &[u64]) -> Model {
        Model {
            image,
            sizes: sizes.to_vec(),
            disks: disks.to_vec(),
            rates: Vec::new(),
            spread: false,
            full: BTreeSet::new(),
            overloaded: BTreeSet::new(),
        }
    }

    fn pin(&mut self, racks: &str) {
        let setting = [(LEADER_RACKS.to_owned(), racks.to_owned())];
        change_topic(&mut self.image, |topic| topic.configs = setting.into());
    }

    fn load(&mut self) -> ClusterLoad<'_> {
        let mut cluster = cluster_load(&self.image, &[], self.spread);
        cluster.survey = survey(&self.image, &self.sizes, &self.disks);
        cluster.survey.rates = (0..).map(GroupId).zip(self.rates.clone()).collect();
        for (broker, disk) in &cluster.survey.disks {
            let used = disk.total_bytes - disk.free_bytes;
            let level = Level::of_disk(used, disk.total_bytes, cluster.limit);
            follow(&mut self.full, *broker, level);
        }
        for (broker, level) in leader_levels(&cluster) {
            follow(&mut self.overloaded, broker, level);
        }
        cluster.full = self.full.clone();
        cluster.goals = Goals {
            relieve: true,
            recovered: cluster.alive.iter().map(|id| (*id, 0)).collect(),
            racks: true,
            pin: true,
            overloaded: self.overloaded.clone(),
            ..cluster.goals
        };
        cluster
    }

    fn plan(&mut self) -> Plan {
        plan(&self.load(), 32)
    }

    /// Completes plans until one has no moves, and checks each of them.
    fn settle(&mut self) -> Plan {
        for _ in 0..300 {
            let planned = self.plan();
            if planned.moves.is_empty() {
                return planned;
            }
            self.check(&planned);
            apply(&mut self.image, &planned.moves);
        }
        panic!("planning does not end");
    }

    fn check(&self, planned: &Plan) {
        let mut disks = survey(&self.image, &self.sizes, &self.disks).disks;
        let fullest_rack = |replicas: &[BrokerId]| {
            let in_rack = |broker: &BrokerId| self.image.count_in_rack_of(*broker, replicas);
            replicas.iter().map(in_rack).max()
        };
        let mut copies = 0;
        for change in &planned.moves {
            assert!(fullest_rack(&change.target) <= fullest_rack(&change.original));
            assert_eq!(
                BTreeSet::from_iter(&change.target).len(),
                change.original.len()
            );
            for added in change
                .target
                .iter()
                .filter(|b| !change.original.contains(b))
            {
                let disk = disks.get_mut(added).expect("every broker has a disk");
                disk.free_bytes -= change.bytes;
                assert!(disk.free_bytes * 4 >= disk.total_bytes, "{change:?}");
                copies += usize::from(change.reason != Reason::Return);
            }
        }
        assert!(self.spread || copies <= 4);
    }
}

fn alone_on_the_first(sizes: &[u64], disks: &[u64]) -> Model {
    let image = image(&vec![None; disks.len()], &vec![ids(&[1]); sizes.len()]);
    Model::new(image, sizes, disks)
}

#[test]
fn relief_takes_the_smallest_replica_that_is_enough_or_else_the_largest_that_fits() {
    let sizes = [500, 200, 120, 30];
    let moves = |disks: &[u64]| targets(&alone_on_the_first(&sizes, disks).plan());
    assert_eq!(moves(&[1063, 1000]), [], "the disk is 80 % full");
    assert_eq!(moves(&[1000, 1000, 2000]), [(2, vec![3])]);
    assert_eq!(moves(&[860, 400]), [(1, vec![2]), (3, vec![2])]);
    let mut model = alone_on_the_first(&sizes, &[1000, 100]);
    assert_eq!(model.settle().unrelieved, set(&[1]));
}

#[test]
fn relief_starts_four_copies_at_a_time_and_takes_resting_partitions_last() {
    let mut model = alone_on_the_first(&[10; 90], &[1000, 1000]);
    let mut cluster = model.load();
    cluster.goals.resting = (0..88).map(GroupId).collect();
    let planned = plan(&cluster, 32);
    let moved = Vec::from_iter(planned.moves.iter().map(|m| m.partition));
    assert_eq!(moved, [0, 1, 88, 89]);
    assert!(planned.has_more && planned.unrelieved.is_empty());
    cluster.goals.relieve = false;
    let paused = plan(&cluster, 32);
    assert!(paused.moves.is_empty() && paused.unrelieved == set(&[1]));
    model.settle();
    assert_eq!(model.image.topics.load_of(BrokerId(1)).replicas, 75);
}

#[test]
fn a_broker_of_an_older_build_is_neither_source_nor_target() {
    let sets = [ids(&[1, 2]), ids(&[1, 2])];
    let mut model = Model::new(
        image(&["a", "a", "b"].map(Some), &sets),
        &[450; 2],
        &[1000; 3],
    );
    model.rates = vec![20 * MB; 2];
    let mut cluster = model.load();
    assert!(!plan(&cluster, 32).moves.is_empty());
    cluster.survey.disks.retain(|broker, _| broker.0 == 1);
    assert_eq!(targets(&plan(&cluster, 32)), []);
}

#[test]
fn racks_are_repaired_unless_the_partition_rests() {
    let sets = [ids(&[1, 2, 3]), ids(&[1, 2, 3])];
    let of = image(&["a", "a", "b", "c"].map(Some), &sets);
    let mut model = Model::new(of, &[1; 2], &[1000; 4]);
    let mut cluster = model.load();
    cluster.goals.resting.insert(GroupId(0));
    assert_eq!(targets(&plan(&cluster, 32)), [(1, vec![1, 4, 3])]);
    cluster.goals.racks = false;
    assert_eq!(targets(&plan(&cluster, 32)), []);
}

#[test]
fn pinned_leaders_are_even_within_their_rack_and_stay_there() {
    let of = image(
        &["a", "b", "c", "c"].map(Some),
        &vec![ids(&[1, 2, 3, 4]); 4],
    );
    let mut model = Model::new(of, &[1; 4], &[1000; 4]);
    model.pin("x,c,b");
    model.rates = vec![50 * MB; 4];
    for spread in [false, true] {
        model.spread = spread;
        model.settle();
        let orders = Vec::from_iter(partitions(&model.image).iter().map(|p| p.replicas.clone()));
        let expected = [[3, 4, 2, 1], [4, 3, 2, 1], [3, 4, 2, 1], [4, 3, 2, 1]];
        assert_eq!(orders, expected.map(|order| ids(&order)));
    }
}

#[test]
fn a_busy_leadership_is_exchanged_for_a_quiet_one() {
    let sets = [[1, 2], [1, 2], [2, 1], [2, 1]].map(|set| ids(&set));
    let model = |rates: [u64; 4]| Model {
        rates: rates.map(|rate| rate * MB).to_vec(),
        ..Model::new(image(&[None; 2], &sets), &[1; 4], &[1000; 2])
    };
    let exchange = [(0, vec![2, 1]), (2, vec![1, 2])];
    assert_eq!(targets(&model([20, 20, 1, 1]).plan()), exchange);
    assert_eq!(
        targets(&model([5, 5, 0, 0]).plan()),
        [],
        "5 MB/s above the mean"
    );
    assert_eq!(
        targets(&model([62, 62, 38, 38]).plan()),
        [],
        "within a quarter"
    );
    assert_eq!(
        targets(&model([90, 0, 0, 0]).plan()),
        [],
        "it would only move the load"
    );
    let mut rested = model([20, 20, 1, 1]);
    let mut cluster = rested.load();
    cluster.goals.resting = [0, 1].map(GroupId).into();
    assert_eq!(targets(&plan(&cluster, 32)), []);
}

prop_compose! {
    /// Up to seven brokers in up to four racks, whose disks are between 30 % and 99 % full.
    fn any_model()(
        brokers in proptest::collection::vec((0_usize..4, 30_u64..100), 2..8),
        factor in 1_usize..4,
        parts in proptest::collection::vec(
            (Just(Vec::from_iter(1..8)).prop_shuffle(), 0_u64..900, 0..30 * MB), 1..24),
        pin in prop::sample::select(&["", "", "a", "c,b"][..]),
        spread in any::<bool>(),
    ) -> Model {
        let racks = Vec::from_iter(brokers.iter().map(|b| Some(["a", "b", "c", "d"][b.0])));
        let sets = Vec::from_iter(parts.iter().map(|(order, ..): &(Vec<i32>, u64, u64)| {
            let existing = order.iter().filter(|id| **id as usize <= racks.len());
            Vec::from_iter(existing.take(factor).copied().map(BrokerId))
        }));
        let sizes = Vec::from_iter(parts.iter().map(|part| part.1));
        let disks = Vec::from_iter((1..).zip(&brokers).map(|(id, (_, percent))| {
            let own = sets.iter().zip(&sizes).filter(|(set, _)| set.contains(&BrokerId(id)));
            own.map(|(_, size)| size).sum::<u64>().max(500) * 100 / percent
        }));
        let mut model = Model::new(image(&racks, &sets), &sizes, &disks);
        model.pin(pin);
        model.rates = parts.iter().map(|part| part.2).collect();
        Model { spread, ..model }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    /// `Model::settle` checks every plan's disks, racks and number of copies.
    #[test]
    fn planning_ends_without_filling_a_disk_or_crowding_a_rack(mut model in any_model()) {
        let last = model.settle();
        prop_assert!(last.is_balanced && !last.has_more);
        let disks = survey(&model.image, &model.sizes, &model.disks).disks;
        let above = disks.iter().filter(|(_, disk)| disk.free_bytes * 5 < disk.total_bytes);
        prop_assert_eq!(BTreeSet::from_iter(above.map(|(broker, _)| *broker)), last.unrelieved);
        let racks = LeaderRacks::of(&model.image.topics["t"].configs);
        for partition in partitions(&model.image) {
            let ranks = partition.replicas.iter().map(|b| racks.rank(&model.image, *b));
            prop_assert!(ranks.is_sorted(), "{:?}", partition);
        }
        // A new metadata leader does not know which brokers were being relieved.
        (model.full, model.overloaded) = Default::default();
        prop_assert_eq!(targets(&model.plan()), []);
    }

    /// Five points are a fifteenth of the goal, so a tenth would cross the limit.
    #[test]
    fn brokers_at_their_goals_stay_unchanged_when_the_inputs_vary_by_a_twentieth(
        mut model in any_model(),
        noise in proptest::collection::vec((95_u64..=105, 95_u64..=105), 24),
    ) {
        model.spread = false;
        model.settle();
        let cluster = model.load();
        let disks = Disks::new(cluster.image, &cluster.survey, cluster.limit);
        let mut at_goal = leader_levels(&cluster);
        at_goal.retain(|(broker, level)| *level == Level::AtGoal && disks.excess(*broker) == 0);
        for ((size, rate), noise) in model.sizes.iter_mut().zip(&mut model.rates).zip(noise) {
            (*size, *rate) = (*size * noise.0 / 100, *rate * noise.1 / 100);
        }
        let planned = model.plan();
        for (broker, _) in &at_goal {
            prop_assert!(!model.full.contains(broker) && !model.overloaded.contains(broker));
        }
        // A rack or a relieved disk that had no space may have some now.
        let has_no_cause = model.full.is_empty() && model.overloaded.is_empty();
        prop_assert!(!has_no_cause || planned.moves.iter().all(|m| matches!(m.reason, Reason::Racks | Reason::Return)));
    }

    #[test]
    fn a_shared_file_system_causes_no_moves_and_prevents_none(
        mut model in any_model(),
        percent in 1_u64..99,
        drains in any::<bool>(),
    ) {
        let mut cluster = model.load();
        cluster.leaving = set(&[1][..usize::from(drains)]);
        cluster.goals.overloaded.clear();
        let mut plan_at = |percent: u64| {
            for (broker, disk) in &mut cluster.survey.disks {
                disk.file_system = "one".to_owned();
                disk.total_bytes = 100 << 40;
                // The brokers look at different moments.
                disk.free_bytes = ((100 - percent) << 40) - broker.0 as u64 * 500 * MIB;
            }
            cluster.full = cluster.alive.iter().copied().filter(|_| percent >= 80).collect();
            plan(&cluster, 32).moves
        };
        prop_assert_eq!(plan_at(percent), plan_at(1));
    }
}
