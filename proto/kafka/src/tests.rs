//! Round-trips every message in every version, and compares bytes with those that Kafka's own
//! classes write.

use crate::codec::{Malformed, Struct, Value};
use crate::delete_groups::DeletableGroupResult;
use crate::describe_log_dirs::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use crate::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use crate::offset_fetch::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use crate::txn_offset_commit::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic, TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
};
use crate::write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic};
use crate::*;
use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::{Decodable, Encodable, Message, StrBytes};
use proptest::prelude::*;
use std::fmt::Debug;
use uuid::Uuid;

/// Random bytes from which values are generated. Yields zeros once exhausted.
pub struct Noise(std::collections::VecDeque<u8>);

impl Noise {
    pub fn array<const N: usize>(&mut self) -> [u8; N] {
        std::array::from_fn(|_| self.0.pop_front().unwrap_or(0))
    }

    pub fn below(&mut self, bound: usize) -> usize {
        usize::from(u16::from_be_bytes(self.array())) % bound
    }
}

pub type Checked = Result<(), TestCaseError>;

/// Checks that a random message round-trips, and that decoding consumes and needs all of its bytes.
pub fn check<M>(noise: &[u8]) -> Checked
where
    M: Struct + Message + Encodable + Decodable + Debug + PartialEq,
{
    for version in M::VERSIONS.min..=M::VERSIONS.max {
        let message = M::any(&mut Noise(noise.iter().copied().collect()), version);
        let mut written = BytesMut::new();
        let encoded = message.encode(&mut written, version);
        prop_assert!(encoded.is_ok(), "v{version} {encoded:?} {message:?}");
        let length = written.len();
        prop_assert_eq!(message.compute_size(version).ok(), Some(length));
        let bytes = written.freeze();
        let mut more = Bytes::from([&bytes[..], b"more"].concat());
        let read = M::decode(&mut more, version);
        prop_assert!(
            read.as_ref().is_ok_and(|read| *read == message),
            "v{version} {read:?} {message:?}"
        );
        prop_assert_eq!(&more[..], b"more");
        if length > 0 {
            let mut cut = bytes.slice(..length - 1);
            prop_assert!(
                M::decode(&mut cut, version).is_err(),
                "v{version} {message:?}"
            );
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn messages_round_trip(noise in prop::collection::vec(any::<u8>(), 0..600)) {
        for check in CHECKS {
            check(&noise)?;
        }
        check::<Paged>(&noise)?;
        check::<Tagged>(&noise)?;
        check::<Rare>(&noise)?;
    }
}

// Features that no real table uses yet: the layouts of DescribeTopicPartitions and of Fetch's
// tagged fields, and a few types.

response!(Paged, 0-0, flexible 0+);
response!(Tagged, 14-15, flexible 12+);
response!(Rare, 0-1, flexible 1+);

tables! {
    Paged {
        names: Vec<StrBytes>, 0+;
        limit: i32 = 2000, 0+;
        cursor: Option<Cursor> = None, 0+, null 0+;
    }

    Cursor {
        topic: StrBytes, 0+;
        partition: i32, 0+;
    }

    Tagged {
        replica: Replica, 15+, tag 1;
        cluster: Option<StrBytes> = None, 12+, null 12+, tag 0;
    }

    Rare {
        port: u16, 0+;
        content: Option<Bytes>, 0+, null 1+;
        ids: Vec<Uuid>, 0-0;
    }

    Replica {
        id: i32 = -1, 15+;
        epoch: i64 = -1, 15+;
    }
}

fn text(text: &'static str) -> StrBytes {
    StrBytes::from_static_str(text)
}

fn from_hex(hex: &str) -> Bytes {
    let digits = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex");
    (0..hex.len()).step_by(2).map(digits).collect()
}

#[track_caller]
fn assert_encoding<M: Encodable + Decodable + Debug + PartialEq>(
    message: &M,
    version: i16,
    hex: &str,
) {
    let mut written = BytesMut::new();
    message.encode(&mut written, version).expect("written");
    assert_eq!(written, from_hex(hex), "{message:?} as {written:x}");
    let read = M::decode(&mut from_hex(hex), version).expect("read");
    assert_eq!(&read, message);
}

const ID: Uuid = Uuid::from_u128(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10);

/// The expected bytes come from `kafka-clients` 4.4.0.
#[test]
fn encoding_matches_kafka() {
    let commit = |leader_epoch, name, topic_id| OffsetCommitRequest {
        group_id: text("g"),
        generation_id_or_member_epoch: 3,
        member_id: text("m"),
        topics: vec![OffsetCommitRequestTopic {
            name: text(name),
            topic_id,
            partitions: vec![OffsetCommitRequestPartition {
                partition_index: 1,
                committed_offset: 5,
                committed_leader_epoch: leader_epoch,
                committed_metadata: Some(text("x")),
            }],
        }],
        ..OffsetCommitRequest::default()
    };
    assert_encoding(
        &commit(-1, "t", Uuid::nil()),
        2,
        "0001670000000300016dffffffffffffffff0000000100017400000001000000010000000000000005000178",
    );
    assert_encoding(
        &commit(2, "t", Uuid::nil()),
        7,
        "0001670000000300016dffff000000010001740000000100000001000000000000000500000002000178",
    );
    assert_encoding(
        &commit(2, "", ID),
        10,
        "026700000003026d00020102030405060708090a0b0c0d0e0f100200000001000000000000000500000002027800\
         0000",
    );
    let group = OffsetFetchRequestGroup {
        group_id: text("g"),
        member_id: Some(text("m")),
        member_epoch: 4,
        topics: Some(vec![OffsetFetchRequestTopics {
            topic_id: ID,
            partition_indexes: vec![0, 7],
            ..OffsetFetchRequestTopics::default()
        }]),
    };
    let whole = OffsetFetchRequestGroup {
        group_id: text("all"),
        topics: None,
        ..OffsetFetchRequestGroup::default()
    };
    assert_encoding(
        &OffsetFetchRequest {
            groups: vec![group, whole],
            require_stable: true,
            ..OffsetFetchRequest::default()
        },
        10,
        "030267026d00000004020102030405060708090a0b0c0d0e0f10030000000000000007000004616c6c00ffffffff\
         00000100",
    );
    let mut versions = ApiVersionsRequest {
        client_software_name: text("a"),
        client_software_version: text("1"),
        ..ApiVersionsRequest::default()
    };
    assert_encoding(&versions, 5, "0261023100ffffffff00");
    versions.cluster_id = Some(text("c"));
    versions.node_id = 2;
    assert_encoding(&versions, 5, "0261023102630000000200");
}

/// The expected bytes come from `kafka-clients` 4.4.0.
#[test]
fn admin_encoding_matches_kafka() {
    let result = |group_id, error_code, error_message| DeletableGroupResult {
        group_id: text(group_id),
        error_code,
        error_message,
    };
    assert_encoding(
        &DeleteGroupsResponse {
            results: vec![result("g", 68, None), result("h", -1, Some(text("why")))],
            ..DeleteGroupsResponse::default()
        },
        3,
        "00000000030267004400000268ffff047768790000",
    );
    let partition = DescribeLogDirsPartition {
        partition_index: 1,
        partition_size: 77,
        ..DescribeLogDirsPartition::default()
    };
    let topic = DescribeLogDirsTopic {
        name: text("t"),
        partitions: vec![partition],
    };
    let log_dir = DescribeLogDirsResult {
        log_dir: text("/d"),
        topics: vec![topic],
        total_bytes: 9,
        usable_bytes: 8,
        is_cordoned: true,
        ..DescribeLogDirsResult::default()
    };
    assert_encoding(
        &DescribeLogDirsResponse {
            results: vec![log_dir],
            ..DescribeLogDirsResponse::default()
        },
        5,
        "000000000000020000032f640202740200000001000000000000004d00000000000000000000000000000000000009\
         0000000000000008010000",
    );
}

/// The expected bytes come from `kafka-clients` 4.4.0.
#[test]
fn transaction_encoding_matches_kafka() {
    let commit = TxnOffsetCommitRequestPartition {
        partition_index: 1,
        committed_offset: 5,
        committed_metadata: None,
        ..TxnOffsetCommitRequestPartition::default()
    };
    assert_encoding(
        &TxnOffsetCommitRequest {
            transactional_id: text("x"),
            group_id: text("g"),
            producer_id: 9,
            producer_epoch: 1,
            topics: vec![TxnOffsetCommitRequestTopic {
                topic_id: ID,
                partitions: vec![commit],
                ..TxnOffsetCommitRequestTopic::default()
            }],
            ..TxnOffsetCommitRequest::default()
        },
        6,
        "0278026700000000000000090001ffffffff0100020102030405060708090a0b0c0d0e0f10020000000100000000\
         00000005ffffffff00000000",
    );
    let rejected = TxnOffsetCommitResponsePartition {
        partition_index: 1,
        error_code: 100,
    };
    assert_encoding(
        &TxnOffsetCommitResponse {
            topics: vec![TxnOffsetCommitResponseTopic {
                topic_id: ID,
                partitions: vec![rejected],
                ..TxnOffsetCommitResponseTopic::default()
            }],
            ..TxnOffsetCommitResponse::default()
        },
        6,
        "00000000020102030405060708090a0b0c0d0e0f1002000000010064000000",
    );
    let marker = WritableTxnMarker {
        producer_id: 9,
        producer_epoch: 1,
        transaction_result: true,
        topics: vec![WritableTxnMarkerTopic {
            name: text("t"),
            partition_indexes: vec![0],
        }],
        coordinator_epoch: 6,
        transaction_version: 2,
    };
    let markers = vec![marker];
    assert_encoding(
        &WriteTxnMarkersRequest { markers },
        2,
        "02000000000000000900010102027402000000000000000006020000",
    );
}

/// An optional struct and tagged fields. The expected bytes come from `kafka-clients` 4.4.0.
#[test]
fn rare_layout_encoding_matches_kafka() {
    let mut paged = Paged::default();
    assert_encoding(&paged, 0, "01000007d0ff00");
    paged.cursor = Some(Cursor {
        topic: text("t"),
        partition: 1,
    });
    assert_encoding(&paged, 0, "01000007d0010274000000010000");
    let tagged = Tagged {
        replica: Replica { id: 3, epoch: 4 },
        cluster: Some(text("c")),
    };
    assert_encoding(&tagged, 15, "0200020263010d00000003000000000000000400");
    // Fields that a version lacks are not written, and unknown tags are skipped.
    let older = Tagged {
        replica: Replica::default(),
        ..tagged
    };
    assert_encoding(&older, 14, "0100020263");
    let read = Tagged::decode(&mut from_hex("02000202630902ffff"), 14);
    assert_eq!(read.ok(), Some(older));
}

#[test]
fn malformed_messages_are_rejected() {
    let rejected = |hex, version| {
        let error = OffsetFetchRequest::decode(&mut from_hex(hex), version)
            .expect_err("a malformed message");
        error.downcast::<Malformed>().expect("a `Malformed` error")
    };
    // A request for all topics needs version 2 or later.
    assert_eq!(rejected("000167ffffffff", 1), Malformed::Null);
    assert!(OffsetFetchRequest::decode(&mut from_hex("000167ffffffff"), 2).is_ok());
    assert_eq!(rejected("ffffffffffff", 2), Malformed::Null);
    assert_eq!(rejected("fffe00000000", 2), Malformed::Length(-2));
    assert_eq!(
        rejected("0001677fffffff", 2),
        Malformed::Length(i32::MAX.into())
    );
    assert_eq!(rejected("0001ff00000000", 2), Malformed::Text);
    assert_eq!(rejected("0001", 2), Malformed::Length(1));
    assert_eq!(rejected("00", 2), Malformed::Truncated);
    assert_eq!(rejected("", 11), Malformed::Version(11));

    let all = OffsetFetchRequest {
        topics: None,
        ..OffsetFetchRequest::default()
    };
    assert!(all.encode(&mut BytesMut::new(), 1).is_err());
    assert!(all.encode(&mut BytesMut::new(), 2).is_ok());
    let long = DeleteGroupsRequest {
        groups_names: vec!["x".repeat(40_000).into()],
    };
    assert!(long.encode(&mut BytesMut::new(), 1).is_err());
    assert!(long.encode(&mut BytesMut::new(), 2).is_ok());
}
