use super::*;
use crate::metadata::command::{
    Command, Envelope, RegisterBroker, Snapshot, TopicRecord, UnregisterBroker,
};
use crate::metadata::command::{Replicas, ids_of};
use crate::metadata::home::{AutomaticMove, MoveKind};
use crate::metadata::state_machine::apply;
use crate::metadata::version::{FLOOR, METADATA_VERSION};
use proptest::prelude::*;
use uuid::Uuid;

const TOPIC: Uuid = Uuid::from_u128(7);

fn run(image: &mut MetadataImage, command: Command) -> Reply {
    let envelope = Envelope::of(command);
    let reply = apply(image, envelope);
    image.applied_index += 1;
    reply
}

/// Five brokers and a topic with one partition on 1, 2, 3.
fn cluster() -> MetadataImage {
    let mut image = MetadataImage::default();
    for id in 1..=5 {
        let register = RegisterBroker {
            id,
            incarnation: Uuid::from_u128(id as u128).as_bytes().to_vec(),
            ..RegisterBroker::default()
        };
        run(&mut image, Command::RegisterBroker(register));
    }
    let record = TopicRecord {
        name: "t".to_owned(),
        id: TOPIC.as_bytes().to_vec(),
        partitions: vec![Replicas {
            brokers: vec![1, 2, 3],
            ..Replicas::default()
        }],
        configs: Default::default(),
        first_sequences: false,
        remote: None,
    };
    run(&mut image, Command::CreateTopic(record));
    image
}

fn change(image: &mut MetadataImage, target: &[i32], allow_factor_change: bool) -> Rejection {
    let reply = run(
        image,
        Command::AlterReassignments(AlterReassignments {
            changes: vec![ReassignmentChange {
                topic_id: TOPIC.as_bytes().to_vec(),
                partition: 0,
                target: target.to_vec(),
                automatic: None,
            }],
            allow_factor_change,
        }),
    );
    reply.outcomes[0].refusal()
}

/// The leader reports that reassignment `id` is complete.
fn finish_id(image: &mut MetadataImage, id: u64) -> Rejection {
    let command = Command::FinishReassignment(FinishReassignment {
        topic_id: TOPIC.as_bytes().to_vec(),
        partition: 0,
        id,
    });
    run(image, command).refusal()
}

/// Completes the current reassignment, or uses the unused id 0 if there is none.
fn finish_current(image: &mut MetadataImage) -> Rejection {
    let id = meta(image).reassignment.as_ref().map_or(0, |m| m.id);
    finish_id(image, id)
}

fn remove(image: &mut MetadataImage, broker: i32, done: bool) -> Rejection {
    let group = meta(image).group.0;
    let command = Command::ReplicaRemoved(ReplicaRemoved {
        broker,
        group,
        done,
    });
    run(image, command).refusal()
}

fn meta(image: &MetadataImage) -> &PartitionMeta {
    &image.topics["t"].partitions[0]
}

fn ids(ids: &[i32]) -> Vec<BrokerId> {
    brokers_of(ids)
}

#[test]
fn a_reassignment_keeps_all_replicas_until_the_leader_completes_it() {
    let mut image = cluster();
    assert_eq!(change(&mut image, &[4, 2, 3], false), Rejection::None);
    assert_eq!(meta(&image).replicas, ids(&[4, 2, 3, 1]));
    assert_eq!(meta(&image).adding(), ids(&[4]));
    assert_eq!(meta(&image).removing(), ids(&[1]));
    assert_eq!(meta(&image).founders, ids(&[2, 3, 1]));
    assert_eq!(
        finish_id(&mut image, 0),
        Rejection::NoReassignmentInProgress
    );
    assert_eq!(finish_current(&mut image), Rejection::None);
    assert_eq!(meta(&image).replicas, ids(&[4, 2, 3]));
    assert_eq!(meta(&image).founders, ids(&[2, 3]));
    assert!(meta(&image).adding().is_empty() && meta(&image).removing().is_empty());
    let group = meta(&image).group;
    assert_eq!(image.dropped[&(BrokerId(1), group)].dir_name, "t-0");
    assert_eq!(
        finish_current(&mut image),
        Rejection::NoReassignmentInProgress
    );
}

#[test]
fn a_cancelled_reassignment_keeps_adding_replicas_until_they_stop_voting() {
    let mut image = cluster();
    assert_eq!(
        change(&mut image, &[], false),
        Rejection::NoReassignmentInProgress
    );
    change(&mut image, &[4, 5, 3], false);
    assert_eq!(change(&mut image, &[], false), Rejection::None);
    assert_eq!(meta(&image).replicas, ids(&[1, 2, 3, 4, 5]));
    assert!(meta(&image).adding().is_empty());
    assert_eq!(meta(&image).removing(), ids(&[4, 5]));
    assert_eq!(finish_current(&mut image), Rejection::None);
    assert_eq!(meta(&image).replicas, ids(&[1, 2, 3]));
    assert_eq!(meta(&image).founders, ids(&[1, 2, 3]));
    let dropped: Vec<BrokerId> = image.dropped.keys().map(|(broker, _)| *broker).collect();
    assert_eq!(dropped, ids(&[4, 5]));
}

#[test]
fn a_replica_that_is_being_removed_cannot_come_back_before_it_is_gone() {
    let mut image = cluster();
    change(&mut image, &[4, 2, 3], false);
    finish_current(&mut image);
    // Assigned again before the removal began: the replica keeps its data, but is no longer a
    // founder.
    assert_eq!(change(&mut image, &[1, 2, 3], false), Rejection::None);
    assert_eq!(
        remove(&mut image, 1, false),
        Rejection::NoReassignmentInProgress
    );
    assert_eq!(meta(&image).founders, ids(&[2, 3]));
    finish_current(&mut image);
    assert_eq!(remove(&mut image, 4, false), Rejection::None);
    assert_eq!(
        change(&mut image, &[4, 2, 3], false),
        Rejection::InvalidReplicaAssignment
    );
    assert_eq!(remove(&mut image, 4, true), Rejection::None);
    assert_eq!(change(&mut image, &[4, 2, 3], false), Rejection::None);
}

#[test]
fn only_the_order_of_preference_changes_at_once() {
    let mut image = cluster();
    assert_eq!(change(&mut image, &[3, 1, 2], false), Rejection::None);
    assert_eq!(meta(&image).replicas, ids(&[3, 1, 2]));
    assert_eq!(meta(&image).reassignment, None);
}

#[test]
fn invalid_targets_are_rejected() {
    let mut image = cluster();
    let before = image.clone();
    assert_eq!(
        change(&mut image, &[4, 4, 3], true),
        Rejection::InvalidReplicaAssignment
    );
    assert_eq!(
        change(&mut image, &[9, 2, 3], true),
        Rejection::InvalidReplicaAssignment
    );
    assert_eq!(
        change(&mut image, &[4, 2], false),
        Rejection::InvalidReplicationFactor
    );
    let mut index = before.clone();
    index.applied_index = image.applied_index;
    assert_eq!(image, index);
    assert_eq!(change(&mut image, &[4], true), Rejection::None);
    assert_eq!(meta(&image).min_replica_count(), 1);
}

#[test]
fn a_broker_is_unregistered_once_it_has_no_replicas_and_its_id_never_comes_back() {
    let mut image = cluster();
    let unregister = |image: &mut MetadataImage| {
        run(
            image,
            Command::UnregisterBroker(UnregisterBroker {
                id: 1,
                needs_decommission: false,
            }),
        )
        .refusal()
    };
    assert_eq!(unregister(&mut image), Rejection::BrokerInUse);
    change(&mut image, &[4, 2, 3], false);
    finish_current(&mut image);
    assert_eq!(unregister(&mut image), Rejection::None);
    assert_eq!(unregister(&mut image), Rejection::UnknownBroker);
    assert!(image.dropped.is_empty() && image.retired.contains(&BrokerId(1)));
    let again = RegisterBroker {
        id: 1,
        incarnation: Uuid::from_u128(99).as_bytes().to_vec(),
        ..RegisterBroker::default()
    };
    assert_eq!(
        run(&mut image, Command::RegisterBroker(again)).refusal(),
        Rejection::DuplicateBroker
    );
    for id in 2..=5 {
        image.topics = Default::default();
        let last = run(
            &mut image,
            Command::UnregisterBroker(UnregisterBroker {
                id,
                needs_decommission: false,
            }),
        )
        .refusal();
        let expected = if id == 5 {
            Rejection::BrokerInUse
        } else {
            Rejection::None
        };
        assert_eq!(last, expected, "broker {id}");
    }
}

/// A slow leader completes a reassignment that was changed and changed back meanwhile. The voters
/// may differ by now.
#[test]
fn a_stale_completion_does_not_finish_a_later_reassignment() {
    let mut image = cluster();
    change(&mut image, &[4, 2, 3], false);
    let first = meta(&image).reassignment.as_ref().map_or(0, |m| m.id);
    change(&mut image, &[5, 2, 3], false);
    change(&mut image, &[4, 2, 3], false);
    assert_eq!(
        finish_id(&mut image, first),
        Rejection::NoReassignmentInProgress
    );
    assert!(image.dropped.is_empty());
    assert_eq!(finish_current(&mut image), Rejection::None);
    assert_eq!(meta(&image).replicas, ids(&[4, 2, 3]));
}

proptest! {
    /// For any sequence of commands: every possible voter is in the replica set, no founder was
    /// ever removed, no replica is also dropped, and a snapshot preserves the state.
    #[test]
    fn possible_voters_stay_in_the_replica_set(
        steps in proptest::collection::vec((0..4_u8, proptest::collection::btree_set(1..6_i32, 0..4)), 0..40)
    ) {
        let mut image = cluster();
        let mut removed_brokers: Vec<BrokerId> = Vec::new();
        for (kind, brokers) in steps {
            let brokers: Vec<i32> = brokers.into_iter().collect();
            let before = meta(&image).clone();
            match kind {
                0 => { change(&mut image, &brokers, true); }
                1 => {
                    let target: Vec<i32> = before.target().iter().map(|b| b.0).collect();
                    if finish_current(&mut image) == Rejection::None {
                        removed_brokers.extend(before.replicas.iter().filter(|b| !target.contains(&b.0)));
                    }
                }
                2 => for broker in brokers { remove(&mut image, broker, false); },
                _ => for broker in brokers { remove(&mut image, broker, true); },
            }
            let now = meta(&image);
            if kind != 1 {
                prop_assert!(before.replicas.iter().all(|b| now.replicas.contains(b)));
            }
            prop_assert!(now.target().iter().all(|b| now.replicas.contains(b)));
            prop_assert!(now.founders.iter().all(|b| now.replicas.contains(b) && !removed_brokers.contains(b)));
            prop_assert!(image.dropped.keys().all(|(b, _)| !now.replicas.contains(b)));
            let copy = Snapshot::of(&image).image();
            prop_assert_eq!(&copy, &image);
        }
    }
}

fn cluster_at(version: u32) -> MetadataImage {
    let mut image = cluster();
    image
        .features
        .insert(METADATA_VERSION.to_owned(), version as i16);
    image
}

/// The balancer's command for the current state of the partition.
fn planned(image: &MetadataImage, kind: MoveKind, target: &[i32]) -> Command {
    Command::AlterReassignments(AlterReassignments {
        changes: vec![ReassignmentChange {
            topic_id: TOPIC.as_bytes().to_vec(),
            partition: 0,
            target: target.to_vec(),
            automatic: Some(AutomaticMove {
                kind: kind as i32,
                replaces: ids_of(meta(image).target()),
            }),
        }],
        allow_factor_change: false,
    })
}

fn start(image: &mut MetadataImage, kind: MoveKind, target: &[i32]) -> Rejection {
    let command = planned(image, kind, target);
    run(image, command).refusal()
}

#[test]
fn an_older_version_records_no_home() {
    let mut image = cluster_at(9);
    assert_eq!(
        start(&mut image, MoveKind::Drain, &[4, 2, 3]),
        Rejection::UnsupportedVersion
    );
}

#[test]
fn the_balancer_does_not_override_an_operator_who_was_faster() {
    let mut image = cluster_at(FLOOR);
    let outdated = planned(&image, MoveKind::Relief, &[4, 2, 3]);
    change(&mut image, &[5, 2, 3], false);
    run(&mut image, outdated);
    assert_eq!(meta(&image).target(), ids(&[5, 2, 3]));
    start(&mut image, MoveKind::Drain, &[4, 2, 3]);
    assert!(!meta(&image).is_moving_automatically());
    assert_eq!(meta(&image).displaced(), ids(&[5]));
}

#[test]
fn the_home_follows_a_spread_and_loses_an_unregistered_broker() {
    let mut image = cluster_at(FLOOR);
    start(&mut image, MoveKind::Drain, &[4, 2, 3]);
    assert!(meta(&image).is_moving_automatically());
    finish_current(&mut image);
    start(&mut image, MoveKind::Balance, &[4, 5, 3]);
    finish_current(&mut image);
    assert_eq!(meta(&image).displaced(), ids(&[1]));
    let unregister = UnregisterBroker {
        id: 1,
        needs_decommission: false,
    };
    run(&mut image, Command::UnregisterBroker(unregister));
    assert_eq!(meta(&image).home, None);
}

proptest! {
    /// The model is the operator's last placement.
    #[test]
    fn the_displaced_replicas_are_those_that_the_last_placement_lacks(
        steps in proptest::collection::vec((0..5_u8, 0..3_usize, 1..6_i32), 0..40)
    ) {
        let mut image = cluster_at(FLOOR);
        let mut placed = vec![1, 2, 3];
        for (step, position, broker) in steps {
            let mut target = ids_of(meta(&image).target());
            if !target.contains(&broker) {
                target[position] = broker;
            }
            match step {
                0 => {
                    placed.clone_from(&target);
                    change(&mut image, &target, false)
                }
                1 => start(&mut image, MoveKind::Drain, &target),
                2 => start(&mut image, MoveKind::Relief, &target),
                3 => start(&mut image, MoveKind::Undo, &placed),
                _ => finish_current(&mut image),
            };
            let now = meta(&image);
            let (mut expected, mut found) = (ids(&placed), now.displaced());
            expected.retain(|broker| !now.target().contains(broker));
            expected.sort_unstable();
            found.sort_unstable();
            prop_assert_eq!(&found, &expected);
            if let Some(home) = &now.home {
                prop_assert!(now.reassignment.is_some() || !found.is_empty());
                prop_assert!(home.relieved.iter().all(|broker| placed.contains(broker)));
            }
            let stored = prost::Message::encode_to_vec(&Snapshot::of(&image));
            let snapshot: Snapshot = prost::Message::decode(&stored[..]).expect("a snapshot");
            let restored = snapshot.image();
            prop_assert_eq!(meta(&restored), now);
        }
    }
}
