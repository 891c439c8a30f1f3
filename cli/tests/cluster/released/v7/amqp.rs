//! Exchanges, bindings, policies, and the states and delivery counts of AMQP messages.

use anyhow::{Context, Result, ensure};
use tidelog_amqp091::codec::method::ConfirmSelect;
use tidelog_client::Isolation;
use tidelog_messaging::Value;
use tidelog_tests::wait;

use super::{Opened, STAGES};
use crate::RECOVERY_TIMEOUT;
use crate::amqp::client::{Client, headers, refused};
use crate::amqp::same;

/// Each exchange, with a routing key that leads to the queue `routed`.
const ROUTES: [(&str, &str); 8] = [
    ("direct", "key"),
    ("fanout", ""),
    ("topic", "eu.shop.tea"),
    ("headers", ""),
    ("hash", "any"),
    ("chained", "key"),
    ("unbound", "any"),
    ("by-policy", "any"),
];

pub(super) async fn check(opened: &Opened<'_>) -> Result<()> {
    let address = opened.listener("amqp.listeners")?;
    for stage in STAGES {
        let mut client = Client::log_in(address, "guest\0guest", stage, 0).await?;
        check_messages(&mut client).await.context(stage)?;
        check_routes(&mut client).await.context(stage)?;

        // The delayed exchange keeps its message in a topic, and has not routed it.
        let topic = format!("{stage}.delayed");
        same(
            opened.values(&topic, Isolation::ReadCommitted).await?,
            ["in a century"],
        )?;
        wait::until(
            "the end of the exclusive queue",
            RECOVERY_TIMEOUT,
            async || refused(client.count("exclusive").await, "404").map(Some),
        )
        .await?;

        client.prefetch(2, false).await?;
        client
            .consume("history", &[("x-stream-offset", "first")])
            .await?;
        same(client.bodies(2).await?, ["one", "two"])?;
    }
    Ok(())
}

async fn check_messages(client: &mut Client) -> Result<()> {
    // The lease of `held` ends with the broker's earlier run.
    client.until_count("work", 3).await?;
    for (body, is_redelivered, failures) in [
        ("returned", true, Some(2)),
        ("held", true, Some(1)),
        ("new", false, None),
    ] {
        let message = client.get("work").await?.context(body)?;
        same(
            (&*message.body, message.is_redelivered),
            (body, is_redelivered),
        )?;
        let count = message.header("x-delivery-count").cloned();
        same((body, count), (body, failures.map(Value::I64)))?;
        same(message.header("size"), Some(&Value::I32(3)))?;
        same(message.header("urgent"), Some(&Value::Bool(true)))?;
        let id = message.properties.message_id.as_deref();
        same(id, Some(format!("id of {body}").as_bytes()))?;
    }
    ensure!(
        client.get("work").await?.is_none(),
        "a finished message is back"
    );

    let dead = client.get("dead").await?.context("the dead letter")?;
    same(&*dead.body, "rejected")?;
    same(
        dead.header("x-first-death-reason"),
        Some(&Value::text("rejected")),
    )?;
    same(client.count("dead").await?, 0)
}

async fn check_routes(client: &mut Client) -> Result<()> {
    client.call(ConfirmSelect::default()).await?;
    let properties = headers(&[("size", "3")]);
    for (exchange, key) in ROUTES {
        client
            .publish_to(exchange, key, &properties, exchange)
            .await?;
    }
    same(client.confirms(ROUTES.len() as u64).await?, [0; 0])?;
    same(
        client.drain("routed").await?,
        ROUTES.map(|(exchange, _)| exchange),
    )
}
