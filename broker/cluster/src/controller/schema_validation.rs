//! Checks that a topic may have the schema id validation settings that a client requests.

use crate::cluster::Cluster;
use std::collections::BTreeMap;

/// The prefix of all four settings.
const PREFIX: &str = "confluent.";

/// Checks the settings that a request sets.
///
/// # Errors
/// Returns the reason for the rejection.
pub fn check(cluster: &Cluster, set: &BTreeMap<String, String>) -> Result<(), String> {
    for (name, value) in set.iter().filter(|(name, _)| name.starts_with(PREFIX)) {
        if value == "true" && !cluster.config.fixed.schema_registry_enable {
            return Err(format!(
                "{name} needs schema.registry.enable=true on every broker"
            ));
        }
    }
    Ok(())
}
