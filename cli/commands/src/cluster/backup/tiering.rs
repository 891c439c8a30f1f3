//! Restores tiered topics as ordinary ones if the cluster has no tiered storage.

use super::manifest::{Manifest, TopicEntry};
use anyhow::Result;
use tidelog_client::{Admin, Error, ErrorCode, NewTopic};

const ENABLE: &str = "remote.storage.enable";
const REPLICATE: &str = "remote.replication.enable";

/// Removes the tiering settings from the topics for which the cluster rejects tiering, with a
/// warning, and returns the names of these topics. The backup has all their records.
pub async fn remove_if_unsupported(manifest: &mut Manifest, admin: &Admin) -> Result<Vec<String>> {
    let mut untiered = Vec::new();
    for topic in &mut manifest.topics {
        if let Some(reason) = rejection(topic, REPLICATE, admin).await? {
            eprintln!(
                "tidelog: topic {:?} is restored without {REPLICATE}: {reason}",
                topic.name
            );
            topic.configs.remove(REPLICATE);
        }
        let Some(reason) = rejection(topic, ENABLE, admin).await? else {
            continue;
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

/// Why the cluster does not let a topic enable `setting`, if this one has it enabled.
async fn rejection(topic: &TopicEntry, setting: &str, admin: &Admin) -> Result<Option<String>> {
    if !topic.is_enabled(setting) {
        return Ok(None);
    }
    match admin.create_topic(&probe(topic, setting), true).await {
        Ok(()) => Ok(None),
        Err(Error::Broker {
            code: ErrorCode::INVALID_CONFIG,
            message,
            ..
        }) => Ok(Some(
            message.unwrap_or_else(|| format!("{setting} is rejected")),
        )),
        Err(error) => Err(error.into()),
    }
}

/// A topic whose settings are valid in every cluster with tiered storage, whatever its defaults.
fn probe(topic: &TopicEntry, setting: &str) -> NewTopic {
    let configs = [
        (setting, "true"),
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
