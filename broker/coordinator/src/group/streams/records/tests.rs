use super::*;
use crate::group::modern::state::MemberState;
use crate::group::streams::member::Endpoint;
use crate::group::streams::tasks::{OwnedTasks, TaskId, Tasks, of_subtopology};
use crate::group::streams::tests::word_count;
use crate::group::streams::topology::{Copartitioned, InternalTopic, Subtopology};
use proptest::prelude::*;

fn text() -> impl Strategy<Value = String> {
    "[a-zß]{0,12}"
}

fn arb_task() -> impl Strategy<Value = TaskId> {
    ("[0-2]", any::<i32>()).prop_map(|(subtopology, partition)| TaskId {
        subtopology,
        partition,
    })
}

fn arb_tasks() -> impl Strategy<Value = Tasks> {
    prop::collection::btree_set(arb_task(), 0..6)
}

fn arb_owned_tasks() -> impl Strategy<Value = OwnedTasks> {
    let active = prop::collection::btree_map(arb_task(), any::<i32>(), 0..6);
    (active, arb_tasks(), arb_tasks()).prop_map(|(active, standby, warmup)| OwnedTasks {
        active,
        standby,
        warmup,
    })
}

fn arb_pairs() -> impl Strategy<Value = BTreeMap<String, String>> {
    prop::collection::btree_map(text(), text(), 0..3)
}

fn arb_member() -> impl Strategy<Value = MemberMetadata> {
    let optional = || prop::option::of(text());
    let endpoint = prop::option::of((text(), any::<u16>()));
    (
        (optional(), optional(), text(), text()),
        (any::<i32>(), any::<i32>(), text()),
        (endpoint, arb_pairs()),
    )
        .prop_map(|(names, epochs, (endpoint, client_tags))| {
            let (instance_id, rack_id, client_id, client_host) = names;
            let (rebalance_timeout_ms, topology_epoch, process_id) = epochs;
            MemberMetadata {
                instance_id,
                rack_id,
                client_id,
                client_host,
                rebalance_timeout_ms,
                topology_epoch,
                process_id,
                endpoint: endpoint.map(|(host, port)| Endpoint { host, port }),
                client_tags,
            }
        })
}

fn arb_change() -> impl Strategy<Value = Change> {
    let current = (
        any::<i32>(),
        any::<i32>(),
        1i8..4,
        arb_owned_tasks(),
        arb_owned_tasks(),
    )
        .prop_map(
            |(epoch, previous_epoch, state, assigned, revoking)| CurrentAssignment {
                epoch,
                previous_epoch,
                state: MemberState::from_code(state, 1),
                assigned,
                revoking,
            },
        );
    let group = (
        any::<i32>(),
        any::<i64>(),
        prop::option::of(0i32..9),
        arb_pairs(),
    )
        .prop_map(
            |(epoch, metadata_hash, validated_topology, settings)| GroupMetadata {
                epoch,
                metadata_hash,
                validated_topology,
                settings,
            },
        );
    let target = (any::<i32>(), any::<i64>())
        .prop_map(|(epoch, assigned_ms)| TargetEpoch { epoch, assigned_ms });
    let tasks =
        (arb_tasks(), arb_tasks(), arb_tasks()).prop_map(|(active, standby, warmup)| Assignment {
            active,
            standby,
            warmup,
        });
    prop_oneof![
        prop::option::of(group).prop_map(Change::Group),
        any::<bool>().prop_map(|is_present| Change::Topology(is_present.then(word_count))),
        (text(), prop::option::of(arb_member())).prop_map(|(id, v)| Change::Member(id, v)),
        prop::option::of(target).prop_map(Change::Target),
        (text(), prop::option::of(tasks)).prop_map(|(id, v)| Change::TargetMember(id, v)),
        (text(), prop::option::of(current)).prop_map(|(id, v)| Change::Current(id, v)),
    ]
}

proptest! {
    #[test]
    fn records_round_trip(group in text(), change in arb_change()) {
        let record = change.encode(&group);
        let read = decode(&record.key, record.value.as_deref());
        prop_assert_eq!(read, Ok(Some(GroupRecord { group, change })));
    }

    #[test]
    fn any_bytes_are_decoded_or_rejected(
        kind in 16i16..25, key in prop::collection::vec(any::<u8>(), 0..40),
        value in prop::collection::vec(any::<u8>(), 0..80)
    ) {
        let key = [kind.to_be_bytes().to_vec(), key].concat();
        let value = [vec![0, 0], value].concat();
        let _ = decode(&key, Some(&value));
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[track_caller]
fn assert_encoding(change: Change, key: &str, value: &str) {
    let record = change.encode("g");
    assert_eq!(hex(&record.key), key);
    assert_eq!(record.value.as_deref().map(hex).as_deref(), Some(value));
}

fn tasks(subtopology: &str, partitions: &[i32]) -> Tasks {
    of_subtopology(subtopology, partitions.iter().copied()).collect()
}

/// The expected bytes are those that the classes of Kafka 4.4 write.
#[test]
fn encoding_matches_kafka() {
    let pair = || BTreeMap::from([("k".to_owned(), "v".to_owned())]);
    let group = GroupMetadata {
        epoch: 7,
        metadata_hash: 5,
        validated_topology: Some(0),
        settings: pair(),
    };
    let value = "000000000007000000000000000502000400000000010602026b027600";
    assert_encoding(Change::Group(Some(group)), "0011000167", value);
    let plain = GroupMetadata {
        epoch: 7,
        metadata_hash: 5,
        ..GroupMetadata::default()
    };
    let value = "000000000007000000000000000500";
    assert_encoding(Change::Group(Some(plain)), "0011000167", value);
    let target = TargetEpoch {
        epoch: 3,
        assigned_ms: 9,
    };
    let value = "0000000000030100080000000000000009";
    assert_encoding(Change::Target(Some(target)), "0014000167", value);
    let target = Assignment {
        active: tasks("0", &[1]),
        ..Assignment::default()
    };
    let change = Change::TargetMember("m".to_owned(), Some(target));
    assert_encoding(change, "001500016700016d", "0000020230020000000100010100");
}

/// The expected bytes are those that the classes of Kafka 4.4 write.
#[test]
fn member_encoding_matches_kafka() {
    let member = MemberMetadata {
        instance_id: Some("i".to_owned()),
        client_id: "c".to_owned(),
        client_host: "/h".to_owned(),
        rebalance_timeout_ms: 5,
        topology_epoch: 0,
        process_id: "p".to_owned(),
        endpoint: Some(Endpoint {
            host: "e".to_owned(),
            port: 40_000,
        }),
        client_tags: [("k".to_owned(), "v".to_owned())].into(),
        ..MemberMetadata::default()
    };
    let value = "00000269000263032f68000000050000000002700102659c400002026b02760000";
    let change = Change::Member("m".to_owned(), Some(member));
    assert_encoding(change, "001300016700016d", value);
    let current = CurrentAssignment {
        epoch: 3,
        previous_epoch: 2,
        state: MemberState::Unrevoked,
        assigned: OwnedTasks {
            active: tasks("0", &[1, 2]).into_iter().zip([2, 3]).collect(),
            standby: tasks("1", &[4]),
            ..OwnedTasks::default()
        },
        revoking: OwnedTasks::default(),
    };
    let value = "0000000000030000000202020230030000000100000002010009030000000200000003\
                 0202310200000004000101010100";
    let change = Change::Current("m".to_owned(), Some(current));
    assert_encoding(change, "001600016700016d", value);
}

/// The expected bytes are those that the classes of Kafka 4.4 write.
#[test]
fn topology_encoding_matches_kafka() {
    let topic = InternalTopic {
        name: "r".to_owned(),
        partitions: 2,
        replication_factor: 3,
        configs: [("k".to_owned(), "v".to_owned())].into(),
    };
    let part = Subtopology {
        sources: vec!["s".to_owned()],
        repartition_sinks: vec!["w".to_owned()],
        repartition_sources: vec![topic],
        copartitioned: vec![Copartitioned {
            sources: vec![0],
            repartition_sources: vec![0],
            ..Copartitioned::default()
        }],
        ..Subtopology::default()
    };
    let topology = Topology {
        epoch: 1,
        subtopologies: [("0".to_owned(), part)].into(),
    };
    let value = "000000000001020230020273010102027702027200000002000302026b0276000002\
                 02000001020000000000";
    assert_encoding(Change::Topology(Some(topology)), "0017000167", value);
}
