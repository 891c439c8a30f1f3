//! The endpoints for the overview, the nodes and the health checks.

use super::listing::{Listing, list_described};
use super::queues;
use super::rates::MessageStats;
use super::request::Call;
use super::response::{ApiError, Reply, ok, with_status};
use crate::RABBITMQ_VERSION;
use axum::http::StatusCode;
use serde_json::{Value, json};
use tidelog_messaging::QueueCounts;
use tidelog_messaging::catalog::DEFAULT_NAMESPACE;

pub async fn route(call: &Call, path: &[&str]) -> Reply {
    let cluster = call.core().cluster();
    let nodes = || cluster.brokers.iter().map(describe_node);
    let node = |name: &str| {
        let found = nodes().find(|node| node["name"] == name);
        found.ok_or_else(|| ApiError::not_found(format!("no node '{name}'")))
    };
    match path {
        ["overview"] => ok(Listing::of(call)?.project(overview(call).await?)),
        ["cluster-name"] => ok(json!({"name": cluster.id})),
        ["nodes"] => list_described(call, nodes().collect()),
        ["nodes", name] => ok(node(name)?),
        ["aliveness-test", vhost] => {
            call.enter(vhost).await?;
            health(readiness(call).await)
        }
        ["healthchecks", "node", name] => match node(name)?["running"] == true {
            true => health(Ok(())),
            false => health(Err("the node is unreachable".to_owned())),
        },
        ["health", "checks", "alarms" | "local-alarms"] => health(disk_state(call)),
        ["healthchecks", "node"]
        | [
            "health",
            "checks",
            "virtual-hosts" | "is-in-service" | "ready-to-serve-clients",
        ] => health(readiness(call).await),
        // This check does not inspect each partition, so it only knows that a restart is safe if
        // all brokers are up.
        ["health", "checks", "node-is-quorum-critical"] => {
            match cluster.brokers.iter().find(|(_, is_up)| !is_up) {
                Some((id, _)) => health(Err(format!("{} is unreachable", node_name(*id)))),
                None => health(Ok(())),
            }
        }
        _ => Err(ApiError::unsupported("GET")),
    }
}

pub fn node_name(broker: i32) -> String {
    format!("tidelog@{broker}")
}

fn describe_node(&(id, is_up): &(i32, bool)) -> Value {
    json!({"name": node_name(id), "type": "disc", "running": is_up, "partitions": []})
}

fn disk_state(call: &Call) -> Result<(), String> {
    let is_full = *call.core().disk_full().borrow();
    match is_full {
        true => Err("the disk is nearly full".to_owned()),
        false => Ok(()),
    }
}

async fn readiness(call: &Call) -> Result<(), String> {
    let current = call.core().has_namespace(DEFAULT_NAMESPACE).await;
    current.map(drop).map_err(|error| error.to_string())
}

fn health(state: Result<(), String>) -> Reply {
    match state {
        Ok(()) => ok(json!({"status": "ok"})),
        Err(reason) => {
            let body = json!({"status": "failed", "reason": reason});
            Ok(with_status(StatusCode::SERVICE_UNAVAILABLE, &body))
        }
    }
}

async fn overview(call: &Call) -> Result<Value, ApiError> {
    let (core, clients) = (call.core(), call.enter_each(None).await?);
    let all_queues = queues::visible(call, &clients);
    let (mut totals, mut stats) = (QueueCounts::default(), MessageStats::default());
    for (counts, queue_stats) in queues::measure(call, &all_queues).await?.iter().flatten() {
        totals.ready += counts.ready;
        totals.leased += counts.leased;
        totals.delayed += counts.delayed;
        totals.waiting_dead_letters += counts.waiting_dead_letters;
        totals.consumers += counts.consumers;
        stats.add(queue_stats);
    }
    let exchanges: usize = clients.iter().map(|c| core.exchanges(c).len()).sum();
    let connections = core.connections(&call.user).await;
    let channels: usize = connections.iter().map(|c| c.info.channels.len()).sum();
    let cluster = core.cluster();
    let node = node_name(cluster.local_broker);
    Ok(json!({
        "product_name": "Tidelog", "product_version": env!("CARGO_PKG_VERSION"),
        "rabbitmq_version": RABBITMQ_VERSION, "management_version": RABBITMQ_VERSION,
        "cluster_name": cluster.id, "node": node, "rates_mode": "basic", "listeners": [],
        "contexts": [{"node": node, "description": "Management API", "path": "/"}],
        "message_stats": stats.describe(), "queue_totals": queues::describe_depth(&totals),
        "object_totals": {
            "connections": connections.len(), "channels": channels, "exchanges": exchanges,
            "queues": all_queues.len(), "consumers": totals.consumers,
        },
    }))
}
