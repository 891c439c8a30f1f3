//! Keeps new entries from taking the topics that enabled features create on first use.

use crate::Core;
use crate::access::Subject;
use tidelog_broker_metadata::config::feature_topics::Feature;
use tidelog_messaging::catalog::{Queue, Storage};
use tidelog_messaging::{Client, Error, Result};

/// Fails if a feature needs this derived name for its topic.
pub fn check_free(core: &Core, resource: &str) -> Result<()> {
    match core.feature_topics.find(resource) {
        Some((_, feature)) => Err(Error::Invalid(format!(
            "the name '{resource}' is reserved by the broker setting {}",
            feature.setting()
        ))),
        None => Ok(()),
    }
}

/// Creates the topic of an MQTT route that a planned queue names, so that the queue shares that
/// topic instead of owning it. Returns whether the queue must be planned again.
pub async fn provide_topic(
    core: &Core,
    (client, api): (&Client, &str),
    queue: &Queue,
) -> Result<bool> {
    let is_needed = needs_topic(core, (client, api), queue)?;
    if is_needed {
        Box::pin(core.open_unknown_topic(&queue.resource, true)).await?;
    }
    Ok(is_needed)
}

/// Returns whether [`provide_topic`] creates a topic, and fails if the queue may not have its name.
pub fn needs_topic(core: &Core, (client, api): (&Client, &str), queue: &Queue) -> Result<bool> {
    let is_shareable = queue.storage == Storage::Own && !queue.definition.is_temporary;
    match core.feature_topics.find(&queue.resource) {
        _ if queue.storage == Storage::Adopted => Ok(false),
        Some((topic, Feature::Mqtt)) if is_shareable && *topic == queue.resource => {
            core.authorize_read(client, api, &Subject::of(queue))?;
            Ok(true)
        }
        _ => check_free(core, &queue.resource).map(|()| false),
    }
}
