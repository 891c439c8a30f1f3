//! What the users of Mosquitto expect beyond MQTT 3.1.1 and 5: bridges, version 3.1 and `$SYS`.

use super::client::*;
use super::scenarios;
use anyhow::Result;
use tidelog_mqtt::codec::{Connect, Version};
use tidelog_tests::Cluster;

pub async fn all(cluster: &Cluster) -> Result<()> {
    scenarios!(cluster; a_bridge_gets_no_echo, version_3_1_resumes_a_session, the_broker_describes_itself)
}

async fn a_bridge_gets_no_echo(cluster: &Cluster) -> Result<()> {
    const STATE: &str = "$SYS/broker/connection/site/state";
    let hello = Connect {
        version: Version::V311,
        is_bridge: true,
        ..with_will(clean("site"), STATE, 0)
    };
    let mut bridge = subscriber(cluster, 1, hello, "site/#", 1).await?;
    bridge.publish(retained(STATE, "1")).await?;
    bridge.publish(message("site/a", "own", 1)).await?;
    connect(cluster, 2, clean(""))
        .await?
        .publish(retained("site/a", "other"))
        .await?;
    let delivery = bridge.delivery().await?;
    assert_eq!(
        (&delivery.payload[..], delivery.is_retained),
        (&b"other"[..], true)
    );
    Ok(())
}

async fn version_3_1_resumes_a_session(cluster: &Cluster) -> Result<()> {
    let old = |connect| Connect {
        version: Version::V31,
        ..connect
    };
    assert_fails(connect(cluster, 1, old(clean(""))).await, "0x02");
    let mut device = subscriber(cluster, 1, old(persistent("old")), "firmware", 1).await?;
    device.disconnect().await?;
    connect(cluster, 3, old(clean("other")))
        .await?
        .publish(message("firmware", "new", 1))
        .await?;
    let mut device = connect(cluster, 2, old(persistent("old"))).await?;
    assert!(!device.has_session, "version 3.1 reserves the flag");
    assert_eq!(device.payloads(1).await?, ["new"]);
    Ok(())
}

async fn the_broker_describes_itself(cluster: &Cluster) -> Result<()> {
    let mut monitor =
        subscriber(cluster, 1, persistent("monitor"), "$SYS/broker/version", 0).await?;
    let version = monitor.delivery().await?;
    assert!(version.is_retained && version.payload.starts_with(b"tidelog version "));
    assert_eq!(monitor.subscribe("$SYS/+/clients/connected", 0).await?, 0);
    assert!(monitor.payloads(1).await?[0].parse::<u32>()? >= 1);
    monitor.disconnect().await?;
    assert!(
        connect(cluster, 2, persistent("monitor"))
            .await?
            .has_session
    );
    Ok(())
}
