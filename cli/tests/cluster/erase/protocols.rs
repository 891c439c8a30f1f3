//! MQTT's retained messages, queues, Redis streams and share groups.

use super::*;
use crate::mqtt::client::{self as mqtt, Client as _};
use crate::redis::client::{self as redis, column};
use crate::tool_requests::wait_for_group_config;

async fn start() -> Result<Cluster> {
    let listeners = &["amqp.listeners", "mqtt.listeners", "redis.listeners"];
    Cluster::start_with(ClusterOptions {
        listeners,
        ..options(3, &[])
    })
    .await
}

/// The payloads of the retained messages that a new subscriber gets from each broker, in sorted order.
async fn assert_retained(cluster: &Cluster, expected: &[&str]) -> Result<()> {
    for broker in running(cluster) {
        let mut client = mqtt::subscriber(cluster, broker.id, mqtt::clean(""), "home/#", 0).await?;
        // A subscription delivers its retained messages before any new one.
        client.publish(mqtt::message("home/end", "end", 0)).await?;
        let mut found = Vec::new();
        while let Some(payload) = client.payloads(1).await?.pop().filter(|it| it != "end") {
            found.push(payload);
        }
        found.sort();
        ensure!(
            found == expected,
            "broker {} retains {found:?}, expected {expected:?}",
            broker.id
        );
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn retained_messages_are_erased_with_their_records_and_after_them() -> Result<()> {
    let mut cluster = start().await?;
    topics::create(&cluster, "mqtt", 1, 3).await?;
    let mut device = mqtt::connect(&cluster, 1, mqtt::clean("device")).await?;
    for (name, payload) in [
        ("home/bob", "secret-superseded"),
        ("home/dee", "older"),
        ("home/secret-name", "secret-name-current"),
        ("home/cy", "secret-deleted"),
        ("home/eve", "kept"),
    ] {
        device.publish(mqtt::retained(name, payload)).await?;
    }
    // A subscription makes the brokers copy the retained messages.
    let all = [
        "kept",
        "older",
        "secret-deleted",
        "secret-name-current",
        "secret-superseded",
    ];
    assert_retained(&cluster, &all).await?;
    device.publish(mqtt::retained("home/bob", "newer")).await?;
    device
        .publish(mqtt::retained("home/dee", "secret-latest"))
        .await?;
    assert_retained(
        &cluster,
        &[
            "kept",
            "newer",
            "secret-deleted",
            "secret-latest",
            "secret-name-current",
        ],
    )
    .await?;

    let output = erase(&cluster, "mqtt", "--key home/secret-name", "secret-name").await?;
    assert_has(&output, "1 retained MQTT message");
    for marker in ["secret-superseded", "secret-latest"] {
        let row = rows(&cluster, "mqtt")
            .await?
            .into_iter()
            .find(|it| it.value == marker);
        let selection = format!("--offsets {}", row.context(marker)?.offset);
        erase(&cluster, "mqtt", &selection, marker).await?;
    }
    assert_retained(&cluster, &["kept", "newer", "secret-deleted"]).await?;
    link::crash(&mut cluster).await?;
    assert_retained(&cluster, &["kept", "newer", "secret-deleted"]).await?;

    // The store has not read this record when it is erased.
    device = mqtt::connect(&cluster, 1, mqtt::clean("device")).await?;
    device.publish(mqtt::retained("home/fay", "older")).await?;
    run(
        &cluster,
        "produce mqtt -k home/fay secret-unread -H tl.mqtt=qos=1,retain",
    )?;
    let unread = rows(&cluster, "mqtt").await?.pop().context("a record")?;
    let selection = format!("--offsets {}", unread.offset);
    erase_bytes(&cluster, "mqtt", &selection, "secret-unread").await?;
    assert_retained(&cluster, &["kept", "newer", "secret-deleted"]).await?;

    run(&cluster, "topic delete-records mqtt --before end")?;
    assert_retained(&cluster, &["kept", "newer", "secret-deleted"]).await?;
    erase_bytes(&cluster, "mqtt", "--key home/cy", "secret-deleted").await?;
    assert_retained(&cluster, &["kept", "newer"]).await?;
    link::crash(&mut cluster).await?;
    assert_retained(&cluster, &["kept", "newer"]).await?;
    assert_gone(&cluster, "secret-")
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn queues_streams_and_share_groups_continue_without_the_erased_messages() -> Result<()> {
    let mut cluster = start().await?;
    a_queue_loses_messages_in_every_state(&cluster).await?;
    a_stream_gets_shorter(&cluster).await?;
    a_share_group_skips_erased_records(&cluster).await?;

    link::crash(&mut cluster).await?;
    wait_for_counts(&cluster, 1, 0).await?;
    assert_eq!(run(&cluster, "queue take jobs")?, "new\n");
    assert_eq!(
        redis::connect(&cluster, 1).await?.call("XLEN feed").await?,
        3
    );
    assert_gone(&cluster, "secret-")
}

async fn wait_for_counts(cluster: &Cluster, ready: u64, in_flight: u64) -> Result<()> {
    let admin = link::admin(cluster).await?;
    wait::until("the queue's counts", RECOVERY_TIMEOUT, async || {
        let counts = admin.describe_queue("jobs").await?.and_then(|it| it.counts);
        let counts = counts.map(|it| (it.ready, it.in_flight, it.delayed, it.dead_lettered));
        crate::amqp::same(counts, Some((ready, in_flight, 0, 0))).map(Some)
    })
    .await
}

async fn a_queue_loses_messages_in_every_state(cluster: &Cluster) -> Result<()> {
    run(cluster, "queue create jobs")?;
    for state in ["acknowledged", "leased", "ready"] {
        run(
            cluster,
            &format!("queue send jobs secret-{state} -H customer=c7"),
        )?;
        run(cluster, &format!("queue send jobs {state} -H customer=c1"))?;
    }
    run(
        cluster,
        "queue send jobs secret-delayed -H customer=c7 --delay 1h",
    )?;
    let (mut client, mut tags) = (crate::amqp::connect(cluster, 2).await?, Vec::new());
    for expected in [
        "secret-acknowledged",
        "acknowledged",
        "secret-leased",
        "leased",
    ] {
        let message = client.get("jobs").await?.context(expected)?;
        assert_eq!(message.body, expected);
        tags.push(message.tag);
    }
    client.ack(tags[1], true).await?;
    client.until_count("jobs", 2).await?;
    wait_until_stored(cluster, "secret-delayed").await?;

    assert_has(
        &erase(cluster, "jobs", "--header customer=c7", "secret-").await?,
        "erased 4 records",
    );
    wait_for_counts(cluster, 1, 1).await?;
    // The consumer returns both of its messages, and only the one that was not erased is redelivered.
    client.reject(tags[2], true).await?;
    client.reject(tags[3], true).await?;
    client.until_count("jobs", 2).await?;
    assert_eq!(client.drain("jobs").await?, ["leased", "ready"]);
    client.close().await?;
    run(cluster, "queue send jobs new")?;
    wait_for_counts(cluster, 1, 0).await
}

async fn a_stream_gets_shorter(cluster: &Cluster) -> Result<()> {
    let (mut client, mut ids) = (redis::connect(cluster, 3).await?, Vec::new());
    for body in ["first", "secret-pending", "third", "secret-unread"] {
        ids.push(client.call(&format!("XADD feed * body {body}")).await?);
    }
    client
        .call("XGROUP CREATE feed g 0\nXREADGROUP GROUP g c COUNT 2 STREAMS feed >")
        .await?;
    erase(cluster, "feed", "--offsets 1", "secret-pending").await?;
    erase(cluster, "feed", "--offsets 3", "secret-unread").await?;
    assert_eq!(client.call("XLEN feed").await?, 2);
    let entries = json!([[ids[0], ["body", "first"]], [ids[2], ["body", "third"]]]);
    assert_eq!(client.call("XRANGE feed - +").await?, entries);

    ids.push(client.call("XADD feed * body new").await?);
    let unread = client.call("XREADGROUP GROUP g c STREAMS feed >").await?;
    assert_eq!(column(&unread[0][1], 0), json!([ids[2], ids[4]]));
    let pending = client.call("XREADGROUP GROUP g c STREAMS feed 0").await?;
    ensure!(
        pending[0][1][0] == entries[0] && !pending.to_string().contains("secret-"),
        "{pending}"
    );
    a_trim_counts_erased_entries_once(cluster).await
}

async fn a_trim_counts_erased_entries_once(cluster: &Cluster) -> Result<()> {
    let (mut client, mut last) = (redis::connect(cluster, 2).await?, Value::Null);
    for index in 0..20 {
        let body = if index < 12 { "kept" } else { "secret-trim" };
        last = client.call(&format!("XADD capped * body {body}")).await?;
    }
    erase(cluster, "capped", "--offsets 12-", "secret-trim").await?;
    let info = client.call("XINFO STREAM capped").await?.to_string();
    assert_has(&info, &format!(r#""last-generated-id",{last}"#));
    assert_eq!(client.call("XTRIM capped MAXLEN 5").await?, 7);
    assert_eq!(client.call("XLEN capped").await?, 5);
    Ok(())
}

async fn a_share_group_skips_erased_records(cluster: &Cluster) -> Result<()> {
    topics::create(cluster, "tasks", 1, 3).await?;
    run(
        cluster,
        "group alter workers -c share.auto.offset.reset=earliest",
    )?;
    wait_for_group_config(cluster, "workers", "share.auto.offset.reset", "earliest").await?;
    for record in ["c1 first", "c7 secret-task", "c2 second", "c7 secret-task"] {
        run(cluster, &format!("produce tasks --key {record}"))?;
    }
    let take = |count: u32| {
        run(
            cluster,
            &format!("queue take workers --topic tasks -n {count}"),
        )
    };
    assert_eq!(take(1)?, "first\n");
    erase(cluster, "tasks", "--key c7", "secret-task").await?;
    run(cluster, "produce tasks --key c7 new")?;
    assert_eq!(take(2)?, "second\nnew\n");
    Ok(())
}
