//! Every message that a session does not get counts in a metric.

use super::client::*;
use super::{cluster, run};
use crate::RECOVERY_TIMEOUT;
use anyhow::{Result, ensure};
use tidelog_mqtt::codec::{Packet, id};
use tidelog_tests::broker::http_get;
use tidelog_tests::{Cluster, wait};

const DISCARDED: &str = "tidelog_mqtt_discarded_messages_total";
const SKIPPED: &str = "tidelog_mqtt_skipped_offsets_total";

async fn expect_count(cluster: &Cluster, metric: &str, reason: &str, count: u32) -> Result<()> {
    let line = format!("{metric}{{reason=\"{reason}\"}} {count}");
    wait::until(&line, RECOVERY_TIMEOUT, async || {
        let (_, page) = http_get(cluster.broker(1).http, "/metrics").await?;
        let lines: Vec<_> = page.lines().filter(|it| it.starts_with(metric)).collect();
        ensure!(lines.contains(&line.as_str()), "{lines:?}");
        Ok(Some(()))
    })
    .await
}

/// Leaves a session without a connection, with `count` messages and one that is not for it.
async fn backlog(cluster: &Cluster, name: &str, filter: &str, count: u32) -> Result<()> {
    subscriber(cluster, 1, persistent(name), filter, 1)
        .await?
        .disconnect()
        .await?;
    let mut writer = connect(cluster, 1, clean("")).await?;
    writer.publish(message("unrelated", "x", 1)).await?;
    writer
        .publish_all((0..count).map(|_| message(name, "x", 1)))
        .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn discarded_messages_are_counted_by_reason() -> Result<()> {
    let cluster = &cluster(1, &[]).await?;
    let mut writer = connect(cluster, 1, clean("")).await?;

    backlog(cluster, "picky", "picky", 0).await?;
    writer.publish(message("picky", "offline", 0)).await?;
    // A Kafka producer can give a message one millisecond to live.
    run(
        cluster,
        "produce mqtt expires --key picky --header tl.ttl=1",
    )?;
    writer
        .publish(message("picky", &"x".repeat(1000), 1))
        .await?;
    writer.publish(message("picky", "last", 1)).await?;
    let mut hello = persistent("picky");
    hello.properties.add_number(id::MAXIMUM_PACKET_SIZE, 200);
    assert_eq!(
        connect(cluster, 1, hello).await?.payloads(1).await?,
        ["last"]
    );
    for reason in ["offline", "expired", "too_large"] {
        expect_count(cluster, DISCARDED, reason, 1).await?;
    }

    backlog(cluster, "ended", "ended", 3).await?;
    connect(cluster, 1, clean("ended")).await?;
    expect_count(cluster, DISCARDED, "session_ended", 3).await?;

    backlog(cluster, "deleted", "deleted", 4).await?;
    run(cluster, "mqtt delete-session deleted")?;
    expect_count(cluster, DISCARDED, "session_deleted", 4).await?;

    backlog(cluster, "member", "$share/g/member", 5).await?;
    connect(cluster, 1, clean("member")).await?;
    expect_count(cluster, DISCARDED, "group_ended", 5).await?;

    backlog(cluster, "leaver", "leaver", 7).await?;
    let mut hello = persistent("leaver");
    hello.properties.add_number(id::RECEIVE_MAXIMUM, 1);
    let mut leaver = connect(cluster, 1, hello).await?;
    leaver.delivery().await?;
    leaver
        .send(&[Packet::Unsubscribe(2, vec!["leaver".into()])])
        .await?;
    expect_count(cluster, DISCARDED, "unsubscribed", 6).await?;

    backlog(cluster, "late", "late", 2).await?;
    run(cluster, "topic delete-records mqtt --before end")?;
    writer.publish(message("late", "x", 1)).await?;
    assert!(!connect(cluster, 1, persistent("late")).await?.has_session);
    expect_count(cluster, DISCARDED, "session_lost", 1).await?;
    expect_count(cluster, SKIPPED, "retention", 3).await
}
