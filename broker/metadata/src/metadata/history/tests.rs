use super::*;
use crate::metadata::command::Migrate;
use crate::metadata::command::{
    Command, Envelope, RegisterBroker, Rejection, Replicas, Snapshot, TopicRecord,
};
use crate::metadata::features::{self, SHARE_VERSION};
use crate::metadata::state_machine::apply;
use crate::metadata::version::{FLOOR, NEWEST};
use tidelog_proto_recovery::MetadataOutcome;
use tidelog_replication::BrokerId;

fn run(image: &mut MetadataImage, command: Command) -> Rejection {
    apply(image, Envelope::of(command)).refusal()
}

/// A broker whose build supports no level above `newest`.
fn registration(id: i32, newest: u32) -> Command {
    let mut features = features::supported();
    features[0].max = newest as i32;
    Command::RegisterBroker(RegisterBroker {
        id,
        incarnation: vec![id as u8; 16],
        cluster_id: "c".to_owned(),
        features,
        ..RegisterBroker::default()
    })
}

/// Three brokers that have formed a cluster at `version`, and a topic on the first two.
fn cluster(version: u32) -> MetadataImage {
    let mut image = MetadataImage::default();
    for id in 1..=3 {
        let command = Some(registration(id, version));
        apply(&mut image, Envelope { version, command });
    }
    let topic = TopicRecord {
        name: "t".to_owned(),
        id: vec![1; 16],
        partitions: vec![Replicas {
            brokers: vec![1, 2],
            ..Replicas::default()
        }],
        configs: [("remote.storage.enable".to_owned(), "true".to_owned())].into(),
        ..TopicRecord::default()
    };
    assert_eq!(
        run(&mut image, Command::CreateTopic(topic)),
        Rejection::None
    );
    image
}

fn migration(recoveries: Vec<BeginRecovery>) -> Command {
    Command::Migrate(Migrate {
        level: NEWEST,
        now_ms: 1,
        recoveries,
    })
}

#[test]
fn the_migration_raises_only_a_level_below_the_floor_although_no_broker_supports_the_new_one() {
    for level in 1..=NEWEST {
        let before = cluster(level);
        let mut image = before.clone();
        assert_eq!(run(&mut image, migration(Vec::new())), Rejection::None);
        if level >= FLOOR {
            assert_eq!(image, before);
            continue;
        }
        assert_eq!(image.metadata_version(), NEWEST);
        let shares = |image: &MetadataImage| image.feature_level(SHARE_VERSION);
        assert_eq!(shares(&image), shares(&before));
        assert_eq!(image.topics, before.topics);
        assert_eq!(Snapshot::of(&image).image(), image);
        let older = run(&mut image, registration(1, FLOOR));
        assert_eq!(older, Rejection::UnsupportedFeature);
    }
}

#[test]
fn a_recovery_that_the_old_level_has_rejected_begins_with_the_migration() {
    for level in 1..FLOOR {
        let recovery = BeginRecovery {
            lost: vec![2, 3],
            ordered_number: 1,
            metadata: MetadataOutcome::SetBack.into(),
            ..BeginRecovery::default()
        };
        let mut image = cluster(level);
        let forced = run(&mut image, Command::BeginRecovery(recovery.clone()));
        assert_eq!(forced == Rejection::None, level >= 8);
        run(&mut image, migration(vec![recovery]));
        assert_eq!(image.recoveries.number(), 1);
        assert!(image.replacements.is_absent(BrokerId(2)));
        assert!((1_000_000_000..2_000_000_000).contains(&image.next_producer_id));
    }
}

#[test]
fn a_topic_is_marked_as_tiered_from_level_7() {
    assert!(cluster(6).topics["t"].remote.is_none());
    assert!(cluster(7).topics["t"].remote.is_some());
}

#[test]
fn the_restart_of_an_empty_broker_requests_a_spread_only_below_level_10() {
    for (level, is_requested) in [(9, true), (10, false)] {
        let mut image = cluster(level);
        run(&mut image, registration(3, level));
        assert_eq!(image.spread.is_some(), is_requested);
    }
}
