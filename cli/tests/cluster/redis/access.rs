//! Passwords, ACLs, quotas and the limit on streams.

use super::client::{Client, column};
use super::run;
use anyhow::Result;
use serde_json::json;
use std::net::SocketAddr;
use tidelog_client::{Admin, ClientConfig, ScramCredential, ScramHash};
use tidelog_tests::cluster::free_port;
use tidelog_tests::{Cluster, ClusterOptions};

async fn secured(address: SocketAddr) -> Result<Cluster> {
    let settings = [
        ("redis.listeners", &*format!("SASL_PLAINTEXT://{address}")),
        ("redis.max.streams", "2"),
        ("redis.flush.enable", "true"),
        (
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        ),
        ("super.users", "User:ANONYMOUS;User:default"),
    ];
    let settings = settings
        .map(|(name, value)| (name.to_owned(), format!("'{value}'")))
        .into();
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        settings,
        ..ClusterOptions::default()
    })
    .await?;
    run(&cluster, "acl add --user bob --topic jobs --read --write")?;
    run(&cluster, "acl add --user bob --group redis.jobs.own --read")?;
    let admin = Admin::new(ClientConfig::new(&cluster.bootstrap())).await?;
    for user in ["default", "bob"] {
        admin
            .set_password(user, "secret", ScramCredential::new(ScramHash::Sha256))
            .await?;
    }
    Ok(cluster)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn users_reach_only_their_streams_and_groups() -> Result<()> {
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()?));
    let cluster = secured(address).await?;
    let (mut admin, mut bob) = (Client::open(address).await?, Client::open(address).await?);
    for command in [
        "PING",
        "XADD jobs * a b",
        "MULTI",
        "HELLO 3",
        "CLIENT ID",
        "CLIENT SETNAME a",
    ] {
        bob.fails(command, "NOAUTH").await?;
    }
    bob.fails("AUTH bob wrong", "WRONGPASS").await?;
    Client::open(address)
        .await?
        .fails(&format!("AUTH {:020000}", 0), "Protocol error")
        .await?;
    bob.fails("HELLO 2 AUTH bob secret\nXADD jobs * a b", "NOPERM")
        .await?;
    admin.call("AUTH secret\nXADD hidden * a b\nXGROUP CREATE jobs own 0 MKSTREAM\nXGROUP CREATE jobs other 0").await?;
    admin.fails("XADD third * a b", "redis.max.streams").await?;

    for command in [
        "XADD hidden * a b",
        "XRANGE hidden - +",
        "XREAD STREAMS absent 0",
        "EXISTS hidden",
        "XINFO STREAM hidden",
        "XADD jobs MAXLEN 0 * a b",
        "XTRIM jobs MAXLEN 0",
        "XDEL jobs 1",
        "TTL hidden",
        "DEL jobs",
        "FLUSHALL",
        "XREADGROUP GROUP other c STREAMS jobs >",
        "XACK jobs other 1",
        "XGROUP CREATE jobs new 0",
        "XGROUP DESTROY jobs own",
    ] {
        bob.fails(command, "NOPERM").await?;
        if command != "FLUSHALL" {
            bob.call("MULTI\nXADD jobs * a b").await?;
            bob.fails(command, "NOPERM").await?;
            bob.fails("EXEC", "EXECABORT").await?;
        }
    }
    bob.fails("MULTI\nSELECT 1\nXADD jobs * a b", "NOPERM")
        .await?;
    assert_eq!(bob.call("DISCARD\nXLEN jobs").await?, 0);
    bob.fails("XGROUP CREATE jobs own 0", "BUSYGROUP").await?;
    assert_eq!(bob.call("KEYS *").await?, json!(["jobs"]));
    assert_eq!(bob.call("DBSIZE").await?, 1);
    let clients = bob.call("CLIENT LIST").await?;
    assert_eq!(clients.as_str().unwrap().lines().count(), 1, "{clients}");
    assert_eq!(bob.call("SCAN 0").await?, json!(["0", ["jobs"]]));
    assert_eq!(
        column(&bob.call("XINFO GROUPS jobs").await?, 1),
        json!(["own"])
    );
    let ids = bob.add("jobs", 1).await?;
    bob.send(&"XREADGROUP GROUP own c BLOCK 0 STREAMS jobs >\n".repeat(2))
        .await?;
    assert_eq!(column(&bob.receive().await?[0][1], 0), json!(ids));
    run(&cluster, "acl add --user bob --topic jobs --read --deny")?;
    bob.fails("", "NOPERM").await?;
    admin
        .fails("AUTH bob secret", "cannot change its user")
        .await?;
    admin.fails("", "closed").await?;

    // The entry uses up the quota for many minutes, so the broker never reads the ping.
    run(&cluster, "quota set --user bob --produce 1000")?;
    bob.call(&format!("XADD jobs * value {}", "x".repeat(1_000_000)))
        .await?;
    bob.send("PING").await?;
    run(&cluster, "user remove bob")?;
    bob.fails("", "closed").await
}
