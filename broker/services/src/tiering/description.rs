//! `topic.json`: what recovery needs to know of a topic besides its records.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tidelog_broker_cluster::remote::{Bucket, RemoteError};
use tidelog_broker_metadata::config::TopicConfig;
use tidelog_broker_metadata::config::remote::REMOTE_REPLICATION_ENABLE;
use tidelog_broker_metadata::metadata::Topic;
use uuid::Uuid;

/// Unknown fields are ignored, so that any build can recover the topic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    pub name: String,
    pub partitions: usize,
    #[serde(default)]
    pub replication_factor: usize,
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
}

pub fn key(topic: Uuid) -> String {
    format!("{topic}/topic.json")
}

impl Description {
    pub fn of(topic: &Topic, config: &TopicConfig) -> Description {
        // With the defaults of another cluster, retention might delete the recovered records.
        let policy = if config.delete { "delete" } else { "" };
        let effective = [
            ("cleanup.policy", policy.to_owned()),
            ("retention.bytes", config.retention_bytes.to_string()),
            ("retention.ms", config.retention_ms.to_string()),
        ];
        let mut settings = topic.configs.clone();
        // The cluster that recovers the topic may have no racks.
        settings.remove(REMOTE_REPLICATION_ENABLE);
        settings.extend(effective.map(|(name, value)| (name.to_owned(), value)));
        Description {
            name: topic.name.clone(),
            partitions: topic.partitions.len(),
            replication_factor: topic.partitions.first().map_or(1, |p| p.target().len()),
            settings,
        }
    }

    pub async fn write(&self, bucket: &Bucket, topic: Uuid) -> Result<(), RemoteError> {
        let json = serde_json::to_vec_pretty(self).map_err(RemoteError::local)?;
        bucket.put_document(&key(topic), json.into()).await
    }

    pub async fn read(bucket: &Bucket, topic: Uuid) -> Result<Option<Description>, RemoteError> {
        let key = key(topic);
        let bytes = bucket.get_document(&key).await?;
        let parsed = bytes
            .map(|bytes| serde_json::from_slice(&bytes))
            .transpose();
        parsed.map_err(|error| RemoteError::corrupt(&key, error))
    }
}
