//! The endpoints for the connections, channels and consumers of the whole cluster.

use super::cluster::node_name;
use super::json::of_table;
use super::listing::{Listing, list_described};
use super::request::{Call, checked};
use super::response::{ApiError, Reply, no_content, ok};
use axum::http::StatusCode;
use serde_json::{Value, json};
use tidelog_messaging::{ChannelInfo, ListedConnection};

pub async fn route(call: &Call, method: &str, path: &[&str]) -> Reply {
    match (method, path) {
        ("GET", [kind]) => list_in(call, kind, None).await,
        ("GET", ["consumers", vhost]) => list_in(call, "consumers", Some(vhost)).await,
        ("GET", ["connections", name]) => {
            let connection = describe(&find(call, name).await?);
            ok(Listing::of(call)?.project(connection))
        }
        ("GET", ["connections", name, "channels"]) => {
            let connection = find(call, name).await?;
            list_described(call, channels(&connection))
        }
        ("DELETE", ["connections", name]) => close(call, name).await,
        ("GET", ["channels", name]) => {
            let all = call.core().connections(&call.user).await;
            let found = all.iter().flat_map(channels).find(|c| c["name"] == *name);
            ok(found.ok_or_else(|| ApiError::not_found(format!("no channel '{name}'")))?)
        }
        _ => Err(ApiError::unsupported(method)),
    }
}

/// Lists `connections`, `channels` or `consumers`.
pub async fn list_in(call: &Call, kind: &str, vhost: Option<&str>) -> Reply {
    if let Some(vhost) = vhost {
        call.enter(vhost).await?;
    }
    let mut all = call.core().connections(&call.user).await;
    all.retain(|connection| vhost.is_none_or(|vhost| connection.info.namespace == vhost));
    let described = match kind {
        "channels" => all.iter().flat_map(channels).collect(),
        "consumers" => all.iter().flat_map(|c| consumers(c, None)).collect(),
        _ => all.iter().map(describe).collect(),
    };
    list_described(call, described)
}

async fn find(call: &Call, name: &str) -> Result<ListedConnection, ApiError> {
    let all = call.core().connections(&call.user).await;
    let found = all.into_iter().find(|other| name_of(other) == name);
    found.ok_or_else(|| ApiError::not_found(format!("no connection '{name}'")))
}

async fn close(call: &Call, name: &str) -> Reply {
    let connection = find(call, name).await?;
    let reason = call.headers.get("x-reason").and_then(|r| r.to_str().ok());
    let reason = crate::codec::truncated(reason.unwrap_or("closed through the management API"));
    let closed = call
        .core()
        .close_connection(&call.user, connection.id, reason);
    let closed = closed.await;
    let is_closed = checked(&call.client(&connection.info.namespace), closed)?;
    // A connection that has just ended by itself counts as closed.
    if !is_closed
        && find(call, name)
            .await
            .is_ok_and(|open| open.id == connection.id)
    {
        let reason = "closing another user's connection needs Alter on the cluster";
        return Err(ApiError::new(StatusCode::UNAUTHORIZED, reason));
    }
    no_content()
}

fn name_of(connection: &ListedConnection) -> String {
    let (info, node) = (&connection.info, node_name(connection.broker));
    format!("{} -> {node}:{}", info.user.address, info.listener)
}

fn describe(connection: &ListedConnection) -> Value {
    let info = &connection.info;
    let (peer, properties) = (info.user.address, of_table(&info.client_properties));
    json!({
        "name": name_of(connection), "node": node_name(connection.broker), "type": "network",
        "vhost": info.namespace, "user": info.user.name, "protocol": info.protocol,
        "state": if info.is_blocked { "blocked" } else { "running" },
        "peer_host": peer.ip().to_string(), "peer_port": peer.port(), "ssl": info.is_encrypted,
        "auth_mechanism": info.mechanism, "connected_at": info.connected_ms,
        "user_provided_name": properties["connection_name"], "client_properties": properties,
        "timeout": info.heartbeat_seconds, "frame_max": info.frame_bytes_max,
        "channel_max": info.channels_max, "channels": info.channels.len(),
        "recv_oct": info.received_bytes, "send_oct": info.sent_bytes,
    })
}

fn channel_name(connection: &ListedConnection, channel: &ChannelInfo) -> String {
    format!("{} ({})", name_of(connection), channel.number)
}

fn channels(connection: &ListedConnection) -> Vec<Value> {
    let (info, peer) = (&connection.info, connection.info.user.address);
    let describe = |channel: &ChannelInfo| {
        json!({
            "name": channel_name(connection, channel), "number": channel.number,
            "node": node_name(connection.broker), "vhost": info.namespace, "user": info.user.name,
            "state": "running", "confirm": channel.has_confirms,
            "transactional": channel.is_transactional, "prefetch_count": channel.prefetch,
            "global_prefetch_count": channel.global_prefetch,
            "messages_unacknowledged": channel.unacknowledged,
            "messages_unconfirmed": channel.unconfirmed, "consumer_count": channel.consumers.len(),
            "connection_details": {
                "name": name_of(connection), "peer_host": peer.ip().to_string(),
                "peer_port": peer.port(),
            },
        })
    };
    info.channels.iter().map(describe).collect()
}

/// Describes the connection's consumers of one queue, or of all queues if `queue` is `None`.
pub fn consumers(connection: &ListedConnection, queue: Option<&str>) -> Vec<Value> {
    let (info, peer) = (&connection.info, connection.info.user.address);
    let mut found = Vec::new();
    for channel in &info.channels {
        let all = channel.consumers.iter();
        for consumer in all.filter(|consumer| queue.is_none_or(|name| consumer.queue == name)) {
            found.push(json!({
                "consumer_tag": consumer.tag, "ack_required": consumer.needs_acknowledgements,
                "exclusive": consumer.is_exclusive, "prefetch_count": consumer.prefetch,
                "arguments": of_table(&consumer.arguments),
                "queue": {"name": consumer.queue, "vhost": info.namespace},
                "channel_details": {
                    "name": channel_name(connection, channel), "number": channel.number,
                    "connection_name": name_of(connection), "user": info.user.name,
                    "node": node_name(connection.broker), "peer_host": peer.ip().to_string(),
                    "peer_port": peer.port(),
                },
            }));
        }
    }
    found
}
