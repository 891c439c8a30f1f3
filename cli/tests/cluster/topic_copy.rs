//! `tidelog topic copy`, `search --where` and `produce --tombstone`.

use anyhow::{Context, Result, ensure};
use std::collections::BTreeMap;
use std::process::Stdio;
use tidelog_client::{
    Admin, ClientConfig, ConsumerRecord, Header, Isolation, Producer, ProducerConfig, Record,
    StartPosition, TopicPartition,
};
use tidelog_ops::position::{Position, find_committed};
use tidelog_ops::walk::Walk;
use tidelog_tests::cluster::binary;
use tidelog_tests::{Cluster, ClusterOptions, wait};
use tidelog_values::clock::now_ms;
use tokio::process::{Child, Command};

use crate::RECOVERY_TIMEOUT;

async fn start(brokers: i32, setup: &str) -> Result<Cluster> {
    let settings = [
        "offsets.topic.num.partitions",
        "transaction.state.log.num.partitions",
    ];
    let settings = settings
        .map(|name| (name.to_owned(), "2".to_owned()))
        .into();
    let cluster = Cluster::start_with(ClusterOptions {
        brokers,
        settings,
        ..ClusterOptions::default()
    })
    .await?;
    for line in setup.split(';') {
        run(&cluster, line)?;
    }
    Ok(cluster)
}

fn run(cluster: &Cluster, line: &str) -> Result<String> {
    cluster.command(&Vec::from_iter(line.split_whitespace()))
}

fn has(cluster: &Cluster, line: &str, expected: &str) -> Result<()> {
    let output = run(cluster, line)?;
    ensure!(output.contains(expected), "{line}: {output}");
    Ok(())
}

fn fails(cluster: &Cluster, line: &str, expected: &str) -> Result<()> {
    let error = format!(
        "{:#}",
        run(cluster, line)
            .err()
            .with_context(|| format!("{line} succeeds"))?
    );
    ensure!(error.contains(expected), "{line}: {error}");
    Ok(())
}

fn spawn(cluster: &Cluster, line: &str) -> Result<Child> {
    let mut command = Command::new(binary()?);
    command
        .args(line.split_whitespace())
        .args(["--bootstrap", &cluster.bootstrap()]);
    Ok(command.stdout(Stdio::null()).kill_on_drop(true).spawn()?)
}

pub async fn write(cluster: &Cluster, records: impl IntoIterator<Item = Record>) -> Result<()> {
    let producer = Producer::new(
        ClientConfig::new(&cluster.bootstrap()),
        ProducerConfig::default(),
    )
    .await?;
    for record in records {
        drop(producer.send(record).await?);
    }
    Ok(producer.close().await?)
}

/// The committed records, by partition and offset.
pub async fn read(cluster: &Cluster, topic: &str) -> Result<Vec<ConsumerRecord>> {
    let client = ClientConfig::new(&cluster.bootstrap());
    let admin = Admin::new(client.clone()).await?;
    let count = admin.describe_topic(topic).await?.partitions.len() as i32;
    let partitions = Vec::from_iter((0..count).map(|it| TopicPartition::new(topic, it)));
    let ends = find_committed(&admin, &partitions, Position::At(StartPosition::Latest)).await?;
    let ranges = Vec::from_iter(ends.values().map(|end| 0..*end));
    let (mut walk, mut all) = (
        Walk::new(&client, topic, &ranges, Isolation::ReadCommitted).await?,
        Vec::new(),
    );
    while let Some(page) = walk.next().await? {
        all.extend(page.records);
    }
    all.sort_by_key(|it| (it.partition, it.offset));
    Ok(all)
}

/// What a copy must keep, in the order of each key.
fn by_key(records: Vec<ConsumerRecord>) -> BTreeMap<Option<bytes::Bytes>, Vec<String>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for it in records {
        all.entry(it.key).or_default().push(format!(
            "{:?} {:?} {}",
            it.value, it.headers, it.timestamp_ms
        ));
    }
    all
}

fn order(number: i64) -> Record {
    let value = format!(
        r#"{{"customer":{{"id":"c{}"}},"number":{number}}}"#,
        number % 10
    );
    Record {
        timestamp_ms: Some(now_ms() - 7_200_000 + number),
        headers: vec![Header {
            key: "number".to_owned(),
            value: Some(number.to_string().into()),
        }],
        ..Record::new("orders", value).with_key(format!("k{}", number % 23))
    }
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_into_another_cluster_outlasts_kills_without_a_gap_or_a_duplicate() -> Result<()> {
    let mut source = start(3, "topic create orders -p 95").await?;
    let mut target = start(3, "topic create replay -p 4").await?;
    write(&source, (0..6000).map(order)).await?;
    let line = format!(
        "topic copy orders replay --since 3h --to-bootstrap {} --execute",
        target.bootstrap()
    );
    let mut copied = 0;
    for kills_brokers in [false, true] {
        let mut command = spawn(&source, &format!("{line} --rate 500"))?;
        for round in 0..2 {
            copied = wait::until("a commit", RECOVERY_TIMEOUT, async || {
                Ok(Some(read(&target, "replay").await?.len()).filter(|now| *now > copied))
            })
            .await?;
            if kills_brokers && round == 0 {
                source.broker_mut(1).kill()?;
                target.broker_mut(2).kill()?;
            }
        }
        command.kill().await?;
    }
    has(&source, &line, "copied")?;
    let original = by_key(read(&source, "orders").await?);
    ensure!(by_key(read(&target, "replay").await?) == original);

    has(&source, &line, "copied 0 records")?;
    write(&source, [order(6000)]).await?;
    has(&source, &line, "copied 1 record")?;
    has(&source, &format!("{line} --again"), "copied 6,001 records")?;
    write(&source, [order(6001)]).await?;
    run(&source, "topic delete-records orders --before end")?;
    fails(&source, &line, "the copy has a gap: 1 offset")
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_has_only_the_selected_and_committed_records() -> Result<()> {
    let cluster = start(
        1,
        "topic create orders same few -p 3; topic create short -c retention.ms=1h; \
        topic create small -p 1 -c retention.bytes=1000",
    )
    .await?;
    // librdkafka would choose other partitions than the hash of this client.
    write(
        &cluster,
        (0..100).map(|it| order(it).with_partition((it % 23 % 3) as i32)),
    )
    .await?;
    let config = ProducerConfig::default().with_transactional_id("aborts");
    let producer = Producer::new(ClientConfig::new(&cluster.bootstrap()), config).await?;
    let transaction = producer.begin().await?;
    transaction.send(order(100)).await?.await?;
    transaction.abort().await?;

    has(&cluster, "topic copy orders same", "would copy 100 records")?;
    ensure!(read(&cluster, "same").await?.is_empty());
    has(
        &cluster,
        "topic copy orders same --execute",
        "copied 100 records",
    )?;
    let (original, copy) = (
        read(&cluster, "orders").await?,
        read(&cluster, "same").await?,
    );
    ensure!(
        original
            .iter()
            .zip(&copy)
            .all(|(one, other)| one.partition == other.partition)
    );
    ensure!(by_key(original) == by_key(copy));

    has(
        &cluster,
        "search orders --where customer.id=c7 --where number<50",
        "found 5 of",
    )?;
    has(&cluster, "search orders --offsets 2-4 -p 1", "found 3 of 3")?;
    has(
        &cluster,
        "topic copy orders few --where customer.id=c7 --execute",
        "copied 10 records",
    )?;
    has(
        &cluster,
        "topic copy orders few --offsets 2-4 -p 1 --execute",
        "copied 3 records",
    )?;
    run(&cluster, "produce orders text")?;
    fails(&cluster, "search orders --where number=1", "not JSON")?;
    fails(
        &cluster,
        "topic copy orders few --where number=1 --execute",
        "--skip-undecodable",
    )?;
    has(
        &cluster,
        "topic copy orders few --where number=1 --skip-undecodable --execute",
        "copied 1 record",
    )?;
    ensure!(read(&cluster, "few").await?.len() == 14);

    fails(
        &cluster,
        "topic copy orders short --execute",
        "retention.ms",
    )?;
    fails(
        &cluster,
        "topic copy orders small --execute",
        "retention.bytes",
    )?;
    fails(
        &cluster,
        "topic copy orders misspelled --execute",
        "misspelled",
    )?;
    fails(&cluster, "topic copy orders few -p 3", "no partition 3")?;
    ensure!(read(&cluster, "short").await?.is_empty() && read(&cluster, "small").await?.is_empty());
    has(
        &cluster,
        "topic copy orders short --new-timestamps --execute",
        "copied 101 records",
    )?;

    has(
        &cluster,
        "topic copy same same --key k1 --execute",
        "copied 5 records",
    )?;
    has(
        &cluster,
        "topic copy same same --key k1 --execute",
        "copied 0 records",
    )
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_return_to_the_partitions_that_their_headers_name() -> Result<()> {
    let cluster = start(1, "topic create orders mails -p 3; topic create dlt -p 1").await?;
    let letter = |topic: &str, partition: i32| {
        let headers = [
            ("topic", topic.as_bytes().to_vec()),
            ("partition", partition.to_be_bytes().to_vec()),
        ];
        let headers = headers.map(|(name, value)| Header {
            key: format!("kafka_dlt-original-{name}"),
            value: Some(value.into()),
        });
        Record {
            headers: headers.into(),
            ..Record::new("dlt", "letter")
        }
    };
    write(&cluster, [letter("orders", 2), letter("mails", 1)]).await?;
    fails(
        &cluster,
        "queue redrive --dead-letter-topic dlt --force --execute",
        "topic copy dlt",
    )?;
    let line = "topic copy dlt --to-header kafka_dlt-original-topic --execute";
    has(&cluster, line, "copied 2 records")?;
    for (topic, partition) in [("orders", 2), ("mails", 1)] {
        ensure!(
            Vec::from_iter(read(&cluster, topic).await?.iter().map(|it| it.partition))
                == [partition]
        );
    }
    write(
        &cluster,
        [letter("orders", 0), letter("__consumer_offsets", 0)],
    )
    .await?;
    fails(&cluster, line, "internal topic")?;
    ensure!(read(&cluster, "orders").await?.len() == 1);
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_tombstone_reaches_exactly_the_partitions_that_hold_its_key() -> Result<()> {
    let cluster = start(1, "topic create people -p 6 -c cleanup.policy=compact").await?;
    let person = |key: &'static str, partition| {
        Record::new("people", "data")
            .with_key(key)
            .with_partition(partition)
    };
    write(
        &cluster,
        [
            person("ann", 1),
            person("ann", 4),
            person("ann ", 2),
            person("bob", 5),
        ],
    )
    .await?;
    run(&cluster, "produce people --tombstone --key ann")?;
    let tombstones = read(&cluster, "people")
        .await?
        .into_iter()
        .filter(|it| it.value.is_none());
    ensure!(Vec::from_iter(tombstones.map(|it| it.partition)) == [1, 4]);
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_second_run_replaces_the_first_and_a_recreated_target_ends_it() -> Result<()> {
    let cluster = start(1, "topic create orders replay -p 2").await?;
    write(&cluster, (0..2000).map(order)).await?;
    let line = "topic copy orders replay --execute --rate";
    let has_begun = async || Ok((!read(&cluster, "replay").await?.is_empty()).then_some(()));
    let mut first = spawn(&cluster, &format!("{line} 20"))?;
    wait::until("a commit", RECOVERY_TIMEOUT, has_begun).await?;
    has(&cluster, &format!("{line} 500"), "copied")?;
    ensure!(!first.wait().await?.success());
    ensure!(by_key(read(&cluster, "replay").await?) == by_key(read(&cluster, "orders").await?));

    let recreate = || {
        run(&cluster, "topic delete replay").and_then(|_| run(&cluster, "topic create replay -p 2"))
    };
    recreate()?;
    let mut third = spawn(&cluster, &format!("{line} 20"))?;
    wait::until("a commit", RECOVERY_TIMEOUT, has_begun).await?;
    recreate()?;
    ensure!(!third.wait().await?.success());
    Ok(())
}
