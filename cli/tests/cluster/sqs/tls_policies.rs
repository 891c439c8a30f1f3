//! Policies that demand TLS, on a plaintext listener. `tests/interop/applications/terraform-aws` uses
//! one with TLS too.

use super::client::{arn, bodies, fails};
use super::connect;
use crate::amqp::{same, scenarios};
use anyhow::Result;
use serde_json::json;
use tidelog_tests::Cluster;

pub async fn run(cluster: &Cluster) -> Result<()> {
    scenarios!(cluster; a_queue_refuses_the_denied_actions, a_topic_refuses_publishes)
}

fn denying(action: &str) -> String {
    let condition = json!({"Bool": {"aws:SecureTransport": "false"}});
    let statement = json!({"Sid": "tls", "Effect": "Deny", "Principal": "*", "Action": action, "Condition": condition});
    json!({"Statement": [statement]}).to_string()
}

async fn a_queue_refuses_the_denied_actions(cluster: &Cluster) -> Result<()> {
    let (client, other, queue) = (connect(cluster, 1)?, connect(cluster, 2)?, "private");
    let lockout = client
        .create(queue, json!({"Policy": denying("sqs:*")}))
        .await;
    fails(lockout, "could then neither read nor change the policy")?;
    client
        .create(queue, json!({"Policy": denying("sqs:SendMessage")}))
        .await?;
    fails(
        other.send(queue, "a").await,
        "allows SendMessage only over TLS",
    )?;
    let batch = json!({"Entries": [{"Id": "a", "MessageBody": "a"}]});
    fails(
        other.call("SendMessageBatch", queue, batch).await,
        "AccessDenied",
    )?;
    let permission = json!({"Label": "more", "AWSAccountIds": ["1"], "Actions": ["SendMessage"]});
    client.call("AddPermission", queue, permission).await?;
    fails(other.send(queue, "a").await, "AccessDenied")?;

    // The broker's own deliveries cross no listener.
    let topic = client.create_topic("to-private").await?;
    client
        .subscribe(&topic, &arn(queue), &[("RawMessageDelivery", "true")])
        .await?;
    client.publish(&topic, "b").await?;
    same(bodies(&other.take(queue, 1).await?), ["b"])?;
    client
        .call("RemovePermission", queue, json!({"Label": "tls"}))
        .await?;
    other.send(queue, "c").await.map(drop)
}

async fn a_topic_refuses_publishes(cluster: &Cluster) -> Result<()> {
    let (client, other) = (connect(cluster, 1)?, connect(cluster, 3)?);
    let topic = client.create_topic("private").await?;
    let set = async |policy: &str| {
        let parameters = [
            ("TopicArn", &*topic),
            ("AttributeName", "Policy"),
            ("AttributeValue", policy),
        ];
        client.query("SetTopicAttributes", &parameters).await
    };
    set(&denying("SNS:Publish")).await?;
    fails(other.publish(&topic, "a").await, "AuthorizationError")?;
    fails(
        set(&denying("SNS:Publish").replace("false", "true")).await,
        "The only Deny",
    )?;
    set("").await?;
    other.publish(&topic, "a").await.map(drop)
}
