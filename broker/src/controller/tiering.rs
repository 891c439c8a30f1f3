//! Checks that a topic may have the tiering settings that a client requests.

use crate::cluster::Cluster;
use crate::config::remote::{REMOTE_STORAGE_ENABLE, check_tiering};
use crate::config::table::{TOPIC, TopicValues};
use crate::config::topic::broker_defaults;
use crate::config::value::Values as _;
use crate::metadata::version::{self, FIRST_WITH_TIERING};
use crate::topic_name::is_internal;
use std::collections::BTreeMap;

type Overrides = BTreeMap<String, String>;

/// Checks the overrides of the topic `name`, which replace those `before` unless the topic is new.
///
/// # Errors
/// Returns the reason for the rejection.
pub fn check(
    cluster: &Cluster,
    name: &str,
    new: &Overrides,
    before: Option<&Overrides>,
) -> Result<(), String> {
    let mut all = before.into_iter().chain([new]);
    if !all.any(|own| own.contains_key(REMOTE_STORAGE_ENABLE)) {
        return Ok(());
    }
    let image = cluster.metadata.load();
    let defaults: TopicValues = broker_defaults(TOPIC, &cluster.config, &image.broker_configs);
    let before = before.map(|before| defaults.clone().with(before));
    let new = defaults.with(new);
    check_tiering(&new, before.as_ref(), &cluster.config)?;
    if !new.remote_storage_enable {
        return Ok(());
    }
    if is_internal(name) {
        return Err("Internal topics cannot use remote storage.".to_owned());
    }
    version::require(&image, FIRST_WITH_TIERING)
        .map_err(|reason| format!("{REMOTE_STORAGE_ENABLE}: {reason}"))
}
