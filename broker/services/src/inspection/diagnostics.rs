//! Describes this broker for a debug bundle, from local state only.

use crate::broker::Broker;
use serde_json::{Value, json};
use tidelog_broker_api::health::HealthLine;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::health::Health;
use tidelog_broker_metadata::config::table::Kind;
use tidelog_broker_metadata::config::validate::broker_setting;
use tidelog_broker_metadata::metadata::PartitionMeta;
use tidelog_replication::{BrokerId, METADATA_GROUP};
use tidelog_values::clock::now_ms;

const HIDDEN: &str = "(hidden)";

fn ids<'a>(brokers: impl IntoIterator<Item = &'a BrokerId>) -> Vec<i32> {
    brokers.into_iter().map(|id| id.0).collect()
}

/// The settings from the broker's start, and then the dynamic ones, which override them.
pub fn settings(broker: &Broker) -> String {
    let cluster = &broker.cluster;
    let mut text = String::new();
    for (name, value, source) in cluster.config.all() {
        // A certificate is public, but people paste its key along with it.
        let value = if value.contains("-----BEGIN") {
            HIDDEN
        } else {
            value
        };
        text += &format!("{name} = {value:?}  ({source})\n");
    }
    let image = cluster.metadata.load();
    for (scope, source) in [(None, "all brokers"), (Some(cluster.id), "this broker")] {
        for (name, value) in image.broker_configs.get(&scope).into_iter().flatten() {
            let is_public = broker_setting(name).is_some_and(|known| known.kind != Kind::Secret);
            let value = if is_public { value.as_str() } else { HIDDEN };
            text += &format!("{name} = {value:?}  (dynamic, for {source})\n");
        }
    }
    text
}

/// The broker's health and its view of the cluster, as JSON.
pub fn status(broker: &Broker) -> String {
    let cluster = &broker.cluster;
    let (node, image) = (&cluster.node, cluster.metadata.load_full());
    let health = Health::of(cluster);
    let (disk_total_bytes, disk_free_bytes) = cluster.disk_space();
    let voters = node.members(METADATA_GROUP).map_or(vec![], |m| m.configs);
    let peers = image.brokers.values();
    let peers =
        peers.map(|b| json!({"id": b.id.0, "rack": b.rack, "error": node.peer_error(b.id)}));
    let status = json!({
        "broker": cluster.id.0,
        "cluster_id": image.cluster_id,
        "version": env!("CARGO_PKG_VERSION"),
        "architecture": std::env::consts::ARCH,
        "processors": std::thread::available_parallelism().ok(),
        "started_ms": broker.stats.history.started_ms,
        "clock_ms": now_ms(),
        "ready": health.is_ready(),
        "reasons": HealthLine::texts(&health.reasons),
        "notes": HealthLine::texts(&health.notes),
        "disk_total_bytes": disk_total_bytes,
        "disk_free_bytes": disk_free_bytes,
        "features": image.features,
        "controller": node.metadata_leader().map(|id| id.0),
        "voters": Vec::from_iter(voters.iter().map(ids)),
        "metadata_index": image.applied_index,
        "brokers": Vec::from_iter(peers),
    });
    format!("{status:#}\n")
}

/// One line of JSON for each topic, with its settings and this broker's view of its partitions.
pub fn topics(broker: &Broker) -> String {
    let cluster = &broker.cluster;
    let mut text = String::new();
    for topic in cluster.metadata.load_full().topics.values() {
        let partitions = topic.partitions.iter().enumerate();
        let partitions = partitions.map(|(index, meta)| partition(cluster, index, meta));
        let line = json!({
            "name": topic.name, "settings": topic.configs, "partitions": Vec::from_iter(partitions),
        });
        text += &format!("{line}\n");
    }
    text
}

fn partition(cluster: &Cluster, index: usize, meta: &PartitionMeta) -> Value {
    let leader = cluster.node.leader_of(meta.group);
    let local = cluster.node.partition(meta.group).map(|replica| {
        let log = replica.log();
        json!({
            "in_sync": ids(&replica.in_sync_replicas()), "bytes": log.size_bytes(),
            "start_offset": log.log_start_offset(), "end_offset": log.log_end_offset(),
        })
    });
    json!({
        "partition": index,
        "raft_group": meta.group.0,
        "replicas": ids(&meta.replicas),
        "reassigning": meta.reassignment.is_some(),
        "leader": leader.as_ref().map(|info| info.leader.0),
        "leader_epoch": leader.as_ref().map(|info| info.epoch),
        "local": local,
    })
}
