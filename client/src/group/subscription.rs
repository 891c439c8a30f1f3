//! Encodes the subscriptions and assignments of classic group members: Kafka's
//! `ConsumerProtocolSubscription` and `ConsumerProtocolAssignment`, each prefixed with its version.

use super::assign::{Assignor, MemberView};
use crate::TopicPartition;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::consumer_protocol_assignment::TopicPartition as AssignedTopic;
use kafka_protocol::messages::consumer_protocol_subscription::TopicPartition as OwnedTopic;
use kafka_protocol::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicName,
};
use kafka_protocol::protocol::{Encodable, StrBytes};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const SUBSCRIPTION_VERSION: i16 = 3;
/// Version 0 has every field used here, and every client can read it.
const ASSIGNMENT_VERSION: i16 = 0;

type Topics = Vec<(TopicName, Vec<i32>)>;

fn by_topic<'a>(topic_partitions: impl IntoIterator<Item = &'a TopicPartition>) -> Topics {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for topic_partition in topic_partitions {
        topics
            .entry(&topic_partition.topic)
            .or_default()
            .push(topic_partition.partition);
    }
    let named = topics.into_iter().map(|(name, partitions)| {
        let name = TopicName(StrBytes::from_string(name.to_owned()));
        (name, partitions)
    });
    named.collect()
}

/// Encodes this member's JoinGroup metadata for one assignor. `owned` holds the partitions that it
/// keeps while joining, `last` those that it owned before an eager revocation.
pub(super) fn encode_subscription(
    assignor: Assignor,
    topics: &[String],
    owned: &BTreeSet<TopicPartition>,
    last: &BTreeSet<TopicPartition>,
    generation: i32,
) -> Bytes {
    let names = topics.iter().cloned().map(StrBytes::from_string);
    let owned = by_topic(owned).into_iter().map(|(topic, partitions)| {
        OwnedTopic::default()
            .with_topic(topic)
            .with_partitions(partitions)
    });
    let subscription = ConsumerProtocolSubscription::default()
        .with_topics(names.collect())
        .with_user_data(user_data(assignor, last, generation))
        .with_owned_partitions(owned.collect())
        .with_generation_id(generation);
    encode(&subscription, SUBSCRIPTION_VERSION)
}

/// Encodes the user data like Kafka's `StickyAssignor`: the previous partitions by topic, then the
/// generation. The cooperative assignor writes only the generation.
fn user_data(
    assignor: Assignor,
    last: &BTreeSet<TopicPartition>,
    generation: i32,
) -> Option<Bytes> {
    let mut out = BytesMut::new();
    match assignor {
        Assignor::Range | Assignor::RoundRobin | Assignor::Own(_) => return None,
        Assignor::CooperativeSticky => {}
        Assignor::Sticky => {
            if last.is_empty() {
                return None;
            }
            let topics = by_topic(last);
            out.put_i32(topics.len() as i32);
            for (topic, partitions) in topics {
                out.put_i16(topic.0.len() as i16);
                out.put_slice(topic.0.as_bytes());
                out.put_i32(partitions.len() as i32);
                for partition in partitions {
                    out.put_i32(partition);
                }
            }
        }
    }
    out.put_i32(generation);
    Some(out.freeze())
}

/// Decodes a member's JoinGroup metadata. Returns `None` if it is malformed.
pub(super) fn decode_member(
    member_id: &str,
    instance_id: Option<&str>,
    assignor: Assignor,
    mut metadata: Bytes,
) -> Option<MemberView> {
    let version = metadata.try_get_i16().ok().filter(|&v| v >= 0)?;
    let mut topics = BTreeSet::new();
    for _ in 0..metadata.try_get_i32().ok()? {
        topics.insert(read_string(&mut metadata)?);
    }
    let length = metadata.try_get_i32().ok()?;
    let data = read_bytes(&mut metadata, length.max(0))?;
    let mut owned = match version {
        0 => BTreeSet::new(),
        _ => read_partitions(&mut metadata)?,
    };
    let mut generation = match version {
        0 | 1 => None,
        _ => Some(metadata.try_get_i32().ok()?),
    };
    if !data.is_empty()
        && let Some((topic_partitions, user_generation)) = read_user_data(assignor, data)
    {
        owned.extend(topic_partitions);
        generation = generation.filter(|&g| g >= 0).or(user_generation);
    }
    Some(MemberView {
        member_id: member_id.to_owned(),
        instance_id: instance_id.map(str::to_owned),
        topics,
        owned,
        generation: generation.unwrap_or(-1),
    })
}

fn read_user_data(
    assignor: Assignor,
    mut data: Bytes,
) -> Option<(BTreeSet<TopicPartition>, Option<i32>)> {
    let topic_partitions = match assignor {
        Assignor::Sticky => read_partitions(&mut data)?,
        _ => BTreeSet::new(),
    };
    let user_generation = match assignor {
        Assignor::Range | Assignor::RoundRobin | Assignor::Own(_) => None,
        // The oldest version of the sticky assignor has no generation.
        Assignor::Sticky | Assignor::CooperativeSticky => data.try_get_i32().ok(),
    };
    Some((topic_partitions, user_generation))
}

/// Encodes one member's assignment for SyncGroup.
pub(crate) fn encode_assignment<'a>(
    topic_partitions: impl IntoIterator<Item = &'a TopicPartition>,
) -> Bytes {
    let topics = by_topic(topic_partitions)
        .into_iter()
        .map(|(topic, partitions)| {
            AssignedTopic::default()
                .with_topic(topic)
                .with_partitions(partitions)
        });
    let assignment = ConsumerProtocolAssignment::default()
        .with_assigned_partitions(topics.collect())
        .with_user_data(None);
    encode(&assignment, ASSIGNMENT_VERSION)
}

/// Decodes the partitions of an assignment. Empty input means no partitions.
pub(crate) fn decode_assignment(mut bytes: Bytes) -> Option<BTreeSet<TopicPartition>> {
    if bytes.is_empty() {
        return Some(BTreeSet::new());
    }
    bytes.try_get_i16().ok().filter(|&version| version >= 0)?;
    read_partitions(&mut bytes)
}

/// Any member can send any bytes. The generated decoders allocate for a count before they read the
/// elements, which can abort the process.
fn read_partitions(data: &mut Bytes) -> Option<BTreeSet<TopicPartition>> {
    let mut partitions = BTreeSet::new();
    for _ in 0..data.try_get_i32().ok()? {
        let topic: Arc<str> = read_string(data)?.into();
        for _ in 0..data.try_get_i32().ok()? {
            partitions.insert(TopicPartition::new(topic.clone(), data.try_get_i32().ok()?));
        }
    }
    Some(partitions)
}

fn read_string(data: &mut Bytes) -> Option<String> {
    let length = data.try_get_i16().ok()?;
    String::from_utf8(read_bytes(data, length.into())?.to_vec()).ok()
}

fn read_bytes(data: &mut Bytes, length: i32) -> Option<Bytes> {
    let length = usize::try_from(length).ok()?;
    (length <= data.len()).then(|| data.split_to(length))
}

fn encode<M: Encodable>(message: &M, version: i16) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(version);
    // Encoding cannot fail: these lists and strings are far below the length limits.
    let encoded = message.encode(&mut out, version);
    debug_assert!(encoded.is_ok(), "{encoded:?}");
    out.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic_partitions(text: &str) -> BTreeSet<TopicPartition> {
        let topic_partitions = text.split_whitespace().map(|topic_partition| {
            let (topic, partition) = topic_partition.split_once('-').unwrap();
            TopicPartition::new(topic, partition.parse().unwrap())
        });
        topic_partitions.collect()
    }

    #[test]
    fn an_impossible_count_is_malformed() {
        let bytes = Bytes::from_static(b"\0\0\x7f\xff\xff\xff");
        assert!(decode_member("m", None, Assignor::Range, bytes.clone()).is_none());
        assert_eq!(decode_assignment(bytes), None);
    }

    #[test]
    fn a_subscription_round_trips() {
        let topics = ["a".to_owned(), "b".to_owned()];
        let (owned, last) = (topic_partitions("a-0 a-3 b-1"), topic_partitions("a-0 b-1"));
        for assignor in Assignor::ALL {
            let bytes = encode_subscription(assignor, &topics, &owned, &last, 7);
            let member = decode_member("m", Some("i"), assignor, bytes.clone()).unwrap();
            assert_eq!(member.topics, BTreeSet::from(topics.clone()));
            assert_eq!((member.owned, member.generation), (owned.clone(), 7));
            assert_eq!(member.instance_id.as_deref(), Some("i"));
            for cut in 0..bytes.len() {
                let _ = decode_member("m", None, assignor, bytes.slice(..cut));
            }
        }
    }

    /// The bytes are those written by Kafka's `StickyAssignor` and version 0 of `ConsumerProtocol`.
    #[test]
    fn eager_sticky_user_data_carries_the_previous_partitions() {
        let data = b"\0\0\0\x01\0\x01t\0\0\0\x02\0\0\0\0\0\0\0\x02\0\0\0\x05";
        let mut metadata = b"\0\0\0\0\0\x01\0\x01t\0\0\0".to_vec();
        metadata.push(data.len() as u8);
        metadata.extend_from_slice(data);
        let member = decode_member("m", None, Assignor::Sticky, metadata.into()).unwrap();
        assert_eq!(
            (member.owned, member.generation),
            (topic_partitions("t-0 t-2"), 5)
        );
        let ours = user_data(Assignor::Sticky, &topic_partitions("t-0 t-2"), 5);
        assert_eq!(ours.as_deref(), Some(&data[..]));
    }

    #[test]
    fn an_assignment_is_encoded_in_version_0() {
        let bytes = encode_assignment(&topic_partitions("t-1 t-0"));
        let expected = b"\0\0\0\0\0\x01\0\x01t\0\0\0\x02\0\0\0\0\0\0\0\x01\xff\xff\xff\xff";
        assert_eq!(&bytes[..], &expected[..]);
        assert_eq!(decode_assignment(bytes), Some(topic_partitions("t-0 t-1")));
        assert_eq!(decode_assignment(Bytes::new()), Some(topic_partitions("")));
        assert_eq!(decode_assignment(Bytes::from_static(b"\0\0\0")), None);
    }
}
