//! One user takes only a part of what all share.

use super::site::{Plan, Site};
use crate::RECOVERY_TIMEOUT;
use crate::amqp::{same, scenarios};
use crate::mqtt::client::{self as mqtt, Client as _, assert_fails};
use crate::redis::client::Client as Redis;
use anyhow::{Result, ensure};
use serde_json::json;
use tidelog_amqp091::codec::Properties;
use tidelog_amqp091::codec::method::{QueueDeclare, QueueDelete};
use tidelog_tests::wait;

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn shared_pools_have_a_share_for_each_user() -> Result<()> {
    let settings = &[
        ("catalog.max.bytes.per.user", "1000000"),
        ("redis.max.streams", "4"),
        ("mqtt.session.max.bytes.per.user", "12000"),
    ];
    let site = Site::start(Plan {
        settings,
        ..Plan::default()
    })
    .await?;
    scenarios!(
        &site;
        the_catalog_is_bounded,
        temporary_queues_count_as_partition_changes,
        dead_letters_do_not_multiply,
        redis_streams_are_shared,
        consumer_instances_are_shared,
        stored_sessions_are_bounded,
    )
}

async fn the_catalog_is_bounded(site: &Site) -> Result<()> {
    let (mut greedy, mut other) = (
        site.amqp(&site.user("binder").await?).await?,
        site.amqp(&site.user("modest").await?).await?,
    );
    let names = Vec::from_iter((0..300).map(|number| format!("a{number}")));
    let arguments = Vec::from_iter(names.iter().map(|name| (&**name, "")));
    greedy.declare("bound", &[]).await?;
    let bound = async {
        for key in &names {
            greedy.bind("bound", "amq.headers", key, &arguments).await?;
        }
        Ok(())
    };
    let error = bound
        .await
        .err()
        .map(|error: anyhow::Error| error.to_string())
        .unwrap_or_default();
    ensure!(error.contains("catalog.max.bytes.per.user"), "{error:?}");
    ensure!(
        site.metric("tidelog_catalog_by_user_bytes{user=\"binder\"}")
            .await?
            > 900_000
    );
    other.declare("unaffected", &[]).await?;
    other
        .bind("unaffected", "amq.headers", "", &arguments)
        .await?;
    greedy
        .call(QueueDelete {
            queue: "bound".to_owned(),
            ..Default::default()
        })
        .await?;
    greedy.declare("bound.again", &[]).await?;
    greedy
        .bind("bound.again", "amq.headers", "", &arguments)
        .await
}

async fn temporary_queues_count_as_partition_changes(site: &Site) -> Result<()> {
    site.run("quota set --user hasty --changes 1")?;
    let mut client = site.amqp(&site.user("hasty").await?).await?;
    let declared = async {
        for _ in 0..50 {
            client
                .declare_as(QueueDeclare {
                    exclusive: true,
                    ..Default::default()
                })
                .await?;
        }
        anyhow::Ok(())
    };
    let throttles =
        "tidelog_quota_throttles_total{quota=\"controller_mutation_rate\",user=\"hasty\"";
    let is_throttled = async || Ok((site.metric(throttles).await? > 0).then_some(()));
    tokio::select! {
        throttled = wait::until("a throttle", RECOVERY_TIMEOUT, is_throttled) => throttled,
        Err(error) = declared => Err(error),
    }
}

async fn dead_letters_do_not_multiply(site: &Site) -> Result<()> {
    let mut client = site.amqp(&site.user("looper").await?).await?;
    client.exchange("loop", "fanout", &[]).await?;
    let queues = Vec::from_iter((0..7).map(|number| format!("loop.{number}")));
    for queue in &queues {
        client
            .declare(
                queue,
                &[("x-message-ttl", "0"), ("x-dead-letter-exchange", "loop")],
            )
            .await?;
        client.bind(queue, "loop", "", &[]).await?;
    }
    // This queue gets a copy of each death.
    client.declare("loop.count", &[]).await?;
    client.bind("loop.count", "loop", "", &[]).await?;
    client
        .publish_to("", "loop.0", &Properties::default(), "once")
        .await?;
    // Each copy goes on to the queues that it has not died in. The fifth death would pass the limit of
    // 1,000 copies, so it reaches only `loop.count`. Without the limit there would be 1,957 deaths.
    let deaths = 1 + 6 + 6 * 5 + 6 * 5 * 4 + 6 * 5 * 4 * 3;
    let copies = wait::until("the last permitted death", RECOVERY_TIMEOUT, async || {
        let copies = client.count("loop.count").await?;
        Ok((copies >= deaths).then_some(copies))
    })
    .await?;
    same(copies, deaths)
}

async fn redis_streams_are_shared(site: &Site) -> Result<()> {
    let mut clients = Vec::new();
    for user in ["streamer", "latecomer"] {
        site.user(user).await?;
        let mut client = Redis::open(site.address("redis.listeners")?).await?;
        client.call(&format!("AUTH {user} secret")).await?;
        clients.push(client);
    }
    clients[0]
        .call("XADD s1 * a b\nXADD s2 * a b\nXADD s3 * a b")
        .await?;
    clients[0]
        .fails("XADD s4 * a b", "redis.max.streams")
        .await?;
    clients[1].call("XADD s4 * a b").await.map(drop)
}

async fn consumer_instances_are_shared(site: &Site) -> Result<()> {
    let [greedy, other] =
        [site.user("instances").await?, site.user("single").await?].map(|login| site.rest(&login));
    let mut count = 0;
    while greedy.send("POST /consumers/many", json!({})).await?.0 == 200 {
        count += 1;
    }
    same(count, 750)?;
    other.post("/consumers/one", json!({})).await.map(drop)
}

async fn stored_sessions_are_bounded(site: &Site) -> Result<()> {
    let (greedy, other) = (site.user("fleet").await?, site.user("device").await?);
    let store = async {
        for number in 0..200 {
            let connect = greedy.mqtt(mqtt::persistent(&format!("fleet-{number}")));
            mqtt::connect(&site.cluster, 1, connect)
                .await?
                .disconnect()
                .await?;
        }
        Ok(())
    };
    assert_fails(store.await, "0x97");
    for connect in [
        greedy.mqtt(mqtt::persistent("fleet-0")),
        other.mqtt(mqtt::persistent("device")),
    ] {
        mqtt::connect(&site.cluster, 1, connect).await?;
    }
    Ok(())
}
