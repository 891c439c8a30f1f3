//! The owners of webhooks. The descriptions have the webhook whose owner was removed.

use anyhow::Result;
use serde_json::json;

use super::{Opened, run};
use crate::rest::client::Rest;

pub(super) async fn check(opened: &Opened<'_>, stage: &str) -> Result<()> {
    let (rest, path) = (
        Rest::of(opened.cluster, 1),
        format!("/webhooks/{stage}-owner"),
    );
    rest.until(&path, "/state", json!("active")).await?;
    run(opened.cluster, &format!("user remove {stage}-owner"))?;
    rest.until(&path, "/state", json!("paused")).await.map(drop)
}
