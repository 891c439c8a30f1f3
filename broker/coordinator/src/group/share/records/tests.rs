use super::*;
use crate::group::share::topics::UsedTopic;
use proptest::prelude::*;
use std::collections::BTreeMap;
use uuid::Uuid;

fn text() -> impl Strategy<Value = String> {
    "[a-zß]{0,12}"
}

fn by_topic<T: std::fmt::Debug>(
    value: impl Strategy<Value = T>,
) -> impl Strategy<Value = BTreeMap<Uuid, T>> {
    let topic = any::<u128>().prop_map(Uuid::from_u128);
    prop::collection::btree_map(topic, value, 0..4)
}

fn arb_partitions() -> impl Strategy<Value = Partitions> {
    by_topic(prop::collection::btree_set(any::<i32>(), 0..5))
}

fn arb_topics() -> impl Strategy<Value = UsedTopics> {
    let used = (text(), 0i32..9).prop_map(|(name, first_partitions)| UsedTopic {
        name,
        first_partitions,
    });
    let queue = any::<Option<(u64, u128)>>();
    (by_topic(used), by_topic(text()), queue).prop_map(|(used, forgetting, queue)| UsedTopics {
        queue: queue.map(|(id, topic)| crate::group::share::topics::OwningQueue {
            id,
            topic: uuid::Uuid::from_u128(topic),
        }),
        used,
        deleting: forgetting,
    })
}

fn arb_change() -> impl Strategy<Value = Change> {
    let topics = prop::collection::btree_set(text(), 0..4);
    let member = (prop::option::of(text()), text(), text(), topics).prop_map(
        |(rack_id, client_id, client_host, topics)| MemberMetadata {
            rack_id,
            client_id,
            client_host,
            topics,
        },
    );
    let current = (any::<i32>(), any::<i32>(), arb_partitions()).prop_map(
        |(epoch, previous_epoch, partitions)| CurrentAssignment {
            epoch,
            previous_epoch,
            partitions,
        },
    );
    let group = (any::<i32>(), any::<i64>()).prop_map(|(epoch, metadata_hash)| GroupMetadata {
        epoch,
        metadata_hash,
    });
    let target = (any::<i32>(), any::<i64>())
        .prop_map(|(epoch, assigned_ms)| TargetEpoch { epoch, assigned_ms });
    prop_oneof![
        prop::option::of(group).prop_map(Change::Group),
        (text(), prop::option::of(member)).prop_map(|(id, v)| Change::Member(id, v)),
        prop::option::of(target).prop_map(Change::Target),
        (text(), prop::option::of(arb_partitions()))
            .prop_map(|(id, v)| Change::TargetMember(id, v)),
        (text(), prop::option::of(current)).prop_map(|(id, v)| Change::Current(id, v)),
        prop::option::of(arb_topics()).prop_map(Change::Topics),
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
        kind in 9i16..17, key in prop::collection::vec(any::<u8>(), 0..40),
        value in prop::collection::vec(any::<u8>(), 0..80)
    ) {
        let key = [kind.to_be_bytes().to_vec(), key].concat();
        let value = [vec![0, 0], value].concat();
        let _ = decode(&key, Some(&value));
    }
}

/// The expected bytes are those that the classes of Kafka 4.4 write.
#[test]
fn encoding_matches_kafka() {
    let topic = Uuid::from_u128(5);
    let id = topic.as_bytes().as_slice();
    let m = || "m".to_owned();
    let two: Partitions = [(topic, [0, 1].into())].into();
    let partitions = [3, 0, 0, 0, 0, 0, 0, 0, 1, 0].as_slice();
    let used = UsedTopic {
        name: "t".to_owned(),
        first_partitions: 2,
    };
    let member = MemberMetadata {
        rack_id: Some("r".to_owned()),
        client_id: "c".to_owned(),
        client_host: "h".to_owned(),
        topics: ["t".to_owned()].into(),
    };
    let current = CurrentAssignment {
        epoch: 7,
        previous_epoch: 6,
        partitions: two.clone(),
    };
    let group = GroupMetadata {
        epoch: 7,
        metadata_hash: 9,
    };
    let target = TargetEpoch {
        epoch: 7,
        assigned_ms: 3,
    };
    let topics = UsedTopics {
        queue: None,
        used: [(topic, used)].into(),
        deleting: [(topic, "u".to_owned())].into(),
    };
    for (change, kind, expected) in [
        (
            Change::Member(m(), Some(member)),
            10,
            [[2, b'r', 2, b'c', 2, b'h', 2, 2, b't', 0].as_slice()].concat(),
        ),
        (
            Change::Group(Some(group)),
            11,
            vec![0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 9, 0],
        ),
        (
            Change::Target(Some(target)),
            12,
            vec![0, 0, 0, 7, 1, 0, 8, 0, 0, 0, 0, 0, 0, 0, 3],
        ),
        (
            Change::TargetMember(m(), Some(two)),
            13,
            [&[2], id, partitions, &[0]].concat(),
        ),
        (
            Change::Current(m(), Some(current)),
            14,
            [&[0, 0, 0, 7, 0, 0, 0, 6, 0, 2], id, partitions, &[0]].concat(),
        ),
        (
            Change::Topics(Some(topics)),
            15,
            [
                &[1, 2],
                id,
                &[2, b't'],
                partitions,
                &[2],
                id,
                &[2, b'u', 0, 0],
            ]
            .concat(),
        ),
    ] {
        let record = change.encode("g");
        assert_eq!(record.key[..5], [0, kind, 0, 1, b'g'], "{change:?}");
        let value = record.value.expect("a value");
        assert_eq!(value[..], [vec![0, 0], expected].concat(), "{change:?}");
    }
}
