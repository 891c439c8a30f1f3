//! Dead letters reach their targets whatever happens to their queue, and discards are counted.

use super::client::{Client, refused};
use super::consumers::until_deleted;
use super::management::Api;
use super::{cluster, connect, same, scenarios};
use crate::RECOVERY_TIMEOUT;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tidelog_amqp091::codec::Properties;
use tidelog_amqp091::codec::method::*;
use tidelog_tests::broker::http_get;
use tidelog_tests::browser::Browser;
use tidelog_tests::{Cluster, wait};

/// More than one batch of dead letters.
const MANY: u32 = 2500;
/// If no dead letter arrives for this long, the broker confirms the last consumer's cancellation,
/// and deletes the queue once the dead letters have left.
const LINGERS_AFTER: Duration = Duration::from_secs(2);

fn to_queue(target: &str) -> [(&str, &str); 2] {
    [
        ("x-dead-letter-exchange", ""),
        ("x-dead-letter-routing-key", target),
    ]
}

/// Gets `count` messages, and rejects them with one `basic.nack`.
async fn reject_all(client: &mut Client, queue: &str, count: usize) -> Result<()> {
    client.consume(queue, &[]).await?;
    client.bodies(count).await?;
    let nack = BasicNack {
        delivery_tag: 0,
        multiple: true,
        requeue: false,
    };
    client.send(nack).await
}

fn described(cluster: &Cluster, queue: &str) -> Result<Value> {
    let text = cluster.command(&["queue", "describe", queue, "--json"])?;
    Ok(serde_json::from_str::<Value>(&text)?["declared"].take())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn no_dead_letter_is_lost_or_holds_up_another() -> Result<()> {
    scenarios!(&cluster(3).await?;
        an_ending_queue_forwards_its_dead_letters_first,
        dead_letters_wait_for_a_route_if_the_strategy_says_so,
        a_full_target_holds_up_only_its_own_dead_letters,
        waiting_dead_letters_follow_their_target,
        dead_letters_keep_their_order_while_a_full_target_is_drained,
    )
}

async fn an_ending_queue_forwards_its_dead_letters_first(cluster: &Cluster) -> Result<()> {
    let mut observer = connect(cluster, 1).await?;
    for end in ["cancel", "delete", "close"] {
        let (source, target) = (format!("ending-{end}"), format!("ended-{end}"));
        observer.declare(&target, &[]).await?;
        let mut client = connect(cluster, 2).await?;
        let declare = QueueDeclare {
            queue: source.clone(),
            auto_delete: end == "cancel",
            exclusive: end == "close",
            arguments: super::client::table(&to_queue(&target)),
            ..Default::default()
        };
        client.declare_as(declare).await?;
        client.publish(&source, &vec![""; MANY as usize]).await?;
        reject_all(&mut client, &source, MANY as usize).await?;
        let (queue, began) = (source.clone(), Instant::now());
        match end {
            "cancel" => client.cancel(&source).await?,
            "delete" => drop(
                client
                    .call(QueueDelete {
                        queue,
                        ..Default::default()
                    })
                    .await?,
            ),
            _ => client.close().await?,
        }
        if end == "cancel" && began.elapsed() >= LINGERS_AFTER {
            until_deleted(&mut observer, &source).await?;
        }
        refused(observer.count(&source).await, "404")?;
        observer.until_count(&target, MANY).await?;
    }
    Ok(())
}

async fn dead_letters_wait_for_a_route_if_the_strategy_says_so(cluster: &Cluster) -> Result<()> {
    let mut client = connect(cluster, 2).await?;
    client.exchange("unbound", "fanout", &[]).await?;
    let arguments = [
        ("x-dead-letter-exchange", "unbound"),
        ("x-dead-letter-strategy", "at-least-once"),
    ];
    client.declare("careful", &arguments).await?;
    client.publish("careful", &["1", "2"]).await?;
    reject_all(&mut client, "careful", 2).await?;
    same(client.count("careful").await?, 0)?;
    same(
        &described(cluster, "careful")?["waiting_dead_letters"],
        &json!(2),
    )?;
    client.declare("recreated", &[]).await?;
    client.bind("recreated", "unbound", "", &[]).await?;
    client.until_count("recreated", 2).await
}

async fn a_full_target_holds_up_only_its_own_dead_letters(cluster: &Cluster) -> Result<()> {
    let mut client = connect(cluster, 3).await?;
    client.exchange("split", "fanout", &[]).await?;
    client
        .declare(
            "full",
            &[("x-max-length", "1"), ("x-overflow", "reject-publish")],
        )
        .await?;
    client.declare("healthy", &[]).await?;
    for queue in ["full", "healthy"] {
        client.bind(queue, "split", "", &[]).await?;
    }
    client
        .declare(
            "capped",
            &[("x-max-length", "1"), ("x-dead-letter-exchange", "split")],
        )
        .await?;
    let bodies = Vec::from_iter((0..=MANY).map(|number| number.to_string()));
    client.publish("capped", &bodies).await?;
    client.until_count("healthy", MANY).await?;
    let api = Api::of(cluster)?;
    wait::until("the waiting dead letters", RECOVERY_TIMEOUT, async || {
        let waiting = api.get("queues/%2F/capped").await?["messages_dlx"].take();
        Ok((waiting == MANY - 1).then_some(()))
    })
    .await?;
    for expected in ["0", "1", "2"] {
        client.until_count("full", 1).await?;
        let message = client.get("full").await?.context("a message")?;
        same(message.body, expected)?;
        client.ack(message.tag, false).await?;
    }
    let queue = "capped".to_owned();
    client
        .call(QueuePurge {
            queue,
            no_wait: false,
        })
        .await?;
    ensure!(described(cluster, "capped")?["waiting_dead_letters"] != 0);
    cluster.command(&["queue", "purge", "capped", "--dead-letters"])?;
    wait::until("the purge", RECOVERY_TIMEOUT, async || {
        Ok((described(cluster, "capped")?["waiting_dead_letters"] == 0).then_some(()))
    })
    .await?;
    same(client.count("healthy").await?, MANY)
}

async fn waiting_dead_letters_follow_their_target(cluster: &Cluster) -> Result<()> {
    let mut client = connect(cluster, 2).await?;
    let limit = [
        ("x-max-length-bytes", "3"),
        ("x-overflow", "reject-publish"),
    ];
    client.declare("narrow", &limit).await?;
    client.declare("feeder", &to_queue("narrow")).await?;
    // A message that can never fit holds up no other.
    client
        .publish("feeder", &["large", "1", "2", "3", "4"])
        .await?;
    reject_all(&mut client, "feeder", 5).await?;
    client.cancel("feeder").await?;
    client.until_count("narrow", 3).await?;
    // The deletion makes one more attempt, however recently the target was full.
    let (queue, no_wait) = ("narrow".to_owned(), false);
    client.call(QueuePurge { queue, no_wait }).await?;
    let queue = "feeder".to_owned();
    let delete = QueueDelete {
        queue,
        ..Default::default()
    };
    // The large dead letter keeps the queue.
    same(client.call(delete).await.is_err(), true)?;
    same(connect(cluster, 2).await?.drain("narrow").await?, ["4"])
}

async fn dead_letters_keep_their_order_while_a_full_target_is_drained(
    cluster: &Cluster,
) -> Result<()> {
    const COUNT: usize = 24;
    let (mut client, mut reader) = (connect(cluster, 1).await?, connect(cluster, 2).await?);
    let limit = [("x-max-length", "1"), ("x-overflow", "reject-publish")];
    client.declare("drained", &limit).await?;
    client.declare("bulky", &to_queue("drained")).await?;
    // Each of these messages needs a batch of its own, so the reader can make space between two.
    let bodies = Vec::from_iter((0..COUNT).map(|number| format!("{number:<40000}")));
    client.publish("bulky", &bodies).await?;
    reader.prefetch(1, false).await?;
    reader.consume("drained", &[]).await?;
    reject_all(&mut client, "bulky", COUNT).await?;
    for expected in 0..COUNT {
        let message = reader.delivery().await?;
        same(message.body.trim_end(), &*expected.to_string())?;
        reader.ack(message.tag, false).await?;
    }
    Ok(())
}

/// This test has its own cluster, because it reads the brokers' totals.
#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn discards_are_counted_by_reason() -> Result<()> {
    let cluster = &cluster(3).await?;
    let mut client = connect(cluster, 1).await?;
    client.declare("lossy", &[("x-max-length", "3")]).await?;
    let expiration = Some(b"0".to_vec());
    client
        .publish_to(
            "",
            "lossy",
            &Properties {
                expiration,
                ..Properties::default()
            },
            "",
        )
        .await?;
    same(client.count("lossy").await?, 0)?;
    client.publish("lossy", &["1", "2", "3", "4", "5"]).await?;
    same(client.count("lossy").await?, 3)?;
    let message = client.get("lossy").await?.context("a message")?;
    client.reject(message.tag, false).await?;
    let queue = "lossy".to_owned();
    client
        .call(QueuePurge {
            queue,
            no_wait: false,
        })
        .await?;
    let expected = json!({"expired": 1, "length_limit": 2, "rejected": 1, "purged": 2});
    same(&described(cluster, "lossy")?["discarded"], &expected)?;
    let text = cluster.command(&["queue", "describe", "lossy"])?;
    ensure!(text.contains("discarded     2 (length_limit)"), "{text}");
    let page = Browser::new(cluster.broker(1).http)
        .get("/ui/queues/lossy")
        .await?
        .text;
    ensure!(
        page.contains("<dt>Discarded: length limit</dt><dd>2</dd>"),
        "{page}"
    );
    let mut metrics = String::new();
    for broker in &cluster.brokers {
        metrics += &http_get(broker.http, "/metrics").await?.1;
    }
    for line in [
        r#"tidelog_messaging_discarded_total{reason="length_limit"} 2"#,
        r#"tidelog_share_group_discarded_total{group="lossy",topic="lossy",reason="purged"} 2"#,
    ] {
        ensure!(metrics.contains(line), "no {line}");
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_unused_queue_outlives_its_expiry_while_its_target_is_unavailable() -> Result<()> {
    let mut cluster = cluster(3).await?;
    cluster.command(&[
        "topic",
        "create",
        "due",
        "--partitions",
        "1",
        "--replication-factor",
        "1",
    ])?;
    let lost = tidelog_tests::topics::leader_of(&cluster, "due", 0).await?;
    let mut client = connect(&cluster, lost % 3 + 1).await?;
    client.declare("due", &[]).await?;
    let [exchange, key] = to_queue("due");
    client
        .declare("delay", &[exchange, key, ("x-message-ttl", "0")])
        .await?;
    cluster.broker_mut(lost).kill()?;
    for number in 0..30 {
        client.publish("delay", &[number.to_string()]).await?;
        client.count("delay").await?;
    }
    cluster.command(&["queue", "alter", "delay", "--config", "idle.expiry.ms=1"])?;
    cluster.restart(lost).await?;
    wait::until("the queue's end", RECOVERY_TIMEOUT, async || {
        Ok((!cluster.command(&["queue", "list"])?.contains("delay")).then_some(()))
    })
    .await?;
    let arrived = std::collections::BTreeSet::from_iter(client.drain("due").await?);
    same(arrived.len(), 30)
}
