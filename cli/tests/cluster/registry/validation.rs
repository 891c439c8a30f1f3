//! Schema id validation on produce.

use super::{Registry, avro, cluster};
use anyhow::{Context, Result};
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ProduceRequest;
use tidelog_client::{Admin, ClientConfig, ConfigResource, Producer, ProducerConfig, Record};
use tidelog_tests::batch::Batch;
use tidelog_tests::produce::{self, PRODUCE_VERSION};
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, topics};

const STRATEGY: &str = "confluent.key.subject.name.strategy=io.confluent.kafka.serializers.subject";

fn framed(id: i64) -> Vec<u8> {
    [&[0][..], &(id as i32).to_be_bytes(), b"unread"].concat()
}

/// Creates a topic, and connects to its leader.
async fn create(cluster: &Cluster, topic: &str, settings: &[&str]) -> Result<(i32, Wire)> {
    let mut args = vec!["topic", "create", topic, "--partitions", "1"];
    args.extend(settings.iter().flat_map(|setting| ["--config", setting]));
    cluster.command(&args)?;
    let leader = topics::leader_of(cluster, topic, 0).await?;
    Ok((leader, Wire::connect(cluster.broker(leader).kafka).await?))
}

/// The indexes of the records that the broker rejects.
async fn rejected(wire: &mut Wire, topic: &str, batch: Bytes) -> Result<Vec<i32>> {
    let response = wire
        .call(&produce::request(topic, 0, batch), PRODUCE_VERSION)
        .await?;
    let partition = &response.responses[0].partition_responses[0];
    let indexes: Vec<i32> = partition
        .record_errors
        .iter()
        .map(|e| e.batch_index)
        .collect();
    let code = if indexes.is_empty() {
        0
    } else {
        ResponseError::InvalidRecord.code()
    };
    assert_eq!(partition.error_code, code, "{partition:?}");
    Ok(indexes)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn records_must_name_a_schema_of_their_topic() -> Result<()> {
    let cluster = cluster(3).await?;
    let (leader, mut wire) =
        create(&cluster, "t", &["confluent.value.schema.validation=true"]).await?;
    let registry = Registry::of(&cluster, leader % 3 + 1);
    let foreign = registry
        .register("other-value", &avro("Other", &[]))
        .await?;
    let known = registry.register("t-value", &avro("T", &[])).await?;
    let values = [
        framed(known),
        framed(foreign),
        b"text".to_vec(),
        framed(999),
        Vec::new(),
    ];
    let batch = Batch::of(&values.each_ref().map(|value| &value[..])).encode();
    assert_eq!(rejected(&mut wire, "t", batch).await?, [1, 2, 3, 4]);

    // A batch that waits for a new id is not overtaken by one whose id is known.
    for round in 0..10 {
        let new = registry
            .register("t-value", &avro("T", &[&format!("f{round}")]))
            .await?;
        let mut sent = Vec::new();
        for id in [new, known] {
            let request = produce::request("t", 0, Batch::of(&[&framed(id)]).encode());
            let (correlation, frame) = wire.encode(&request, PRODUCE_VERSION)?;
            wire.send_frame(&frame).await?;
            sent.push(correlation);
        }
        for (offset, correlation) in (2 * round..).zip(sent) {
            let mut frame = wire.receive_frame().await?.context("a response")?;
            let response =
                Wire::decode::<ProduceRequest>(&mut frame, PRODUCE_VERSION, correlation)?;
            let partition = &response.responses[0].partition_responses[0];
            assert_eq!((partition.error_code, partition.base_offset), (0, offset));
        }
    }

    let version = registry.get("/subjects/t-value/versions/1").await?;
    let guid = uuid::Uuid::parse_str(version["guid"].as_str().context("a GUID")?)?;
    let producer = Producer::new(
        ClientConfig::new(&cluster.bootstrap()),
        ProducerConfig::default(),
    )
    .await?;
    let with_header = |guid: &[u8]| {
        Record::new("t", "body").with_header("__value_schema_id", [&[1], guid].concat())
    };
    producer.send(with_header(guid.as_bytes())).await?.await?;
    let tombstone = Record {
        value: None,
        ..Record::new("t", "")
    };
    producer.send(tombstone).await?.await?;
    let error = producer
        .send(with_header(&[0; 16]))
        .await?
        .await
        .expect_err("an unknown GUID");
    assert!(error.to_string().contains("not registered"), "{error}");

    let named = registry.register("Named", &avro("Named", &[])).await?;
    let in_topic = registry
        .register("by-both-Other", &avro("Other", &[]))
        .await?;
    let keys = [named, in_topic, known].map(framed);
    let batch = Batch::keyed(&keys.each_ref().map(|key| (Some(&key[..]), &b"any"[..]))).encode();
    for (topic, strategy, expected) in [
        ("by-record", "RecordNameStrategy", [1, 2]),
        ("by-both", "TopicRecordNameStrategy", [0, 2]),
    ] {
        let settings = [
            "confluent.key.schema.validation=true",
            &format!("{STRATEGY}.{strategy}"),
        ];
        let (_, mut wire) = create(&cluster, topic, &settings).await?;
        assert_eq!(rejected(&mut wire, topic, batch.clone()).await?, expected);
    }
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_restore_writes_records_that_are_older_than_the_validation() -> Result<()> {
    const SETTING: &str = "confluent.value.schema.validation";
    let cluster = cluster(1).await?;
    let (_, mut wire) = create(&cluster, "t", &[]).await?;
    let plain = Batch::of(&[&b"text"[..]]).encode();
    assert!(rejected(&mut wire, "t", plain).await?.is_empty());
    cluster.command(&[
        "topic",
        "alter",
        "t",
        "--config",
        &format!("{SETTING}=true"),
    ])?;
    let dir = tempfile::TempDir::new()?;
    let backup = dir.path().join("backup").display().to_string();
    cluster.command(&["cluster", "backup", &backup])?;
    cluster.command(&["topic", "delete", "t"])?;
    cluster.command(&["cluster", "restore", &backup])?;
    assert_eq!(cluster.command(&["consume", "t"])?, "text\n");

    // Only the one that is set is listed.
    let admin = Admin::new(ClientConfig::new(&cluster.bootstrap())).await?;
    let topic = ConfigResource::Topic("t".to_owned());
    let mut listed = admin.describe_configs(&topic).await?;
    listed.retain(|setting| setting.name.starts_with("confluent."));
    let listed: Vec<_> = listed
        .iter()
        .map(|s| (&*s.name, s.value.as_deref()))
        .collect();
    assert_eq!(listed, [(SETTING, Some("true"))]);
    Ok(())
}
