//! The subjects that are named after a topic.

use crate::console::PageRequest;
use crate::console::pages::schemas::subject_url;
use futures_util::future::join_all;
use std::time::Duration;
use tidelog_client::schemas::{Deleted, Part};
use tokio::time::timeout;

/// The default subject of a topic's keys or values.
pub fn name(topic: &str, part: Part) -> String {
    format!("{topic}-{part}")
}

/// The label and URL of each subject that exists. Those that take longer than `limit` are omitted.
pub async fn links(
    request: &PageRequest,
    topic: &str,
    limit: Duration,
) -> Vec<(&'static str, String)> {
    let Ok(registry) = &request.registry() else {
        return Vec::new();
    };
    let parts = [(Part::Key, "Key schema"), (Part::Value, "Value schema")];
    let links = parts.map(|(part, label)| async move {
        let subject = name(topic, part);
        let versions = timeout(limit, registry.versions(&subject, Deleted::Exclude)).await;
        matches!(versions, Ok(Ok(_))).then(|| (label, subject_url(&subject)))
    });
    join_all(links).await.into_iter().flatten().collect()
}
