//! A Pub/Sub subscription's lease, delivery attempts and receipt, and a snapshot.

use anyhow::Result;
use serde_json::json;

use super::Opened;
use crate::amqp::same;
use crate::pubsub::client::{all_data, connect};
use crate::sqs::client::fails;

pub(super) async fn check(opened: &Opened<'_>) -> Result<()> {
    let client = connect(opened.cluster, 1, "shop")?;
    let returned = client.take("sub", 1).await?;
    same(all_data(&returned), "returned")?;
    same(&returned[0]["deliveryAttempt"], &json!(3))?;
    same(&returned[0]["message"]["attributes"]["region"], "eu")?;
    same(all_data(&client.ready().await?), "")?;

    // With exactly-once delivery, only the ack id of a lease that still lasts is accepted.
    let stored = |name| anyhow::Ok([json!({"ackId": opened.value(name)?})]);
    client.extend(&stored("pubsub.leased")?, 600).await?;
    client.ack(&stored("pubsub.leased")?).await?;
    fails(
        client.ack(&stored("pubsub.superseded")?).await,
        "INVALID_ACK_ID",
    )?;

    let snapshot = json!({"snapshot": client.name("snapshots/saved")});
    client.call("POST subscriptions/sub:seek", snapshot).await?;
    same(
        all_data(&client.take("sub", 3).await?),
        "after leased returned",
    )
}
