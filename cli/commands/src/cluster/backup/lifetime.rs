//! Keeps retention and compaction from deleting restored records that the old cluster would have kept.

use super::manifest::{Configs, Manifest, TopicEntry};
use super::records::RecordsReader;
use anyhow::{Result, ensure};
use std::collections::HashSet;
use std::path::Path;
use tidelog_client::{Admin, ConfigResource};
use tidelog_ops::acl::evaluate::settings;
use tidelog_ops::record_lifetime::{CLEANUP_POLICY, RETENTION_MS, SETTINGS, without_limit};
use tidelog_values::clock::now_ms;

/// The error names at most this many topics.
const NAMED_MAX: usize = 10;

/// Completes the topics of a backup that has no inherited values with the old cluster's dynamic defaults.
pub fn inherit_dynamic_defaults(manifest: &mut Manifest) {
    let Some(defaults) = manifest.broker_configs.get("") else {
        return;
    };
    for setting in &SETTINGS {
        if let Some(value) = defaults.get(setting.broker_name) {
            for topic in &mut manifest.topics {
                let inherited = topic.inherited.entry(setting.name.to_owned());
                inherited.or_insert_with(|| value.clone());
            }
        }
    }
}

/// The values that an existing topic inherited in the old cluster, and must set itself because this
/// cluster has other defaults, or does not report them.
pub async fn pins(topic: &TopicEntry, has_queue: bool, admin: &Admin) -> Configs {
    let resource = ConfigResource::Topic(topic.name.clone());
    let described = admin.explain_configs(&resource).await.unwrap_or_default();
    let default = |name: &str| {
        let found = described.iter().find(|it| it.entry.name == name)?;
        found.inherited.as_ref().map(|(value, _)| value)
    };
    let differing = topic.inherited.iter().filter(|(name, value)| {
        !topic.configs.contains_key(*name) && default(name) != Some(*value)
    });
    Configs::from_iter(differing.map(|(name, value)| {
        let unlimited = without_limit(name, value).filter(|_| has_queue);
        (name.clone(), unlimited.unwrap_or(value).to_owned())
    }))
}

/// Whether a default of the cluster could delete unfinished jobs until the topic's queue is declared.
pub fn waits_for_queue(topic: &TopicEntry, queues: &HashSet<String>) -> bool {
    let is_inherited = |name: &str| !topic.configs.contains_key(name);
    queues.contains(&topic.name) && [RETENTION_MS, CLEANUP_POLICY].into_iter().any(is_inherited)
}

/// The cluster's defaults for retention, which apply where a backup has no value. A user who may not read
/// them gets the built-in ones.
async fn cluster_defaults(admin: &Admin) -> Configs {
    let names = [
        "log.cleanup.policy",
        "log.retention.ms",
        "log.retention.minutes",
        "log.retention.hours",
    ];
    let [policy, times @ ..] = settings(admin, names).await.unwrap_or_default();
    let mut times = times.iter().zip([1, 60_000, 3_600_000]);
    let retention_ms = times.find_map(|(time, unit_ms)| {
        Some(time.as_ref()?.parse::<i64>().ok()?.saturating_mul(unit_ms))
    });
    let built_in = SETTINGS
        .iter()
        .map(|it| (it.name.into(), it.built_in.into()));
    let mut defaults = Configs::from_iter(built_in);
    defaults.extend(policy.map(|policy| (CLEANUP_POLICY.to_owned(), policy)));
    defaults.extend(retention_ms.map(|ms| (RETENTION_MS.to_owned(), ms.to_string())));
    defaults
}

/// Whether the topic has records, and the next retention check would delete all of them.
fn expires_at_once(dir: &Path, topic: &TopicEntry, defaults: &Configs) -> Result<bool> {
    let value = |name: &str| {
        let mut layers = [&topic.configs, &topic.inherited, defaults].into_iter();
        layers
            .find_map(|it| it.get(name))
            .map_or("", |it| it.trim())
    };
    let retention_ms = value(RETENTION_MS).parse::<i64>().unwrap_or(-1);
    if retention_ms < 0 || !value(CLEANUP_POLICY).contains("delete") {
        return Ok(false);
    }
    let expired = 0..now_ms().saturating_sub(retention_ms);
    for partition in &topic.partitions {
        let mut reader = RecordsReader::open(dir, partition)?;
        while let Some((_, record)) = reader.next()? {
            if !record.timestamp_ms.is_some_and(|ms| expired.contains(&ms)) {
                return Ok(false);
            }
        }
    }
    Ok(topic
        .partitions
        .iter()
        .any(|partition| partition.records > 0))
}

/// # Errors
/// Fails if all records of one of the `topics` would expire at once.
pub async fn check_expiry(dir: &Path, topics: &[&TopicEntry], admin: &Admin) -> Result<()> {
    let (defaults, mut expiring) = (cluster_defaults(admin).await, Vec::new());
    for topic in topics {
        if expires_at_once(dir, topic, &defaults)? {
            expiring.push(topic.name.as_str());
        }
    }
    let mut names = expiring[..expiring.len().min(NAMED_MAX)].join(", ");
    if let more @ 1.. = expiring.len().saturating_sub(NAMED_MAX) {
        names += &format!(" and {more} more");
    }
    ensure!(
        expiring.is_empty(),
        "nothing was restored, because retention would at once delete all records of these topics: \
         {names}. Decide with --config TOPIC:{RETENTION_MS}=DURATION, or for all topics with --config \
         {RETENTION_MS}=DURATION; -1 keeps the records"
    );
    Ok(())
}
