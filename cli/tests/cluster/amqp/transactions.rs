//! The publishes of a transaction appear together or not at all.

use super::client::{Client, refused};
use super::{cluster, connect, same, scenarios};
use crate::stomp;
use anyhow::Result;
use tidelog_amqp091::codec::method::*;
use tidelog_tests::{Cluster, ClusterOptions, topics, wait};

async fn transactional(cluster: &Cluster, broker: i32) -> Result<Client> {
    let mut client = connect(cluster, broker).await?;
    client.call(TxSelect {}).await?;
    Ok(client)
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_refused_transaction_leaves_nothing() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        listeners: &["amqp.listeners", "stomp.listeners"],
        ..ClusterOptions::default()
    })
    .await?;
    scenarios!(&cluster;
        a_full_queue_fails_the_whole_transaction,
        a_message_is_routed_before_the_commit,
        markers_count_towards_no_limit,
        a_transaction_may_exceed_a_batch,
        a_stomp_transaction_with_a_missing_queue_fails,
    )
}

async fn a_full_queue_fails_the_whole_transaction(cluster: &Cluster) -> Result<()> {
    let mut reader = connect(cluster, 1).await?;
    reader.declare("roomy", &[]).await?;
    reader
        .declare(
            "tight",
            &[("x-max-length", "2"), ("x-overflow", "reject-publish")],
        )
        .await?;
    for (bodies, is_accepted) in [(&["1"][..], true), (&["2", "3"], false), (&["4"], true)] {
        let mut client = transactional(cluster, 1).await?;
        for queue in ["roomy", "tight"] {
            client.publish(queue, bodies).await?;
        }
        match is_accepted {
            true => drop(client.call(TxCommit {}).await?),
            false => refused(client.call(TxCommit {}).await, "406")?,
        }
    }
    for queue in ["roomy", "tight"] {
        reader.until_count(queue, 2).await?;
        same(reader.drain(queue).await?, ["1", "4"])?;
    }
    Ok(())
}

async fn a_message_is_routed_before_the_commit(cluster: &Cluster) -> Result<()> {
    let mut client = transactional(cluster, 1).await?;
    client.declare("unbound", &[]).await?;
    client.exchange("leaving", "fanout", &[]).await?;
    client.bind("unbound", "leaving", "", &[]).await?;
    client
        .publish_to("leaving", "", &Default::default(), "kept")
        .await?;
    let exchange = "leaving".to_owned();
    client
        .call(ExchangeDelete {
            exchange,
            ..Default::default()
        })
        .await?;
    client.call(TxCommit {}).await?;
    same(connect(cluster, 1).await?.drain("unbound").await?, ["kept"])
}

async fn markers_count_towards_no_limit(cluster: &Cluster) -> Result<()> {
    let (mut reader, mut client) = (connect(cluster, 1).await?, transactional(cluster, 1).await?);
    for queue in ["first", "second"] {
        reader.declare(queue, &[("x-max-length", "5")]).await?;
    }
    for count in 1..=5 {
        client.publish("first", &[count.to_string()]).await?;
        client.publish("second", &[""]).await?;
        client.call(TxCommit {}).await?;
        same(reader.count("first").await?, count)?;
    }
    same(reader.drain("first").await?, ["1", "2", "3", "4", "5"])
}

async fn a_transaction_may_exceed_a_batch(cluster: &Cluster) -> Result<()> {
    cluster.command(&[
        "topic",
        "create",
        "narrow",
        "--partitions",
        "1",
        "--config",
        "max.message.bytes=1000",
    ])?;
    let (mut reader, mut client) = (connect(cluster, 1).await?, transactional(cluster, 1).await?);
    reader.declare("narrow", &[]).await?;
    let bodies = Vec::from_iter((0..10).map(|number| format!("{number:400}")));
    client.publish("narrow", &bodies).await?;
    client.call(TxCommit {}).await?;
    client
        .publish("narrow", &["fits".to_owned(), "x".repeat(1000)])
        .await?;
    refused(client.call(TxCommit {}).await, "406")?;
    same(reader.drain("narrow").await?, bodies)
}

async fn a_stomp_transaction_with_a_missing_queue_fails(cluster: &Cluster) -> Result<()> {
    let mut reader = connect(cluster, 1).await?;
    reader.declare("stomped", &[]).await?;
    let send = |to: &str| format!("SEND\ndestination:/amq/queue/{to}\ntransaction:t\n\n\0");
    let (kept, missing) = (send("stomped"), send("missing"));
    let frames = format!("BEGIN\ntransaction:t\n\n\0{kept}{missing}COMMIT\ntransaction:t\n\n\0");
    let client = stomp::Client::connect(cluster.broker(1).listener("stomp.listeners")?, "").await?;
    client.fails(&frames, "missing").await?;
    reader.publish("stomped", &["later"]).await?;
    same(reader.drain("stomped").await?, ["later"])
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_dies_during_a_commit_leaves_no_part_of_it() -> Result<()> {
    let mut cluster = cluster(3).await?;
    let mut leaders = Vec::new();
    // Each has a single replica, so that the death of one broker stops only one of them.
    while leaders.len() < 2 || leaders.last() == leaders.first() {
        let queue = format!("part{}", leaders.len());
        topics::create(&cluster, &queue, 1, 1).await?;
        connect(&cluster, 1).await?.declare(&queue, &[]).await?;
        leaders.push(topics::leader_of(&cluster, &queue, 0).await?);
    }
    let (reached, stuck) = ("part0", &*format!("part{}", leaders.len() - 1));
    let (survivor, absent) = (leaders[0], leaders[leaders.len() - 1]);
    let committer = 6 - survivor - absent;
    let mut client = transactional(&cluster, committer).await?;
    for body in ["whole", "torn"] {
        client.publish(reached, &[body]).await?;
        client.publish(stuck, &[body]).await?;
        match body {
            "whole" => drop(client.call(TxCommit {}).await?),
            _ => {
                cluster.broker_mut(absent).kill()?;
                client.send(TxCommit {}).await?;
            }
        }
    }
    wait::until("the first part", crate::RECOVERY_TIMEOUT, async || {
        let described = cluster.command(&["queue", "describe", reached, "--json"])?;
        let counts = &serde_json::from_str::<serde_json::Value>(&described)?["declared"];
        Ok((counts["delayed"] == 1 || counts["ready"] == 2).then_some(()))
    })
    .await?;
    cluster.broker_mut(committer).kill()?;
    for id in [absent, committer] {
        cluster.start_one(id)?;
    }
    for queue in [reached, stuck] {
        let mut reader = wait::until("a connection", crate::RECOVERY_TIMEOUT, async || {
            connect(&cluster, survivor).await.map(Some)
        })
        .await?;
        reader.publish(queue, &["later"]).await?;
        reader.consume(queue, &[]).await?;
        same(reader.bodies(2).await?, ["whole", "later"])?;
    }
    Ok(())
}
