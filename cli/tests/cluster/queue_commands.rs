//! `tidelog queue`: inspecting share groups, taking records and redriving dead letters.

use super::RECOVERY_LIMIT;
use super::operator_commands::{json, refused, run};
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
async fn queue(at: &str, topic: &str, group: &str, values: &[&str]) -> Result<()> {
    run(at, &["topic", "create", topic])?;
    let all = "share.auto.offset.reset=earliest";
    run(at, &["group", "alter", group, "--set", all])?;
    let producer = Producer::new(client(at), ProducerConfig::default()).await?;
    for value in values {
        let record = Record::new(topic, value.to_string());
        producer.send(record.with_partition(0)).await?;
    }
    Ok(producer.close().await?)
}

fn lines(text: &str) -> Vec<&str> {
    text.lines().collect()
}

fn described(at: &str, group: &str) -> Result<Value> {
    let mut described = json(at, &["queue", "describe", group])?;
    described.pop().context("no queue in the output")
}

#[tokio::test(flavor = "multi_thread")]
async fn queues_are_looked_at_and_taken_from() -> Result<()> {
    let cluster = one_broker().await?;
    let at = &cluster.bootstrap();
    queue(at, "jobs", "workers", &["a", "b", "c", "d", "e", "f"]).await?;
    let first = ["queue", "take", "workers", "--topic", "jobs", "-n", "2"];
    ensure!(lines(&run(at, &first)?) == ["a", "b"]);

    let listed = json(at, &["queue", "list"])?;
    ensure!(
        listed.len() == 1 && listed[0]["queue"] == "workers" && listed[0]["depth"] == 4,
        "{listed:?}"
    );
    let peeked = run(at, &["queue", "peek", "workers", "-n", "3"])?;
    ensure!(lines(&peeked) == ["c", "d", "e"], "{peeked}");

    let take = |more: &[&str]| run(at, &[&["queue", "take", "workers"], more].concat());
    ensure!(lines(&take(&["--give-back"])?) == ["c"]);
    let told = described(at, "workers")?;
    ensure!(told["depth"] == 4 && told["given_back"] == 1, "{told}");
    ensure!(told["partitions"][0]["records"][0]["tries"] == 1, "{told}");
    let peeked = run(at, &["queue", "peek", "workers", "--format", "%o,"])?;
    ensure!(peeked == "2,3,4,5,", "{peeked}");
    ensure!(
        lines(&take(&["--reject"])?) == ["c"],
        "a released record is delivered before new records"
    );
    ensure!(lines(&take(&["-n", "3"])?) == ["d", "e", "f"]);

    let told = described(at, "workers")?;
    ensure!(
        told["depth"] == 0 && told["acknowledged"] == 5 && told["rejected"] == 1,
        "{told}"
    );
    let text = run(at, &["group", "describe", "workers"])?;
    ensure!(text.starts_with("queue "), "{text}");
    let to = ["--all-topics", "--to", "4", "--execute"];
    run(
        at,
        &[&["group", "reset-offsets", "workers"], &to[..]].concat(),
    )?;
    ensure!(lines(&take(&["-n", "2"])?) == ["e", "f"]);
    run(at, &["group", "delete", "workers"])?;
    let said = refused(at, &["queue", "describe", "workers"])?;
    ensure!(said.contains("tidelog queue list"), "{said}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_is_taken_to_its_end_although_the_broker_pauses() -> Result<()> {
    let cluster = one_broker().await?;
    let at = &cluster.bootstrap();
    let values: Vec<String> = (0..800).map(|number| number.to_string()).collect();
    let values: Vec<&str> = values.iter().map(String::as_str).collect();
    queue(at, "jobs", "workers", &values).await?;
    let all = ["queue", "take", "workers", "--topic", "jobs", "-n", "800"];
    let taking = async {
        let at = at.clone();
        tokio::task::spawn_blocking(move || run(&at, &all)).await?
    };
    let pausing = async {
        wait::until("the first ones are taken", RECOVERY_LIMIT, async || {
            Ok((described(at, "workers")?["depth"].as_i64() < Some(800)).then_some(()))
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
async fn letters(at: &str, topic: &str, count: usize) -> Result<()> {
    wait::until("the dead letters are written", RECOVERY_LIMIT, async || {
        let there = json(at, &["consume", topic])?.len();
        Ok((there == count).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_come_back_once_and_to_their_queue_only() -> Result<()> {
    let cluster = one_broker().await?;
    let at = &cluster.bootstrap();
    queue(at, "jobs", "workers", &["a", "b", "c", "d"]).await?;
    let open = "errors.deadletterqueue.group.enable=true";
    run(at, &["topic", "create", "dlq.jobs", "--config", open])?;
    let said = refused(at, &["queue", "redrive", "workers"])?;
    ensure!(said.contains("does not exist"), "{said}");
    let settings = [
        "errors.deadletterqueue.topic.name=dlq.jobs",
        "errors.deadletterqueue.copy.record.enable=true",
    ];
    for setting in settings {
        run(at, &["group", "alter", "workers", "--set", setting])?;
    }
    let take = |more: &[&str]| {
        let all = [&["queue", "take", "workers", "--topic", "jobs"], more].concat();
        let text = run(at, &all)?;
        anyhow::Ok(text.lines().map(str::to_owned).collect::<BTreeSet<_>>())
    };
    let all = BTreeSet::from(["a", "b", "c", "d"].map(str::to_owned));
    ensure!(take(&["-n", "4", "--reject"])? == all);
    letters(at, "dlq.jobs", 4).await?;

    let redrive = |more: &[&str]| json(at, &[&["queue", "redrive", "workers"], more].concat());
    let planned = redrive(&[])?;
    ensure!(
        planned[0]["letters"] == 4 && planned[0]["again"] == 4 && planned[0]["executed"] == false,
        "{planned:?}"
    );
    let one = ["--topic", "jobs", "--offset", "2", "--execute"];
    ensure!(redrive(&one)?[0]["again"] == 1);
    ensure!(
        redrive(&one)?.is_empty(),
        "the dead letter was redriven twice"
    );
    ensure!(take(&["-n", "1"])? == BTreeSet::from(["c".to_owned()]));

    // Records deleted from the topic are redriven as copies, which another queue on the topic must
    // not receive.
    run(at, &["topic", "delete-records", "jobs", "--before", "2"])?;
    let all = "share.auto.offset.reset=earliest";
    run(at, &["group", "alter", "others", "--set", all])?;
    let others = |count: &str| {
        let take = ["queue", "take", "others", "--topic", "jobs", "-n", count];
        run(at, &take)
    };
    ensure!(lines(&others("2")?) == ["c", "d"]);
    let brought = redrive(&["--execute"])?;
    ensure!(
        brought[0]["again"] == 1 && brought[0]["copied"] == 2 && brought[0]["gone"] == 0,
        "{brought:?}"
    );
    // This record follows the copies.
    run(at, &["produce", "jobs", "e"])?;
    let peeked = run(at, &["queue", "peek", "others"])?;
    ensure!(lines(&peeked) == ["e"], "{peeked}");
    ensure!(lines(&others("1")?) == ["e"], "another queue got a copy");
    let back = BTreeSet::from(["a", "b", "d", "e"].map(str::to_owned));
    ensure!(take(&["-n", "4"])? == back);
    ensure!(redrive(&["--execute"])?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn what_consumers_put_aside_comes_back_to_its_topic() -> Result<()> {
    let cluster = one_broker().await?;
    let at = &cluster.bootstrap();
    for topic in ["orders", "orders.dlq"] {
        run(at, &["topic", "create", topic])?;
    }
    let producer = Producer::new(client(at), ProducerConfig::default()).await?;
    for (offset, reason) in [("0", "Timeout"), ("1", "no such user"), ("2", "timeout")] {
        let letter = Record::new("orders.dlq", format!("order {offset}"))
            .with_header("dlq.reason", reason)
            .with_header("dlq.topic", "orders")
            .with_header("dlq.partition", "0")
            .with_header("dlq.offset", offset);
        producer.send(letter).await?;
    }
    producer.close().await?;
    let redrive = ["queue", "redrive", "--letters", "orders.dlq"];
    let text = run(at, &[&redrive[..], &["--reason", "timeout"]].concat())?;
    ensure!(text.contains("everybody who reads orders"), "{text}");
    ensure!(text.contains("add --execute to bring 2 back"), "{text}");
    ensure!(run(at, &["consume", "orders"])?.is_empty());
    run(
        at,
        &[&redrive[..], &["--reason", "timeout", "--execute"]].concat(),
    )?;
    ensure!(lines(&run(at, &["consume", "orders"])?) == ["order 0", "order 2"]);

    // If the consumers have a retry topic, the record goes there and no other consumer receives it.
    run(at, &["topic", "create", "orders.retry.1"])?;
    run(at, &[&redrive[..], &["--execute"]].concat())?;
    ensure!(lines(&run(at, &["consume", "orders.retry.1"])?) == ["order 1"]);
    ensure!(lines(&run(at, &["consume", "orders"])?).len() == 2);
    let text = run(at, &[&redrive[..], &["--execute"]].concat())?;
    ensure!(text.starts_with("no dead letter"), "{text}");
    Ok(())
}
