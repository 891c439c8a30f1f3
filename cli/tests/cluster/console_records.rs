//! The console finds what its lists show, writes what its form means, and reports the true outcome.

use super::RECOVERY_TIMEOUT;
use super::access_commands::SecuredBroker;
use anyhow::{Context, Result, ensure};
use tidelog_client::{Admin, Producer, ProducerConfig, Record, TopicPartition};
use tidelog_tests::browser::{Browser, Page};
use tidelog_tests::client_suite::ground::{client, create};
use tidelog_tests::{Cluster, ClusterOptions, dev, wait};

/// One broker with the schema registry, a producer and a browser.
async fn start() -> Result<(Cluster, Producer, Browser)> {
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        settings: vec![
            ("group.initial.rebalance.delay.ms".into(), "0".into()),
            ("schema.registry.enable".into(), "true".into()),
        ],
        ..ClusterOptions::default()
    })
    .await?;
    let producer = Producer::new(client(&cluster.bootstrap()), ProducerConfig::default()).await?;
    let browser = Browser::new(cluster.broker(1).http);
    Ok((cluster, producer, browser))
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn register(cluster: &Cluster, subject: &str, schema: &str) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("schema.avsc");
    std::fs::write(&file, schema)?;
    let (file, registry) = (file.display(), cluster.broker(1).http);
    let line = format!("schema register {subject} {file} --registry http://{registry}");
    cluster.command(&words(&line)).map(drop)
}

/// The numbers that follow the hits of a page.
fn hits(page: &Page) -> Result<Vec<i64>> {
    let rests = page.text.split("</mark>").skip(1);
    rests
        .map(|rest| Ok(rest.split_once('<').context("a hit")?.0.parse()?))
        .collect()
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_search_by_time_checks_timestamps_and_sorts_its_hits() -> Result<()> {
    let (cluster, producer, mut browser) = start().await?;
    create(&cluster.bootstrap(), "t", 3).await?;
    let base = tidelog_values::clock::now_ms() - 3_600_000;
    let record = |n: i64, partition: i64| {
        let record = Record::new("t", format!("hit{n}")).with_timestamp_ms(base + n);
        record.with_partition(partition as i32)
    };
    // The timestamps are a permutation of 0 to 89.
    for n in 0..90 {
        producer.send(record(n * 37 % 90, n / 7 % 3)).await?.await?;
    }
    let (from, until) = (base + 20, base + 70);
    let url = format!("/ui/topics/t/search?find=hit&from=@{from}&until=@{until}");
    let page = browser.get(&format!("{url}&order=oldest")).await?;
    page.has(&["Done: 50 hits"])?;
    assert_eq!(hits(&page)?, Vec::from_iter(20..70));
    assert_eq!(
        hits(&browser.get(&url).await?)?,
        Vec::from_iter((20..70).rev())
    );

    // A long tail is left to a second search, and an open transaction is named.
    let config = ProducerConfig::default().with_transactional_id("shop");
    let transactional = Producer::new(client(&cluster.bootstrap()), config).await?;
    for _ in 0..100_001 {
        drop(
            producer
                .send(Record::new("t", "x").with_partition(0))
                .await?,
        );
    }
    producer.send(record(25, 0)).await?.await?;
    let page = browser.get(&url).await?;
    page.has(&["Incomplete: 50 hits", "late=on"])?;
    let page = browser.get(&format!("{url}&late=on")).await?;
    assert_eq!(hits(&page)?, [25]);
    let transaction = transactional.begin().await?;
    transaction.send(record(30, 1)).await?.await?;
    let page = browser.get(&format!("{url}&partition=1")).await?;
    page.has(&["Incomplete:", "An open transaction holds back"])?;

    // The message is written, although nobody can read it yet.
    let page = browser
        .post("/ui/topics/t/produce", "value=a&partition=1")
        .await?;
    page.has(&["Written to partition 1"])
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn keys_are_found_as_lists_show_them() -> Result<()> {
    let (cluster, producer, mut browser) = start().await?;
    create(&cluster.bootstrap(), "t", 1).await?;
    register(&cluster, "t-key", r#""string""#)?;
    let keys: [&[u8]; 6] = [
        b"\0\0\0\0\x01\x06ann",
        b" ann ",
        b"\0\0\0\0\x01\x06bob",
        b"\0\0\0\x11",
        b"\0\0\0\0\0\0\0\x11",
        b"\0\0\0\0\x09unknown schema",
    ];
    for key in keys {
        producer
            .send(Record::new("t", "v").with_key(key))
            .await?
            .await?;
    }
    let (bootstrap, http) = (cluster.bootstrap(), cluster.broker(1).http);
    for (key, count) in [("ann", 2), ("bob", 1), ("17", 2)] {
        let page = browser
            .get(&format!("/ui/search?topics=t&key={key}+"))
            .await?;
        page.has(&[&format!("Done: {count} hit"), "in 6 messages"])?;
        let line = format!("search t --key {key} --registry http://{http}");
        let text = cluster.command(&words(&line))?;
        ensure!(text.contains(&format!("found {count} of 6")), "{text}");
    }
    let output = dev::run(&words(&format!(
        "search t --key bob --bootstrap {bootstrap}"
    )))?;
    ensure!(
        output.status.code() == Some(3),
        "without a registry: {output:?}"
    );
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn forms_write_what_they_mean_and_errors_are_pages() -> Result<()> {
    let (cluster, producer, mut browser) = start().await?;
    // Before a coordinator needs them.
    let new = "/ui/new/topic";
    let page = browser
        .post(new, "name=__transaction_state&cleanup=delete")
        .await?;
    page.has(&["needs cleanup.policy=compact"])?;
    let page = browser.post(new, "name=__consumer_offsets").await?;
    page.has(&["with 16 partitions"])?;
    let described = cluster.command(&words("topic describe __consumer_offsets"))?;
    ensure!(described.contains("compact"), "{described}");

    create(&cluster.bootstrap(), "t", 1).await?;
    let long = format!("{}end", "x".repeat(400));
    let record = Record::new("t", "v").with_header("ce:type", long.clone());
    producer.send(record).await?.await?;
    let message = "/ui/topics/t/message?partition=0&offset=0";
    browser.get(message).await?.has(&[&long])?;
    let produce = "/ui/topics/t/produce";
    let page = browser
        .get(&format!("{produce}?partition=0&offset=0"))
        .await?;
    page.has(&["&#34;ce:type&#34;: xxx"])?;
    register(&cluster, "numbers", r#""long""#)?;
    let form = "value=17&value_subject=numbers&headers=type%3DOrderPlaced";
    let page = browser.post(produce, form).await?;
    page.has(&["JSON from Avro", "<bdi>OrderPlaced</bdi>"])?;

    register(
        &cluster,
        "amounts",
        r#"{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}"#,
    )?;
    let page = browser
        .post(produce, "value=%2212.50%22&value_subject=amounts")
        .await?;
    page.has(&["\n12.50</pre>"])?;
    cluster.command(&[
        "produce",
        "t",
        "v",
        "--header",
        "url: /a?b=c",
        "--timestamp",
        "2020-01-02 12:00 GMT+9",
    ])?;
    let page = browser
        .get("/ui/topics/t/message?partition=0&offset=3")
        .await?;
    page.has(&["<bdi>/a?b=c</bdi>", "2020-01-02 03:00:00.000 UTC"])?;

    cluster.command(&words("consume t --from-beginning --group .. -n 1"))?;
    browser
        .get("/ui/groups")
        .await?
        .has(&["href=\"/ui/groups/!..\""])?;
    browser
        .get("/ui/groups/!..")
        .await?
        .has(&["/ui/groups/!../reset"])?;

    let admin = Admin::new(client(&cluster.bootstrap())).await?;
    let before = [(TopicPartition::new("t", 0), Some(1))];
    admin.delete_records(&before.into()).await?;
    for (url, status) in [
        (message, 404),
        ("/ui/topics?page=x", 400),
        ("/ui/none", 404),
    ] {
        let page = browser.get(url).await?;
        ensure!(
            page.status == status && page.text.contains(">Schemas</a>"),
            "{page:?}"
        );
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_user_who_may_only_write_sees_the_success() -> Result<()> {
    let secured = SecuredBroker::start().await?;
    secured.root(&words("user add ann"), "a long password\n")?;
    secured.root(&words("topic create t -p 1"), "")?;
    secured.root(&words("acl add --user ann --topic t --write"), "")?;
    let mut browser = Browser::new(secured.cluster.broker(1).http);
    browser
        .post("/ui/login", "name=ann&password=a+long+password")
        .await?;
    let page = browser.post("/ui/topics/t/produce", "value=a").await?;
    page.has(&["Written to partition 0 at offset 0."])?;
    let page = browser.get("/ui/topics/t/tail").await?;
    ensure!(
        page.status == 403 && page.text.contains("Log out"),
        "{page:?}"
    );
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_write_without_a_majority_has_an_unknown_outcome() -> Result<()> {
    let cluster = Cluster::start().await?;
    create(&cluster.bootstrap(), "t", 1).await?;
    let admin = Admin::new(client(&cluster.bootstrap())).await?;
    let leader = admin.describe_topic("t").await?.partitions[0].leader;
    let leader = leader.context("a leader")?;
    let mut browser = Browser::new(cluster.broker(leader).http);
    let produce = "/ui/topics/t/produce";
    wait::until("a first write", RECOVERY_TIMEOUT, async || {
        let page = browser.post(produce, "value=first").await?;
        Ok(page.text.contains("Written to").then_some(()))
    })
    .await?;
    let others = (1..=3).filter(|id| *id != leader);
    others
        .clone()
        .try_for_each(|id| cluster.broker(id).pause())?;
    let limit = std::time::Duration::from_secs(40);
    let page = tokio::time::timeout(limit, browser.post(produce, "value=second")).await??;
    others
        .clone()
        .try_for_each(|id| cluster.broker(id).resume())?;
    ensure!(page.text.contains("The outcome is unknown"), "{page:?}");
    Ok(())
}
