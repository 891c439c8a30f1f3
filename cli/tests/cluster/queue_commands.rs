//! `tidelog queue`: inspecting share groups, taking records and redriving dead letters.

use super::RECOVERY_TIMEOUT;
use super::operator_commands::{json, run, run_failing};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;
use tidelog_client::{Producer, ProducerConfig, Record};
use tidelog_tests::client_suite::ground::client;
use tidelog_tests::{Cluster, ClusterOptions, wait};

async fn one_broker() -> Result<Cluster> {
    Cluster::start_with(ClusterOptions {
        brokers: 1,
        ..ClusterOptions::default()
    })
    .await
}

/// Creates a topic with `values`, and a queue that starts at the first of them.
async fn create_queue(bootstrap: &str, topic: &str, group: &str, values: &[&str]) -> Result<()> {
    run(bootstrap, &["topic", "create", topic])?;
    let all = "share.auto.offset.reset=earliest";
    run(bootstrap, &["group", "alter", group, "--config", all])?;
    let producer = Producer::new(client(bootstrap), ProducerConfig::default()).await?;
    for value in values {
        let record = Record::new(topic, value.to_string());
        producer.send(record.with_partition(0)).await?;
    }
    Ok(producer.close().await?)
}

fn lines(text: &str) -> Vec<&str> {
    text.lines().collect()
}

fn describe_queue(bootstrap: &str, group: &str) -> Result<Value> {
    let mut rows = json(bootstrap, &["queue", "describe", group])?;
    rows.pop().context("no queue in the output")
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn queues_can_be_inspected_and_consumed() -> Result<()> {
    let cluster = one_broker().await?;
    let bootstrap = &cluster.bootstrap();
    create_queue(
        bootstrap,
        "jobs",
        "workers",
        &["a", "b", "c", "d", "e", "f"],
    )
    .await?;
    let first = ["queue", "take", "workers", "--topic", "jobs", "-n", "2"];
    ensure!(lines(&run(bootstrap, &first)?) == ["a", "b"]);

    let listed = json(bootstrap, &["queue", "list"])?;
    ensure!(
        listed.len() == 1 && listed[0]["queue"] == "workers" && listed[0]["depth"] == 4,
        "{listed:?}"
    );
    let peeked = run(bootstrap, &["queue", "peek", "workers", "-n", "3"])?;
    ensure!(lines(&peeked) == ["c", "d", "e"], "{peeked}");

    let take = |more: &[&str]| run(bootstrap, &[&["queue", "take", "workers"], more].concat());
    ensure!(lines(&take(&["--release"])?) == ["c"]);
    let description = describe_queue(bootstrap, "workers")?;
    ensure!(
        description["depth"] == 4 && description["released"] == 1,
        "{description}"
    );
    ensure!(
        description["partitions"][0]["records"][0]["delivery_count"] == 1,
        "{description}"
    );
    let peeked = run(bootstrap, &["queue", "peek", "workers", "--format", "%o,"])?;
    ensure!(peeked == "2,3,4,5,", "{peeked}");
    ensure!(
        lines(&take(&["--reject"])?) == ["c"],
        "a released record is delivered before new records"
    );
    ensure!(lines(&take(&["-n", "3"])?) == ["d", "e", "f"]);

    let description = describe_queue(bootstrap, "workers")?;
    ensure!(
        description["depth"] == 0
            && description["acknowledged"] == 5
            && description["rejected"] == 1,
        "{description}"
    );
    let text = run(bootstrap, &["group", "describe", "workers"])?;
    ensure!(text.starts_with("queue "), "{text}");
    let to = ["--all-topics", "--to", "4", "--execute"];
    run(
        bootstrap,
        &[&["group", "reset-offsets", "workers"], &to[..]].concat(),
    )?;
    ensure!(lines(&take(&["-n", "2"])?) == ["e", "f"]);
    run(bootstrap, &["group", "delete", "workers"])?;
    let error = run_failing(bootstrap, &["queue", "describe", "workers"])?;
    ensure!(error.contains("tidelog queue list"), "{error}");
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn take_drains_a_queue_despite_a_broker_pause() -> Result<()> {
    let cluster = one_broker().await?;
    let bootstrap = &cluster.bootstrap();
    let values: Vec<String> = (0..800).map(|number| number.to_string()).collect();
    let values: Vec<&str> = values.iter().map(String::as_str).collect();
    create_queue(bootstrap, "jobs", "workers", &values).await?;
    let all = ["queue", "take", "workers", "--topic", "jobs", "-n", "800"];
    let taking = async {
        let bootstrap = bootstrap.clone();
        tokio::task::spawn_blocking(move || run(&bootstrap, &all)).await?
    };
    let pausing = async {
        wait::until("the first ones are taken", RECOVERY_TIMEOUT, async || {
            Ok((describe_queue(bootstrap, "workers")?["depth"].as_i64() < Some(800)).then_some(()))
        })
        .await?;
        cluster.broker(1).pause()?;
        tokio::time::sleep(Duration::from_secs(3)).await;
        cluster.broker(1).resume()
    };
    let (taken, ()) = tokio::try_join!(taking, pausing)?;
    ensure!(lines(&taken) == values, "{} taken", taken.lines().count());
    Ok(())
}

/// Waits until the topic has `count` dead letters.
async fn wait_for_dead_letters(bootstrap: &str, topic: &str, count: usize) -> Result<()> {
    wait::until(
        "the dead letters are written",
        RECOVERY_TIMEOUT,
        async || {
            let found = json(bootstrap, &["consume", topic])?.len();
            Ok((found == count).then_some(()))
        },
    )
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_are_redriven_once_and_only_to_their_queue() -> Result<()> {
    let cluster = one_broker().await?;
    let bootstrap = &cluster.bootstrap();
    create_queue(bootstrap, "jobs", "workers", &["a", "b", "c", "d"]).await?;
    let enable_dlq = "errors.deadletterqueue.group.enable=true";
    run(
        bootstrap,
        &["topic", "create", "dlq.jobs", "--config", enable_dlq],
    )?;
    let error = run_failing(bootstrap, &["queue", "redrive", "workers"])?;
    ensure!(error.contains("does not exist"), "{error}");
    let settings = [
        "errors.deadletterqueue.topic.name=dlq.jobs",
        "errors.deadletterqueue.copy.record.enable=true",
    ];
    for setting in settings {
        run(
            bootstrap,
            &["group", "alter", "workers", "--config", setting],
        )?;
    }
    let take = |more: &[&str]| {
        let all = [&["queue", "take", "workers", "--topic", "jobs"], more].concat();
        let text = run(bootstrap, &all)?;
        anyhow::Ok(text.lines().map(str::to_owned).collect::<BTreeSet<_>>())
    };
    let all = BTreeSet::from(["a", "b", "c", "d"].map(str::to_owned));
    ensure!(take(&["-n", "4", "--reject"])? == all);
    wait_for_dead_letters(bootstrap, "dlq.jobs", 4).await?;

    let redrive = |more: &[&str]| {
        json(
            bootstrap,
            &[&["queue", "redrive", "workers"], more].concat(),
        )
    };
    let planned = redrive(&[])?;
    ensure!(
        planned[0]["dead_letters"] == 4
            && planned[0]["redelivered"] == 4
            && planned[0]["executed"] == false,
        "{planned:?}"
    );
    let one = ["--topic", "jobs", "--offset", "2", "--execute"];
    ensure!(redrive(&one)?[0]["redelivered"] == 1);
    ensure!(
        redrive(&one)?.is_empty(),
        "the dead letter was redriven twice"
    );
    ensure!(take(&["-n", "1"])? == BTreeSet::from(["c".to_owned()]));

    // Records deleted from the topic are redriven as copies, which another queue on the topic must
    // not receive.
    run(
        bootstrap,
        &["topic", "delete-records", "jobs", "--before", "2"],
    )?;
    let all = "share.auto.offset.reset=earliest";
    run(bootstrap, &["group", "alter", "others", "--config", all])?;
    let others = |count: &str| {
        let take = ["queue", "take", "others", "--topic", "jobs", "-n", count];
        run(bootstrap, &take)
    };
    ensure!(lines(&others("2")?) == ["c", "d"]);
    let redriven = redrive(&["--execute"])?;
    ensure!(
        redriven[0]["redelivered"] == 1
            && redriven[0]["copied"] == 2
            && redriven[0]["deleted"] == 0,
        "{redriven:?}"
    );
    // This record follows the copies.
    run(bootstrap, &["produce", "jobs", "e"])?;
    let peeked = run(bootstrap, &["queue", "peek", "others"])?;
    ensure!(lines(&peeked) == ["e"], "{peeked}");
    ensure!(lines(&others("1")?) == ["e"], "another queue got a copy");
    let redelivered = BTreeSet::from(["a", "b", "d", "e"].map(str::to_owned));
    ensure!(take(&["-n", "4"])? == redelivered);
    ensure!(redrive(&["--execute"])?.is_empty());
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn consumer_dead_letters_are_redriven_to_their_source_topic() -> Result<()> {
    let cluster = one_broker().await?;
    let bootstrap = &cluster.bootstrap();
    for topic in ["orders", "orders.dlq"] {
        run(bootstrap, &["topic", "create", topic])?;
    }
    let producer = Producer::new(client(bootstrap), ProducerConfig::default()).await?;
    for (offset, reason) in [("0", "Timeout"), ("1", "no such user"), ("2", "timeout")] {
        let dead_letter = Record::new("orders.dlq", format!("order {offset}"))
            .with_header("dlq.reason", reason)
            .with_header("dlq.topic", "orders")
            .with_header("dlq.partition", "0")
            .with_header("dlq.offset", offset);
        producer.send(dead_letter).await?;
    }
    producer.close().await?;
    let redrive = ["queue", "redrive", "--dead-letter-topic", "orders.dlq"];
    let text = run(
        bootstrap,
        &[&redrive[..], &["--reason", "timeout"]].concat(),
    )?;
    ensure!(text.contains("all consumers of orders"), "{text}");
    ensure!(text.contains("add --execute to redrive 2"), "{text}");
    ensure!(run(bootstrap, &["consume", "orders"])?.is_empty());
    run(
        bootstrap,
        &[&redrive[..], &["--reason", "timeout", "--execute"]].concat(),
    )?;
    ensure!(lines(&run(bootstrap, &["consume", "orders"])?) == ["order 0", "order 2"]);

    // If the consumers have a retry topic, the record goes there and no other consumer receives it.
    run(bootstrap, &["topic", "create", "orders.retry.1"])?;
    run(bootstrap, &[&redrive[..], &["--execute"]].concat())?;
    ensure!(lines(&run(bootstrap, &["consume", "orders.retry.1"])?) == ["order 1"]);
    ensure!(lines(&run(bootstrap, &["consume", "orders"])?).len() == 2);
    let text = run(bootstrap, &[&redrive[..], &["--execute"]].concat())?;
    ensure!(
        text.starts_with("topic orders.dlq has no dead letters left"),
        "{text}"
    );
    Ok(())
}
