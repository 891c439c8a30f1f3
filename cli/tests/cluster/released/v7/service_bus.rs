//! Service Bus: session state, a deferred message with an annotation, and a topic with a rule.

use anyhow::{Context, Result};
use tidelog_amqp10::codec::Item;
use tidelog_amqp10::codec::descriptor::{ATTACH, SOURCE, TARGET};
use tidelog_amqp10::message::Sections;

use super::{Opened, STAGES};
use crate::amqp::same;
use crate::amqp10::client::{Client, WIDE};

/// The handles of the links.
const TOKENS: u32 = 0;
const SENDER: u32 = 1;
const RECEIVER: u32 = 2;
const SESSION: u32 = 3;
/// The position of the filters among the fields of a source.
const FILTER: usize = 7;

/// Connects with a link to `$cbs`, by which the broker recognizes Azure's clients.
async fn connect(opened: &Opened<'_>, target: &str, source: &str) -> Result<Client> {
    let mut client = Client::connect(opened.listener("amqp.listeners")?).await?;
    client.attach(TOKENS, false, "$cbs");
    client.attach(SENDER, false, target);
    client.attach(RECEIVER, true, source);
    client.flow(WIDE, (RECEIVER, 1), false);
    for _ in [TOKENS, SENDER, RECEIVER] {
        client.expect(ATTACH).await?;
    }
    Ok(client)
}

async fn connect_to_management(opened: &Opened<'_>, queue: &str) -> Result<Client> {
    let node = format!("{queue}/$management");
    connect(opened, &node, &node).await
}

async fn call(client: &mut Client, operation: &str, fields: Vec<(&str, Item)>) -> Result<Item> {
    let operation = format!("com.microsoft:{operation}");
    let request = Sections {
        application_properties: Item::map(vec![("operation", operation.into())]),
        ..Sections::with_value(Item::map(fields))
    };
    client.publish(SENDER, &request.encode()).await?;
    let response = client.receive(&[]).await?;
    let status = response.application_properties.get("statusDescription");
    same(status.text(), Some("OK"))?;
    response.value().ok().context("a malformed response")
}

pub(super) async fn check(opened: &Opened<'_>) -> Result<()> {
    for stage in STAGES {
        check_session(opened, stage).await.context(stage)?;
        check_deferred(opened, stage).await.context(stage)?;
        check_topic(opened, stage).await.context(stage)?;
    }
    Ok(())
}

async fn check_session(opened: &Opened<'_>, stage: &str) -> Result<()> {
    let queue = format!("{stage}-carts");
    let mut client = connect_to_management(opened, &queue).await?;
    let mut source = vec![Item::Null; FILTER + 1];
    source[0] = queue.into();
    source[FILTER] = Item::fields(vec![("com.microsoft:session-filter", "ann".into())]);
    let mut attach = vec![
        "session".into(),
        SESSION.into(),
        true.into(),
        Item::Null,
        Item::Null,
    ];
    attach.extend([
        Item::composite(SOURCE, source),
        Item::composite(TARGET, Vec::new()),
    ]);
    client.send(ATTACH, attach, &[]);
    client.expect(ATTACH).await?;
    let response = call(
        &mut client,
        "get-session-state",
        vec![("session-id", "ann".into())],
    )
    .await?;
    same(
        response.get("session-state"),
        &Item::Binary("two items".into()),
    )?;
    client.flow(WIDE, (SESSION, 1), false);
    same(client.receive(&[]).await?.body, "tea")
}

async fn check_deferred(opened: &Opened<'_>, stage: &str) -> Result<()> {
    let mut client = connect_to_management(opened, &format!("{stage}-parked")).await?;
    let number = opened.value(&format!("service_bus.{stage}.deferred"))?;
    let numbers = Item::Array(vec![Item::I64(number.as_i64().context("a number")?)]);
    let fields = vec![("sequence-numbers", numbers)];
    let response = call(&mut client, "receive-by-sequence-number", fields).await?;
    let encoded = response.get("messages").at(0).get("message").bytes();
    let message = Sections::decode(encoded.context("a message")?);
    let message = message.ok().context("a malformed message")?;
    same(&message.body, "deferred")?;
    same(
        message.application_properties.get("reason").text(),
        Some("out of stock"),
    )
}

async fn check_topic(opened: &Opened<'_>, stage: &str) -> Result<()> {
    let topic = format!("{stage}-bills");
    let mut client = connect(opened, &topic, &format!("{topic}/Subscriptions/large")).await?;
    for total in [5, 500] {
        let message = Sections {
            application_properties: Item::map(vec![("total", Item::I32(total))]),
            body: total.to_string().into(),
            ..Sections::default()
        };
        client.publish(SENDER, &message.encode()).await?;
    }
    same(client.receive(&[]).await?.body, "500")
}
