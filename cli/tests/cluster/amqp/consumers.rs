//! Prefetch, settlement, the kinds of consumers, and queues that end with them.

use super::client::{Client, headers, refused};
use super::{cluster, connect, same, scenarios, with_queue};
use crate::RECOVERY_TIMEOUT;
use anyhow::{Context, Result, ensure};
use tidelog_amqp091::codec::Properties;
use tidelog_amqp091::codec::method::*;
use tidelog_messaging::{MESSAGE_BYTES_MAX, Value};
use tidelog_tests::{Cluster, wait};

#[tokio::test(flavor = "multi_thread")]
async fn consumers_receive_and_settle_messages() -> Result<()> {
    scenarios!(&cluster(3).await?;
        prefetch_limits_a_consumer,
        a_global_prefetch_limits_the_channel,
        a_global_prefetch_holds_back_consumers_without_acknowledgements,
        returned_messages_keep_their_position,
        a_closing_channel_does_not_take_its_own_returns,
        more_than_a_window_arrives_without_acknowledgements,
        the_largest_message_arrives,
        one_consumer_is_active,
        the_highest_consumer_priority_is_served_first,
        an_exclusive_queue_ends_with_its_connection,
        an_auto_delete_queue_ends_with_its_last_consumer,
        deleting_a_queue_cancels_its_consumers,
        a_stream_is_read_by_offset,
        a_direct_reply_crosses_brokers,
    )
}

async fn prefetch_limits_a_consumer(cluster: &Cluster) -> Result<()> {
    let mut client = with_queue(cluster, "prefetched", &[]).await?;
    client
        .publish("prefetched", &["1", "2", "3", "4", "5"])
        .await?;
    client.prefetch(2, false).await?;
    client.consume("prefetched", &[]).await?;
    same(client.bodies(2).await?, ["1", "2"])?;
    same(client.count("prefetched").await?, 3)?;
    client.ack(2, true).await?;
    same(client.bodies(2).await?, ["3", "4"])?;
    client.cancel("prefetched").await?;
    client.ack(3, false).await?;
    same(client.count("prefetched").await?, 1)?;
    client.ack(3, false).await?;
    refused(
        client.next().await,
        "406 PRECONDITION_FAILED - unknown delivery tag 3",
    )?;
    same(client.drain("prefetched").await?, ["4", "5"])
}

async fn a_global_prefetch_limits_the_channel(cluster: &Cluster) -> Result<()> {
    let mut client = with_queue(cluster, "left", &[]).await?;
    client.declare("right", &[]).await?;
    client.prefetch(1, true).await?;
    for queue in ["left", "right"] {
        client.consume(queue, &[]).await?;
    }
    for queue in ["left", "right"] {
        client.publish(queue, &[queue, queue]).await?;
    }
    for _ in 0..4 {
        let delivery = client.delivery().await?;
        client.count("left").await?;
        ensure!(client.received.is_empty() && !delivery.is_redelivered);
        client.ack(delivery.tag, false).await?;
    }
    Ok(())
}

async fn a_global_prefetch_holds_back_consumers_without_acknowledgements(
    cluster: &Cluster,
) -> Result<()> {
    let mut client = with_queue(cluster, "counted", &[]).await?;
    client.declare("uncounted", &[]).await?;
    client.prefetch(1, true).await?;
    client.consume("counted", &[]).await?;
    client.call(without_acknowledgements("uncounted")).await?;
    client.publish("counted", &["held"]).await?;
    let held = client.delivery().await?;
    client.publish("uncounted", &["1", "2", "3"]).await?;
    client.until_count("uncounted", 3).await?;
    ensure!(client.received.is_empty());
    client.ack(held.tag, false).await?;
    same(client.bodies(3).await?, ["1", "2", "3"])
}

async fn returned_messages_keep_their_position(cluster: &Cluster) -> Result<()> {
    let mut client = with_queue(cluster, "returned", &[]).await?;
    client.publish("returned", &["1", "2", "3"]).await?;
    for is_redelivered in [false, true] {
        let first = client.get("returned").await?.context("a message")?;
        same((&*first.body, first.is_redelivered), ("1", is_redelivered))?;
        client.reject(first.tag, true).await?;
    }
    client.consume("returned", &[]).await?;
    same(client.bodies(3).await?, ["1", "2", "3"])?;
    client.call(BasicRecover { requeue: true }).await?;
    same(client.bodies(3).await?, ["1", "2", "3"])?;
    drop(client);
    let mut other = connect(cluster, 1).await?;
    other.until_count("returned", 3).await?;
    same(other.drain("returned").await?, ["1", "2", "3"])
}

fn without_acknowledgements(queue: &str) -> BasicConsume {
    BasicConsume {
        queue: queue.to_owned(),
        no_ack: true,
        ..Default::default()
    }
}

async fn more_than_a_window_arrives_without_acknowledgements(cluster: &Cluster) -> Result<()> {
    let mut client = with_queue(cluster, "many", &[]).await?;
    let bodies: Vec<String> = (0..5000).map(|number| format!("{number:400}")).collect();
    client.publish("many", &bodies).await?;
    client.call(without_acknowledgements("many")).await?;
    ensure!(client.bodies(bodies.len()).await? == bodies);
    client.close().await?;
    same(connect(cluster, 1).await?.count("many").await?, 0)
}

async fn the_largest_message_arrives(cluster: &Cluster) -> Result<()> {
    let mut client = with_queue(cluster, "large", &[]).await?;
    client
        .publish("large", &["x".repeat(MESSAGE_BYTES_MAX + 1)])
        .await?;
    refused(client.next().await, "406")?;
    let bodies = ["x".repeat(MESSAGE_BYTES_MAX), String::new()];
    client.publish("large", &bodies).await?;
    client.consume("large", &[]).await?;
    ensure!(client.bodies(2).await? == bodies);
    Ok(())
}

async fn one_consumer_is_active(cluster: &Cluster) -> Result<()> {
    let mut first = with_queue(cluster, "single", &[("x-single-active-consumer", "true")]).await?;
    let mut second = connect(cluster, 1).await?;
    first.consume("single", &[]).await?;
    second.consume("single", &[]).await?;
    second.publish("single", &["1", "2", "3"]).await?;
    same(first.bodies(3).await?, ["1", "2", "3"])?;
    first.ack(1, false).await?;
    first.close().await?;
    same(second.bodies(2).await?, ["2", "3"])
}

async fn the_highest_consumer_priority_is_served_first(cluster: &Cluster) -> Result<()> {
    let mut low = with_queue(cluster, "ranked", &[]).await?;
    let mut high = connect(cluster, 1).await?;
    low.consume("ranked", &[]).await?;
    high.prefetch(2, false).await?;
    high.consume("ranked", &[("x-priority", "5")]).await?;
    low.publish("ranked", &["1", "2", "3"]).await?;
    same(high.bodies(2).await?, ["1", "2"])?;
    same(low.bodies(1).await?, ["3"])?;
    let exclusive = BasicConsume {
        exclusive: true,
        ..without_acknowledgements("ranked")
    };
    refused(low.call(exclusive).await, "403")
}

async fn a_closing_channel_does_not_take_its_own_returns(cluster: &Cluster) -> Result<()> {
    let mut waiting = with_queue(cluster, "handed-over", &[]).await?;
    waiting
        .consume("handed-over", &[("x-priority", "-1")])
        .await?;
    // The consumers of a channel close concurrently, so one round would prove little.
    for _ in 0..20 {
        let mut closing = connect(cluster, 1).await?;
        closing
            .consume("handed-over", &[("x-priority", "1")])
            .await?;
        closing.prefetch(1, false).await?;
        let idle = BasicConsume {
            queue: "handed-over".to_owned(),
            consumer_tag: "idle".to_owned(),
            ..Default::default()
        };
        closing.call(idle).await?;
        closing.publish("handed-over", &["1", "2", "3"]).await?;
        same(closing.bodies(3).await?, ["1", "2", "3"])?;
        closing.close().await?;
        same(waiting.bodies(3).await?, ["1", "2", "3"])?;
    }
    Ok(())
}

pub(super) async fn until_deleted(client: &mut Client, queue: &str) -> Result<()> {
    let deleted = async || refused(client.count(queue).await, "404").map(Some);
    wait::until("the queue's deletion", RECOVERY_TIMEOUT, deleted).await
}

async fn an_exclusive_queue_ends_with_its_connection(cluster: &Cluster) -> Result<()> {
    let mut other = connect(cluster, 2).await?;
    for is_graceful in [true, false, true] {
        let mut owner = connect(cluster, 1).await?;
        let declare = QueueDeclare {
            exclusive: true,
            ..Default::default()
        };
        let queue = owner.declare_as(declare).await?.queue;
        ensure!(queue.starts_with("amq.gen-"));
        refused(other.consume(&queue, &[]).await, "405")?;
        other.publish(&queue, &[&*queue, "left behind"]).await?;
        owner.consume(&queue, &[]).await?;
        same(owner.bodies(1).await?, [&*queue])?;
        if is_graceful {
            owner.close().await?;
            refused(other.count(&queue).await, "404")?;
        } else {
            drop(owner);
            until_deleted(&mut other, &queue).await?;
        }
    }
    Ok(())
}

async fn an_auto_delete_queue_ends_with_its_last_consumer(cluster: &Cluster) -> Result<()> {
    let (mut first, mut second) = (connect(cluster, 1).await?, connect(cluster, 2).await?);
    let declare = QueueDeclare {
        queue: "brief".to_owned(),
        auto_delete: true,
        ..Default::default()
    };
    first.declare_as(declare).await?;
    first.consume("brief", &[]).await?;
    second.consume("brief", &[]).await?;
    first.cancel("brief").await?;
    same(first.count("brief").await?, 0)?;
    second.cancel("brief").await?;
    refused(first.count("brief").await, "404")
}

async fn deleting_a_queue_cancels_its_consumers(cluster: &Cluster) -> Result<()> {
    let mut consumer = with_queue(cluster, "deleted", &[]).await?;
    let mut other = connect(cluster, 1).await?;
    consumer.consume("deleted", &[]).await?;
    let delete = |if_unused| QueueDelete {
        queue: "deleted".to_owned(),
        if_unused,
        ..Default::default()
    };
    refused(other.call(delete(true)).await, "406")?;
    other.call(delete(false)).await?;
    ensure!(
        matches!(consumer.next().await?, Method::BasicCancel(m) if m.consumer_tag == "deleted")
    );
    Ok(())
}

async fn a_stream_is_read_by_offset(cluster: &Cluster) -> Result<()> {
    let mut client = with_queue(cluster, "stream", &[("x-queue-type", "stream")]).await?;
    client.publish("stream", &["0", "1", "2"]).await?;
    client.prefetch(1, false).await?;
    for (start, offsets) in [("first", 0..3), ("1", 1..3), ("next", 3..4)] {
        client
            .consume("stream", &[("x-stream-offset", start)])
            .await?;
        if start == "next" {
            client.publish("stream", &["3"]).await?;
        }
        for offset in offsets {
            let delivery = client.delivery().await?;
            same(
                delivery.header("x-stream-offset"),
                Some(&Value::I64(offset)),
            )?;
            same(delivery.body, offset.to_string())?;
            client.ack(delivery.tag, false).await?;
        }
        client.cancel("stream").await?;
    }
    Ok(())
}

async fn a_direct_reply_crosses_brokers(cluster: &Cluster) -> Result<()> {
    let (mut requester, mut server) = (connect(cluster, 1).await?, connect(cluster, 2).await?);
    server.declare("requests", &[]).await?;
    server.consume("requests", &[]).await?;
    let request = Properties {
        reply_to: Some(b"amq.rabbitmq.reply-to".to_vec()),
        ..Properties::default()
    };
    requester.publish_to("", "requests", &request, "").await?;
    refused(requester.next().await, "406")?;
    requester
        .call(without_acknowledgements("amq.rabbitmq.reply-to"))
        .await?;
    requester
        .publish_to("", "requests", &request, "ping")
        .await?;
    let reply_to = server.delivery().await?.properties.reply_to;
    let reply_to = String::from_utf8(reply_to.context("an address")?)?;
    server.count(&reply_to).await?;
    server
        .publish_to("", &reply_to, &headers(&[("n", "1")]), "pong")
        .await?;
    let reply = requester.delivery().await?;
    same(
        (&*reply.body, reply.header("n")),
        ("pong", Some(&Value::I64(1))),
    )?;
    requester.close().await?;
    refused(server.count(&reply_to).await, "404")
}
