//! Redrives of declared queues.

use super::Site;
use crate::amqp::same;
use crate::sqs::client::{arn, redrive_to};
use crate::{RECOVERY_TIMEOUT, amqp, sqs};
use anyhow::{Context, Result};
use serde_json::json;
use tidelog_amqp091::codec::method::*;
use tidelog_client::{ClientConfig, Producer, ProducerConfig, Record, TopicPartition};
use tidelog_ops::reader::Reader;
use tidelog_tests::browser::Browser;
use tidelog_tests::wait;

pub async fn only_the_failed_subscription_gets_a_message_again(site: &Site) -> Result<()> {
    let mut client = amqp::connect(&site.cluster, 1).await?;
    client.declare("log", &[("x-queue-type", "stream")]).await?;
    site.run(
        "queue create news;
         queue create eu --topic news --filter region='eu' -c dead.letter.exchange= -c dead.letter.routing.key=log;
         queue send news a -H region=eu",
    )?;
    for _ in 0..2 {
        same(site.run("queue take eu --reject")?, "a\n")?;
        site.until_ready("eu", 0).await?;
        site.prints(
            "queue redrive eu --execute",
            "1 redriven; the dead letters remain",
        )?;
    }
    same(site.run("queue peek news")?, "a\n")?;
    site.run("queue delete log")?;
    site.fails("queue redrive eu", "leads to no queue")?;
    same(
        site.run("queue send news b; queue take news -n 2")?,
        "a\nb\n",
    )
}

pub async fn a_forged_history_moves_nothing(site: &Site) -> Result<()> {
    let client = sqs::connect(&site.cluster, 2)?;
    client.create("dead", json!({})).await?;
    for queue in ["pay", "other"] {
        client
            .create(queue, json!({"RedrivePolicy": redrive_to("dead", 1)}))
            .await?;
        client.send(queue, "10").await?;
        client.hide(queue, &client.next(queue).await?, 0).await?;
        site.until_ready(queue, 0).await?;
    }
    let config = ClientConfig::new(&site.cluster.bootstrap());
    let mut reader = Reader::new(&config.clone().into()).await?;
    let genuine = reader
        .at(&TopicPartition::new("dead", 0), vec![0])
        .await?
        .pop();
    let mut forged = Record::new("dead", "1000");
    forged.headers = genuine.context("the dead letter")?.headers;
    // An older release has written the history alone.
    let mut old = Record::new("dead", "old");
    old.headers = forged.headers.clone();
    old.headers
        .retain(|header| !["tl.origin", "tl.signature"].contains(&&*header.key));
    let producer = Producer::new(config, ProducerConfig::default()).await?;
    for record in [old, forged] {
        producer.send(record).await?.await?;
    }
    let held = client.next("dead").await?;
    site.fails("queue redrive pay -n 1 --execute", "holds them")?;
    client.hide("dead", &held, 0).await?;
    site.fails("queue redrive pay --execute", "2 skipped")?;
    site.until_ready("other", 0).await?;
    site.fails(
        "queue redrive --dead-letter-topic dead --force --execute",
        "2 skipped",
    )?;
    site.until_ready("other", 1).await?;

    let source = json!({"SourceArn": arn("dead")});
    client
        .call("StartMessageMoveTask", "", source.clone())
        .await?;
    wait::until("the failure of the task", RECOVERY_TIMEOUT, async || {
        let tasks = client
            .call("ListMessageMoveTasks", "", source.clone())
            .await?;
        same(
            &tasks["Results"][0]["FailureReason"],
            "CouldNotDetermineMessageSource",
        )
        .map(Some)
    })
    .await?;
    site.until_ready("dead", 2).await?;
    site.run("queue redrive pay -n 1 --force --execute")?;
    same(
        sqs::client::bodies(&client.take("pay", 2).await?),
        ["10", "old"],
    )
}

pub async fn a_full_queue_leaves_the_rest_behind_its_exchange(site: &Site) -> Result<()> {
    let mut client = amqp::connect(&site.cluster, 3).await?;
    for queue in ["audit", "parked"] {
        client.declare(queue, &[]).await?;
        let bind = QueueBind {
            queue: queue.to_owned(),
            exchange: "amq.fanout".to_owned(),
            ..Default::default()
        };
        client.call(bind).await?;
    }
    let arguments = [
        ("x-dead-letter-exchange", "amq.fanout"),
        ("x-overflow", "reject-publish"),
    ];
    client.declare("work", &arguments).await?;
    site.run("queue send work a b c; queue take work -n 3 --reject")?;
    site.until_ready("work", 0).await?;
    site.run("queue alter work -c max.length=2")?;
    site.fails("queue redrive work", "audit, parked")?;
    site.fails(
        "queue redrive work --dead-letter-topic parked --execute",
        "'work'",
    )?;
    site.until_ready("parked", 1).await?;
    same(site.run("queue take work -n 2")?, "a\nb\n")?;
    let mut browser = Browser::new(site.cluster.broker(1).http);
    browser
        .get("/ui/queues/work/letters")
        .await?
        .has(&["can also be in", "rejected"])?;
    let done = browser
        .change("/ui/queues/work/letters/in/parked/back?all=yes", "")
        .await?;
    done.has(&["Redrove 1 record."])?;
    site.until_ready("audit", 3).await
}

pub async fn copies_for_others_do_not_fill_a_queue(site: &Site) -> Result<()> {
    site.run(
        "queue create short -c max.length=2; queue create tap-dead;
         queue create tap --topic short -c dead.letter.exchange= -c dead.letter.routing.key=tap-dead;
         queue send short a b; queue take tap -n 2 --reject",
    )?;
    site.until_ready("tap", 0).await?;
    site.run("queue redrive tap --execute")?;
    site.until_ready("short", 2).await?;
    same(site.run("queue take short -n 2")?, "a\nb\n")
}

pub async fn a_snapshot_keeps_a_redriven_copy(site: &Site) -> Result<()> {
    site.run(
        "queue create saved-dead;
         queue create saved -c dead.letter.exchange= -c dead.letter.routing.key=saved-dead;
         queue send saved a; queue take saved --reject",
    )?;
    site.until_ready("saved", 0).await?;
    site.run("queue redrive saved --execute; queue send saved b; queue snapshot saved before")?;
    site.until_ready("before", 2).await?;
    site.run("queue seek saved --to-snapshot before")?;
    same(site.run("queue take saved -n 2")?, "a\nb\n")
}
