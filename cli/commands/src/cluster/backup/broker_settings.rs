//! The dynamic broker settings of a backup, and which of them a restore applies.

use super::manifest::Manifest;
use anyhow::Result;
use serde::Serialize;
use std::fmt;
use tidelog_client::{Admin, ConfigChange, ConfigResource, ErrorCode};

/// Settings that describe an operation on a broker at the time of the backup. Restoring them would
/// take leadership, or all replicas, away from a healthy broker.
const NEVER_RESTORED: [&str; 2] = ["broker.maintenance", "broker.decommission"];

/// A dynamic setting of one broker, or a cluster-wide default.
#[derive(Debug, Serialize)]
pub struct BrokerSetting {
    /// `None` for a cluster-wide default.
    broker: Option<i32>,
    name: String,
    value: String,
}

impl fmt::Display for BrokerSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={} for ", self.name, self.value)?;
        match self.broker {
            Some(id) => write!(f, "broker {id}"),
            None => f.write_str("all brokers"),
        }
    }
}

/// The settings in a backup that can be restored.
pub fn in_backup(manifest: &Manifest) -> Vec<BrokerSetting> {
    let mut settings = Vec::new();
    for (broker, configs) in &manifest.broker_configs {
        for (name, value) in configs {
            if !NEVER_RESTORED.contains(&name.as_str()) {
                settings.push(BrokerSetting {
                    broker: broker.parse().ok(),
                    name: name.clone(),
                    value: value.clone(),
                });
            }
        }
    }
    settings
}

/// Applies the settings, or only validates them, and returns those that the cluster accepts.
///
/// Settings of missing brokers and settings that the cluster rejects are skipped with a warning,
/// because a backup may come from Apache Kafka.
pub async fn apply(
    settings: Vec<BrokerSetting>,
    admin: &Admin,
    validate_only: bool,
) -> Result<Vec<BrokerSetting>> {
    let brokers = admin.describe_cluster().await?.brokers;
    let mut accepted = Vec::new();
    for setting in settings {
        let resource = match setting.broker {
            None => ConfigResource::AllBrokers,
            Some(id) if brokers.iter().any(|b| b.id == id) => ConfigResource::Broker(id),
            Some(_) => {
                eprintln!("tidelog: skipped {setting}: the broker is not in this cluster");
                continue;
            }
        };
        let change = [ConfigChange::Set(
            setting.name.clone(),
            setting.value.clone(),
        )];
        match admin.alter_configs(&resource, &change, validate_only).await {
            Ok(()) => accepted.push(setting),
            Err(error) if error.code() == Some(ErrorCode::INVALID_CONFIG) => {
                eprintln!("tidelog: skipped {setting}: {error}");
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(accepted)
}
