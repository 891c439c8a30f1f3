//! An amount in quotes is stored as that amount.

use super::Site;
use crate::amqp::same;
use anyhow::Result;

const PAYMENT: &str = r#"{"type":"record","name":"Payment","fields":[{"name":"amount","type":
    {"type":"bytes","logicalType":"decimal","precision":17,"scale":2}}]}"#;

#[tokio::test(flavor = "multi_thread")]
async fn produce_reads_a_quoted_decimal_as_a_number() -> Result<()> {
    let site = Site::single(&[], &[("schema.registry.enable", "true")]).await?;
    let file = tempfile::Builder::new().suffix(".avsc").tempfile()?;
    std::fs::write(file.path(), PAYMENT)?;
    let registry = format!("--registry http://{}", site.cluster.broker(1).http);
    site.run(&format!(
        "schema register payment {} {registry}",
        file.path().display()
    ))?;
    let produce =
        |amount| format!(r#"produce paid --schema payment {{"amount":{amount}}} {registry}"#);
    site.run(&produce(r#""12.50""#))?;
    same(
        site.run(&format!("consume paid --decode {registry}"))?,
        "{\"amount\":12.50}\n",
    )?;
    for amount in [r#""12,50""#, "null"] {
        site.fails(&produce(amount), "expected a decimal")?;
    }
    Ok(())
}
