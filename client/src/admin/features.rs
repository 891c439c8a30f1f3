//! Supported and finalized feature levels (KIP-584).

use super::{Admin, text};
use crate::boxed;
use crate::error::{Error, Result};
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::{ApiVersionsRequest, UpdateFeaturesRequest};
use std::collections::BTreeMap;

const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;

/// A feature and its levels.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Feature {
    /// Kafka's name for the feature, such as `group.version`.
    pub name: String,
    /// The lowest level that the responding broker supports.
    pub min: i16,
    /// The highest level that the responding broker supports.
    pub max: i16,
    /// The level finalized for the cluster; 0 means disabled.
    pub level: i16,
}

impl Admin {
    /// Returns the features, sorted by name, and the finalized features epoch, which increases with
    /// every change.
    ///
    /// # Errors
    /// Fails if no broker responds.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn describe_features(&self) -> Result<(Vec<Feature>, i64)> {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(text("tidelog-client"))
            .with_client_software_version(text(env!("CARGO_PKG_VERSION")));
        let operation = "describe the features";
        let mut retry = self.cluster.retry(operation);
        let response = loop {
            let attempt = async {
                let connection = self.cluster.any().await?;
                let deadline = retry.deadline();
                let response = self.cluster.send(&connection, &request, deadline).await?;
                Error::check(operation, response.error_code, None)?;
                Ok(response)
            };
            match attempt.await {
                Ok(response) => break response,
                Err(error) => retry.pause(error).await?,
            }
        };
        let mut features: BTreeMap<String, Feature> = BTreeMap::new();
        for supported in response.supported_features {
            let feature = Feature {
                name: supported.name.to_string(),
                min: supported.min_version,
                max: supported.max_version,
                level: 0,
            };
            features.insert(feature.name.clone(), feature);
        }
        for finalized in response.finalized_features {
            let feature = features.entry(finalized.name.to_string()).or_default();
            feature.name = finalized.name.to_string();
            feature.level = finalized.max_version_level;
        }
        let features = features.into_values().collect();
        Ok((features, response.finalized_features_epoch))
    }

    /// Sets a feature's level for the whole cluster. Lowering it requires `downgrade`.
    ///
    /// # Errors
    /// Fails if the cluster rejects the update, for example because a broker does not support the
    /// level.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn update_feature(
        &self,
        name: &str,
        level: i16,
        downgrade: bool,
        validate_only: bool,
    ) -> Result<()> {
        let update = FeatureUpdateKey::default()
            .with_feature(text(name))
            .with_max_version_level(level)
            .with_upgrade_type(if downgrade { SAFE_DOWNGRADE } else { UPGRADE });
        let request = UpdateFeaturesRequest::default()
            .with_validate_only(validate_only)
            .with_timeout_ms(self.broker_timeout_ms())
            .with_feature_updates(vec![update]);
        self.call_controller("update the feature", &request, |_, response| {
            let operation = format!("set feature {name:?} to level {level}");
            let message = response.error_message.as_deref();
            Error::check(&operation, response.error_code, message)?;
            for result in response.results {
                Error::check(
                    &operation,
                    result.error_code,
                    result.error_message.as_deref(),
                )?;
            }
            Ok(())
        })
        .await
    }
}
