//! `tidelog search` and the console's search across topics.

use super::RECOVERY_TIMEOUT;
use super::access_commands::SecuredBroker;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::process::Output;
use tidelog_client::{Admin, Producer, ProducerConfig, Record};
use tidelog_ops::search::{Criteria, Limits, Search, Timeline};
use tidelog_tests::browser::Browser;
use tidelog_tests::client_suite::ground::{client, create};
use tidelog_tests::{Cluster, ClusterOptions, dev, topics, wait};

async fn one_broker() -> Result<Cluster> {
    Cluster::start_with(ClusterOptions {
        brokers: 1,
        settings: vec![
            ("group.initial.rebalance.delay.ms".into(), "0".into()),
            ("schema.registry.enable".into(), "true".into()),
        ],
        ..ClusterOptions::default()
    })
    .await
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn run(cluster: &Cluster, lines: &str) -> Result<()> {
    lines
        .split(';')
        .try_for_each(|line| cluster.command(&words(line)).map(drop))
}

/// Returns the records and the gaps, after checking that the exit code agrees with the summary.
fn parse(output: &Output) -> Result<(Vec<Value>, String)> {
    let lines = std::str::from_utf8(&output.stdout)?.lines();
    let mut hits = lines
        .map(serde_json::from_str)
        .collect::<Result<Vec<Value>, _>>()?;
    let last = hits.pop().with_context(|| format!("{output:?}"))?;
    let code = if last["summary"]["complete"] == true {
        0
    } else {
        3
    };
    ensure!(output.status.code() == Some(code), "{output:?}");
    Ok((hits, last["summary"]["gaps"].to_string()))
}

fn search(cluster: &Cluster, arguments: &str) -> Result<(Vec<Value>, String)> {
    let line = format!(
        "search {arguments} --json --bootstrap {}",
        cluster.bootstrap()
    );
    parse(&dev::run(&words(&line))?)
}

/// Waits for a complete result with this many records.
async fn complete(cluster: &Cluster, arguments: &str, count: usize) -> Result<Vec<Value>> {
    wait::until(arguments, RECOVERY_TIMEOUT, async || {
        let (hits, gaps) = search(cluster, arguments)?;
        ensure!(gaps == "[]" && hits.len() == count, "{hits:?} {gaps}");
        Ok(Some(hits))
    })
    .await
}

/// Returns a search for all records that has read its first ones. It advances only while it is polled.
async fn begin_search<'a>(
    admin: &'a Admin,
    names: &'a [String],
) -> impl Future<Output = tidelog_client::Result<Timeline>> + use<'a> {
    let limits = Limits {
        hits: 100,
        bytes: 1 << 30,
    };
    let running = Search::new(Criteria::default(), limits);
    let mut timeline = tidelog_ops::search::run(running.clone(), admin, names);
    std::future::poll_fn(|context| {
        assert!(timeline.as_mut().poll(context).is_pending());
        match running.progress().records {
            0 => std::task::Poll::Pending,
            _ => std::task::Poll::Ready(()),
        }
    })
    .await;
    timeline
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_found_by_key_header_trace_and_time() -> Result<()> {
    let cluster = one_broker().await?;
    run(
        &cluster,
        "topic create shop.a -p 2; topic create shop.b -p 1; topic create other -p 1",
    )?;
    let producer = Producer::new(client(&cluster.bootstrap()), ProducerConfig::default()).await?;
    let start = std::time::UNIX_EPOCH.elapsed()?.as_millis() as i64 - 1_000;
    for (topic, key, n) in [
        ("shop.b", "k", 3),
        ("shop.b", "k", 1),
        ("shop.a", "k", 2),
        ("shop.a", "k2", 4),
        ("other", "k", 5),
    ] {
        let record = Record::new(topic, "<i>\x1b[2J\nx")
            .with_key(key)
            .with_timestamp_ms(start + n)
            .with_header("odd", (n % 2).to_string())
            .with_header("traceparent", format!("00-{n:032}-{n:016}-01"));
        producer.send(record).await?.await?;
    }
    let range = format!("--key k --since @{} --until @{}", start + 1, start + 3);
    let trace = format!("--trace-id {:032}", 4);
    for (options, expected) in [
        ("--key k -n 3", vec![1, 2, 3]),
        ("--key none", vec![]),
        ("--header odd=0", vec![2, 4]),
        ("--header odd=0 --key k", vec![2]),
        (range.as_str(), vec![1, 2]),
        (trace.as_str(), vec![4]),
    ] {
        let hits = complete(&cluster, &format!("shop.* {options}"), expected.len()).await?;
        for (hit, n) in hits.iter().zip(expected) {
            assert_eq!(hit["timestamp_ms"].as_i64(), Some(start + n), "{options}");
        }
    }
    let (hits, gaps) = search(&cluster, "shop.* --key k -n 2")?;
    ensure!(hits.len() == 2 && gaps.contains("limit of 2"), "{gaps}");
    let text = cluster.command(&words("search shop.* --key k"))?;
    ensure!(!text.contains('\x1b') && text.contains("[2J\\nx"), "{text}");
    let mut browser = Browser::new(cluster.broker(1).http);
    let page = browser.get("/ui/search?topics=shop.*&key=k").await?;
    page.has(&["Done: 3 hits in 4 messages", "</html>"])?;
    ensure!(!page.text.contains("<i>"), "{}", page.text);
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_and_pending_readers_are_shown() -> Result<()> {
    let cluster = one_broker().await?;
    run(
        &cluster,
        "topic create orders -p 1; produce orders a --key k; \
         produce orders b --key k; consume orders --group billing -n 1; \
         topic create dlq.orders -p 1 --config errors.deadletterqueue.group.enable=true; \
         group alter packers --config errors.deadletterqueue.topic.name=dlq.orders \
         --config share.auto.offset.reset=earliest; queue take packers --topic orders --reject; \
         queue create failed; queue create mail --dead-letter-queue failed; \
         queue send mail hello --key k; queue take mail --reject",
    )?;
    // The dead letter of the share group has no key.
    for names in ["orders", "packers", "orders dlq.*"] {
        let hits = complete(&cluster, &format!("{names} --key k"), 3).await?;
        assert_eq!(hits[0]["pending"], json!([]));
        assert_eq!(hits[1]["pending"][0]["name"], "billing");
        assert_eq!(hits[1]["pending"][1]["name"], "packers");
        assert_eq!(hits[2]["dead_letter"]["queue"], "packers");
    }
    let hits = complete(&cluster, "mail --key k", 2).await?;
    assert_eq!(hits[1]["dead_letter"]["queue"], "mail");
    assert_eq!(hits[1]["pending"][0]["name"], "failed");
    let text = cluster.command(&words("search mail --key k"))?;
    assert!(text.contains("tl.deaths=rejected in mail at "), "{text}");
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn transactions_and_schemas_are_reported() -> Result<()> {
    let cluster = one_broker().await?;
    create(&cluster.bootstrap(), "orders", 1).await?;
    let dir = tempfile::tempdir()?;
    let schema = dir.path().join("number.avsc");
    std::fs::write(&schema, "\"long\"")?;
    let registry = format!("--registry http://{}", cluster.broker(1).http);
    run(
        &cluster,
        &format!(
            "schema register orders-value {} {registry}",
            schema.display()
        ),
    )?;
    let config = ProducerConfig::default().with_transactional_id("shop");
    let producer = Producer::new(client(&cluster.bootstrap()), config).await?;
    let transaction = producer.begin().await?;
    // Schema 1, and 17 in Avro.
    let record = Record::new("orders", vec![0_u8, 0, 0, 0, 1, 34]).with_key("k");
    transaction.send(record).await?.await?;
    let arguments = format!("orders --key k {registry}");
    let (hits, gaps) = search(&cluster, &arguments)?;
    ensure!(
        hits.is_empty() && gaps.contains("open transaction"),
        "{gaps}"
    );
    transaction.abort().await?;
    let hits = complete(&cluster, &arguments, 1).await?;
    ensure!(
        hits[0]["aborted"] == true && hits[0]["value"] == 17,
        "{hits:?}"
    );
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn acls_hide_records_and_names() -> Result<()> {
    let secured = SecuredBroker::start().await?;
    secured.root(&words("user add ann"), "a long password\n")?;
    run(
        &secured.cluster,
        "topic create shop.open -p 1; topic create shop.closed -p 1; queue create shop.secret; \
         queue create secret-queue --topic shop.open; produce shop.open a --key k; \
         produce shop.open b --key k; \
         produce shop.closed secret --key k; queue send shop.secret c --key k; \
         consume shop.open --group secret-group -n 1; acl add --user ann --topic shop.open --read; \
         acl add --user ann --topic shop.closed --describe",
    )?;
    let line = words("search shop.* --key k --json");
    let output = secured.user("ann", "a long password", &line, "")?;
    let (hits, gaps) = parse(&output)?;
    assert_eq!(
        (hits.len(), gaps.as_str()),
        (2, r#"["you may not read topic shop.closed"]"#)
    );
    ensure!(!format!("{output:?}").contains("secret"), "{output:?}");
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_is_killed_during_a_search_leaves_a_gap() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    topics::create(&cluster, "orders", 3, 1).await?;
    let producer = Producer::new(client(&cluster.bootstrap()), ProducerConfig::default()).await?;
    // Each record takes a fetch of its own.
    for n in 0..60 {
        let record = Record::new("orders", vec![0_u8; 600_000]).with_partition(n % 3);
        producer.send(record).await?.await?;
    }
    let admin = Admin::new(client(&cluster.bootstrap())).await?;
    let names = ["orders".to_owned()];
    let timeline = begin_search(&admin, &names).await;
    cluster.broker_mut(3).kill()?;
    let timeline = timeline.await?;
    let (count, gaps) = (timeline.hits.len(), timeline.gaps.join("; "));
    ensure!(
        (40..60).contains(&count) && gaps.contains("to its end"),
        "{count}: {gaps}"
    );
    let (_, gaps) = search(&cluster, "orders --key k")?;
    ensure!(gaps.contains("was not searched"), "{gaps}");
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_begins_during_a_search_leaves_no_gap() -> Result<()> {
    let cluster = one_broker().await?;
    create(&cluster.bootstrap(), "orders", 40).await?;
    let record = |partition| Record::new("orders", "v").with_partition(partition);
    let plain = Producer::new(client(&cluster.bootstrap()), ProducerConfig::default()).await?;
    for partition in 0..40 {
        plain.send(record(partition)).await?.await?;
    }
    let config = ProducerConfig::default().with_transactional_id("shop");
    let producer = Producer::new(client(&cluster.bootstrap()), config).await?;
    let transaction = producer.begin().await?;
    let admin = Admin::new(client(&cluster.bootstrap())).await?;
    let names = ["orders".to_owned()];
    let timeline = begin_search(&admin, &names).await;
    // The search has not reached the last partition yet.
    transaction.send(record(39)).await?.await?;
    let timeline = timeline.await?;
    ensure!(timeline.gaps.is_empty(), "{:?}", timeline.gaps);
    assert_eq!(timeline.hits.len(), 40);
    Ok(transaction.abort().await?)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn partitions_without_a_leader_do_not_hide_the_readers_of_others() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    run(
        &cluster,
        "queue create mail; queue send mail a; queue take mail; queue send mail b --key k",
    )?;
    let producer = Producer::new(client(&cluster.bootstrap()), ProducerConfig::default()).await?;
    for topic in ["orders", "payments"] {
        topics::create(&cluster, topic, 3, 1).await?;
        for partition in 0..3 {
            let record = Record::new(topic, "v").with_key("k");
            producer
                .send(record.with_partition(partition))
                .await?
                .await?;
        }
    }
    cluster.broker_mut(3).kill()?;
    wait::until(
        "only the lost partitions as gaps",
        RECOVERY_TIMEOUT,
        async || {
            let (hits, gaps) = search(&cluster, "* --key k")?;
            let gaps: Vec<String> = serde_json::from_str(&gaps)?;
            let is_lost = |gap: &String| gap.ends_with("it has no leader");
            ensure!(hits.len() == 5 && gaps.iter().all(is_lost), "{gaps:?}");
            Ok(Some(()))
        },
    )
    .await
}
