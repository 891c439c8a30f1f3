//! Requests that are signed with stored access keys.

use anyhow::Result;
use serde_json::json;

use super::{Opened, STAGES};
use crate::amqp::same;
use crate::sqs::client::{Client, arn, fails};

pub(super) async fn check(opened: &Opened<'_>) -> Result<()> {
    for stage in STAGES {
        let client = |name: &str| -> Result<Client> {
            let key = opened.value(&format!("key.{stage}.{name}"))?;
            Ok(Client {
                address: opened.services.signed_sqs.to_string(),
                key: Some(serde_json::from_value(key.clone())?),
            })
        };
        let valid = client("valid")?;
        same(
            &valid.attributes("orders").await?["QueueArn"],
            &json!(arn("orders")),
        )?;
        // The key has the permissions of its user.
        fails(valid.send("orders", "denied").await, "AccessDenied")?;
        fails(
            client("deleted")?.attributes("orders").await,
            "SignatureDoesNotMatch",
        )?;
    }
    Ok(())
}
