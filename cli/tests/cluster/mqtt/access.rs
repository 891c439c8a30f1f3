//! Passwords, ACLs, users' subtrees and quotas.

use super::client::*;
use super::{cluster, run};
use crate::RECOVERY_TIMEOUT;
use anyhow::Result;
use std::net::SocketAddr;
use tidelog_client::{Admin, ClientConfig, ScramCredential, ScramHash};
use tidelog_mqtt::codec::{Connect, Packet, Version};
use tidelog_tests::cluster::free_port;
use tidelog_tests::wait;

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn users_reach_only_their_own_sessions_and_topics() -> Result<()> {
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()?));
    let settings = [
        ("mqtt.listeners", &*format!("SASL_PLAINTEXT://{address}")),
        ("mqtt.routes", "d/{user}/#=devices,#=mqtt"),
        (
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        ),
        ("super.users", "User:ANONYMOUS;User:ann"),
    ];
    let cluster = cluster(1, &settings).await?;
    run(
        &cluster,
        "acl add --user bob --topic devices --read --write",
    )?;
    run(
        &cluster,
        "acl add --user bob --group mqtt-share.own.* --read",
    )?;
    let admin = Admin::new(ClientConfig::new(&cluster.bootstrap())).await?;
    for user in ["ann", "bob"] {
        admin
            .set_password(user, "secret", ScramCredential::new(ScramHash::Sha256))
            .await?;
    }
    let log_in = |user: &str, hello| {
        open(
            address,
            Connect {
                user: Some(user.into()),
                password: Some("secret".into()),
                ..hello
            },
        )
    };
    let old = || Connect {
        version: Version::V311,
        ..clean("")
    };
    assert_fails(open(address, clean("")).await, "0x86");
    assert_fails(log_in("eve", old()).await, "0x04");
    let mut ann = log_in("ann", persistent("anns")).await?;
    assert_fails(log_in("bob", clean("anns")).await, "0x87");
    assert_fails(
        log_in("bob", with_will(clean(""), "d/ann/x", 0)).await,
        "0x87",
    );

    let mut bob = log_in("bob", persistent("bobs")).await?;
    for name in ["other", "d/ann/x", "$kafka/devices/d/ann/x"] {
        assert_fails(bob.publish(message(name, "", 1)).await, "0x87");
        assert_eq!(bob.subscribe(name, 1).await?, 0x87);
        let mut bob = log_in("bob", old()).await?;
        assert_eq!(bob.subscribe(name, 1).await?, 0x80);
        assert_fails(bob.publish(message(name, "", 1)).await, "closed");
    }
    bob.publish(message("d/bob/x", "", 1)).await?;
    // The counters need Describe on the cluster.
    let mut monitor = log_in("bob", clean("")).await?;
    assert_eq!(monitor.subscribe("$SYS/#", 0).await?, 0);
    for name in ["$SYS/broker/version", "$SYS/broker/uptime"] {
        assert_eq!(monitor.delivery().await?.topic, name);
    }
    monitor.disconnect().await?;
    let mut member = log_in("bob", clean("")).await?;
    assert_eq!(member.subscribe("$share/other/d/#", 1).await?, 0x87);
    assert_eq!(member.subscribe("$share/own/d/#", 1).await?, 1);
    let all = || {
        ["other", "d/ann/x", "d/bob/x"]
            .map(|name| retained(name, name))
            .into_iter()
    };
    ann.publish_all(all()).await?;
    assert_eq!(bob.subscribe("#", 1).await?, 1);
    assert_eq!(bob.payloads(1).await?, ["d/bob/x"]);
    ann.publish_all(all()).await?;
    assert_eq!(bob.payloads(1).await?, ["d/bob/x"]);
    assert_eq!(member.payloads(2).await?, ["d/bob/x"; 2]);

    run(&cluster, "acl add --user bob --topic devices --read --deny")?;
    let is_revoked = async || {
        Ok((log_in("bob", clean("")).await?.subscribe("#", 0).await? == 0x87).then_some(()))
    };
    wait::until("the revocation", RECOVERY_TIMEOUT, is_revoked).await?;
    ann.publish_all(all()).await?;
    assert_fails(bob.receive().await, "0x87");
    let mut bob = log_in("bob", persistent("bobs")).await?;
    assert!(!bob.has_session);

    // The message uses up the quota for many minutes, so the broker never reads the ping.
    run(&cluster, "quota set --user bob --produce 1000")?;
    bob.publish(message("d/bob/x", &"x".repeat(1_000_000), 1))
        .await?;
    bob.send(&[Packet::PingReq]).await?;
    run(&cluster, "user remove bob")?;
    assert_fails(bob.receive().await, "0x87");
    Ok(())
}
