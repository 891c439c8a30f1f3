use super::commands::{AdvanceRecovery, BeginRecovery};
use crate::metadata::command::{
    AllocateProducerIds, Command, Envelope, RegisterBroker, Rejection, ReplaceBroker, Replicas,
    Snapshot, TopicRecord, brokers_of,
};
use crate::metadata::state_machine::apply;
use crate::metadata::{MetadataImage, definitions, features, version};
use proptest::prelude::*;
use prost::Message as _;
use std::sync::Arc;
use tidelog_proto_link::Link;
use tidelog_proto_recovery::{MetadataOutcome, PartitionOutcome, Stage, SurvivingRecords};
use tidelog_replication::BrokerId;

fn run(image: &mut MetadataImage, command: Command) -> Rejection {
    apply(image, Envelope::of(command)).refusal()
}

fn registration(id: i32, incarnation: u8) -> RegisterBroker {
    RegisterBroker {
        id,
        incarnation: vec![incarnation; 16],
        cluster_id: "cluster".to_owned(),
        features: features::supported(),
        ..RegisterBroker::default()
    }
}

fn create(image: &mut MetadataImage, name: &str, partitions: &[&[i32]]) -> Rejection {
    let replicas = |brokers: &&[i32]| Replicas {
        brokers: brokers.to_vec(),
        ..Replicas::default()
    };
    let topic = TopicRecord {
        name: name.to_owned(),
        id: vec![name.as_bytes()[0]; 16],
        partitions: partitions.iter().map(replicas).collect(),
        ..TopicRecord::default()
    };
    run(image, Command::CreateTopic(topic))
}

/// Five brokers, and the topic `t` with these partitions.
fn cluster(partitions: &[&[i32]]) -> MetadataImage {
    let mut image = MetadataImage::default();
    for id in 1..=5 {
        let command = Some(Command::RegisterBroker(registration(id, 1)));
        let version = version::NEWEST;
        apply(&mut image, Envelope { version, command });
    }
    create(&mut image, "t", partitions);
    image
}

fn begin(image: &mut MetadataImage, lost: &[i32]) -> Rejection {
    let command = BeginRecovery {
        lost: lost.to_vec(),
        after: image.recoveries.number(),
        ..BeginRecovery::default()
    };
    run(image, Command::BeginRecovery(command))
}

/// Completes the stage. A partition continues on its first surviving replica, or begins on broker 1.
fn advance(image: &mut MetadataImage) -> Rejection {
    let (number, stage) = image.recoveries.position().expect("a recovery");
    let choose = |recovering: super::partitions::Recovering<'_>| {
        let mut part = recovering.part.clone();
        if stage == Stage::Choosing {
            let survivor = image.present(&recovering.meta.replicas).first().copied();
            part.set_outcome(PartitionOutcome::Forced);
            part.chosen = Some(survivor.map_or(1, |broker| broker.0));
            (part.index, part.may_have_lost) = (u64::from(survivor.is_some()), true);
        }
        part.records = Some(SurvivingRecords {
            end_offset: 10 * number as i64,
            ..SurvivingRecords::default()
        });
        part
    };
    let command = AdvanceRecovery {
        number,
        stage: stage.into(),
        partitions: image.recovering().map(choose).collect(),
        transactions: Vec::new(),
    };
    run(image, Command::AdvanceRecovery(command))
}

fn recovering(image: &MetadataImage) -> Vec<i32> {
    image.recovering().map(|r| r.part.partition).collect()
}

#[test]
fn only_partitions_without_a_majority_are_frozen_and_they_stay_sealed_until_the_end() {
    let mut image = cluster(&[&[1, 2, 3], &[1, 4, 2], &[1, 2], &[4]]);
    begin(&mut image, &[2, 3]);
    assert_eq!(recovering(&image), [0, 2]);
    let group = image.topics["t"].partitions[0].group;
    let state = |image: &MetadataImage| {
        let recoveries = &image.recoveries;
        let is_chosen = recoveries.start_of(group).is_some();
        (
            recoveries.is_frozen(group),
            is_chosen,
            image.is_sealed("t", 0),
        )
    };
    assert_eq!(state(&image), (true, false, true));
    for expected in [
        (false, true, true),
        (false, true, true),
        (false, false, false),
    ] {
        assert_eq!(advance(&mut image), Rejection::None);
        assert_eq!(state(&image), expected);
    }
    assert_eq!(advance(&mut image), Rejection::OutdatedVersion);
    let partition = &image.topics["t"].partitions[0];
    assert_eq!(partition.replicas, brokers_of(&[1, 2, 3]));
    assert!(partition.founders.is_empty());
}

#[test]
fn a_reader_goes_back_to_the_lowest_end_of_the_recoveries_that_it_has_missed() {
    let mut image = cluster(&[&[1, 2], &[1, 3], &[1]]);
    for lost in [2, 3] {
        begin(&mut image, &[lost]);
        while advance(&mut image) == Rejection::None {}
    }
    let topic = &image.topics["t"];
    assert_eq!((image.recovery_of(topic), image.loss_count(topic)), (2, 2));
    let offsets =
        |since, offset| [0, 1, 2].map(|at| image.surviving_offset(topic, at, since, offset));
    assert_eq!(offsets(0, 50), [10, 20, 50]);
    assert_eq!(offsets(0, 15), [10, 15, 15]);
    assert_eq!(offsets(1, 50), [50, 20, 50]);
    assert_eq!(offsets(2, 50), [50, 50, 50]);
}

#[test]
fn the_terms_of_cuts_are_stored_and_copied_from_level_9() {
    let at = |level| {
        let mut image = cluster(&[&[1, 2]]);
        let feature = version::METADATA_VERSION.to_owned();
        image.features.insert(feature, level);
        image
    };
    for (level, is_stored) in [(8, false), (9, true)] {
        let (mut source, mut standby) = (at(level), at(level));
        begin(&mut source, &[2]);
        while advance(&mut source) == Rejection::None {}
        definitions::copy(&mut standby, "source", &definitions::export(&source));
        assert_eq!(!standby.standby.lost_tails.is_empty(), is_stored);
        let cut = &source.recoveries.change().lost_tails["t"].cuts[0];
        assert_eq!(!cut.beginnings.is_empty(), is_stored);
    }
}

#[test]
fn a_standby_takes_the_cuts_of_its_source_and_continues_them() {
    let (mut source, mut standby) = (cluster(&[&[1, 2], &[1, 3]]), cluster(&[&[1, 2], &[1, 3]]));
    for lost in [2, 3] {
        begin(&mut source, &[lost]);
        while advance(&mut source) == Rejection::None {}
    }
    definitions::copy(&mut standby, "source", &definitions::export(&source));
    let mut standby = Snapshot::of(&standby).image();
    assert_eq!(definitions::export(&standby), definitions::export(&source));
    let offsets = |image: &MetadataImage, since| {
        [0, 1].map(|at| image.surviving_offset(&image.topics["t"], at, since, 50))
    };
    assert_eq!(
        [1, 2].map(|since| offsets(&standby, since)),
        [[50, 20], [50, 50]]
    );
    begin(&mut standby, &[2]);
    while advance(&mut standby) == Rejection::None {}
    assert_eq!(
        [1, 2].map(|since| offsets(&standby, since)),
        [[10, 20], [10, 50]]
    );
}

#[test]
fn a_partition_without_a_survivor_gets_a_new_group_and_keeps_its_replication_factor() {
    let mut image = cluster(&[&[2, 3]]);
    let old = image.topics["t"].partitions[0].group;
    begin(&mut image, &[2, 3]);
    advance(&mut image);
    let partition = &image.topics["t"].partitions[0];
    assert!(partition.group > old && image.recoveries.is_restarted(partition.group));
    assert_eq!(partition.replicas, brokers_of(&[1, 3]));
    assert_eq!(Vec::from_iter(image.deleted.iter()), [(old, "t-0")]);
}

#[test]
fn a_later_recovery_takes_over_the_partitions_of_an_unfinished_one() {
    let mut image = cluster(&[&[1, 2, 3], &[4, 5, 1]]);
    begin(&mut image, &[2, 3]);
    advance(&mut image);
    begin(&mut image, &[4, 5]);
    assert_eq!(recovering(&image), [0, 1]);
    assert!(
        image
            .recovering()
            .next()
            .expect("listed")
            .part
            .may_have_lost
    );
}

#[test]
fn lost_brokers_found_no_group_and_return_only_on_new_directories() {
    let mut image = cluster(&[&[1, 2, 3]]);
    begin(&mut image, &[2, 3]);
    let old = Command::RegisterBroker(registration(2, 1));
    assert_eq!(run(&mut image, old), Rejection::DuplicateBroker);
    assert_eq!(
        create(&mut image, "u", &[&[2, 3]]),
        Rejection::InvalidReplicaAssignment
    );
    create(&mut image, "u", &[&[1, 2, 3]]);
    assert_eq!(image.topics["u"].partitions[0].founders, brokers_of(&[1]));
    for id in [2, 3] {
        let command = ReplaceBroker {
            registration: registration(id, 2),
            generation: 2,
            replaces: vec![0; 16],
            ..ReplaceBroker::default()
        };
        assert_eq!(
            run(&mut image, Command::ReplaceBroker(command.into())),
            Rejection::None
        );
        assert!(!image.replacements.is_absent(BrokerId(id)));
    }
}

#[test]
fn metadata_that_was_set_back_skips_ids_and_pauses_links_once() {
    let mut image = cluster(&[&[1, 2, 3]]);
    let link = Link {
        name: "l".to_owned(),
        ..Link::default()
    };
    image.links.insert("l".to_owned(), Arc::new(link));
    let command = Command::BeginRecovery(BeginRecovery {
        lost: vec![2, 3],
        ordered_number: 1,
        metadata: MetadataOutcome::SetBack.into(),
        ..BeginRecovery::default()
    });
    assert_eq!(run(&mut image, command.clone()), Rejection::None);
    assert_eq!(run(&mut image, command), Rejection::OutdatedVersion);
    let allocate = Command::AllocateProducerIds(AllocateProducerIds { count: 1 });
    let producer_id = apply(&mut image, Envelope::of(allocate)).first_producer_id;
    let link = &image.links["l"];
    for id in [
        producer_id as u64,
        image.next_group,
        image.next_change_id(),
        link.version,
    ] {
        assert!((1_000_000_000..2_000_000_000).contains(&id), "{id}");
    }
    assert!(link.is_paused && image.replacements.generation(BrokerId(2)) == 1_000);
}

#[test]
fn copies_force_every_partition_and_can_continue_on_a_former_replica() {
    let mut image = cluster(&[&[1, 2, 3], &[4]]);
    let command = Command::BeginRecovery(BeginRecovery {
        ordered_number: 1,
        is_restored: true,
        ..BeginRecovery::default()
    });
    assert_eq!(command.version(), 9);
    image
        .features
        .insert(version::METADATA_VERSION.to_owned(), 8);
    for broker in image.brokers.values_mut() {
        broker.host = "original".to_owned();
    }
    run(&mut image, command);
    assert_eq!(image.metadata_version(), 9);
    assert!(image.brokers.values().all(|b| b.address_for("").is_none()));
    let mut partitions = Vec::from_iter(image.recovering().map(|r| r.part.clone()));
    assert!(partitions.len() == 2 && partitions.iter().all(|part| part.may_have_lost));
    for (part, chosen) in partitions.iter_mut().zip([1, 5]) {
        part.set_outcome(PartitionOutcome::Forced);
        (part.chosen, part.index, part.term) = (Some(chosen), 1, 1_000_007);
        part.former_replicas = vec![5];
    }
    let command = AdvanceRecovery {
        number: 1,
        partitions,
        ..AdvanceRecovery::default()
    };
    assert_eq!(
        run(&mut image, Command::AdvanceRecovery(command)),
        Rejection::None
    );
    let [kept, moved] = &image.topics["t"].partitions[..] else {
        panic!("the topic has two partitions");
    };
    assert_eq!(
        Vec::from_iter(image.dropped.keys()),
        [&(BrokerId(5), kept.group)]
    );
    assert_eq!(moved.replicas, brokers_of(&[4, 5]));
    assert_eq!(moved.target(), brokers_of(&[4]));

    // The logs end at offset 10. Only a commit of the lost history goes back.
    advance(&mut image);
    let resumed = |epoch, offset| image.surviving_commit(&image.topics["t"], 0, epoch, offset);
    let offsets = [
        resumed(7, 15),
        resumed(7, 4),
        resumed(1_000_008, 15),
        resumed(0, 15),
    ];
    assert_eq!(offsets, [10, 4, 15, 15]);
}

proptest! {
    #[test]
    fn every_partition_ends_with_a_replica_on_a_survivor(
        partitions in prop::collection::vec(prop::sample::subsequence(vec![1, 2, 3, 4, 5], 1..=5), 1..5),
        steps in prop::collection::vec(prop::option::of(prop::sample::subsequence(vec![2, 3, 4, 5], 1..=4)), 1..10),
    ) {
        let mut image = cluster(&Vec::from_iter(partitions.iter().map(Vec::as_slice)));
        for step in steps {
            match step {
                Some(lost) => prop_assert_eq!(begin(&mut image, &lost), Rejection::None),
                None if image.recoveries.running().is_some() => drop(advance(&mut image)),
                None => {}
            }
            let stored = Snapshot::of(&image).encode_to_vec();
            let restored = Snapshot::decode(&stored[..]).expect("a snapshot").image();
            prop_assert_eq!(&restored.recoveries, &image.recoveries);
            prop_assert_eq!(&restored.replacements, &image.replacements);
        }
        while image.recoveries.running().is_some() {
            prop_assert_eq!(advance(&mut image), Rejection::None);
        }
        for (meta, before) in image.topics["t"].partitions.iter().zip(&partitions) {
            prop_assert_eq!(meta.replicas.len(), before.len());
            prop_assert!(!image.present(&meta.replicas).is_empty());
        }
    }
}
