//! Sessions, retained messages and wills survive their brokers.

use super::client::*;
use super::{cluster, run};
use anyhow::Result;
use std::time::Duration;
use tidelog_mqtt::codec::{AckKind, Packet, Publish};
use tidelog_tests::topics;
use tokio::time::timeout;

#[tokio::test(flavor = "multi_thread")]
async fn clients_of_a_killed_leader_continue_on_another_broker() -> Result<()> {
    let mut cluster = cluster(3, &[("messaging.broker.timeout.ms", "5000")]).await?;
    connect(&cluster, 1, clean(""))
        .await?
        .publish(retained("state", "kept"))
        .await?;
    let doomed = topics::leader_of(&cluster, "mqtt", 0).await?;
    let survivor = doomed % 3 + 1;
    let mut watcher = subscriber(&cluster, survivor, clean(""), "wills", 1).await?;
    let mut worker = subscriber(
        &cluster,
        doomed,
        with_will(clean("worker"), "wills", 0),
        "$share/g/jobs",
        1,
    )
    .await?;
    let mut reader = subscriber(&cluster, doomed, persistent("reader"), "once", 2).await?;
    let mut writer = connect(&cluster, doomed, persistent("writer")).await?;
    let mut steady = connect(&cluster, survivor, clean("")).await?;
    steady.publish(message("jobs", "held", 1)).await?;
    worker.delivery().await?;
    let mut colleague = subscriber(&cluster, survivor, clean(""), "$share/g/jobs", 1).await?;

    // One message is in each phase of QoS 2, in both directions.
    let once = |id: u16| Publish {
        id,
        ..message("once", &id.to_string(), 2)
    };
    writer.publish(once(1)).await?;
    let released = reader.delivery().await?;
    reader.ack(AckKind::PubRec, released.id).await?;
    reader.expect(AckKind::PubRel, released.id).await?;
    writer.publish(once(2)).await?;
    let unreceived = reader.delivery().await?;
    cluster.broker_mut(doomed).kill()?;
    steady.publish(message("other", "", 1)).await?;

    let mut writer = connect(&cluster, survivor, persistent("writer")).await?;
    writer.release(1).await?;
    writer
        .publish(Publish {
            is_duplicate: true,
            ..once(2)
        })
        .await?;
    writer.publish(message("once", "same id", 2)).await?;
    let mut reader = connect(&cluster, survivor, persistent("reader")).await?;
    reader.expect(AckKind::PubRel, released.id).await?;
    assert_eq!(
        reader.delivery().await?,
        Publish {
            is_duplicate: true,
            ..unreceived
        }
    );
    assert_eq!(reader.payloads(1).await?, ["same id"]);
    assert_eq!(watcher.payloads(1).await?, ["worker"]);
    assert_eq!(colleague.payloads(1).await?, ["held"]);

    // Without a majority, the broker acknowledges nothing.
    cluster.broker_mut(survivor % 3 + 1).kill()?;
    let publish = steady.publish(message("other", "", 1));
    assert!(!matches!(
        timeout(Duration::from_millis(500), publish).await,
        Ok(Ok(()))
    ));
    cluster.broker_mut(survivor).kill()?;
    assert!(steady.receive().await.is_err());

    cluster.start_all().await?;
    let mut writer = connect(&cluster, doomed, persistent("writer")).await?;
    writer.publish(message("once", "same id", 2)).await?;
    writer.subscribe("state", 1).await?;
    assert_eq!(writer.payloads(1).await?, ["kept"]);
    let keys = run(&cluster, r"consume mqtt --format %k\n")?;
    assert_eq!(
        ["once", "wills"].map(|key| keys.matches(key).count()),
        [3, 1]
    );
    let (stopped, last) = tokio::join!(cluster.broker_mut(doomed).stop(), async move {
        writer.receive().await
    });
    assert_fails(last, "0x8b");
    stopped
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_paused_broker_cannot_act_for_a_session_that_it_has_lost() -> Result<()> {
    let cluster = cluster(3, &[]).await?;
    let mut watcher = subscriber(&cluster, 3, clean(""), "t", 1).await?;
    let mut old = connect(&cluster, 1, with_will(persistent("will"), "t", 0)).await?;
    cluster.broker(1).pause()?;
    let mut new = connect(&cluster, 2, persistent("will")).await?;
    // A signal does not stop all threads at once, so an earlier publish could precede the will.
    old.send(&[Packet::Publish(message("t", "once", 2))])
        .await?;
    new.publish(message("t", "once", 2)).await?;
    new.release(1).await?;
    cluster.broker(1).resume()?;
    assert_fails(old.receive().await, "disconnected");
    connect(&cluster, 1, clean(""))
        .await?
        .publish(message("t", "end", 1))
        .await?;
    assert_eq!(watcher.payloads(3).await?, ["will", "once", "end"]);
    Ok(())
}
