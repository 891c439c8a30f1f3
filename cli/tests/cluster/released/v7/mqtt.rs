//! MQTT sessions, wills, retained messages and shared subscriptions.

use anyhow::{Context, Result, ensure};
use tidelog_mqtt::codec::{Property, Publish, id};

use super::{Opened, STAGES};
use crate::amqp::same;
use crate::mqtt::client::{Client as _, clean, connect, message, persistent, retained, subscriber};

pub(super) async fn check(opened: &Opened<'_>) -> Result<()> {
    for stage in STAGES {
        check_sessions(opened, stage).await.context(stage)?;
        check_retained(opened, stage).await.context(stage)?;
        let shared = format!("$share/workers/{stage}/jobs");
        let mut worker = subscriber(opened.cluster, 1, clean(""), &shared, 1).await?;
        same(worker.payloads(1).await?, ["shared"])?;
    }
    Ok(())
}

async fn check_sessions(opened: &Opened<'_>, stage: &str) -> Result<()> {
    let cluster = opened.cluster;
    let packet_id = |name: &str| -> Result<u16> {
        let id = opened.value(&format!("mqtt.{stage}.{name}"))?;
        Ok(serde_json::from_value(id.clone())?)
    };
    let mut reader = connect(cluster, 1, persistent(&format!("{stage}-reader"))).await?;
    ensure!(reader.has_session, "the reader's session is lost");
    let repeated = reader.delivery().await?;
    same(&repeated.payload, "in flight")?;
    same(
        (repeated.id, repeated.is_duplicate),
        (packet_id("in_flight")?, true),
    )?;
    same(reader.payloads(2).await?, ["queued", "exactly once"])?;

    // The session remembers the unreleased packet id, so the repetition is not delivered.
    let mut writer = connect(cluster, 1, persistent(&format!("{stage}-writer"))).await?;
    ensure!(writer.has_session, "the writer's session is lost");
    let topic = format!("{stage}/alerts/fire");
    let repetition = Publish {
        id: packet_id("unreleased")?,
        is_duplicate: true,
        ..message(&topic, "exactly once", 2)
    };
    writer.publish(repetition).await?;
    writer.publish(message(&topic, "new", 1)).await?;
    same(reader.payloads(1).await?, ["new"])?;

    // A clean start ends a session, which publishes its delayed will.
    let mut watcher = subscriber(cluster, 1, clean(""), &format!("{stage}/will"), 1).await?;
    connect(cluster, 1, clean(&format!("{stage}-device"))).await?;
    same(watcher.payloads(1).await?, ["gone"])
}

/// The log no longer has the records of the retained messages.
async fn check_retained(opened: &Opened<'_>, stage: &str) -> Result<()> {
    let filter = format!("state/{stage}/#");
    let mut newcomer = subscriber(opened.cluster, 1, clean(""), &filter, 1).await?;
    let oven = newcomer.delivery().await?;
    same(&oven.topic, &format!("state/{stage}/oven"))?;
    same((&oven.payload[..], oven.is_retained), (&b"231"[..], true))?;
    let unit = Property::Pair("unit".into(), "celsius".into());
    same(oven.properties.get(id::USER_PROPERTY), Some(&unit))?;
    // The next delivery is a live one, because the value of `door` was deleted.
    let mut writer = connect(opened.cluster, 1, clean("")).await?;
    writer
        .publish(retained(&format!("state/{stage}/lamp"), "on"))
        .await?;
    same(newcomer.payloads(1).await?, ["on"])
}
