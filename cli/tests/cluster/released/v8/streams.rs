//! A Redis stream with deleted entries.

use anyhow::Result;

use super::Opened;
use crate::amqp::same;
use crate::redis::client::{column, connect};

pub(super) async fn check(opened: &Opened<'_>, stage: &str) -> Result<()> {
    let mut client = connect(opened.cluster, 1).await?;
    let entries = client.call(&format!("XRANGE {stage}-feed - +")).await?;
    let kept = opened.fixture.value(&format!("streams.{stage}.kept"))?;
    same(&column(&entries, 0), kept)?;
    same(client.call(&format!("XLEN {stage}-feed")).await?, 3)
}
