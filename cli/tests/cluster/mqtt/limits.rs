//! Input that the broker refuses.

use super::client::*;
use super::{run, scenarios};
use anyhow::Result;
use tidelog_mqtt::codec::{
    AckKind, Connect, Options, Packet, Properties, Publish, Reason, Version, id,
};
use tidelog_tests::Cluster;

pub async fn all(cluster: &Cluster) -> Result<()> {
    scenarios!(cluster; connects_are_negotiated, violations_end_the_connection, refusals_keep_the_connection, a_hub_subscribes_to_each_device)
}

async fn connects_are_negotiated(cluster: &Cluster) -> Result<()> {
    let mut enhanced = clean("");
    enhanced
        .properties
        .add_text(id::AUTHENTICATION_METHOD, "SCRAM-SHA-256");
    for (hello, code) in [
        (enhanced, "0x8c"),
        (clean(&"x".repeat(257)), "0x85"),
        (with_will(clean(""), "a/#", 0), "0x90"),
        (Connect::default(), "0x02"),
    ] {
        assert_fails(connect(cluster, 1, hello).await, code);
    }
    let endless = Connect {
        properties: property(id::SESSION_EXPIRY, u32::MAX),
        ..clean("")
    };
    let granted = connect(cluster, 1, endless).await?.properties;
    assert!(granted.get(id::ASSIGNED_CLIENT_ID).is_some());
    assert_eq!(
        [id::SESSION_EXPIRY, id::SERVER_KEEP_ALIVE].map(|id| granted.number(id)),
        [Some(604_800), Some(3600)]
    );
    Ok(())
}

async fn violations_end_the_connection(cluster: &Cluster) -> Result<()> {
    let aliased = |topic, alias| Publish {
        properties: property(id::TOPIC_ALIAS, alias),
        ..message(topic, "", 1)
    };
    for (publish, code) in [
        (aliased("a", 17), "0x94"),
        (aliased("", 1), "0x82"),
        (message("a\0", "", 1), "0x81"),
        (message("a", &"x".repeat(16 << 20), 1), "0x95"),
    ] {
        assert_fails(
            connect(cluster, 1, clean("")).await?.publish(publish).await,
            code,
        );
    }
    let mut client = connect(cluster, 1, persistent("unreleased")).await?;
    let unreleased = |id| Publish {
        id,
        ..message("a", "", 2)
    };
    client
        .send(
            &(1..=256)
                .map(unreleased)
                .map(Packet::Publish)
                .collect::<Vec<_>>(),
        )
        .await?;
    for id in 1..=256 {
        client.expect(AckKind::PubRec, id).await?;
    }
    assert_fails(client.publish(unreleased(257)).await, "0x93");
    Ok(())
}

async fn refusals_keep_the_connection(cluster: &Cluster) -> Result<()> {
    run(
        cluster,
        "topic create small --config max.message.bytes=1000",
    )?;
    let (mut client, large) = (
        connect(cluster, 1, persistent("refused")).await?,
        "x".repeat((16 << 20) - 20),
    );
    client.publish(message("largest", &large, 1)).await?;
    assert_fails(
        client.publish(retained("image", &large[..6 << 20])).await,
        "0x97",
    );
    client.publish(retained("image", &large[..5 << 20])).await?;
    let mut viewer = subscriber(cluster, 2, clean(""), "image", 0).await?;
    assert_eq!(viewer.delivery().await?.payload.len(), 5 << 20);
    for (topic, code) in [
        ("a/+", "0x90"),
        ("$SYS/a", "0x90"),
        ("$kafka/missing/a", "0x80"),
        ("$kafka/__keyed_state/a", "0x87"),
        ("small/a", "0x83"),
    ] {
        for qos in [1, 2] {
            assert_fails(
                client.publish(message(topic, &large[..2000], qos)).await,
                code,
            );
        }
    }
    let mut old = connect(
        cluster,
        2,
        Connect {
            version: Version::V311,
            ..clean("")
        },
    )
    .await?;
    assert_fails(
        old.publish(message("small/a", &large[..2000], 1)).await,
        "closed",
    );
    for (filter, code) in [
        ("a#", 0x8f),
        ("$other/#", 0x8f),
        ("$share/g", 0x8f),
        ("$kafka/__keyed_state/#", 0x87),
    ] {
        assert_eq!(client.subscribe(filter, 0).await?, code, "{filter}");
    }
    Ok(())
}

async fn a_hub_subscribes_to_each_device(cluster: &Cluster) -> Result<()> {
    let mut hub = connect(cluster, 1, persistent("hub")).await?;
    for first in (0..10_000).step_by(2000) {
        // Retain Handling 2 saves the test a look-up for each filter.
        let filters =
            (first..first + 2000).map(|number| (format!("devices/{number}/+"), Options(0x21)));
        let (properties, filters) = (Properties::default(), filters.collect());
        hub.send(&[Packet::Subscribe {
            id: 1,
            properties,
            filters,
        }])
        .await?;
        assert_eq!(
            hub.receive().await?,
            Packet::SubAck(1, vec![Reason(1); 2000])
        );
    }
    assert_eq!(hub.subscribe("one/more", 0).await?, 0x97);
    hub.disconnect().await?;
    let states = ["devices/10000/state", "devices/9999/state"].map(|name| message(name, name, 1));
    connect(cluster, 3, clean(""))
        .await?
        .publish_all(states.into_iter())
        .await?;
    let mut hub = connect(cluster, 2, persistent("hub")).await?;
    assert_eq!(hub.payloads(1).await?, ["devices/9999/state"]);
    Ok(())
}
