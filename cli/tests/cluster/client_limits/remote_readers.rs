//! The many readers of a partition get no more from its leader than their broker has room for.

use super::site::MESSAGE_BYTES;
use crate::amqp10::client::{Client as Amqp10, WIDE};
use crate::stomp::Client as Stomp;
use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;
use tidelog_amqp10::codec::Item;
use tidelog_amqp10::codec::descriptor::{ACCEPTED, ATTACH, SOURCE, TARGET, TRANSFER};
use tidelog_amqp10::message::Sections;
use tidelog_tests::broker::http_get;
use tidelog_tests::topics::{create, leader_of};
use tidelog_tests::{Cluster, ClusterOptions};

/// Their first messages together take about four times the budget.
const SUBSCRIPTIONS: usize = 1000;
const LISTENER: &str = "stomp.listeners";
const AMQP_LISTENER: &str = "amqp.listeners";

fn budget(mib: usize) -> Vec<(String, String)> {
    vec![("client.memory.max.bytes".into(), (mib << 20).to_string())]
}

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
        settings: budget(64),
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

#[derive(Clone, Copy, PartialEq)]
enum Link {
    /// It scans a plain topic, as the clients of Redis and MQTT do.
    HubReader,
    /// It peeks at a queue.
    Browser,
}

impl Link {
    async fn connect(self, cluster: &Cluster, broker: i32) -> Result<Amqp10> {
        let mut client = Amqp10::connect(cluster.broker(broker).listener(AMQP_LISTENER)?).await?;
        if self == Link::HubReader {
            client.attach(SUBSCRIPTIONS as u32, false, "$cbs");
            client.expect(ATTACH).await?;
        }
        Ok(client)
    }

    fn attach(self, client: &mut Amqp10, handle: u32) {
        if self == Link::HubReader {
            return client.attach(handle, true, "log/ConsumerGroups/$Default/Partitions/0");
        }
        let mut source = vec![Item::Null; 7];
        (source[0], source[6]) = ("log".into(), Item::symbol("copy"));
        let mut fields = vec![handle.to_string().into(), handle.into(), true.into()];
        fields.resize(5, Item::Null);
        fields.push(Item::composite(SOURCE, source));
        fields.push(Item::composite(TARGET, Vec::new()));
        client.send(ATTACH, fields, &[]);
    }
}

/// Publishes messages, and gives each of many links on a follower the credit for one. Returns once all
/// links have a message, with the times that the leader has waited for memory.
async fn serve_links(link: Link, links: u32, (messages, bytes): (usize, usize)) -> Result<u64> {
    // A response may take as much of the leader's budget as a read may take of the follower's.
    let mut cluster = Cluster::start_with(ClusterOptions {
        settings: budget(96),
        listeners: &[AMQP_LISTENER],
        ..ClusterOptions::default()
    })
    .await?;
    if link == Link::HubReader {
        create(&cluster, "log", 1, 3).await?;
    }
    let message = Sections {
        body: vec![7; bytes].into(),
        ..Sections::default()
    };
    let mut sender = link.connect(&cluster, 1).await?;
    sender.attach(0, false, "log");
    for _ in 0..messages {
        ensure!(sender.publish(0, &message.encode()).await? == Some(ACCEPTED));
    }
    let leader = leader_of(&cluster, "log", 0).await?;
    let follower = leader % 3 + 1;
    let seeds = Vec::from_iter((1..=3).map(|id| format!("{id}@{}", cluster.broker(id).peer)));
    cluster.broker_mut(follower).stop().await?;
    (cluster.broker(follower)).write_config(&seeds.join(","), &budget(64))?;
    cluster.restart(follower).await?;

    let mut reader = link.connect(&cluster, follower).await?;
    for handle in 0..links {
        link.attach(&mut reader, handle);
        reader.expect(ATTACH).await?;
    }
    (0..links).for_each(|handle| reader.flow(WIDE, (handle, 1), true));
    let (mut served, mut received_bytes) = (BTreeSet::new(), 0);
    while served.len() < links as usize {
        let frame = reader.expect(TRANSFER).await;
        let frame = frame.with_context(|| format!("after {} links", served.len()))?;
        received_bytes += frame.payload.len();
        if !frame.performative.at(5).is_true() {
            ensure!(served.insert(frame.performative.at(0).integer()));
        }
    }
    ensure!(received_bytes > served.len() * bytes);
    waits(&cluster, leader).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn scans_and_peeks_exceed_the_budget_of_neither_broker() -> Result<()> {
    for link in [Link::HubReader, Link::Browser] {
        let waits = serve_links(link, SUBSCRIPTIONS as u32, (1, MESSAGE_BYTES)).await?;
        ensure!(waits == 0, "{waits} responses have waited at the leader");
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn links_without_credit_do_not_stop_the_others() -> Result<()> {
    for link in [Link::HubReader, Link::Browser] {
        serve_links(link, 60, (30, 10_000)).await?;
    }
    Ok(())
}
