//! A restriction applies in every protocol, or is refused.

use super::{AUTHORIZER, cluster, contains, exchange, get, run, upgrade};
use crate::RECOVERY_TIMEOUT;
use crate::amqp::management::Api;
use crate::mqtt::client::{Client as _, clean, message, open};
use anyhow::{Result, ensure};
use serde_json::json;
use std::fs;
use std::net::SocketAddr;
use tidelog_client::{Admin, ClientConfig, ScramCredential, ScramHash};
use tidelog_mqtt::codec::Connect;
use tidelog_tests::browser::Browser;
use tidelog_tests::cluster::free_port;
use tidelog_tests::{Cluster, ClusterOptions, wait};

fn local_address() -> Result<SocketAddr> {
    Ok(([127, 0, 0, 1], free_port()?).into())
}

async fn add_user(cluster: &Cluster, name: &str) -> Result<()> {
    let admin = Admin::new(ClientConfig::new(&cluster.bootstrap())).await?;
    let credential = ScramCredential::new(ScramHash::Sha256);
    Ok(admin.set_password(name, "secret", credential).await?)
}

/// Only broker 1 has the routes in its settings. The other protocols are tried on broker 2, where the
/// console uses Kafka's protocol.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_acl_for_all_users_grants_only_the_subtree_of_a_device() -> Result<()> {
    let settings = [
        AUTHORIZER,
        ("super.users", "User:ANONYMOUS"),
        ("rest.enable", "true"),
    ];
    let mut cluster = cluster(3, &settings).await?;
    run(&cluster, "topic create devices")?;
    run(&cluster, "acl add --user * --topic devices --read --write")?;
    run(&cluster, "acl add --user * --group * --read")?;
    run(&cluster, "acl add --user backend --topic devices --read")?;
    run(&cluster, "acl add --user operator --topic devices --alter")?;
    for user in ["oven-1", "backend", "operator"] {
        add_user(&cluster, user).await?;
    }
    let (mqtt, redis) = (local_address()?, local_address()?);
    let of_mqtt = format!(
        "mqtt.listeners = 'SASL_PLAINTEXT://{mqtt}'\nmqtt.routes = 'devices/{{user}}/#=devices'\n"
    );
    let of_others = format!("redis.listeners = 'SASL_PLAINTEXT://{redis}'\n");
    for (id, settings) in [(1, of_mqtt), (2, of_others)] {
        let broker = cluster.broker_mut(id);
        broker.kill()?;
        fs::write(
            &broker.config_path,
            fs::read_to_string(&broker.config_path)? + &settings,
        )?;
        cluster.restart(id).await?;
    }

    let hello = Connect {
        user: Some("oven-1".into()),
        password: Some("secret".into()),
        ..clean("")
    };
    let (mut oven, mut member) = (open(mqtt, hello.clone()).await?, open(mqtt, hello).await?);
    assert_eq!(oven.subscribe("devices/oven-1/#", 1).await?, 1);
    assert_eq!(member.subscribe("$share/g/devices/#", 1).await?, 1);
    run(
        &cluster,
        "produce devices of-oven-2 --key devices/oven-2/cmd",
    )?;
    run(
        &cluster,
        "produce devices of-oven-1 --key devices/oven-1/cmd",
    )?;
    assert_eq!(oven.payloads(1).await?, ["of-oven-1"]);
    assert_eq!(member.payloads(1).await?, ["of-oven-1"]);
    member
        .publish(message("devices/oven-1/state", "hot", 1))
        .await?;
    assert_eq!(oven.payloads(1).await?, ["hot"]);

    let http = cluster.broker(2).http;
    let reads_by_redis = async |user: &str| {
        let request = format!("AUTH {user} secret\r\nXRANGE devices - +\r\nQUIT\r\n");
        let response = exchange(redis, request.as_bytes(), &[]).await?;
        anyhow::Ok(contains(&response, b"of-oven-2"))
    };
    wait::until(
        "broker 2 confines the device",
        RECOVERY_TIMEOUT,
        async || {
            Ok(
                (reads_by_redis("backend").await? && !reads_by_redis("oven-1").await?)
                    .then_some(()),
            )
        },
    )
    .await?;
    for (user, may_read) in [("oven-1", false), ("backend", true), ("operator", true)] {
        assert_eq!(reads_by_redis(user).await?, may_read, "Redis: {user}");
        let mut console = Browser::new(http);
        console
            .post(
                "/ui/login",
                &format!("name={user}&password=secret&next=/ui/"),
            )
            .await?;
        let page = console.get("/ui/topics/devices").await?;
        assert_eq!(
            page.text.contains("of-oven-2"),
            may_read,
            "console: {user}: {}",
            page.text
        );
    }
    let write = "AUTH oven-1 secret\r\nXADD devices * a b\r\nQUIT\r\n";
    ensure!(contains(
        &exchange(redis, write.as_bytes(), &[]).await?,
        b"-NOPERM"
    ));
    // The Base64 of oven-1:secret.
    let login = "Authorization: Basic b3Zlbi0xOnNlY3JldA==\r\n";
    let events = get(http, "/topics/devices/events", login).await?;
    ensure!(events.starts_with("HTTP/1.1 403"), "{events}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_permission_that_would_not_be_enforced_is_refused() -> Result<()> {
    let address = local_address()?;
    let listener = format!("SASL_PLAINTEXT://{address}");
    let cluster = cluster(1, &[("amqp.management.listeners", &listener)]).await?;
    add_user(&cluster, "root").await?;
    let api = Api::new(address, "root:secret");
    let administrator = json!({"password": "secret", "tags": "administrator"});
    api.expect(201, "PUT users/ann", administrator).await?;
    let billing = json!({"configure": "^billing", "write": "^billing", "read": "^billing"});
    let refusal = api.expect(400, "PUT permissions/%2F/ann", billing).await?;
    ensure!(
        refusal.to_string().contains("authorizer.class.name"),
        "{refusal}"
    );
    api.status(404, "GET permissions/%2F/ann").await?;
    // The permission that an administrator gets in its new virtual host must not fail the request.
    Api::new(address, "ann:secret")
        .expect(201, "PUT vhosts/new", json!({}))
        .await?;
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_foreign_page_opens_no_websocket_without_sasl() -> Result<()> {
    const LISTENERS: &[&str] = &[
        "amqp.listeners",
        "mqtt.websocket.listeners",
        "stomp.websocket.listeners",
    ];
    let start = |settings| {
        Cluster::start_with(ClusterOptions {
            brokers: 1,
            listeners: LISTENERS,
            settings,
            ..ClusterOptions::default()
        })
    };
    let status = async |address, origin: &str| {
        let request = upgrade(
            address,
            &format!("Origin: {origin}\r\nUser-Agent: Mozilla/5.0\r\n"),
        );
        let response = exchange(address, &request, &[b"\r\n\r\n"]).await?;
        anyhow::Ok(String::from_utf8_lossy(&response[9..12]).into_owned())
    };
    const PAGE: &str = "https://app.example";
    let listed = vec![("websocket.origins".to_owned(), format!("'{PAGE}'"))];
    for (settings, expected) in [(Vec::new(), "403"), (listed, "101")] {
        let cluster = start(settings).await?;
        for setting in LISTENERS.iter().rev() {
            let address = cluster.broker(1).listener(setting)?;
            assert_eq!(status(address, PAGE).await?, expected, "{setting}");
            assert_eq!(
                status(address, "https://other.example").await?,
                "403",
                "{setting}"
            );
            assert_eq!(
                status(address, "http://localhost:3000").await?,
                "101",
                "{setting}"
            );
        }
    }
    let secured = local_address()?;
    let listener = format!("SASL_PLAINTEXT://{secured}");
    let _with_sasl = cluster(1, &[("mqtt.websocket.listeners", &listener)]).await?;
    assert_eq!(status(secured, PAGE).await?, "101");
    Ok(())
}
