//! A paused webhook's backlog and secrets. The descriptions have its settings.

use anyhow::{Context, Result};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use ring::hmac;
use serde_json::{Value, json};

use super::{Opened, STAGES, text};
use crate::amqp::same;
use crate::rest::client::Rest;

/// The signature of a request according to Standard Webhooks.
fn signature(secret: &str, request: &Value) -> Result<String> {
    let key = BASE64_STANDARD.decode(secret.strip_prefix("whsec_").context("a secret")?)?;
    let [id, timestamp, body] =
        ["webhook-id", "webhook-timestamp", "body"].map(|name| text(&request[name]));
    let signed = format!("{}.{}.{}", id?, timestamp?, body?);
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), signed.as_bytes());
    Ok(format!("v1,{}", BASE64_STANDARD.encode(tag)))
}

pub(super) async fn check(opened: &Opened<'_>) -> Result<()> {
    let (rest, receiver) = (Rest::of(opened.cluster, 1), &opened.services.receiver);
    for (earlier, stage) in STAGES.into_iter().enumerate() {
        let path = format!("/webhooks/{stage}");
        rest.post(&path, json!({"url": receiver.url})).await?;
        rest.post(&format!("{path}/resume"), json!({})).await?;
        // The webhook keeps the partition's order, so any repetition would come first.
        let request = &receiver.answered(200, earlier + 1).await?[earlier];
        same(&request["body"], "waiting")?;

        let secrets = opened.value(&format!("webhook.{stage}.secrets"))?;
        let [current, previous] = [0, 1].map(|at| signature(&text(&secrets[at])?, request));
        same(
            text(&request["webhook-signature"])?,
            format!("{} {}", current?, previous?),
        )?;
    }
    Ok(())
}
