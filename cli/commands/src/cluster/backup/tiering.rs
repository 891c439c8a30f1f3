//! Restores tiered topics as ordinary ones if the cluster has no tiered storage.

use super::manifest::{Manifest, TopicEntry};
use anyhow::Result;
use tidelog_client::{Admin, Error, ErrorCode, NewTopic};

const ENABLE: &str = "remote.storage.enable";

/// Removes the tiering settings from the topics for which the cluster rejects tiering, with a
/// warning, and returns the names of these topics. The backup has all their records.
pub async fn remove_if_unsupported(manifest: &mut Manifest, admin: &Admin) -> Result<Vec<String>> {
    let mut untiered = Vec::new();
    for topic in &mut manifest.topics {
        if !topic.is_enabled(ENABLE) {
            continue;
        }
        let reason = match admin.create_topic(&probe(topic), true).await {
            Ok(()) => continue,
            Err(Error::Broker {
                code: ErrorCode::INVALID_CONFIG,
                message,
                ..
            }) => message.unwrap_or_else(|| format!("{ENABLE} is rejected")),
            Err(error) => return Err(error.into()),
        };
        let bytes: u64 = topic.partitions.iter().map(|p| p.bytes).sum();
        eprintln!(
            "tidelog: topic {:?} is restored without tiered storage, so its {bytes} bytes stay on \
             the brokers' disks: {reason}",
            topic.name
        );
        topic.configs.retain(|name, _| !is_tiering_setting(name));
        untiered.push(topic.name.clone());
    }
    Ok(untiered)
}

/// A topic whose settings are valid in every cluster with tiered storage, whatever its defaults.
fn probe(topic: &TopicEntry) -> NewTopic {
    let configs = [
        (ENABLE, "true"),
        ("cleanup.policy", "delete"),
        ("retention.ms", "-1"),
        ("retention.bytes", "-1"),
    ];
    NewTopic {
        name: topic.name.clone(),
        partitions: Some(1),
        replication_factor: Some(1),
        configs: configs.map(|(n, v)| (n.to_owned(), v.to_owned())).into(),
        assignments: Vec::new(),
    }
}

fn is_tiering_setting(name: &str) -> bool {
    name.starts_with("remote.") || name.starts_with("local.retention.")
}
