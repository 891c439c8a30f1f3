//! Expiry, length limits, delivery limits, priorities and dead letters.

use super::client::{Client, Received, refused};
use super::{cluster, same, scenarios, with_queue};
use crate::RECOVERY_TIMEOUT;
use anyhow::{Context, Result, bail};
use tidelog_amqp091::arguments::find;
use tidelog_amqp091::codec::Properties;
use tidelog_amqp091::codec::method::*;
use tidelog_messaging::Value;
use tidelog_tests::{Cluster, wait};

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn queue_arguments_take_effect() -> Result<()> {
    scenarios!(&cluster(3).await?;
        an_expired_message_is_dead_lettered,
        a_retry_loop_counts_its_rounds,
        a_full_queue_drops_its_oldest_message,
        a_full_queue_refuses_publishes,
        rejections_count_towards_the_delivery_limit,
        higher_priorities_come_first,
        a_consumer_that_does_not_acknowledge_times_out,
        an_unused_queue_expires,
    )
}

/// Declares a queue, and consumes its dead letters from a second one.
async fn with_dead_letters(
    cluster: &Cluster,
    queue: &str,
    more: &[(&str, &str)],
) -> Result<Client> {
    let target = format!("{queue}-dead");
    let arguments = [
        ("x-dead-letter-exchange", ""),
        ("x-dead-letter-routing-key", &*target),
    ];
    let mut client = with_queue(cluster, queue, &[&arguments[..], more].concat()).await?;
    client.declare(&target, &[]).await?;
    client.consume(&target, &[]).await?;
    Ok(client)
}

/// The entries of `x-death`, as queue, reason and count.
fn history(message: &Received) -> Result<Vec<String>> {
    let Some(Value::List(entries)) = message.header("x-death") else {
        bail!("no history in {message:?}");
    };
    let entry = |entry: &Value| {
        let Value::Table(entry) = entry else {
            return None;
        };
        let (queue, reason) = (
            find(entry, "queue")?.as_str()?,
            find(entry, "reason")?.as_str()?,
        );
        Some(format!(
            "{queue} {reason} {}",
            find(entry, "count")?.as_integer()?
        ))
    };
    entries
        .iter()
        .map(|e| entry(e).context("a complete entry"))
        .collect()
}

async fn an_expired_message_is_dead_lettered(cluster: &Cluster) -> Result<()> {
    let mut client = with_dead_letters(cluster, "ttl", &[("x-message-ttl", "3600000")]).await?;
    let brief = Properties {
        expiration: Some(b"50".to_vec()),
        ..Properties::default()
    };
    client.publish_to("", "ttl", &brief, "brief").await?;
    client.publish("ttl", &["lasting"]).await?;
    let dead = client.delivery().await?;
    same(history(&dead)?, ["ttl expired 1"])?;
    same(
        (&*dead.body, &*dead.routing_key, dead.properties.expiration),
        ("brief", "ttl-dead", None),
    )?;
    same(client.drain("ttl").await?, ["lasting"])
}

async fn a_retry_loop_counts_its_rounds(cluster: &Cluster) -> Result<()> {
    let to = |queue| {
        [
            ("x-dead-letter-exchange", ""),
            ("x-dead-letter-routing-key", queue),
        ]
    };
    let mut client = with_queue(cluster, "work", &to("pause")).await?;
    client
        .declare(
            "pause",
            &[&to("work")[..], &[("x-message-ttl", "10")]].concat(),
        )
        .await?;
    client.consume("work", &[]).await?;
    client.publish("work", &["job"]).await?;
    for _ in 0..2 {
        let delivery = client.delivery().await?;
        client.reject(delivery.tag, false).await?;
    }
    let third = client.delivery().await?;
    same(
        third.header("x-first-death-reason"),
        Some(&Value::text("rejected")),
    )?;
    same(history(&third)?, ["pause expired 2", "work rejected 2"])
}

async fn a_full_queue_drops_its_oldest_message(cluster: &Cluster) -> Result<()> {
    for (queue, limit) in [
        ("short", ("x-max-length", "2")),
        ("small", ("x-max-length-bytes", "5")),
    ] {
        let mut client = with_dead_letters(cluster, queue, &[limit]).await?;
        client.publish(queue, &["aa", "bb", "cc"]).await?;
        same(client.count(queue).await?, 2)?;
        same(
            history(&client.delivery().await?)?,
            [format!("{queue} maxlen 1")],
        )?;
        same(client.drain(queue).await?, ["bb", "cc"])?;
    }
    Ok(())
}

async fn a_full_queue_refuses_publishes(cluster: &Cluster) -> Result<()> {
    for overflow in ["reject-publish", "reject-publish-dlx"] {
        let arguments = [("x-max-length", "2"), ("x-overflow", overflow)];
        let mut client = with_dead_letters(cluster, overflow, &arguments).await?;
        client.call(ConfirmSelect::default()).await?;
        client.publish(overflow, &["1", "2", "3", "4"]).await?;
        same(client.confirms(4).await?, [3, 4])?;
        if overflow.ends_with("dlx") {
            same(client.bodies(2).await?, ["3", "4"])?;
        }
        same(client.drain(overflow).await?, ["1", "2"])?;
    }
    Ok(())
}

async fn rejections_count_towards_the_delivery_limit(cluster: &Cluster) -> Result<()> {
    let arguments = [("x-queue-type", "quorum"), ("x-delivery-limit", "1")];
    let mut client = with_dead_letters(cluster, "poison", &arguments).await?;
    client.publish("poison", &["pill"]).await?;
    for (failures, is_rejected) in [(None, false), (Some(1), true)] {
        let delivery = client.get("poison").await?.context("a delivery")?;
        same(
            delivery
                .header("x-delivery-count")
                .and_then(Value::as_integer),
            failures,
        )?;
        let nack = BasicNack {
            delivery_tag: delivery.tag,
            multiple: false,
            requeue: true,
        };
        match is_rejected {
            true => client.reject(delivery.tag, true).await?,
            false => client.send(nack).await?,
        }
    }
    same(
        history(&client.delivery().await?)?,
        ["poison delivery_limit 1"],
    )
}

async fn higher_priorities_come_first(cluster: &Cluster) -> Result<()> {
    let mut client = with_queue(cluster, "urgent", &[("x-max-priority", "5")]).await?;
    for priority in [1, 5, 0, 9, 3] {
        let properties = Properties {
            priority: Some(priority),
            ..Properties::default()
        };
        client
            .publish_to("", "urgent", &properties, &priority.to_string())
            .await?;
    }
    client.consume("urgent", &[]).await?;
    same(client.bodies(5).await?, ["5", "9", "3", "1", "0"])
}

async fn a_consumer_that_does_not_acknowledge_times_out(cluster: &Cluster) -> Result<()> {
    let mut client = with_queue(cluster, "slow", &[("x-consumer-timeout", "200")]).await?;
    client.consume("slow", &[]).await?;
    client.publish("slow", &["held"]).await?;
    refused(client.response().await, "406")?;
    client.until_count("slow", 1).await
}

async fn an_unused_queue_expires(cluster: &Cluster) -> Result<()> {
    let mut client = super::connect(cluster, 1).await?;
    client.declare("unused", &[("x-expires", "100")]).await?;
    // Unlike a declaration, a publish does not count as use.
    let is_returned = async || {
        client.publish("unused", &[""]).await?;
        client.prefetch(0, false).await?;
        Ok(client.received.pop_front().map(drop))
    };
    wait::until("the queue's expiry", RECOVERY_TIMEOUT, is_returned).await
}
