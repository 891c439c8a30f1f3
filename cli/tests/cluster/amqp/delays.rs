//! Delayed exchanges behave as RabbitMQ's plugin does.

use super::client::{Client, headers};
use super::{cluster, connect, same, scenarios};
use anyhow::{Result, ensure};
use std::time::Instant;
use tidelog_amqp091::codec::Properties;
use tidelog_amqp091::codec::method::*;
use tidelog_messaging::Value;
use tidelog_tests::Cluster;

/// Declares a delayed exchange, and a queue of the same name that is bound to it.
async fn delayed(cluster: &Cluster, name: &str, arguments: &[(&str, &str)]) -> Result<Client> {
    let mut client = connect(cluster, 1).await?;
    client
        .exchange(name, "x-delayed-message", &[("x-delayed-type", "fanout")])
        .await?;
    client.declare(name, arguments).await?;
    client.bind(name, name, "", &[]).await?;
    Ok(client)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_delayed_exchange_delays_on_every_route_and_loses_nothing() -> Result<()> {
    scenarios!(&cluster(1).await?;
        the_expiry_begins_after_the_delay,
        a_message_without_a_delay_is_refused_by_a_full_queue,
        bindings_and_dead_letters_are_delayed_too,
    )
}

async fn the_expiry_begins_after_the_delay(cluster: &Cluster) -> Result<()> {
    let mut client = delayed(
        cluster,
        "brief",
        &[
            ("x-dead-letter-exchange", ""),
            ("x-dead-letter-routing-key", "expired"),
        ],
    )
    .await?;
    client.declare("expired", &[]).await?;
    let properties = Properties {
        expiration: Some(b"1".to_vec()),
        ..headers(&[("x-delay", "300")])
    };
    client.publish_to("brief", "", &properties, "").await?;
    client.until_count("expired", 1).await
}

async fn a_message_without_a_delay_is_refused_by_a_full_queue(cluster: &Cluster) -> Result<()> {
    let mut client = delayed(
        cluster,
        "small",
        &[("x-max-length", "2"), ("x-overflow", "reject-publish")],
    )
    .await?;
    client.call(ConfirmSelect::default()).await?;
    for _ in 0..4 {
        client
            .publish_to("small", "", &Properties::default(), "")
            .await?;
    }
    same(client.confirms(4).await?, [3, 4])
}

async fn bindings_and_dead_letters_are_delayed_too(cluster: &Cluster) -> Result<()> {
    let mut client = delayed(cluster, "behind", &[]).await?;
    client.exchange("front", "fanout", &[]).await?;
    let (destination, source) = ("behind".to_owned(), "front".to_owned());
    client
        .call(ExchangeBind {
            destination,
            source,
            ..Default::default()
        })
        .await?;
    client
        .declare(
            "dying",
            &[("x-message-ttl", "0"), ("x-dead-letter-exchange", "behind")],
        )
        .await?;
    client.consume("behind", &[]).await?;
    for (exchange, key) in [("front", ""), ("", "dying")] {
        let began = Instant::now();
        client
            .publish_to(exchange, key, &headers(&[("x-delay", "700")]), "")
            .await?;
        let message = client.delivery().await?;
        ensure!(began.elapsed().as_millis() >= 699, "delivered early");
        same(message.header("x-delay"), Some(&Value::I32(-700)))?;
    }
    Ok(())
}
