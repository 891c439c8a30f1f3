//! `tidelog txn` and `tidelog bench transactions` against running brokers.

use anyhow::{Context, Result, ensure};
use kafka_protocol::error::ResponseError;
use serde_json::Value;
use tidelog_tests::txn::{TxnProducer, read_committed};
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions, dev, topics};

use super::operator_commands::{json, run, run_failing};
use super::transactions::{code, wait_until_stable};

const TIMEOUT_MS: i32 = 60_000;

fn ids(listed: &[Value]) -> Vec<&str> {
    let ids = listed.iter().map(|t| t["transactional_id"].as_str());
    ids.flatten().collect()
}

/// Returns the output of `tidelog txn list` with the given filter arguments.
fn listed(bootstrap: &str, filters: &[&str]) -> Result<Vec<Value>> {
    json(bootstrap, &[&["txn", "list"], filters].concat())
}

/// Each filter excludes a transaction that another filter matches.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn transactions_are_listed_by_every_filter_described_and_aborted() -> Result<()> {
    let cluster = Cluster::start().await?;
    let bootstrap = cluster.bootstrap();
    topics::create(&cluster, "orders", 2, 3).await?;
    let mut open = TxnProducer::init(&cluster, "open", TIMEOUT_MS, false).await?;
    let mut done = TxnProducer::init(&cluster, "done", TIMEOUT_MS, false).await?;
    let empty = TxnProducer::init(&cluster, "empty", TIMEOUT_MS, false).await?;
    ensure!(done.produce(&cluster, "orders", 1, &["d"]).await?.0 == 0);
    ensure!(done.end(&cluster, true).await? == 0);
    wait_until_stable(&cluster, "orders", 1).await?;
    ensure!(open.produce(&cluster, "orders", 0, &["a"]).await?.0 == 0);
    ensure!(open.produce(&cluster, "orders", 1, &["b"]).await?.0 == 0);

    ensure!(ids(&listed(&bootstrap, &[])?) == ["done", "empty", "open"]);
    let cases: [(&[&str], &[&str]); 9] = [
        (&["--state", "Ongoing"], &["open"]),
        (
            &["--state", "Ongoing", "--state", "Empty"],
            &["empty", "open"],
        ),
        (&["--producer", &empty.producer_id.to_string()], &["empty"]),
        (&["--pattern", "(op|em).*"], &["empty", "open"]),
        // The pattern must match the whole ID.
        (&["--pattern", "pe"], &[]),
        (&["--longer-than", "0"], &["open"]),
        (&["--longer-than", "600000"], &[]),
        (&["--longer-than", "0", "--state", "Empty"], &[]),
        (&["--state", "Empty", "--pattern", "o.*"], &[]),
    ];
    for (filters, expected) in cases {
        let listed = listed(&bootstrap, filters)?;
        ensure!(ids(&listed) == expected, "{filters:?}: {listed:?}");
    }
    let error = run_failing(&bootstrap, &["txn", "list", "--state", "Sleeping"])?;
    ensure!(
        error.contains("Sleeping is not a transaction state"),
        "{error}"
    );
    let error = run_failing(&bootstrap, &["txn", "list", "--pattern", "("])?;
    ensure!(error.contains("InvalidRegularExpression"), "{error}");

    let described = json(&bootstrap, &["txn", "describe", "open"])?;
    let described = described.first().context("no description")?;
    ensure!(
        described["state"] == "Ongoing"
            && described["producer_id"] == open.producer_id
            && described["timeout_ms"] == TIMEOUT_MS
            && described["started_ms"].is_number()
            && described["partitions"].as_array().map(Vec::len) == Some(2),
        "{described}"
    );
    let error = run_failing(&bootstrap, &["txn", "describe", "nobody"])?;
    ensure!(error.contains("TransactionalIdNotFound"), "{error}");

    let error = run_failing(&bootstrap, &["txn", "abort", "nobody"])?;
    ensure!(error.contains("TransactionalIdNotFound"), "{error}");
    ensure!(ids(&listed(&bootstrap, &[])?) == ["done", "empty", "open"]);
    let aborted = run(&bootstrap, &["txn", "abort", "open"])?;
    ensure!(aborted == "aborted the transaction of open\n", "{aborted}");
    for (partition, values) in [(0, &[][..]), (1, &["d"])] {
        let read = wait_until_stable(&cluster, "orders", partition).await?;
        ensure!(read.values == values, "{partition}: {read:?}");
    }
    let result = open.end(&cluster, true).await?;
    ensure!(result == code(ResponseError::ProducerFenced), "{result}");
    let aborted = json(&bootstrap, &["txn", "abort", "done"])?;
    ensure!(aborted[0]["aborted"] == false, "{aborted:?}");
    Ok(())
}

/// With partition verification disabled, a producer can open a transaction that no coordinator
/// knows. It can be aborted only by its start offset.
#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_hanging_transaction_is_found_and_aborted() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        settings: vec![(
            "transaction.partition.verification.enable".into(),
            "false".into(),
        )],
        ..ClusterOptions::default()
    })
    .await?;
    let bootstrap = cluster.bootstrap();
    topics::create(&cluster, "hanging", 1, 3).await?;
    let mut producer = TxnProducer::init(&cluster, "unheard-of", TIMEOUT_MS, true).await?;
    let request = producer.request("hanging", 0, &["never"]);
    let leader = topics::leader_of(&cluster, "hanging", 0).await?;
    let leader = cluster.broker(leader);
    let mut wire = Wire::connect(leader.kafka).await?;
    let response = wire.call(&request, producer.produce_version()).await?;
    let result = &response.responses[0].partition_responses[0];
    ensure!(result.error_code == 0, "{result:?}");
    let blocked = read_committed(leader, "hanging", 0).await?;
    ensure!((blocked.last_stable_offset, blocked.high_watermark) == (0, 1));

    let partition_args = ["--topic", "hanging", "--partition", "0"];
    let found = json(
        &bootstrap,
        &[&["txn", "producers"], &partition_args[..]].concat(),
    )?;
    ensure!(found.len() == 1, "{found:?}");
    ensure!(found[0]["producer_id"] == producer.producer_id, "{found:?}");
    ensure!(found[0]["transaction_start"] == 0, "{found:?}");
    let abort = |start| {
        [
            &["txn", "abort"],
            &partition_args[..],
            &["--start-offset", start],
        ]
        .concat()
    };
    let error = run_failing(&bootstrap, &abort("7"))?;
    ensure!(error.contains("begins at offset 7"), "{error}");
    let aborted = run(&bootstrap, &abort("0"))?;
    ensure!(aborted.contains("in hanging-0"), "{aborted}");
    let read = wait_until_stable(&cluster, "hanging", 0).await?;
    ensure!(read.values.is_empty(), "{read:?}");
    ensure!(read.last_stable_offset == 2, "{read:?}");
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_benchmark_commits_whole_transactions_and_prints_a_summary() -> Result<()> {
    let cluster = Cluster::start().await?;
    let bootstrap = cluster.bootstrap();
    topics::create(&cluster, "load", 2, 3).await?;
    let bench = [
        "bench",
        "transactions",
        "--topic",
        "load",
        "--producers",
        "2",
        "--size",
        "10",
        // Records this small are text, not random bytes.
        "--record-bytes",
        "10",
        "--seconds",
        "1",
    ];
    let summary = json(&bootstrap, &bench)?;
    let summary = summary.first().context("no summary")?;
    let count = summary["transactions"]
        .as_u64()
        .context("no transaction count")?;
    ensure!(count > 1, "{summary}");
    ensure!(summary["commit_ms"]["p50"].as_f64() <= summary["transaction_ms"]["max"].as_f64());
    let seconds = summary["seconds"].as_f64().context("no duration")?;
    let rate = summary["records_per_second"].as_f64().context("no rate")?;
    ensure!(
        (rate * seconds - (count * 10) as f64).abs() < 1.0,
        "{summary}"
    );
    let mut records = 0;
    for partition in 0..2 {
        let read = wait_until_stable(&cluster, "load", partition).await?;
        records += read.values.len() as u64;
    }
    ensure!(records == count * 10, "{records} records, {summary}");
    let without_topic = run(&bootstrap, &["bench", "transactions", "--seconds", "1"])?;
    ensure!(without_topic.contains("transactions/s"), "{without_topic}");
    let left = run(&bootstrap, &["topic", "list"])?;
    ensure!(
        !left.contains("bench"),
        "the benchmark topic was not deleted: {left}"
    );
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn consume_omits_aborted_records_unless_they_are_requested() -> Result<()> {
    let cluster = Cluster::start().await?;
    topics::create(&cluster, "orders", 1, 3).await?;
    let mut producer = TxnProducer::init(&cluster, "shop", TIMEOUT_MS, false).await?;
    for (value, commits) in [("kept", true), ("dropped", false)] {
        ensure!(producer.produce(&cluster, "orders", 0, &[value]).await?.0 == 0);
        cluster.command(&["txn", "abort", "shop", "--dry-run"])?;
        ensure!(producer.end(&cluster, commits).await? == 0);
        wait_until_stable(&cluster, "orders", 0).await?;
    }
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(file.path(), "isolation.level=read_uncommitted\n")?;
    let imported = format!("--command-config {}", file.path().display());
    for (options, expected) in [
        ("", "kept\n"),
        ("--isolation-level read_uncommitted", "kept\ndropped\n"),
        (imported.as_str(), "kept\ndropped\n"),
    ] {
        let line = format!("consume orders -b {} {options}", cluster.bootstrap());
        let output = dev::run(&Vec::from_iter(line.split_whitespace()))?;
        assert_eq!(String::from_utf8(output.stdout)?, expected);
    }
    Ok(())
}
