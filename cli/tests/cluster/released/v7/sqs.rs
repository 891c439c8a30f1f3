//! SQS's leases, receive counts, dead letters and deduplication ids, and SNS's subscriptions.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::{Opened, text};
use crate::amqp::same;
use crate::sqs::client::{Client, arn, bodies, element};

pub(super) async fn check(opened: &Opened<'_>) -> Result<()> {
    let client = Client {
        address: opened.services.sqs.to_string(),
        key: None,
    };
    check_queues(opened, &client).await?;
    check_topics(opened, &client).await
}

async fn check_queues(opened: &Opened<'_>, client: &Client) -> Result<()> {
    let attributes = client.attributes("orders").await?;
    same(&attributes["VisibilityTimeout"], "600")?;
    let redrive: Value = text(&attributes["RedrivePolicy"])?.parse()?;
    same(
        redrive,
        json!({"deadLetterTargetArn": arn("orders-dead"), "maxReceiveCount": 5}),
    )?;
    let tags = client.call("ListQueueTags", "orders", json!({})).await?;
    same(&tags["Tags"], &json!({"team": "sales"}))?;

    // The lease in the journal has ended, and the one in the checkpoint has not.
    client.until_counts("orders", [1, 1, 1]).await?;
    let returned = client.take("orders", 1).await?;
    same(bodies(&returned), ["returned"])?;
    same(&returned[0]["Attributes"]["ApproximateReceiveCount"], "3")?;
    let size = &returned[0]["MessageAttributes"]["size"];
    same(
        (&size["DataType"], &size["StringValue"]),
        (&json!("Number"), &json!("3")),
    )?;
    let leased = json!({"ReceiptHandle": opened.value("sqs.leased")?});
    client.delete("orders", &leased).await?;
    client.until_counts("orders", [0, 0, 1]).await?;
    same(bodies(&client.take("orders-dead", 1).await?), ["exhausted"])?;

    for body in ["a1", "a3"] {
        client.send("steps.fifo", body).await?;
    }
    let steps = client
        .receive("steps.fifo", json!({"MaxNumberOfMessages": 10}))
        .await?;
    same(bodies(&steps), ["a1", "a2", "a3"])
}

async fn check_topics(opened: &Opened<'_>, client: &Client) -> Result<()> {
    let topic = opened.text("sns.topic")?;
    for body in ["b is filtered", "a is delivered"] {
        client.publish(&topic, body).await?;
    }
    same(
        bodies(&client.take("notices", 1).await?),
        ["a is delivered"],
    )?;
    client.until_counts("notices", [0, 0, 0]).await?;

    // The listing has the ARN only if the subscription is confirmed.
    let quiet = topic.replace(":news", ":quiet");
    let listed = client
        .query("ListSubscriptionsByTopic", &[("TopicArn", &quiet)])
        .await?;
    same(
        element(&listed, "SubscriptionArn")?,
        opened.text("sns.http.subscription")?,
    )?;
    ensure!(
        listed.contains(&opened.text("sns.http.endpoint")?),
        "{listed}"
    );
    Ok(())
}
