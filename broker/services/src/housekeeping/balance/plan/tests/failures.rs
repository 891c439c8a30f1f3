//! Plans while brokers are dead, cannot write, or are cordoned.

use super::*;
use tidelog_broker_metadata::config::CORDONED;

pub fn with_dead<'a>(image: &'a MetadataImage, dead: &[i32]) -> ClusterLoad<'a> {
    let mut cluster = cluster_load(image, dead, false);
    cluster.alive = &cluster.alive - &set(dead);
    cluster.failed = set(dead);
    cluster
}

#[test]
fn partitions_without_a_majority_neither_move_nor_delay_others() {
    let sets = [ids(&[4]), ids(&[4, 1]), ids(&[4]), ids(&[4, 1, 2])];
    let mut of = image(&[None; 4], &sets);
    reassign(&mut of, 2, &[3]);
    let planned = plan(&with_dead(&of, &[4]), 1);
    assert_eq!(targets(&planned), [(3, vec![3, 1, 2])]);
    assert_eq!((planned.without_majority, planned.unplaceable), (3, 0));
    apply(&mut of, &planned.moves);
    assert!(plan(&with_dead(&of, &[4]), 1).is_balanced);
}

#[test]
fn a_partition_without_a_leader_moves_after_its_election() {
    let of = image(&[None; 4], &[ids(&[4, 1, 2])]);
    let mut cluster = with_dead(&of, &[4]);
    cluster.leaderless.insert(GroupId(0));
    let planned = plan(&cluster, 1);
    assert!(planned.moves.is_empty() && !planned.is_balanced);
}

#[test]
fn a_move_whose_target_is_down_does_not_delay_others() {
    let mut of = image(&[None; 5], &[ids(&[1, 2, 3]), ids(&[4, 1, 2])]);
    reassign(&mut of, 0, &[5, 2, 3]);
    let mut cluster = with_dead(&of, &[4]);
    cluster.alive.remove(&BrokerId(5));
    assert_eq!(targets(&plan(&cluster, 1)), [(1, vec![3, 1, 2])]);
}

#[test]
fn a_move_whose_target_has_failed_is_redirected_or_cancelled() {
    let mut of = image(&[None; 4], &[ids(&[1])]);
    reassign(&mut of, 0, &[1, 2, 3]);
    assert_eq!(
        targets(&plan(&with_dead(&of, &[3]), 1)),
        [(0, vec![1, 2, 4])]
    );
    assert_eq!(targets(&plan(&with_dead(&of, &[3, 4]), 1)), [(0, vec![1])]);
    let mut cluster = cluster_load(&of, &[], false);
    cluster.unwritable = set(&[2]);
    assert!(plan(&cluster, 1).moves.is_empty(), "it may recover");
    cluster.failed = set(&[2]);
    assert_eq!(targets(&plan(&cluster, 1)), [(0, vec![1, 4, 3])]);
}

#[test]
fn a_broker_that_cannot_write_or_is_cordoned_gets_nothing() {
    let mut of = image(&[None; 4], &vec![ids(&[1, 2]); 6]);
    let cordon = BTreeMap::from([(CORDONED.to_owned(), "*".to_owned())]);
    of.broker_configs.insert(Some(BrokerId(3)), cordon.clone());
    for (leaving, spread) in [(&[1][..], false), (&[], true)] {
        let mut cluster = cluster_load(&of, leaving, spread);
        cluster.unwritable = set(&[2, 4]);
        assert_eq!(targets(&plan(&cluster, 10)), []);
    }
    // A cordoned broker also keeps what it has.
    of.broker_configs.insert(Some(BrokerId(1)), cordon);
    let planned = plan(&cluster_load(&of, &[], true), 10);
    assert_eq!(planned.moves.len(), 3);
    assert!(planned.moves.iter().all(|m| m.target == ids(&[1, 4])));
}

#[test]
fn draining_prefers_disks_with_space_and_leaves_space_for_growth() {
    let sets = [ids(&[1, 2, 3]), ids(&[4]), ids(&[5]), ids(&[5])];
    let of = image(&[None; 5], &sets);
    let target = |sizes: [u64; 4]| {
        let mut cluster = with_dead(&of, &[1]);
        cluster.survey = survey(&of, &sizes, &[1000; 5]);
        cluster.survey.disks.remove(&BrokerId(1));
        let planned = plan(&cluster, 10);
        assert_eq!(planned.waiting_for_space.len() + planned.moves.len(), 1);
        planned.moves.first().map(|m| m.target[0].0)
    };
    assert_eq!(target([100, 650, 0, 0]), Some(4), "it has fewer replicas");
    assert_eq!(target([100, 651, 0, 0]), Some(5));
    assert_eq!(
        target([100, 684, 670, 0]),
        Some(5),
        "all are above the goal"
    );
    assert_eq!(target([100, 685, 685, 0]), None);
}

#[test]
fn copies_in_progress_count_on_both_disks() {
    let mut of = image(&[None; 3], &[ids(&[1]), ids(&[1]), ids(&[3])]);
    reassign(&mut of, 0, &[2]);
    let mut cluster = cluster_load(&of, &[], false);
    cluster.survey = survey(&of, &[400, 450, 400], &[1000, 1000, 450]);
    (cluster.full, cluster.goals.relieve) = (set(&[1, 3]), true);
    let planned = plan(&cluster, 10);
    assert_eq!(targets(&planned), []);
    assert_eq!(planned.unrelieved, set(&[3]));
}
