//! AMQP 1.0, where third-party clients do not go: flow control, bad input and refused tokens.

mod administration;
pub mod client;
mod stream_filters;

use crate::amqp::same;
use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use client::{Client, WIDE};
use ring::hmac;
use std::net::SocketAddr;
use tidelog_amqp10::codec::Item;
use tidelog_amqp10::codec::descriptor::*;
use tidelog_amqp10::message::Sections;
use tidelog_tests::cluster::free_port;
use tidelog_tests::{Cluster, ClusterOptions};

const UNAUTHORIZED: &str = "amqp:unauthorized-access";

#[tokio::test(flavor = "multi_thread")]
async fn transfers_follow_the_window_and_bad_input_is_refused() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        listeners: &["amqp.listeners"],
        ..ClusterOptions::default()
    })
    .await?;
    let mut client = Client::connect(cluster.broker(1).listener("amqp.listeners")?).await?;
    let message = Sections {
        body: vec![7; 2000].into(),
        ..Sections::default()
    };
    client.attach(0, false, "jobs");
    client.transfer(0, &Sections::default().encode(), true);
    same(client.publish(0, &message.encode()).await?, Some(ACCEPTED))?;
    same(client.publish(0, b"no message").await?, Some(REJECTED))?;

    client.attach(1, true, "jobs");
    client.flow(1, (1, 5), true);
    let first = client.expect(TRANSFER).await?;
    client.flow(0, (1, 5), false);
    client.expect(FLOW).await?;
    client.flow(WIDE, (1, 5), true);
    same(client.receive(&first.payload).await?.body, message.body)?;
    let drained = client.expect(FLOW).await?.performative;
    same(&drained.items()[5..7], [Item::U32(5), Item::U32(0)])?;
    let outcome = Item::composite(ACCEPTED, Vec::new());
    client.send(
        DISPOSITION,
        vec![
            true.into(),
            Item::U32(0),
            Item::Null,
            false.into(),
            outcome.clone(),
        ],
        &[],
    );
    same(
        client.expect(DISPOSITION).await?.performative.at(4),
        &outcome,
    )?;

    // A receiver that has withdrawn its credit keeps no message from another.
    client.flow(WIDE, (1, 10), false);
    client.expect(FLOW).await?;
    client.flow(WIDE, (1, 5), false);
    client.publish(0, &Sections::default().encode()).await?;
    client.attach(3, true, "jobs");
    client.flow(WIDE, (3, 1), false);
    same(
        client.expect(TRANSFER).await?.performative.at(0).uint(),
        Some(3),
    )?;

    client.attach(2, true, "/queues/missing");
    same(client.expect(ATTACH).await?.performative.at(5), &Item::Null)?;
    same(client.condition(DETACH).await?, "amqp:not-found")?;
    for _ in 0..200 {
        client.send(
            TRANSFER,
            vec![
                Item::U32(0),
                Item::U32(2),
                Item::Null,
                Item::Null,
                Item::Null,
                true.into(),
            ],
            &[0; 100_000],
        );
    }
    same(
        client.condition(DETACH).await?,
        "amqp:link:message-size-exceeded",
    )?;
    client.unsent.extend([255, 255, 255, 255, 2, 0, 0, 0]);
    same(
        client.condition(CLOSE).await?,
        "amqp:connection:framing-error",
    )
}

/// A shared access signature for an entity, or with the empty name for all.
pub fn signature((id, secret): (&str, &str), entity: &str, expiry: u32) -> String {
    let resource = format!("sb%3A%2F%2Flocalhost%2F{entity}");
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    let signature = STANDARD.encode(hmac::sign(&key, format!("{resource}\n{expiry}").as_bytes()));
    format!("SharedAccessSignature sr={resource}&sig={signature}&se={expiry}&skn={id}")
}

async fn put_token(
    client: &mut Client,
    key: (&str, &str),
    entity: &str,
    expiry: u32,
) -> Result<Option<i64>> {
    let token = signature(key, entity, expiry);
    let request = Sections {
        application_properties: Item::map(vec![("operation", "put-token".into())]),
        ..Sections::with_value(token.into())
    };
    client.publish(0, &request.encode()).await?;
    Ok(client
        .receive(&[])
        .await?
        .application_properties
        .get("status-code")
        .integer())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_access_key_opens_what_its_token_and_its_acls_allow_until_it_is_revoked() -> Result<()> {
    let [amqp, stomp] =
        [free_port()?, free_port()?].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    let settings = [
        ("amqp.listeners", format!("SASL_PLAINTEXT://{amqp}")),
        ("stomp.listeners", format!("SASL_PLAINTEXT://{stomp}")),
        ("delegation.token.secret.key", "a shared secret".to_owned()),
        (
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned(),
        ),
        ("super.users", "User:ANONYMOUS".to_owned()),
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
    let run = |line: &str| cluster.command(&Vec::from_iter(line.split(' ')));
    for line in [
        "user add ann --generate",
        "queue create jobs",
        "queue create jobs2",
        "acl add --user ann --producer --topic jobs --prefix",
    ] {
        run(line)?;
    }
    let key: serde_json::Value = serde_json::from_str(&run("user key create ann --output json")?)?;
    let key @ (id, secret) = key["id"]
        .as_str()
        .zip(key["secret"].as_str())
        .context("a key")?;

    let mut client = Client::connect(amqp).await?;
    client.attach(0, false, "$cbs");
    client.attach(1, true, "$cbs");
    client.flow(WIDE, (1, 100), false);
    same(
        put_token(&mut client, (id, "wrong"), "jobs", u32::MAX).await?,
        Some(401),
    )?;
    same(put_token(&mut client, key, "jobs", 1).await?, Some(401))?;
    client.attach(2, false, "jobs");
    same(client.condition(DETACH).await?, UNAUTHORIZED)?;
    same(
        put_token(&mut client, key, "jobs", u32::MAX).await?,
        Some(200),
    )?;
    client.attach(3, false, "amqps://localhost/jobs");
    same(
        client.publish(3, &Sections::default().encode()).await?,
        Some(ACCEPTED),
    )?;
    client.attach(4, false, "jobs2");
    same(client.condition(DETACH).await?, UNAUTHORIZED)?;
    client.attach(5, true, "jobs");
    client.flow(WIDE, (5, 1), false);
    same(client.condition(DETACH).await?, UNAUTHORIZED)?;

    let connect = async |secret| {
        crate::stomp::Client::connect(stomp, &format!("login:{id}\npasscode:{secret}\n")).await
    };
    ensure!(connect("wrong").await.is_err());
    connect(secret)
        .await?
        .fails("SUBSCRIBE\nid:1\ndestination:/queue/jobs\n\n\0", "refused")
        .await?;
    let other = connect(secret).await?;
    run(&format!("user key delete {id}"))?;
    other.fails("", "access key").await?;
    same(client.condition(CLOSE).await?, "amqp:connection:forced")
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_client_id_has_one_connection_in_the_cluster() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 3,
        listeners: &["amqp.listeners"],
        ..ClusterOptions::default()
    })
    .await?;
    let at = |broker| cluster.broker(broker).listener("amqp.listeners");
    let mut first = Client::connect_as(at(1)?, "app").await?;
    first.expect(BEGIN).await?;
    for broker in [1, 2] {
        let mut second = Client::connect_as(at(broker)?, "app").await?;
        let close = second.expect(CLOSE).await?.performative;
        ensure!(close.at(0).at(2).get("invalid-field").text() == Some("container-id"));
    }
    Client::connect_as(at(2)?, "other")
        .await?
        .expect(BEGIN)
        .await?;
    first.send(CLOSE, vec![Item::Null], &[]);
    first.expect(CLOSE).await?;
    Client::connect_as(at(2)?, "app")
        .await?
        .expect(BEGIN)
        .await?;
    Ok(())
}
