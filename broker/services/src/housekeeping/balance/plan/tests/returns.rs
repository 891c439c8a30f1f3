//! The return of displaced replicas.

use super::failures::with_dead;
use super::space::add_file;
use super::*;

/// All brokers but `dead` have been up for long enough.
fn recovered<'a>(image: &'a MetadataImage, dead: &[i32]) -> ClusterLoad<'a> {
    let mut cluster = with_dead(image, dead);
    cluster.goals.recovered = cluster.alive.iter().map(|id| (*id, 0)).collect();
    cluster
}

fn settle(of: &mut MetadataImage, dead: &[i32], capacity: usize) {
    for _ in 0..100 {
        let planned = plan(&recovered(of, dead), capacity);
        if planned.moves.is_empty() {
            return;
        }
        assert!(planned.moves.len() <= capacity);
        apply(of, &planned.moves);
    }
    panic!("planning does not end");
}

#[test]
fn a_relieved_replica_returns_only_if_it_would_have_fitted_at_the_recent_peak() {
    let mut of = image(&[None; 2], &[ids(&[1])]);
    let plan_with = |of: &MetadataImage, file: u64, peak: u64| {
        let mut cluster = cluster_load(of, &[], false);
        cluster.survey = survey(of, &[200], &[1000; 2]);
        add_file(&mut cluster, 1, file);
        (cluster.full, cluster.goals.relieve) = (set(&[1]), true);
        cluster.goals.recovered.insert(BrokerId(1), peak * MIB);
        plan(&cluster, 32)
    };
    let relief = plan_with(&of, 650, 850);
    apply(&mut of, &relief.moves);
    assert_eq!(targets(&plan_with(&of, 551, 0)), []);
    assert_eq!(targets(&plan_with(&of, 0, 551)), []);
    assert_eq!(targets(&plan_with(&of, 0, 550)), [(0, vec![1])]);
}

#[test]
fn a_drained_replica_waits_for_its_broker_and_for_space() {
    let mut of = image(&[None; 4], &[ids(&[1, 2, 3])]);
    settle(&mut of, &[1], 32);
    assert_eq!(
        targets(&plan(&with_dead(&of, &[]), 32)),
        [],
        "it has only just returned"
    );
    let mut cluster = recovered(&of, &[]);
    cluster.survey = survey(&of, &[90], &[100, 1000, 1000, 1000]);
    let planned = plan(&cluster, 32);
    assert!(planned.moves.is_empty() && planned.short_of_space == set(&[1]));
}

#[test]
fn a_drain_in_progress_is_undone_when_its_broker_is_back() {
    let mut of = image(&[None; 4], &[ids(&[1, 2, 3])]);
    reassign(&mut of, 0, &[4, 2, 3]);
    let home = Home::after_move(None, MoveKind::Drain, &ids(&[1, 2, 3]), &ids(&[4, 2, 3]));
    change_topic(&mut of, |topic| topic.partitions[0].home = home);
    assert_eq!(
        targets(&plan(&recovered(&of, &[]), 1)),
        [(0, vec![1, 2, 3])]
    );
}

#[test]
fn a_spread_waits_for_a_replica_that_is_about_to_return() {
    let mut of = image(&[None; 4], &[ids(&[1, 2, 3]), ids(&[2, 3, 4])]);
    settle(&mut of, &[1], 32);
    let dropped = Dropped {
        dir_name: String::new(),
        removing: true,
    };
    of.dropped.insert((BrokerId(1), GroupId(0)), dropped);
    let mut cluster = recovered(&of, &[]);
    cluster.goals.spread = true;
    let planned = plan(&cluster, 32);
    assert!(planned.moves.is_empty() && !planned.is_balanced);
}

#[test]
fn a_disk_that_a_drain_has_filled_is_relieved_by_the_return() {
    let mut of = image(&[None; 4], &[ids(&[1, 2, 3]), ids(&[4]), ids(&[4])]);
    settle(&mut of, &[1], 32);
    let mut cluster = with_dead(&of, &[]);
    cluster.survey = survey(&of, &[200, 100, 520], &[1000; 4]);
    (cluster.full, cluster.goals.relieve) = (set(&[4]), true);
    assert_eq!(targets(&plan(&cluster, 32)), [(0, vec![1, 2, 3])]);
}

proptest! {
    /// Nine brokers are in three racks, and each partition begins with a replica in each rack.
    #[test]
    fn every_replica_is_back_after_any_series_of_outages(
        sets in proptest::collection::vec((1..4_i32, 4..7_i32, 7..10_i32), 1..12),
        outages in proptest::collection::vec(proptest::collection::vec(1..10_i32, 0..5), 1..6),
        capacity in 1_usize..33,
    ) {
        let sets = Vec::from_iter(sets.into_iter().map(|(a, b, c)| ids(&[a, b, c])));
        let mut of = image(&["a", "a", "a", "b", "b", "b", "c", "c", "c"].map(Some), &sets);
        for dead in &outages {
            settle(&mut of, dead, capacity);
        }
        settle(&mut of, &[], capacity);
        for (meta, before) in partitions(&of).iter().zip(&sets) {
            prop_assert_eq!(&meta.replicas, before);
            prop_assert!(meta.home.is_none());
        }
    }
}
