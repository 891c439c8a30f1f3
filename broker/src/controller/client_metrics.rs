//! Proposes changes to the subscriptions to client metrics.

use super::changes::alter_configs;
use crate::api_error::ApiError;
use crate::cluster::Cluster;
use crate::metadata::client_metrics::PSEUDO_BROKER;
use std::collections::BTreeMap;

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
