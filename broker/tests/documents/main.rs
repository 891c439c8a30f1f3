//! Checks that `docs/reference/kafka-apis.md` and `docs/reference/configuration.md` match the code. `UPDATE_DOCS=1 cargo test
//! -p tidelog-broker --test documents` regenerates them.

mod configuration;
mod definitions;
mod pages;

use std::fmt::Write;
use std::path::{Path, PathBuf};
use tidelog_broker_kafka::api::supported;

/// The APIs of a Kafka 4.4 broker listener: key, name, lowest and highest version (checked by
/// [`definitions`]), and a remark on Tidelog's implementation.
const KAFKA: &[(i16, &str, i16, i16, &str)] = &[
    (
        0,
        "Produce",
        3,
        13,
        "`acks=1` waits for a majority, like `acks=all`",
    ),
    (
        1,
        "Fetch",
        4,
        18,
        "incremental sessions (KIP-227), follower fetch by rack (KIP-392)",
    ),
    (2, "ListOffsets", 1, 11, ""),
    (3, "Metadata", 0, 13, ""),
    (8, "OffsetCommit", 2, 10, ""),
    (9, "OffsetFetch", 1, 10, ""),
    (10, "FindCoordinator", 0, 6, ""),
    (11, "JoinGroup", 0, 9, ""),
    (12, "Heartbeat", 0, 4, ""),
    (13, "LeaveGroup", 0, 5, ""),
    (14, "SyncGroup", 0, 5, ""),
    (15, "DescribeGroups", 0, 6, ""),
    (16, "ListGroups", 0, 5, ""),
    (17, "SaslHandshake", 0, 1, ""),
    (
        18,
        "ApiVersions",
        0,
        5,
        "an unknown version gets the version 0 response (KIP-511)",
    ),
    (
        19,
        "CreateTopics",
        2,
        7,
        "with Alter Cluster, can also recover a topic from remote storage, or restore one into a namespace",
    ),
    (20, "DeleteTopics", 1, 6, ""),
    (21, "DeleteRecords", 0, 2, ""),
    (
        22,
        "InitProducerId",
        0,
        6,
        "version 6 (two-phase commit) is not stable in Kafka",
    ),
    (23, "OffsetForLeaderEpoch", 2, 4, ""),
    (24, "AddPartitionsToTxn", 0, 5, ""),
    (25, "AddOffsetsToTxn", 0, 4, ""),
    (26, "EndTxn", 0, 5, ""),
    (
        27,
        "WriteTxnMarkers",
        1,
        2,
        "for tools only; brokers use their own protocol",
    ),
    (28, "TxnOffsetCommit", 0, 6, ""),
    (29, "DescribeAcls", 1, 3, "rejected without an authorizer"),
    (30, "CreateAcls", 1, 3, "rejected without an authorizer"),
    (31, "DeleteAcls", 1, 3, "rejected without an authorizer"),
    (
        32,
        "DescribeConfigs",
        1,
        4,
        "topics, brokers, their loggers, groups and client metrics; Read and Delete Topic only to \
         plan an erasure",
    ),
    (
        33,
        "AlterConfigs",
        0,
        2,
        "topics, brokers, groups and client metrics",
    ),
    (
        34,
        "AlterReplicaLogDirs",
        1,
        2,
        "a broker has one log directory",
    ),
    (
        35,
        "DescribeLogDirs",
        1,
        5,
        "Describe Topic is enough for the sizes of named topics; the directory of a broker that is being drained is reported as cordoned; remote sizes are in Tidelog-specific tagged fields",
    ),
    (36, "SaslAuthenticate", 0, 2, ""),
    (37, "CreatePartitions", 0, 3, ""),
    (38, "CreateDelegationToken", 1, 3, ""),
    (39, "RenewDelegationToken", 1, 2, ""),
    (40, "ExpireDelegationToken", 1, 2, ""),
    (41, "DescribeDelegationToken", 1, 3, ""),
    (42, "DeleteGroups", 0, 3, ""),
    (43, "ElectLeaders", 0, 2, ""),
    (
        44,
        "IncrementalAlterConfigs",
        0,
        1,
        "topics, brokers, their loggers, groups and client metrics; Delete Topic only to erase \
         records, and Alter Cluster only to restore \
         the catalog from a backup",
    ),
    (45, "AlterPartitionReassignments", 0, 1, ""),
    (46, "ListPartitionReassignments", 0, 0, ""),
    (47, "OffsetDelete", 0, 0, ""),
    (48, "DescribeClientQuotas", 0, 1, ""),
    (49, "AlterClientQuotas", 0, 1, ""),
    (50, "DescribeUserScramCredentials", 0, 0, ""),
    (51, "AlterUserScramCredentials", 0, 0, ""),
    (
        55,
        "DescribeQuorum",
        0,
        2,
        "any broker forwards to the leader; offsets are Raft log indexes",
    ),
    (57, "UpdateFeatures", 0, 2, ""),
    (60, "DescribeCluster", 0, 2, ""),
    (61, "DescribeProducers", 0, 0, ""),
    (64, "UnregisterBroker", 0, 0, ""),
    (65, "DescribeTransactions", 0, 0, ""),
    (66, "ListTransactions", 0, 2, ""),
    (
        68,
        "ConsumerGroupHeartbeat",
        0,
        1,
        "KIP-848: assignors `uniform` and `range`, patterns, static members, online migration",
    ),
    (69, "ConsumerGroupDescribe", 0, 1, ""),
    (
        71,
        "GetTelemetrySubscriptions",
        0,
        0,
        "client metrics (KIP-714)",
    ),
    (72, "PushTelemetry", 0, 0, "exposed on `/metrics`"),
    (
        74,
        "ListConfigResources",
        0,
        1,
        "topics, brokers, groups and client metrics",
    ),
    (75, "DescribeTopicPartitions", 0, 0, ""),
    (76, "ShareGroupHeartbeat", 1, 1, ""),
    (77, "ShareGroupDescribe", 1, 1, ""),
    (78, "ShareFetch", 1, 2, ""),
    (79, "ShareAcknowledge", 1, 2, ""),
    (
        80,
        "AddRaftVoter",
        0,
        1,
        "brokers become voters automatically",
    ),
    (
        81,
        "RemoveRaftVoter",
        0,
        0,
        "brokers become voters automatically",
    ),
    (
        83,
        "InitializeShareGroupState",
        0,
        0,
        "share group state is stored in the partition's own log",
    ),
    (
        84,
        "ReadShareGroupState",
        0,
        0,
        "share group state is stored in the partition's own log",
    ),
    (
        85,
        "WriteShareGroupState",
        0,
        1,
        "share group state is stored in the partition's own log",
    ),
    (
        86,
        "DeleteShareGroupState",
        0,
        0,
        "share group state is stored in the partition's own log",
    ),
    (
        87,
        "ReadShareGroupStateSummary",
        0,
        1,
        "share group state is stored in the partition's own log",
    ),
    (
        88,
        "StreamsGroupHeartbeat",
        0,
        1,
        "internal topics are created before the response is sent",
    ),
    (89, "StreamsGroupDescribe", 0, 1, ""),
    (
        90,
        "DescribeShareGroupOffsets",
        0,
        1,
        "also reports queue lengths, in a Tidelog-specific tagged field",
    ),
    (
        91,
        "AlterShareGroupOffsets",
        0,
        0,
        "can also redeliver records, through a Tidelog-specific tagged field",
    ),
    (92, "DeleteShareGroupOffsets", 0, 0, ""),
    (
        93,
        "StreamsGroupTopologyDescriptionUpdate",
        0,
        0,
        "topology descriptions are not stored",
    ),
    (
        94,
        "UnregisterController",
        0,
        0,
        "every broker can be the controller",
    ),
];

fn versions(min: i16, max: i16) -> String {
    if min == max {
        min.to_string()
    } else {
        format!("{min}–{max}")
    }
}

fn protocol() -> String {
    let mut text =
        "# Kafka APIs\n\nThe APIs that a broker supports on its Kafka listener, compared with \
         Apache Kafka 4.4. A broker advertises them in ApiVersions; the telemetry APIs are \
         advertised only if a subscription exists. The cluster tests send every API in every \
         version. As in Kafka, a request with an unsupported API or version closes the \
         connection.\n\n*Needs* lists the ACL permissions that an API requires when \
         authorization is enabled.\n\n| API | Key | Versions here | Kafka 4.4 | Needs | Remark \
         |\n|---|---|---|---|---|---|\n"
            .to_owned();
    for (key, name, min, max, remark) in KAFKA {
        let ours = supported::find(*key);
        let needs = ours.map_or(String::new(), |api| {
            let needs = api.needs.iter().map(ToString::to_string);
            needs.collect::<Vec<_>>().join(", ")
        });
        let ours = ours.map_or("—".to_owned(), |api| {
            versions(api.versions.0, api.versions.1)
        });
        let kafka_versions = versions(*min, *max);
        let _ = writeln!(
            text,
            "| {name} | {key} | {ours} | {kafka_versions} | {needs} | {remark} |"
        );
    }
    text
}

fn document(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../docs")
        .join(name)
}

fn check(name: &str, expected: &str) {
    let path = document(name);
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, expected).expect("written");
        return;
    }
    let actual = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(
        actual == expected,
        "docs/{name} is out of date: run UPDATE_DOCS=1 cargo test -p tidelog-broker --test \
         documents"
    );
}

#[test]
fn the_protocol_document_is_current() {
    check("reference/kafka-apis.md", &protocol());
}

#[test]
fn every_served_api_is_in_the_document_and_no_newer_than_kafkas() {
    for api in supported::all() {
        let (name, (min, max)) = (api.name(), api.versions);
        let kafka = KAFKA.iter().find(|(key, ..)| *key == api.key);
        let (_, kafka_name, lowest, highest, _) =
            kafka.unwrap_or_else(|| panic!("{name} is not in the table"));
        assert_eq!(name, *kafka_name);
        assert!(min >= *lowest && max <= *highest, "{name} {min}–{max}");
    }
}

#[test]
fn the_settings_document_is_current() {
    check("reference/configuration.md", &configuration::page());
}
