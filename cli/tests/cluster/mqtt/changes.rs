//! An administrator changes the routes, adds partitions or restores a backup.

use super::client::*;
use super::{cluster, run};
use anyhow::{Result, ensure};
use std::collections::BTreeMap;
use std::fs;
use tidelog_jepsen::run::mqtt::Connection;
use tidelog_mqtt::codec::{AckKind, Publish};
use tidelog_tests::{BrokerId, Cluster};

const ALARMS: &str = "alarm/#=alarms,#=mqtt";
const NAMES: u32 = 10;

async fn restart_with_alarms(cluster: &mut Cluster, id: BrokerId) -> Result<()> {
    cluster.broker_mut(id).stop().await?;
    let path = &cluster.broker(id).config_path;
    fs::write(
        path,
        fs::read_to_string(path)? + &format!("mqtt.routes = '{ALARMS}'\n"),
    )?;
    cluster.restart(id).await
}

async fn leave_subscribed(
    cluster: &Cluster,
    broker: BrokerId,
    client_id: &str,
    filter: &str,
) -> Result<()> {
    let mut client = subscriber(cluster, broker, persistent(client_id), filter, 1).await?;
    client.disconnect().await
}

/// The payloads of the next deliveries, by their names.
async fn by_name(reader: &mut Connection, count: u32) -> Result<BTreeMap<String, Vec<String>>> {
    let mut all = BTreeMap::<String, Vec<String>>::new();
    for _ in 0..count {
        let publish = reader.delivery().await?;
        reader.ack(AckKind::PubAck, publish.id).await?;
        let payload = String::from_utf8(publish.payload.into())?;
        all.entry(publish.topic).or_default().push(payload);
    }
    Ok(all)
}

/// One retained value for each name.
fn round(value: &str) -> impl Iterator<Item = Publish> {
    (0..NAMES).map(move |name| retained(&format!("v/{name}"), value))
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn sessions_and_retained_messages_follow_a_change_of_the_routes() -> Result<()> {
    let mut cluster = cluster(3, &[]).await?;
    let mut writer = connect(&cluster, 2, clean("")).await?;
    for name in ["limit", "replaced", "cleared"] {
        writer
            .publish(retained(&format!("alarm/{name}"), name))
            .await?;
    }
    // The option 0x20 asks for no retained messages.
    let mut away = connect(&cluster, 2, persistent("away")).await?;
    away.subscribe("#", 0x21).await?;
    away.disconnect().await?;
    let mut present = subscriber(&cluster, 3, clean(""), "alarm/fire", 1).await?;
    leave_subscribed(&cluster, 2, "worker", "$share/g/alarm/fire").await?;
    let dying = connect(&cluster, 3, with_will(clean("will"), "alarm/fire", 0)).await?;
    writer.publish(message("alarm/fire", "before", 1)).await?;

    // The other brokers follow the one that has started last.
    restart_with_alarms(&mut cluster, 1).await?;
    let mut moved = connect(&cluster, 1, clean("")).await?;
    moved.publish(message("alarm/fire", "after", 1)).await?;
    writer
        .publish(message("alarm/fire", "elsewhere", 1))
        .await?;
    drop(dying);
    let all = ["before", "after", "elsewhere", "will"];
    assert_eq!(present.payloads(4).await?, all);
    assert_eq!(run(&cluster, "consume alarms")?, "after\nelsewhere\nwill\n");

    let mut away = connect(&cluster, 1, persistent("away")).await?;
    assert!(away.has_session);
    assert_eq!(away.payloads(4).await?, all);
    let mut shared = connect(&cluster, 1, persistent("worker"))
        .await?
        .payloads(4)
        .await?;
    shared.sort();
    assert_eq!(shared, ["after", "before", "elsewhere", "will"]);

    moved.publish(retained("alarm/replaced", "new")).await?;
    moved.publish(retained("alarm/cleared", "")).await?;
    let mut newcomer = subscriber(&cluster, 2, clean(""), "alarm/#", 1).await?;
    let mut values = newcomer.payloads(2).await?;
    values.sort();
    assert_eq!(values, ["limit", "new"]);
    moved.publish(message("alarm/fire", "live", 1)).await?;
    assert_eq!(newcomer.payloads(1).await?, ["live"]);

    // The values that the deleted topic has replaced do not return.
    run(&cluster, "topic delete alarms")?;
    let mut last = subscriber(&cluster, 2, clean(""), "alarm/cleared", 1).await?;
    last.subscribe("alarm/limit", 1).await?;
    assert_eq!(last.payloads(1).await?, ["limit"]);
    Ok(())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn added_partitions_keep_the_order_of_each_name_and_its_retained_value() -> Result<()> {
    let source = cluster(1, &[]).await?;
    leave_subscribed(&source, 1, "away", "v/#").await?;
    let mut writer = connect(&source, 1, clean("")).await?;
    // From two to three partitions, names also move between the old ones.
    for (partitions, values) in [(2, 0..3), (3, 3..6), (5, 6..9)] {
        for value in numbers(values) {
            writer.publish_all(round(&value)).await?;
        }
        run(
            &source,
            &format!("topic alter mqtt --partitions {partitions}"),
        )?;
    }
    writer.publish_all(round("9")).await?;
    let used = run(&source, r"consume mqtt --format %p\n")?;
    ensure!(used.lines().any(|partition| partition != "0"), "{used}");
    let mut away = connect(&source, 1, persistent("away")).await?;
    for (name, values) in by_name(&mut away, 10 * NAMES).await? {
        assert_eq!(values, numbers(0..10), "{name}");
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_restored_topic_that_has_grown_has_the_last_retained_values() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let backup = directory.path().join("backup").display().to_string();
    let source = cluster(1, &[]).await?;
    run(&source, "topic create mqtt --partitions 4")?;
    let mut writer = connect(&source, 1, clean("")).await?;
    writer.publish_all(round("old")).await?;
    run(&source, "topic alter mqtt --partitions 5")?;
    writer.publish_all(round("new")).await?;
    source.command(&["cluster", "backup", &backup])?;
    drop(source);

    let target = cluster(1, &[]).await?;
    target.command(&["cluster", "restore", &backup])?;
    let mut newcomer = subscriber(&target, 1, clean(""), "v/#", 1).await?;
    assert_eq!(
        newcomer.payloads(NAMES as usize).await?,
        ["new"; NAMES as usize]
    );
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_session_that_loses_its_routes_keeps_its_backlog() -> Result<()> {
    let mut cluster = cluster(1, &[("mqtt.routes", ALARMS)]).await?;
    leave_subscribed(&cluster, 1, "away", "other").await?;
    let mut writer = connect(&cluster, 1, clean("")).await?;
    writer.publish(message("other", "kept", 1)).await?;
    cluster.broker_mut(1).stop().await?;
    let path = &cluster.broker(1).config_path;
    fs::write(path, fs::read_to_string(path)?.replace(",#=mqtt", ""))?;
    cluster.restart(1).await?;
    let mut away = connect(&cluster, 1, persistent("away")).await?;
    assert_eq!(away.payloads(1).await?, ["kept"]);
    assert_fails(away.publish(message("other", "", 1)).await, "0x90");
    Ok(())
}
