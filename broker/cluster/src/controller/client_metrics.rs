//! Proposes changes to the subscriptions to client metrics.

use super::changes::alter_configs;
use crate::cluster::Cluster;
use std::collections::BTreeMap;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::metadata::client_metrics::PSEUDO_BROKER;

/// Sets or, with `None`, deletes settings of a subscription.
pub async fn alter(
    cluster: &Cluster,
    name: &str,
    changes: BTreeMap<String, Option<String>>,
) -> Result<(), ApiError> {
    let changes = changes.into_iter();
    let changes = changes.map(|(setting, value)| (format!("{setting}/{name}"), value));
    alter_configs(cluster, None, Some(PSEUDO_BROKER), changes.collect()).await
}
