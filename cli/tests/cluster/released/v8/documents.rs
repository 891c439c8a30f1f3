//! Pub/Sub's schemas, SQS's policies and Service Bus's actions. The descriptions have Pub/Sub's IAM
//! policies and signing keys.

use anyhow::Result;
use serde_json::json;
use tidelog_amqp10::codec::Item;
use tidelog_amqp10::codec::descriptor::ATTACH;
use tidelog_amqp10::message::Sections;

use super::Opened;
use crate::amqp::same;
use crate::amqp10::client::{Client, WIDE};
use crate::pubsub::client::{connect, message};
use crate::sqs::{self, client::fails};

/// The handles of the links.
const TOKENS: u32 = 0;
const SENDER: u32 = 1;
const RECEIVER: u32 = 2;

pub(super) async fn check(opened: &Opened<'_>, stage: &str) -> Result<()> {
    let (client, topic) = (
        connect(opened.cluster, 1, "shop")?,
        format!("{stage}-sales"),
    );
    let publish = async |data: &str| {
        let messages = vec![message(data, "", json!({}))];
        client.publish_to(&topic, messages).await
    };
    publish(r#"{"id": 7}"#).await?;
    fails(publish(r#"{"id": "seven"}"#).await, "INVALID_ARGUMENT")?;

    let (client, queue) = (sqs::connect(opened.cluster, 1)?, format!("{stage}-secure"));
    fails(client.send(&queue, "without TLS").await, "AccessDenied")?;

    check_action(opened, stage).await
}

async fn check_action(opened: &Opened<'_>, stage: &str) -> Result<()> {
    let topic = format!("{stage}-bills");
    let mut client = Client::connect(opened.amqp).await?;
    // The broker recognizes Azure's clients by this link.
    client.attach(TOKENS, false, "$cbs");
    client.attach(SENDER, false, &topic);
    client.attach(RECEIVER, true, &format!("{topic}/Subscriptions/large"));
    client.flow(WIDE, (RECEIVER, 1), false);
    for _ in [TOKENS, SENDER, RECEIVER] {
        client.expect(ATTACH).await?;
    }
    let bill = Sections {
        application_properties: Item::map(vec![("total", Item::I32(500))]),
        body: "a bill".to_owned().into(),
        ..Sections::default()
    };
    client.publish(SENDER, &bill.encode()).await?;
    let copy = client.receive(&[]).await?;
    same(
        copy.application_properties.get("size").text(),
        Some("large"),
    )
}
