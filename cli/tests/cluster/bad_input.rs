//! Invalid input gets a clear error or a closed connection, uses no extra memory and does not
//! affect other clients.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, FetchRequest, InitProducerIdRequest,
    MetadataRequest,
};
use kafka_protocol::protocol::StrBytes;
use tidelog_tests::batch::Batch;
use tidelog_tests::produce::{batch, produce};
use tidelog_tests::read::topic_name;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions, topics, wait};

use super::RECOVERY_TIMEOUT;

/// The maximum request size.
const REQUEST_BYTES_MAX: i32 = 2 << 20;
const CONNECTIONS_MAX: usize = 60;
/// For tests that wait for the broker to close their connections.
const SHORT_IDLE_LIMIT: Duration = Duration::from_secs(3);

/// Starts a cluster that closes no connection as idle, however long the test takes.
async fn start() -> Result<Cluster> {
    start_with_idle_limit(Duration::from_secs(3600)).await
}

async fn start_with_idle_limit(idle_limit: Duration) -> Result<Cluster> {
    let setting = |name: &str, value: String| (name.to_owned(), value);
    Cluster::start_with(ClusterOptions {
        settings: vec![
            setting("socket.request.max.bytes", REQUEST_BYTES_MAX.to_string()),
            setting("queued.max.request.bytes", (8 << 20).to_string()),
            setting("max.connections.per.ip", CONNECTIONS_MAX.to_string()),
            setting(
                "connections.max.idle.ms",
                idle_limit.as_millis().to_string(),
            ),
        ],
        ..ClusterOptions::default()
    })
    .await
}

/// Checks that the broker still serves other clients.
async fn still_serves(broker: SocketAddr) -> Result<()> {
    let mut wire = Wire::connect(broker).await?;
    wire.call(&MetadataRequest::default().with_topics(None), 9)
        .await?;
    Ok(())
}

/// Creates a topic with one partition and returns a connection to its leader, once the leader is
/// serving.
async fn leader_of_new(cluster: &Cluster, topic: &str) -> Result<Wire> {
    topics::create(cluster, topic, 1, 3).await?;
    let leader = topics::leader_of(cluster, topic, 0).await?;
    let mut wire = Wire::connect(cluster.broker(leader).kafka).await?;
    wait::until("the leader serves", RECOVERY_TIMEOUT, async || {
        // A serving leader rejects the empty batch as invalid.
        let result = produce(&mut wire, topic, 0, bytes::Bytes::new()).await?;
        Ok((result.error_code != ResponseError::NotLeaderOrFollower.code()).then_some(()))
    })
    .await?;
    Ok(wire)
}

/// A non-flexible request header: API key, version, correlation ID 1 and no client ID.
fn header(api: i16, version: i16) -> Vec<u8> {
    let mut bytes = Vec::new();
    bytes.extend(api.to_be_bytes());
    bytes.extend(version.to_be_bytes());
    bytes.extend(1_i32.to_be_bytes());
    bytes.extend((-1_i16).to_be_bytes());
    bytes
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn malformed_frames_close_only_their_connection() -> Result<()> {
    let cluster = start_with_idle_limit(SHORT_IDLE_LIMIT).await?;
    let broker = cluster.broker(1).kafka;
    let lengths = [-1, 0, 7, REQUEST_BYTES_MAX + 1, i32::MAX, i32::MIN];
    let mut bad: Vec<(String, Vec<u8>)> = lengths
        .into_iter()
        .map(|length| (format!("a length of {length}"), length.to_be_bytes().into()))
        .collect();
    let mut frame = |case: &str, body: Vec<u8>| {
        let mut bytes = u32::try_from(body.len())
            .expect("the body length fits in a u32")
            .to_be_bytes()
            .to_vec();
        bytes.extend(body);
        bad.push((case.to_owned(), bytes));
    };
    frame("an unknown API", [header(9999, 0), vec![0; 8]].concat());
    frame("a negative API", [header(-1, 0), vec![0; 8]].concat());
    frame("an inter-broker API", [header(4, 0), vec![0; 8]].concat());
    frame("an unknown version", [header(3, 99), vec![0; 8]].concat());
    frame("a negative version", [header(3, -1), vec![0; 8]].concat());
    frame(
        "a version that Kafka 4 removed",
        [header(0, 2), vec![0; 8]].concat(),
    );
    // Metadata v1 that claims 2³¹ − 1 topics in a four-byte body.
    frame(
        "an impossible count",
        [header(3, 1), vec![0x7f, 0xff, 0xff, 0xff]].concat(),
    );
    frame(
        "half a request",
        [header(3, 1), vec![0, 0, 0, 2, 0, 3, b'a']].concat(),
    );
    frame("half a header", vec![0, 3, 0, 1, 0, 0, 0, 1]);
    frame("noise", (0..200).map(|n: u8| n.wrapping_mul(73)).collect());
    bad.push((
        "another protocol".to_owned(),
        b"GET / HTTP/1.1\r\n\r\n".to_vec(),
    ));
    for (case, bytes) in bad {
        let mut wire = Wire::connect(broker).await?;
        wire.send_bytes(&bytes).await?;
        let response = wire.receive_frame().await.with_context(|| case.clone())?;
        ensure!(
            response.is_none(),
            "{case}: unexpected response {response:?}"
        );
        still_serves(broker).await.with_context(|| case.clone())?;
    }
    let log = cluster.broker(1).log_of_all_runs()?;
    ensure!(log.contains("closing a connection"), "{log}");
    ensure!(!log.contains("panicked"), "{log}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_batches_are_rejected_and_the_next_is_accepted() -> Result<()> {
    let cluster = start().await?;
    let topic = "wrong-batches";
    let mut wire = leader_of_new(&cluster, topic).await?;
    let good = Batch::of(&[b"one", b"two"]);
    let with = |change: &dyn Fn(&mut Batch)| {
        let mut wrong = good.clone();
        change(&mut wrong);
        wrong.encode()
    };
    let corrupt = ResponseError::CorruptMessage;
    let invalid = ResponseError::InvalidRecord;
    let cases: Vec<(&str, bytes::Bytes, Vec<ResponseError>)> = vec![
        ("checksum", with(&|b| b.crc = Some(7)), vec![corrupt]),
        (
            "length",
            with(&|b| b.batch_length = Some(20)),
            vec![corrupt],
        ),
        (
            "length beyond",
            with(&|b| b.batch_length = Some(1 << 20)),
            vec![corrupt],
        ),
        (
            "negative length",
            with(&|b| b.batch_length = Some(-5)),
            vec![corrupt],
        ),
        ("magic 1", with(&|b| b.magic = 1), vec![invalid]),
        ("magic 9", with(&|b| b.magic = 9), vec![corrupt]),
        ("count", with(&|b| b.count = 3), vec![invalid, corrupt]),
        (
            "negative count",
            with(&|b| b.count = -1),
            vec![invalid, corrupt],
        ),
        (
            "last offset",
            with(&|b| b.last_offset_delta = 9),
            vec![invalid, corrupt],
        ),
        (
            "codec",
            with(&|b| b.attributes = 6),
            vec![ResponseError::UnsupportedCompressionType, invalid, corrupt],
        ),
        ("control", with(&|b| b.attributes = 0x20), vec![invalid]),
        ("cut", good.encode().slice(..40), vec![corrupt, invalid]),
        ("nothing", bytes::Bytes::new(), vec![corrupt, invalid]),
        (
            "two batches",
            [good.encode(), good.encode()].concat().into(),
            vec![invalid],
        ),
        (
            "too large",
            Batch::of(&[&[7; 1_100_000]]).encode(),
            vec![ResponseError::MessageTooLarge],
        ),
    ];
    for (accepted, (case, records, expected)) in (0..).zip(cases) {
        let result = produce(&mut wire, topic, 0, records)
            .await
            .with_context(|| case.to_owned())?;
        ensure!(
            expected.iter().any(|e| e.code() == result.error_code),
            "{case}: error {}",
            result.error_code
        );
        let result = produce(&mut wire, topic, 0, good.encode()).await?;
        ensure!(result.error_code == 0, "after {case}: {result:?}");
        ensure!(
            result.base_offset == accepted * 2,
            "after {case}: {result:?}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn sequence_gaps_and_stale_epochs_are_rejected() -> Result<()> {
    let cluster = start().await?;
    let topic = "wrong-producers";
    let mut wire = leader_of_new(&cluster, topic).await?;
    let init = InitProducerIdRequest::default()
        .with_transactional_id(None)
        .with_transaction_timeout_ms(60_000);
    let initialized = wire.call(&init, 4).await?;
    ensure!(initialized.error_code == 0, "{initialized:?}");
    let id = initialized.producer_id.0;
    let send = |epoch: i16, sequence: i32| {
        Batch::of(&[b"x"])
            .with_producer(id, epoch, sequence)
            .encode()
    };
    let cases = [
        ("the first", send(1, 0), 0, 0),
        ("the second", send(1, 1), 0, 1),
        ("a duplicate", send(1, 0), 0, 0),
        (
            "a gap",
            send(1, 3),
            ResponseError::OutOfOrderSequenceNumber.code(),
            -1,
        ),
        (
            "an old epoch",
            send(0, 2),
            ResponseError::InvalidProducerEpoch.code(),
            -1,
        ),
        (
            "a new epoch with a non-zero sequence",
            send(2, 5),
            ResponseError::OutOfOrderSequenceNumber.code(),
            -1,
        ),
        ("a new epoch", send(2, 0), 0, 2),
        (
            "the previous epoch",
            send(1, 2),
            ResponseError::InvalidProducerEpoch.code(),
            -1,
        ),
    ];
    for (case, records, error_code, base_offset) in cases {
        let result = produce(&mut wire, topic, 0, records).await?;
        ensure!(
            (result.error_code, result.base_offset) == (error_code, base_offset),
            "{case}: {result:?}"
        );
    }
    Ok(())
}

/// Creates one topic and returns the error code and message.
async fn create(wire: &mut Wire, topic: CreatableTopic) -> Result<(i16, String)> {
    let request = CreateTopicsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(10_000);
    let response = wire.call(&request, 5).await?;
    let result = response.topics.first().context("a result for the topic")?;
    let message = result.error_message.as_ref().map_or("", |m| m.as_str());
    Ok((result.error_code, message.to_owned()))
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_topics_are_rejected_with_a_reason() -> Result<()> {
    let cluster = start().await?;
    let mut wire = Wire::connect(cluster.broker(2).kafka).await?;
    let topic = |name: &str, partitions: i32, replicas: i16| {
        CreatableTopic::default()
            .with_name(topic_name(name))
            .with_num_partitions(partitions)
            .with_replication_factor(replicas)
    };
    let text = |s: &str| StrBytes::from_string(s.to_owned());
    let config = |name: &str, value: &str| {
        topic("configured", 1, 3).with_configs(vec![
            CreatableTopicConfig::default()
                .with_name(text(name))
                .with_value(Some(text(value))),
        ])
    };
    let long = "x".repeat(250);
    let name = ResponseError::InvalidTopicException;
    let cases = [
        (topic("../../etc/passwd", 1, 3), name, "invalid"),
        (topic("a/b", 1, 3), name, "invalid"),
        (topic("..", 1, 3), name, "'..'"),
        (topic("", 1, 3), name, "empty"),
        (topic("nul\0", 1, 3), name, "invalid"),
        (topic(&long, 1, 3), name, "249"),
        (
            topic("none", 0, 3),
            ResponseError::InvalidPartitions,
            "partitions",
        ),
        (
            topic("negative", -2, 3),
            ResponseError::InvalidPartitions,
            "partitions",
        ),
        (
            topic("million", 1_000_000, 3),
            ResponseError::InvalidPartitions,
            "max.topic.partitions",
        ),
        (
            topic("replicas", 1, 4),
            ResponseError::InvalidReplicationFactor,
            "3",
        ),
        (
            topic("replicas", 1, 0),
            ResponseError::InvalidReplicationFactor,
            "",
        ),
        (
            config("retention.mss", "1"),
            ResponseError::InvalidConfig,
            "did you mean retention.ms?",
        ),
        (
            config("retention.ms", "soon"),
            ResponseError::InvalidConfig,
            "retention.ms",
        ),
        (
            config("unclean.leader.election.enable", "true"),
            ResponseError::InvalidConfig,
            "false",
        ),
    ];
    for (topic, error, part) in cases {
        let case = format!("{} ×{}", topic.name.0.as_str(), topic.num_partitions);
        let (code, message) = create(&mut wire, topic).await?;
        ensure!(code == error.code(), "{case}: {code} {message}");
        ensure!(message.contains(part), "{case}: {message}");
    }
    let known = wire
        .call(&MetadataRequest::default().with_topics(None), 9)
        .await?;
    let user = known.topics.iter().filter(|t| !t.is_internal).count();
    ensure!(user == 0, "a topic was created: {known:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_gets_no_more_replicas_than_its_limit() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        settings: vec![("max.broker.replicas".to_owned(), "6".to_owned())],
        ..ClusterOptions::default()
    })
    .await?;
    let mut wire = Wire::connect(cluster.broker(2).kafka).await?;
    // Each partition has a replica on each of the three brokers.
    let topic = |name: &str, partitions: i32| {
        CreatableTopic::default()
            .with_name(topic_name(name))
            .with_num_partitions(partitions)
            .with_replication_factor(3)
    };
    let rejected = ResponseError::PolicyViolation.code();
    for (name, partitions, code) in [("half", 3, 0), ("more", 4, rejected), ("rest", 3, 0)] {
        let (result, message) = create(&mut wire, topic(name, partitions)).await?;
        ensure!(result == code, "{name}: {result} {message}");
        let names_limit = message.contains("max.broker.replicas = 6");
        ensure!(names_limit == (code != 0), "{name}: {message}");
    }
    let grown = CreatePartitionsTopic::default()
        .with_name(topic_name("rest"))
        .with_count(4)
        .with_assignments(None);
    let grow = CreatePartitionsRequest::default()
        .with_timeout_ms(10_000)
        .with_topics(vec![grown]);
    let result = wire.call(&grow, 3).await?;
    ensure!(result.results[0].error_code == rejected, "{result:?}");
    // The next request goes to a broker that may not have applied the deletion yet.
    topics::delete(&cluster, 1, "half").await?;
    let (result, message) = create(&mut wire, topic("again", 3)).await?;
    ensure!(result == 0, "{result} {message}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn out_of_range_offsets_return_an_error() -> Result<()> {
    let cluster = start().await?;
    let topic = "ranges";
    let mut wire = leader_of_new(&cluster, topic).await?;
    let result = produce(&mut wire, topic, 0, batch(["a".into(), "b".into()])?).await?;
    ensure!(result.error_code == 0, "{result:?}");
    let range = ResponseError::OffsetOutOfRange.code();
    let unknown = ResponseError::UnknownTopicOrPartition.code();
    for (partition, offset, error) in [
        (0, 0, 0),
        (0, 2, 0),
        (0, 3, range),
        (0, -1, range),
        (0, i64::MAX, range),
        (0, i64::MIN, range),
        (1, 0, unknown),
        (-1, 0, unknown),
    ] {
        let fetch_partition = FetchPartition::default()
            .with_partition(partition)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(1 << 20);
        let request = FetchRequest::default()
            .with_max_bytes(1 << 20)
            .with_topics(vec![
                FetchTopic::default()
                    .with_topic(topic_name(topic))
                    .with_partitions(vec![fetch_partition]),
            ]);
        let response = wire.call(&request, 11).await?;
        let got = &response.responses[0].partitions[0];
        ensure!(
            got.error_code == error,
            "partition {partition}, offset {offset}: error {}",
            got.error_code
        );
    }
    Ok(())
}

/// Clients that connect and send nothing use no more resources than the limits allow.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn slow_clients_are_bounded() -> Result<()> {
    let cluster = start().await?;
    let broker = cluster.broker(1).kafka;
    // The harness checks readiness over HTTP, so it has no connection that counts here.
    let mut other = Wire::connect(broker).await?;
    let mut connections = Vec::new();
    for _ in 1..CONNECTIONS_MAX {
        connections.push(Wire::connect(broker).await?);
    }
    let known = other.call(&MetadataRequest::default(), 9).await;
    known.context("idle connections block other clients")?;
    // One more connection from this address is rejected.
    let mut rejected = Wire::connect(broker).await?;
    let _ = rejected.send_frame(&header(18, 0)).await;
    let response = rejected.receive_frame().await;
    ensure!(!matches!(response, Ok(Some(_))), "{response:?}");
    let resident = resident_bytes(cluster.broker(1).pid().context("the broker is running")?)?;
    ensure!(resident < 150 << 20, "{resident} bytes are resident");
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_are_closed_and_free_their_slots() -> Result<()> {
    let cluster = start_with_idle_limit(SHORT_IDLE_LIMIT).await?;
    let broker = cluster.broker(1).kafka;
    let mut connections = stalled_connections(broker, CONNECTIONS_MAX).await?;
    for wire in &mut connections {
        let frame = wire.receive_frame().await?;
        ensure!(frame.is_none(), "{frame:?}");
    }
    wait::until("a free connection slot", RECOVERY_TIMEOUT, async || {
        still_serves(broker).await.map(Some)
    })
    .await
}

/// Opens connections that send nothing, or only a request's length prefix.
async fn stalled_connections(broker: SocketAddr, count: usize) -> Result<Vec<Wire>> {
    let mut connections = Vec::new();
    for n in 1..=count {
        let mut wire = Wire::connect(broker).await?;
        if n % 2 == 0 {
            // Each announces 1 MiB: 30 MiB in total against a budget of 8 MiB.
            wire.send_bytes(&(1_i32 << 20).to_be_bytes()).await?;
        }
        connections.push(wire);
    }
    Ok(connections)
}

fn resident_bytes(pid: u32) -> Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status
        .lines()
        .find_map(|l| l.strip_prefix("VmRSS:"))
        .context("VmRSS")?;
    let kib: u64 = line.trim().trim_end_matches(" kB").trim().parse()?;
    Ok(kib * 1024)
}
