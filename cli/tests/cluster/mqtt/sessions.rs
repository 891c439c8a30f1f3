//! Persistent sessions, takeovers and wills.

use super::client::*;
use super::{run, scenarios};
use anyhow::Result;
use std::time::{Duration, Instant};
use tidelog_mqtt::codec::{AckKind, Connect, Packet, Publish, id};
use tidelog_tests::Cluster;
use tidelog_tests::broker::http_get;

pub async fn all(cluster: &Cluster) -> Result<()> {
    scenarios!(cluster;
        a_takeover_repeats_unacknowledged_messages_within_the_new_window,
        returning_devices_find_their_few_records,
        wills_follow_every_end_but_a_disconnect,
        a_will_waits_for_its_delay_or_the_expiry,
        deleted_records_end_the_session_but_not_retained_messages,
        a_delivery_that_cannot_be_repeated_ends_the_session,
    )
}

async fn a_takeover_repeats_unacknowledged_messages_within_the_new_window(
    cluster: &Cluster,
) -> Result<()> {
    let mut first = subscriber(cluster, 1, persistent("moved"), "moved", 1).await?;
    let mut publisher = connect(cluster, 3, clean("")).await?;
    publisher
        .publish_all(
            numbers(0..3)
                .iter()
                .map(|number| message("moved", number, 1)),
        )
        .await?;
    first.payloads(1).await?;
    let held = [first.delivery().await?, first.delivery().await?];
    // The SUBACK follows a save.
    first.subscribe("moved", 1).await?;
    let mut hello = persistent("moved");
    hello.properties.add_number(id::RECEIVE_MAXIMUM, 1);
    let mut second = connect(cluster, 2, hello).await?;
    assert!(second.has_session && !first.has_session);
    assert_fails(first.receive().await, "0x8e");
    for publish in held {
        assert_eq!(
            second.delivery().await?,
            Publish {
                is_duplicate: true,
                ..publish.clone()
            }
        );
        second.send(&[Packet::PingReq]).await?;
        assert_eq!(second.receive().await?, Packet::PingResp);
        second.ack(AckKind::PubAck, publish.id).await?;
    }
    assert!(!connect(cluster, 3, clean("moved")).await?.has_session);
    assert!(!connect(cluster, 1, persistent("moved")).await?.has_session);
    Ok(())
}

async fn returning_devices_find_their_few_records(cluster: &Cluster) -> Result<()> {
    let mut publisher = connect(cluster, 3, clean("")).await?;
    let devices = ["fleet/1", "fleet/2", "fleet/3"];
    for device in devices {
        subscriber(cluster, 1, persistent(device), &format!("{device}/#"), 1)
            .await?
            .disconnect()
            .await?;
    }
    for device in devices {
        publisher.publish(message(device, "not queued", 0)).await?;
        publisher
            .publish(message(&format!("{device}/command"), device, 1))
            .await?;
        publisher
            .publish_all((0..1100).map(|_| message("fleet/other", "", 1)))
            .await?;
    }
    for device in devices {
        let mut reader = connect(cluster, 2, persistent(device)).await?;
        publisher.publish(message(device, "live", 0)).await?;
        assert_eq!(reader.payloads(2).await?, [device, "live"]);
    }
    Ok(())
}

async fn wills_follow_every_end_but_a_disconnect(cluster: &Cluster) -> Result<()> {
    let mut watcher = subscriber(cluster, 3, clean(""), "wills", 1).await?;
    let hello = |name| with_will(clean(name), "wills", 0);
    connect(cluster, 1, hello("polite"))
        .await?
        .disconnect()
        .await?;
    drop(connect(cluster, 1, hello("dropped")).await?);
    assert_eq!(watcher.payloads(1).await?, ["dropped"]);
    let _first = connect(cluster, 1, hello("replaced")).await?;
    connect(cluster, 2, clean("replaced"))
        .await?
        .publish(message("wills", "online", 1))
        .await?;
    assert_eq!(watcher.payloads(2).await?, ["replaced", "online"]);
    let began = Instant::now();
    let mut silent = connect(
        cluster,
        2,
        Connect {
            keep_alive_seconds: 1,
            ..hello("silent")
        },
    )
    .await?;
    assert_fails(silent.receive().await, "0x8d");
    assert!(began.elapsed() >= Duration::from_millis(1500));
    assert_eq!(watcher.payloads(1).await?, ["silent"]);
    Ok(())
}

async fn a_will_waits_for_its_delay_or_the_expiry(cluster: &Cluster) -> Result<()> {
    let mut watcher = subscriber(cluster, 3, clean(""), "delayed", 1).await?;
    drop(connect(cluster, 1, with_will(persistent("returns"), "delayed", 600)).await?);
    let mut publisher = connect(cluster, 2, persistent("returns")).await?;
    publisher
        .publish(Publish {
            properties: property(id::MESSAGE_EXPIRY, 1),
            ..retained("ttl/a", "expired")
        })
        .await?;
    publisher.publish(retained("ttl/b", "kept")).await?;
    connect(cluster, 2, clean("returns")).await?;
    let began = Instant::now();
    let brief = Connect {
        properties: property(id::SESSION_EXPIRY, 1),
        ..persistent("expires")
    };
    drop(connect(cluster, 1, with_will(brief, "delayed", 600)).await?);
    drop(connect(cluster, 1, with_will(persistent("stays"), "delayed", 1)).await?);
    for _ in 0..2 {
        let name = watcher.payloads(1).await?.remove(0);
        assert!(began.elapsed() >= Duration::from_secs(1) && name != "returns");
        assert_eq!(
            connect(cluster, 2, persistent(&name)).await?.has_session,
            name == "stays"
        );
    }
    watcher.subscribe("ttl/+", 1).await?;
    assert_eq!(watcher.payloads(1).await?, ["kept"]);
    Ok(())
}

async fn deleted_records_end_the_session_but_not_retained_messages(
    cluster: &Cluster,
) -> Result<()> {
    subscriber(cluster, 1, persistent("late"), "trimmed/#", 1)
        .await?
        .disconnect()
        .await?;
    let mut publisher = connect(cluster, 3, clean("")).await?;
    publisher.publish(retained("trimmed/a", "kept")).await?;
    run(cluster, "topic delete-records trimmed --before end")?;
    let mut reader = subscriber(cluster, 2, persistent("late"), "trimmed/#", 1).await?;
    assert!(!reader.has_session);
    let (_, metrics) = http_get(cluster.broker(2).http, "/metrics").await?;
    assert!(metrics.contains("\ntidelog_messaging_lost_sessions_total 1\n"));
    assert_eq!(reader.delivery().await?.payload, "kept");
    let mut reader = connect(cluster, 3, persistent("late")).await?;
    assert_eq!(reader.payloads(1).await?, ["kept"]);
    tidelog_tests::topics::delete(cluster, 3, "trimmed").await?;
    assert_fails(reader.receive().await, "0x83");
    publisher
        .publish(retained("trimmed/b", "new topic"))
        .await?;
    assert_eq!(
        subscriber(cluster, 3, clean(""), "trimmed/#", 1)
            .await?
            .payloads(1)
            .await?,
        ["new topic"]
    );
    Ok(())
}

async fn a_delivery_that_cannot_be_repeated_ends_the_session(cluster: &Cluster) -> Result<()> {
    run(cluster, "topic create gone")?;
    let name = "$kafka/gone/a";
    let mut reader = subscriber(cluster, 1, persistent("owed"), name, 1).await?;
    let mut publisher = connect(cluster, 1, clean("")).await?;
    publisher.publish(message(name, "x", 1)).await?;
    reader.delivery().await?;
    // Afterwards only the unacknowledged delivery refers to the topic.
    reader
        .send(&[Packet::Unsubscribe(2, vec![name.into()])])
        .await?;
    assert!(matches!(reader.receive().await?, Packet::UnsubAck(..)));
    tidelog_tests::topics::delete(cluster, 1, "gone").await?;
    let mut reader = connect(cluster, 1, persistent("owed")).await?;
    assert_fails(reader.receive().await, "0x83");
    assert!(!connect(cluster, 1, persistent("owed")).await?.has_session);
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn another_message_with_an_unreleased_packet_id_is_delivered() -> Result<()> {
    let cluster = super::cluster(1, &[]).await?;
    let mut reader = subscriber(&cluster, 1, clean(""), "reused", 1).await?;
    for payloads in [["a", "a"], ["b", "b"], ["b", "c"]] {
        let mut device = connect(&cluster, 1, persistent("device")).await?;
        for payload in payloads {
            device.publish(message("reused", payload, 2)).await?;
        }
    }
    assert_eq!(reader.payloads(3).await?, ["a", "b", "c"]);
    Ok(())
}
