//! Plans while space is short.

use super::failures::with_dead;
use super::*;

/// Adds a file that belongs to no replica.
pub fn add_file(cluster: &mut ClusterLoad<'_>, broker: i32, mebibytes: u64) {
    let disk = cluster
        .survey
        .disks
        .get_mut(&BrokerId(broker))
        .expect("a disk");
    disk.free_bytes = disk.free_bytes.saturating_sub(mebibytes * MIB);
}

#[test]
fn a_disk_that_other_files_fill_is_relieved_only_if_its_replicas_cannot_grow() {
    let of = image(&[None; 2], &vec![ids(&[1]); 10]);
    let moves_beside = |file: u64| {
        let mut cluster = cluster_load(&of, &[], false);
        cluster.survey = survey(&of, &[10; 10], &[1000; 2]);
        add_file(&mut cluster, 1, file);
        (cluster.full, cluster.goals.relieve) = (set(&[1]), true);
        let planned = plan(&cluster, 32);
        (planned.moves.len(), planned.unrelieved)
    };
    assert_eq!(moves_beside(850), (0, set(&[1])));
    assert_eq!(moves_beside(880), (2, set(&[1])));
}

#[test]
fn a_small_replica_is_repaired_on_a_disk_that_other_files_have_mostly_filled() {
    let of = image(&[None; 4], &[ids(&[1, 2, 3])]);
    let mut cluster = with_dead(&of, &[1]);
    cluster.survey = survey(&of, &[10], &[1000; 4]);
    add_file(&mut cluster, 4, 900);
    assert_eq!(targets(&plan(&cluster, 32)), [(0, vec![4, 2, 3])]);
}

#[test]
fn a_rebuild_that_does_not_fit_goes_to_another_broker() {
    let of = image(&[None; 4], &vec![ids(&[1, 2, 3]); 2]);
    let mut cluster = cluster_load(&of, &[], false);
    cluster.survey.waiting.insert((BrokerId(3), GroupId(1)));
    let disabled = plan(&cluster, 32);
    assert!(disabled.moves.is_empty() && disabled.short_of_space == set(&[3]));
    cluster.goals.relieve = true;
    assert_eq!(targets(&plan(&cluster, 32)), [(1, vec![1, 2, 4])]);
}

#[test]
fn a_move_that_does_not_fit_is_reported_if_manual_and_cancelled_if_automatic() {
    let mut of = image(&[None; 2], &[ids(&[1])]);
    reassign(&mut of, 0, &[2]);
    let mut cluster = cluster_load(&of, &[], false);
    cluster.survey = survey(&of, &[90], &[1000, 100]);
    let manual = plan(&cluster, 32);
    assert!(manual.moves.is_empty() && manual.overfilled == set(&[2]));
    cluster.survey.waiting.insert((BrokerId(2), GroupId(0)));
    assert_eq!(plan(&cluster, 32).overfilled, set(&[2]));
    change_topic(&mut of, |topic| {
        let running = topic.partitions[0].reassignment.as_mut();
        running.expect("a reassignment").is_automatic = true;
    });
    let mut cluster = cluster_load(&of, &[], false);
    cluster.survey.waiting.insert((BrokerId(2), GroupId(0)));
    assert_eq!(targets(&plan(&cluster, 32)), [(0, vec![1])]);
}

proptest! {
    /// With its reserve, a disk of 1,020 MiB has 1,000 MiB for replicas and other files.
    #[test]
    fn a_drain_copies_exactly_what_leaves_space_for_growth(
        parts in proptest::collection::vec((Just(Vec::from_iter(1..7_i32)).prop_shuffle(), 1_u64..60), 1..12),
        files in proptest::collection::vec(0_u64..1000, 6),
        capacity in 1_usize..33,
    ) {
        let sets = Vec::from_iter(parts.iter().map(|part| ids(&part.0[..3])));
        let sizes = Vec::from_iter(parts.iter().map(|part| part.1));
        let fits = |of: &MetadataImage, broker: BrokerId, more: u64| {
            let own = partitions(of).iter().zip(&sizes).filter(|(p, _)| p.replicas.contains(&broker));
            let stored = own.map(|(_, size)| *size).sum::<u64>() + more;
            stored * 5 <= (1000 - files[broker.0 as usize - 1]) * 4
        };
        let mut of = image(&[None; 6], &sets);
        let last = loop {
            let mut cluster = with_dead(&of, &[1]);
            cluster.survey = survey(&of, &sizes, &[1020; 6]);
            for (broker, file) in (1..).zip(&files) {
                add_file(&mut cluster, broker, *file);
            }
            let planned = plan(&cluster, capacity);
            if planned.moves.is_empty() {
                break planned;
            }
            apply(&mut of, &planned.moves);
            for change in &planned.moves {
                prop_assert!(change.target.iter().all(|b| change.original.contains(b) || fits(&of, *b, 0)));
            }
        };
        for (meta, size) in partitions(&of).iter().zip(&sizes) {
            let waits = meta.replicas.contains(&BrokerId(1));
            prop_assert_eq!(last.waiting_for_space.contains(&meta.group), waits);
            let mut others = of.brokers.keys().filter(|b| !meta.replicas.contains(b));
            prop_assert!(!waits || others.all(|b| !fits(&of, *b, *size)));
        }
    }
}
