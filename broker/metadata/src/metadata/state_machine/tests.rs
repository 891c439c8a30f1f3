use super::*;
use crate::metadata::command::{ConfigChange, EndpointRecord, Replicas};
use proptest::prelude::*;

fn envelope(command: Command) -> Envelope {
    Envelope::of(command)
}

fn topic(name: &str, partitions: usize) -> TopicRecord {
    TopicRecord {
        name: name.to_owned(),
        id: Uuid::new_v4().as_bytes().to_vec(),
        partitions: vec![
            Replicas {
                brokers: vec![1, 2, 3],
                ..Default::default()
            };
            partitions
        ],
        configs: Default::default(),
        first_sequences: false,
        remote: None,
    }
}

#[test]
fn a_second_create_is_rejected_and_changes_nothing() {
    let mut image = MetadataImage::default();
    assert_eq!(
        apply(&mut image, envelope(Command::CreateTopic(topic("a.b", 2)))).refusal,
        0
    );
    let before = image.clone();
    let reply = apply(&mut image, envelope(Command::CreateTopic(topic("a.b", 1))));
    assert_eq!(reply.refusal(), Rejection::TopicAlreadyExists);
    let reply = apply(&mut image, envelope(Command::CreateTopic(topic("a_b", 1))));
    assert_eq!(reply.refusal(), Rejection::InvalidTopic);
    assert_eq!(image, before);
}

#[test]
fn a_retried_create_is_idempotent() {
    let mut image = MetadataImage::default();
    let record = topic("a", 2);
    apply(&mut image, envelope(Command::CreateTopic(record.clone())));
    let before = image.clone();
    let reply = apply(&mut image, envelope(Command::CreateTopic(record)));
    assert_eq!(reply.refusal(), Rejection::None);
    assert_eq!(image, before);
}

#[test]
fn groups_and_producer_ids_are_never_used_twice() {
    let mut image = MetadataImage::default();
    let first = topic("a", 3);
    let id = first.id.clone();
    apply(&mut image, envelope(Command::CreateTopic(first)));
    apply(
        &mut image,
        envelope(Command::DeleteTopic(DeleteTopic { id })),
    );
    apply(&mut image, envelope(Command::CreateTopic(topic("a", 3))));
    let live: Vec<_> = image.topics["a"]
        .partitions
        .iter()
        .map(|p| p.group)
        .collect();
    assert!(
        live.iter()
            .all(|g| !image.deleted.iter().any(|(deleted, _)| deleted == *g))
    );
    let allocate = |image: &mut MetadataImage| {
        let command = Command::AllocateProducerIds(AllocateProducerIds { count: 10 });
        apply(image, envelope(command)).first_producer_id
    };
    let a = allocate(&mut image);
    assert_eq!(allocate(&mut image), a + 10);
}

#[test]
fn another_incarnation_is_rejected() {
    let mut image = MetadataImage::default();
    let mut broker = RegisterBroker {
        id: 1,
        incarnation: Uuid::new_v4().as_bytes().to_vec(),
        cluster_id: "c".to_owned(),
        ..Default::default()
    };
    assert_eq!(
        apply(
            &mut image,
            envelope(Command::RegisterBroker(broker.clone()))
        )
        .refusal,
        0
    );
    assert_eq!(
        apply(
            &mut image,
            envelope(Command::RegisterBroker(broker.clone()))
        )
        .refusal,
        0
    );
    broker.incarnation = Uuid::new_v4().as_bytes().to_vec();
    let reply = apply(&mut image, envelope(Command::RegisterBroker(broker)));
    assert_eq!(reply.refusal(), Rejection::DuplicateBroker);
}

/// A state machine, the versions that it persisted, and its fatal error.
struct Fixture {
    machine: StateMachine,
    persisted: Arc<std::sync::Mutex<Vec<u32>>>,
    failed: watch::Receiver<Option<String>>,
}

impl Fixture {
    fn new() -> Fixture {
        let persisted = Arc::new(std::sync::Mutex::new(Vec::new()));
        let note = persisted.clone();
        let (fail, failed) = watch::channel(None);
        let hooks = Hooks {
            persist_version: Box::new(move |version| {
                note.lock().expect("no panic").push(version);
                Ok(())
            }),
            on_image: Box::new(|_| ()),
            failed: fail,
        };
        let published = Arc::new(ArcSwap::from_pointee(MetadataImage::default()));
        let machine = StateMachine::new(published, watch::channel(0).0, hooks);
        Fixture {
            machine,
            persisted,
            failed,
        }
    }

    fn apply(&mut self, envelope: &Envelope, versioned: bool) -> Result<Rejection, String> {
        let bytes = envelope.encode_to_vec();
        let reply = self.machine.apply(1, &bytes, versioned)?;
        Ok(Reply::decode(reply).expect("a reply").refusal())
    }

    fn stopped(&self) -> Option<String> {
        self.failed.borrow().clone()
    }
}

fn registration() -> Command {
    Command::RegisterBroker(RegisterBroker {
        id: 1,
        cluster_id: "c".to_owned(),
        features: features::supported(),
        ..Default::default()
    })
}

fn at(version: u32, command: Option<Command>) -> Envelope {
    Envelope { version, command }
}

#[test]
fn unversioned_commands_are_skipped_as_version_1_builds_skip_them() {
    let mut fixture = Fixture::new();
    let skipped = Ok(Rejection::UnsupportedVersion);
    assert_eq!(fixture.apply(&at(1, None), false), skipped);
    let newer = Command::UpdateFeatures(Default::default());
    assert_eq!(fixture.apply(&at(1, Some(newer)), false), skipped);
    assert_eq!(fixture.apply(&at(2, Some(registration())), false), skipped);
    let bytes = fixture
        .machine
        .apply(1, b"nonsense", false)
        .expect("no stop");
    let reply = Reply::decode(bytes).expect("a reply");
    assert_eq!(reply.refusal(), Rejection::UnsupportedVersion);
    assert_eq!(fixture.stopped(), None);
    assert!(fixture.machine.image.brokers.is_empty());
}

#[test]
fn a_broker_stops_at_an_unsupported_command() {
    let newest = version::NEWEST;
    for envelope in [
        at(newest + 1, Some(registration())),
        at(newest + 1, None),
        at(newest, None),
    ] {
        let mut fixture = Fixture::new();
        let error = fixture.apply(&envelope, true).expect_err("unsupported");
        assert!(error.contains("the build of the other brokers"), "{error}");
        assert_eq!(fixture.stopped(), Some(error));
        assert_eq!(fixture.machine.image.applied_index, 0);
    }
    let mut fixture = Fixture::new();
    assert!(fixture.machine.apply(1, b"nonsense", true).is_err());
    assert!(fixture.stopped().is_some());

    let mut fixture = Fixture::new();
    let snapshot = Snapshot {
        version: newest + 1,
        ..Default::default()
    };
    let error = fixture.machine.restore(&snapshot.encode_to_vec());
    assert!(error.is_err_and(|e| e.contains(&format!("metadata.version is {}", newest + 1))));
    assert!(fixture.stopped().is_some());
}

#[test]
fn the_first_registration_sets_the_metadata_version() {
    for version in [1, version::NEWEST] {
        let mut fixture = Fixture::new();
        let envelope = at(version, Some(registration()));
        assert_eq!(fixture.apply(&envelope, version > 1), Ok(Rejection::None));
        assert_eq!(fixture.machine.image.metadata_version(), version);
        // Later registrations do not change the version.
        let mut again = registration();
        if let Command::RegisterBroker(again) = &mut again {
            again.id = 2;
        }
        let other = if version == 1 { version::NEWEST } else { 1 };
        assert_eq!(
            fixture.apply(&at(other, Some(again)), other > 1),
            Ok(Rejection::None)
        );
        assert_eq!(fixture.machine.image.metadata_version(), version);
        let persisted = fixture.persisted.lock().expect("no panic").clone();
        assert_eq!(persisted, if version == 1 { vec![] } else { vec![version] });
        let mut restored = Fixture::new();
        let snapshot = fixture.machine.snapshot();
        restored.machine.restore(&snapshot).expect("own snapshot");
        assert_eq!(restored.machine.image, fixture.machine.image);
        assert_eq!(*restored.persisted.lock().expect("no panic"), [version]);
        let snapshot = Snapshot::decode(snapshot).expect("own snapshot");
        assert_eq!(snapshot.version, version);
    }
}

/// Applies from version 3 on, and only to new names, because producers of an earlier topic continue
/// their sequences.
#[test]
fn producers_begin_at_zero_in_a_topic_whose_name_is_new() {
    let newest = Rule::FirstSequences.first_level();
    for version in [1, newest - 1, newest] {
        let mut image = MetadataImage::default();
        let level = i16::try_from(version).expect("small");
        image
            .features
            .insert(version::METADATA_VERSION.to_owned(), level);
        let mut created = |name: &str| {
            let record = topic(name, 2);
            let id = record.id.clone();
            apply(&mut image, envelope(Command::CreateTopic(record)));
            let topic = image.topic(name).expect("created").clone();
            let restored = Snapshot::of(&image).image();
            assert_eq!(restored, image);
            apply(
                &mut image,
                envelope(Command::DeleteTopic(DeleteTopic { id })),
            );
            topic.first_sequences
        };
        assert_eq!(created("a"), version == newest);
        assert_eq!(created("b"), version == newest);
        assert!(!created("a"));
    }
}

/// The address of broker 1 for clients of `listener`.
fn advertised(image: &MetadataImage, listener: &str) -> Option<(String, u16)> {
    let broker = image.brokers.get(&BrokerId(1)).expect("registered");
    let (host, port) = broker.address_for(listener)?;
    Some((host.to_owned(), port))
}

fn with_listeners(names: &[&str]) -> RegisterBroker {
    let endpoint = |(port, name): (u32, &&str)| EndpointRecord {
        listener: (*name).to_owned(),
        host: name.to_lowercase(),
        port,
    };
    let endpoints: Vec<_> = (1..).zip(names).map(endpoint).collect();
    RegisterBroker {
        id: 1,
        cluster_id: "c".to_owned(),
        host: endpoints[0].host.clone(),
        port: endpoints[0].port,
        features: features::supported(),
        endpoints,
        ..Default::default()
    }
}

/// Before that version, clients of all listeners get the first listener's address.
#[test]
fn addresses_are_by_listener_from_their_version_on() {
    let first = Rule::Endpoints.first_level();
    for version in 1..=version::NEWEST {
        let mut image = MetadataImage::default();
        let mut register = |names: &[&str]| {
            let command = Command::RegisterBroker(with_listeners(names));
            let reply = apply(&mut image, at(version, Some(command)));
            assert_eq!(reply.refusal(), Rejection::None);
            let bytes = Snapshot::of(&image).encode_to_vec();
            let snapshot = Snapshot::decode(&bytes[..]).expect("own bytes");
            assert_eq!(snapshot.image(), image);
            let kept = &snapshot.brokers[0].endpoints;
            assert_eq!(kept.is_empty(), version < first, "{version}: {kept:?}");
            ["IN", "OUT"].map(|listener| advertised(&image, listener))
        };
        let inner = Some(("in".to_owned(), 1));
        let outer = Some(("out".to_owned(), 2));
        let addresses = register(&["IN", "OUT"]);
        if version < first {
            assert_eq!(addresses, [inner.clone(), inner]);
            continue;
        }
        assert_eq!(addresses, [inner.clone(), outer]);
        // The broker restarts with other listeners.
        assert_eq!(register(&["IN"]), [inner, None]);
    }
}

/// Topics may be created and deleted for years.
#[test]
fn a_change_costs_little_however_many_partitions_were_deleted() {
    let mut fixture = Fixture::new();
    let quickest = |fixture: &mut Fixture| {
        let times = (0..50).map(|_| {
            let record = topic("comes-and-goes", 2);
            let id = record.id.clone();
            let began = std::time::Instant::now();
            for command in [
                Command::CreateTopic(record),
                Command::DeleteTopic(DeleteTopic { id }),
            ] {
                let rejection = fixture.apply(&envelope(command), false);
                assert_eq!(rejection, Ok(Rejection::None));
            }
            began.elapsed()
        });
        times.min().expect("some")
    };
    let at_first = quickest(&mut fixture);
    let many = (1_000_000..1_090_000).map(|g| (GroupId(g), format!("topic-{}", g % 7)));
    fixture.machine.image.deleted = many.collect();
    let later = quickest(&mut fixture);
    // Copying all deletions into each image would take several hundred times as long.
    assert!(later < at_first * 20, "{at_first:?}, then {later:?}");
}

fn command() -> impl Strategy<Value = Command> {
    let name = prop_oneof!["[a-c]", "[a-c]\\.[a-c]"];
    prop_oneof![
        (name.clone(), 1_usize..4, any::<[u8; 16]>()).prop_map(|(name, n, id)| {
            let mut record = topic(&name, n);
            record.id = id.to_vec();
            Command::CreateTopic(record)
        }),
        (name, prop::option::of("[0-9]{1,3}")).prop_map(|(topic, value)| {
            Command::AlterConfigs(AlterConfigs {
                topic: Some(topic),
                broker: None,
                changes: vec![ConfigChange {
                    name: "retention.ms".to_owned(),
                    value,
                }],
            })
        }),
        (1_u32..5).prop_map(|count| Command::AllocateProducerIds(AllocateProducerIds { count })),
        (1_i32..4, 0_u8..2, 1_usize..4).prop_map(|(id, incarnation, listeners)| {
            Command::RegisterBroker(RegisterBroker {
                id,
                incarnation: vec![incarnation; 16],
                ..with_listeners(&["A", "B", "C"][..listeners])
            })
        }),
    ]
}

proptest! {
    #[test]
    fn same_commands_same_image_and_snapshots_keep_it(
        version in 1..=version::NEWEST,
        commands in prop::collection::vec(command(), 0..40),
    ) {
        let mut a = MetadataImage::default();
        let begin = at(version, Some(registration()));
        prop_assert_eq!(apply(&mut a, begin).refusal(), Rejection::None);
        prop_assert_eq!(a.metadata_version(), version);
        let mut b = a.clone();
        for (i, command) in commands.into_iter().enumerate() {
            let x = apply(&mut a, envelope(command.clone()));
            // One of the two images is restored from snapshots along the way.
            if i % 5 == 2 {
                let bytes = Snapshot::of(&b).encode_to_vec();
                b = Snapshot::decode(&bytes[..]).expect("own bytes").image();
            }
            let y = apply(&mut b, envelope(command));
            prop_assert_eq!(x, y);
        }
        prop_assert_eq!(a, b);
    }
}

#[test]
fn replicas_are_spread_when_an_empty_broker_joins_or_on_request() {
    let mut image = MetadataImage::default();
    let mut index = 0;
    let mut spread = |command: Command| {
        // The first registration creates the cluster.
        let envelope = at(version::NEWEST, Some(command));
        assert_eq!(apply(&mut image, envelope).refusal, 0);
        index += 1;
        image.applied_index = index;
        image.spread
    };
    let register = |id: i32| {
        Command::RegisterBroker(RegisterBroker {
            id,
            incarnation: vec![id as u8; 16],
            cluster_id: "c".to_owned(),
            features: features::supported(),
            ..RegisterBroker::default()
        })
    };
    let set = |broker: Option<i32>, name: &str, value: Option<&str>| {
        let change = ConfigChange {
            name: name.to_owned(),
            value: value.map(str::to_owned),
        };
        Command::AlterConfigs(AlterConfigs {
            topic: None,
            broker,
            changes: vec![change],
        })
    };
    for id in 1..=3 {
        assert_eq!(spread(register(id)), None, "there is nothing to spread");
    }
    assert_eq!(spread(Command::CreateTopic(topic("a", 1))), None);
    assert_eq!(
        spread(register(2)),
        None,
        "the broker still has its replicas"
    );
    let first = spread(register(4)).expect("a new broker");
    // Finishing the first request does not finish a later one.
    let second = spread(set(None, BALANCE, Some("true"))).expect("requested");
    assert_ne!(first, second);
    let finish = |id| Command::FinishSpread(FinishSpread { id });
    assert_eq!(spread(finish(first)), Some(second));
    assert_eq!(spread(finish(second)), None);
    assert_eq!(
        spread(register(4)),
        None,
        "the empty broker has only restarted"
    );
    assert_eq!(spread(set(None, BALANCE, Some("false"))), None);
    assert_eq!(spread(set(Some(1), DECOMMISSION, Some("true"))), None);
    assert!(spread(set(Some(1), DECOMMISSION, None)).is_some());

    // No request is stored while the cluster may have builds that do not support it.
    let mut older = MetadataImage::default();
    for command in [
        register(1),
        Command::CreateTopic(topic("a", 1)),
        register(4),
        set(None, BALANCE, Some("true")),
    ] {
        assert_eq!(apply(&mut older, envelope(command)).refusal, 0);
        assert_eq!(older.spread, None);
    }
    let reply = apply(&mut older, envelope(finish(1)));
    assert_eq!(reply.refusal(), Rejection::UnsupportedVersion);
    assert!(reply.message.contains("feature set metadata.version 2"));
}

#[test]
fn a_topic_that_was_ever_tiered_is_marked_until_it_is_purged() {
    use crate::metadata::remote::RemoteUse;
    let mut image = MetadataImage::default();
    apply(&mut image, at(version::NEWEST, Some(registration())));
    let mut run = |command| {
        let rejection = apply(&mut image, envelope(command)).refusal();
        let restored = Snapshot::decode(&Snapshot::of(&image).encode_to_vec()[..]);
        assert_eq!(restored.expect("own bytes").image(), image);
        (rejection, image.unpurged.len())
    };
    run(Command::ClaimStore(crate::metadata::remote::ClaimStore {}));
    let (plain, tiered) = (topic("plain", 1), topic("tiered", 1));
    run(Command::CreateTopic(plain.clone()));
    run(Command::CreateTopic(tiered.clone()));
    for value in ["true", "false"] {
        run(Command::AlterConfigs(AlterConfigs {
            topic: Some(tiered.name.clone()),
            broker: None,
            changes: vec![ConfigChange {
                name: "remote.storage.enable".to_owned(),
                value: Some(value.to_owned()),
            }],
        }));
    }
    let recover = Command::CreateTopic(TopicRecord {
        name: "recovered".to_owned(),
        remote: Some(RemoteUse {
            recovered_partitions: 1,
            is_read_only: false,
        }),
        ..tiered.clone()
    });
    let delete = |topic: &TopicRecord| {
        Command::DeleteTopic(DeleteTopic {
            id: topic.id.clone(),
        })
    };
    assert_eq!(run(recover.clone()), (Rejection::TopicAlreadyExists, 0));
    assert_eq!(run(delete(&plain)), (Rejection::None, 0));
    assert_eq!(run(delete(&tiered)), (Rejection::None, 1));
    assert_eq!(run(recover), (Rejection::TopicAlreadyExists, 1));
    let topic_id = tiered.id;
    assert_eq!(
        run(Command::FinishPurge(FinishPurge { topic_id })),
        (Rejection::None, 0)
    );
}

/// The broker refuses this command before it proposes it, but a log may have one. Rejecting it here
/// would give the partitions of later topics other groups than they had.
#[test]
fn new_partitions_of_a_read_only_topic_are_replayed() {
    use crate::metadata::remote::{ClaimStore, RemoteUse};
    let mut image = MetadataImage::default();
    apply(&mut image, at(version::NEWEST, Some(registration())));
    let recovered = TopicRecord {
        remote: Some(RemoteUse {
            recovered_partitions: 1,
            is_read_only: true,
        }),
        ..topic("recovered", 1)
    };
    let growth = CreatePartitions {
        topic_id: recovered.id.clone(),
        from_count: 1,
        partitions: recovered.partitions.clone(),
    };
    for command in [
        Command::ClaimStore(ClaimStore {}),
        Command::CreateTopic(recovered),
        Command::CreatePartitions(growth),
    ] {
        let reply = apply(&mut image, envelope(command));
        assert_eq!(reply.refusal, 0, "{}", reply.message);
    }
    let grown = image.topic("recovered").expect("the topic");
    assert!(grown.is_read_only());
    assert_eq!(grown.partitions.len(), 2);
}
