//! A trimmed Redis stream, and its group's cursor, consumers and pending entries.

use anyhow::Result;
use serde_json::json;

use super::{Opened, STAGES};
use crate::amqp::same;
use crate::redis::client::{column, connect};

pub(super) async fn check(opened: &Opened<'_>) -> Result<()> {
    let mut client = connect(opened.cluster, 1).await?;
    for stage in STAGES {
        let (key, ids) = (
            format!("{stage}:orders"),
            opened.value(&format!("redis.{stage}.ids"))?,
        );
        let entry = |n: usize| json!([ids[n], ["item", "tea", "count", n.to_string()]]);
        let entries = client.call(&format!("XRANGE {key} - +")).await?;
        same(entries, json!([1, 2, 3, 4, 5].map(entry)))?;

        let pending = client
            .call(&format!("XPENDING {key} billing - + 9"))
            .await?;
        same(column(&pending, 0), json!([ids[1], ids[3], ids[4]]))?;
        same(column(&pending, 1), json!(["ann", "bob", "bob"]))?;
        same(column(&pending, 3), json!([1, 2, 7]))?;
        let consumers = client
            .call(&format!("XINFO CONSUMERS {key} billing"))
            .await?;
        same(column(&consumers, 1), json!(["ann", "bob", "cid"]))?;

        let read = format!("XREADGROUP GROUP billing ann STREAMS {key}");
        same(
            client.call(&format!("{read} 0")).await?,
            json!([[key, [entry(1)]]]),
        )?;
        same(
            client.call(&format!("{read} >")).await?,
            json!([[key, [entry(5)]]]),
        )?;
    }
    Ok(())
}
