//! A waiting dead letter, an active consumer, transactions, and a restored queue. The descriptions
//! have the counts of discards and dead letters.

use anyhow::Result;

use super::Opened;
use crate::amqp::same;

pub(super) async fn check(opened: &Opened<'_>, stage: &str) -> Result<()> {
    let mut client = opened.amqp("/").await?;
    for side in ["left", "right"] {
        let queue = format!("{stage}-{side}");
        client.until_count(&queue, 1).await?;
        same(client.drain(&queue).await?, ["committed"])?;
    }

    let (dead, exchange) = (format!("{stage}-dead"), format!("{stage}-unbound"));
    client.declare(&dead, &[]).await?;
    client.bind(&dead, &exchange, "", &[]).await?;
    client.until_count(&dead, 1).await?;
    same(client.drain(&dead).await?, ["without a route"])?;

    // The stored active consumer has ended with the broker's earlier run.
    let single = format!("{stage}-single");
    client.consume(&single, &[]).await?;
    client.publish(&single, &["new"]).await?;
    same(client.bodies(1).await?, ["new"])?;

    let mut client = opened.amqp(&format!("{stage}-restored")).await?;
    client.until_count("jobs", 1).await?;
    same(client.drain("jobs").await?, ["restored"])
}
