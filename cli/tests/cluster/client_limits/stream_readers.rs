//! The many consumers of a stream get no more from its leader than their broker has room for.

use super::site::MESSAGE_BYTES;
use crate::stomp::Client as Stomp;
use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;
use tidelog_tests::broker::http_get;
use tidelog_tests::topics::leader_of;
use tidelog_tests::{Cluster, ClusterOptions};

/// Their first messages together take about four times the budget.
const SUBSCRIPTIONS: usize = 1000;
const LISTENER: &str = "stomp.listeners";

/// The times that a broker has made a client or a response to another broker wait for memory.
async fn waits(cluster: &Cluster, broker: i32) -> Result<u64> {
    let (_, text) = http_get(cluster.broker(broker).http, "/metrics").await?;
    let mut lines = text.lines();
    let value = lines.find_map(|line| line.strip_prefix("tidelog_client_memory_waits_total "));
    Ok(value.context("the metric")?.parse()?)
}

fn send(body: &str) -> String {
    format!("SEND\ndestination:/queue/log\nx-queue-type:stream\nreceipt:r\n\n{body}\0")
}

fn subscribe(count: usize) -> String {
    let frame =
        |id| format!("SUBSCRIBE\nid:{id}\ndestination:/amq/queue/log\nx-stream-offset:first\n\n\0");
    (0..count).map(frame).collect()
}

/// A cluster with a stream of one message, the stream's leader, a sender, and a reader on a follower.
async fn start(body: &str) -> Result<(Cluster, i32, Stomp, Stomp)> {
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 3,
        settings: vec![("client.memory.max.bytes".into(), (64 << 20).to_string())],
        listeners: &[LISTENER],
        ..ClusterOptions::default()
    })
    .await?;
    let mut sender = Stomp::connect(cluster.broker(1).listener(LISTENER)?, "").await?;
    sender.call(&send(body), "RECEIPT").await?;
    let leader = leader_of(&cluster, "log", 0).await?;
    let follower = cluster.broker(leader % 3 + 1);
    let reader = Stomp::connect(follower.listener(LISTENER)?, "").await?;
    Ok((cluster, leader, sender, reader))
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_at_the_end_of_a_growing_stream_do_not_wait_for_each_other() -> Result<()> {
    const READERS: usize = 200;
    const MESSAGES: usize = 8;
    let (_cluster, _, mut sender, mut reader) = start("first").await?;
    let mut frames = subscribe(READERS);
    for _ in 0..READERS {
        reader.call(&std::mem::take(&mut frames), "MESSAGE").await?;
    }
    let body = "x".repeat(100_000);
    for _ in 0..MESSAGES {
        sender.call(&send(&body), "RECEIPT").await?;
    }
    for count in 0..READERS * MESSAGES {
        let message = reader.call("", "MESSAGE").await;
        ensure!(message.context(format!("after {count} deliveries"))?.body == body);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_sends_only_the_records_that_their_readers_have_charged() -> Result<()> {
    let body = "x".repeat(MESSAGE_BYTES);
    let (cluster, leader, _, mut reader) = start(&body).await?;
    let mut frames = subscribe(SUBSCRIPTIONS);
    let mut served = BTreeSet::new();
    while served.len() < SUBSCRIPTIONS {
        let message = reader.call(&std::mem::take(&mut frames), "MESSAGE").await?;
        ensure!(message.body == body);
        let id = message.get("subscription").context("a subscription")?;
        ensure!(served.insert(id.to_owned()), "{id} gets the message twice");
    }
    let waits = waits(&cluster, leader).await?;
    ensure!(waits == 0, "{waits} responses have waited at the leader");
    Ok(())
}
