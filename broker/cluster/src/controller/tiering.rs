//! Checks that a topic may have the tiering settings that a client requests, and that the
//! brokers' defaults do not contradict them.

use crate::cluster::Cluster;
use std::collections::BTreeMap;
use tidelog_broker_metadata::config::BrokerConfigs;
use tidelog_broker_metadata::config::remote::{
    REMOTE_REPLICATION_ENABLE, REMOTE_STORAGE_ENABLE, check_tiering,
};
use tidelog_broker_metadata::config::table::{TOPIC, TopicValues};
use tidelog_broker_metadata::config::topic::broker_defaults;
use tidelog_broker_metadata::config::value::Values as _;
use tidelog_broker_metadata::topic_name::is_internal;
use tidelog_replication::BrokerId;

type Overrides = BTreeMap<String, String>;

const CLEANUP_POLICY: &str = "cleanup.policy";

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
    let relayed = new.get(REMOTE_REPLICATION_ENABLE);
    if let Some(value) = relayed
        && relayed != before.and_then(|before| before.get(REMOTE_REPLICATION_ENABLE))
    {
        check_relay(cluster, name, value.trim().eq_ignore_ascii_case("true"))
            .map_err(|reason| format!("{REMOTE_REPLICATION_ENABLE}: {reason}"))?;
    }
    let mut all = before.into_iter().chain([new]);
    if !all.any(|own| own.contains_key(REMOTE_STORAGE_ENABLE)) {
        return Ok(());
    }
    let image = cluster.metadata.load();
    let defaults: TopicValues = broker_defaults(TOPIC, &cluster.config, &image.broker_configs);
    let old_overrides = before;
    let before = before.map(|before| defaults.clone().with(before));
    let (own, new) = (new, defaults.with(new));
    let checked = check_tiering(&new, before.as_ref(), &cluster.config);
    // A conflict that a changed default has caused must not block other changes.
    let existing = before
        .as_ref()
        .map(|old| check_tiering(old, Some(old), &cluster.config));
    let keeps_policy =
        old_overrides.is_some_and(|old| old.get(CLEANUP_POLICY) == own.get(CLEANUP_POLICY));
    if !keeps_policy || existing.as_ref() != Some(&checked) {
        checked?;
    }
    if !new.remote_storage_enable {
        return Ok(());
    }
    let had_no_policy = old_overrides.is_some_and(inherits_policy);
    if inherits_policy(own)
        && !had_no_policy
        && let Some(broker) = compacting_brokers(cluster, &image.broker_configs).first()
    {
        return Err(format!(
            "Remote log storage is unsupported for the compacted topics, and log.cleanup.policy \
             of broker {broker} includes compact: set cleanup.policy=delete on the topic."
        ));
    }
    if is_internal(name) {
        return Err("Internal topics cannot use remote storage.".to_owned());
    }
    Ok(())
}

/// Checks a new value of `remote.replication.enable` for the topic `name`.
fn check_relay(cluster: &Cluster, name: &str, is_enabled: bool) -> Result<(), String> {
    let image = cluster.metadata.load();
    let without_rack = image
        .brokers
        .iter()
        .find(|(_, broker)| broker.rack.is_none());
    match without_rack {
        _ if !is_enabled => Ok(()),
        _ if is_internal(name) => Err("internal topics always replicate directly".to_owned()),
        _ if cluster.remote.is_none() => Err(
            "set remote.log.storage.system.enable and remote.storage.url on all brokers first"
                .to_owned(),
        ),
        Some((id, _)) => Err(format!(
            "set broker.rack on all brokers first; broker {id} has none"
        )),
        None => Ok(()),
    }
}

/// Checks that replacing the brokers' dynamic settings with `new` makes no tiered topic a compacted
/// one, whose uploads would stop.
///
/// # Errors
/// Returns the reason for the rejection.
pub fn check_defaults(cluster: &Cluster, new: &BrokerConfigs) -> Result<(), String> {
    let image = cluster.metadata.load();
    let before = compacting_brokers(cluster, &image.broker_configs);
    if compacting_brokers(cluster, new)
        .iter()
        .all(|broker| before.contains(broker))
    {
        return Ok(());
    }
    let mut affected = image
        .topics
        .values()
        .filter(|topic| inherits_policy(&topic.configs));
    match affected.next() {
        None => Ok(()),
        Some(first) => Err(format!(
            "log.cleanup.policy cannot include compact while tiered topics inherit it: set \
             cleanup.policy=delete on each of them first. There are {}, such as '{}'.",
            1 + affected.count(),
            first.name
        )),
    }
}

/// Whether these are the overrides of a tiered topic that has no cleanup policy of its own.
fn inherits_policy(own: &Overrides) -> bool {
    let is_tiered = own
        .get(REMOTE_STORAGE_ENABLE)
        .is_some_and(|value| value == "true");
    is_tiered && !own.contains_key(CLEANUP_POLICY)
}

/// The brokers whose default policy includes `compact`. It assumes that their configuration files
/// agree with this broker's.
fn compacting_brokers(cluster: &Cluster, configs: &BrokerConfigs) -> Vec<BrokerId> {
    let compacts = |broker: &BrokerId| {
        let layers = [(None, None), (Some(*broker), Some(cluster.id))].into_iter();
        let as_own = layers.filter_map(|(from, to)| Some((to, configs.get(&from)?.clone())));
        let defaults: TopicValues = broker_defaults(TOPIC, &cluster.config, &as_own.collect());
        defaults.cleanup_policy.compact
    };
    let image = cluster.metadata.load();
    image.brokers.keys().copied().filter(compacts).collect()
}
