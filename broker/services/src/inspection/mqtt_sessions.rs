//! Lists the MQTT sessions from the keyed store. This broker need not have an MQTT listener.

use crate::broker::Broker;
use kafka_protocol::error::ResponseError;
use prost::Message as _;
use std::time::Duration;
use tidelog_broker_cluster::rpc::keyed::{
    KeyedCall, KeyedReply, KeyedRequest, ListCall, ListedEntry,
};
use tidelog_broker_cluster::rpc::{self, PeerCall};
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::topic_name::KEYED_STATE;
use tidelog_messaging::MQTT_SESSIONS;
use tidelog_proto_inspection::{InspectRequest, InspectResponse, MqttSession};
use tidelog_replication::GroupId;
use tokio::time::timeout;

const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The beginning of the field `lifetime`, as the MQTT adapter stores it.
#[derive(prost::Message)]
struct Lifetime {
    #[prost(uint32, tag = "1")]
    expiry_seconds: u32,
    #[prost(int64, optional, tag = "2")]
    disconnected_ms: Option<i64>,
}

/// There are no shards until the first MQTT client connects.
pub fn shards(image: &MetadataImage) -> u32 {
    let topic = image.topic(KEYED_STATE);
    topic.map_or(0, |topic| topic.partitions.len() as u32)
}

/// Lists one page. A `user` restricts it to that user's sessions.
///
/// # Errors
/// Fails if the shard's leader does not respond, or does not know the call.
pub async fn list(
    broker: &Broker,
    request: &InspectRequest,
    user: Option<&str>,
) -> Result<InspectResponse, ApiError> {
    let (image, shard) = (broker.cluster.metadata.load_full(), request.shard);
    let topic = image.topic(KEYED_STATE);
    let Some(partition) = topic.and_then(|topic| topic.partitions.get(shard as usize)) else {
        return Ok(InspectResponse::default());
    };
    let call = KeyedRequest {
        key: format!("{MQTT_SESSIONS}/{}", request.from),
        call: Some(KeyedCall::List(ListCall {
            shard,
            user: user.map(str::to_owned),
            field: "lifetime".to_owned(),
            counted: "subscription/".to_owned(),
        })),
    };
    let reply = timeout(CALL_TIMEOUT, call_leader(broker, partition.group, call)).await;
    let reply = reply.ok().flatten().ok_or_else(|| {
        let message =
            format!("{KEYED_STATE}-{shard} is unavailable, or its leader must be upgraded");
        ApiError::new(ResponseError::LeaderNotAvailable, message)
    })?;
    let entries = reply.entries.into_iter();
    Ok(InspectResponse {
        sessions: entries.map(|entry| session(&image, entry)).collect(),
        next: reply.next,
        ..InspectResponse::default()
    })
}

async fn call_leader(broker: &Broker, group: GroupId, call: KeyedRequest) -> Option<KeyedReply> {
    let cluster = &broker.cluster;
    let leader = cluster.node.leader_of(group)?.leader;
    if leader == cluster.id {
        return broker.keyed.handle(call).await;
    }
    let reply = rpc::send(cluster, leader, PeerCall::Keyed(call), CALL_TIMEOUT).await;
    reply.ok()?.keyed
}

fn session(image: &MetadataImage, entry: ListedEntry) -> MqttSession {
    let Lifetime {
        expiry_seconds,
        disconnected_ms,
    } = Lifetime::decode(entry.value).unwrap_or_default();
    // A broker also owns the session of an absent client, while it checks the expiry.
    let owner = entry.owner.filter(|_| disconnected_ms.is_none());
    let mut brokers = image.catalog.broker_sessions();
    let broker = owner.and_then(|owner| brokers.find(|(_, id)| id.0 == owner.broker_session));
    MqttSession {
        client_id: entry.name,
        user: entry.user,
        broker: broker.map(|(broker, _)| broker.0),
        subscriptions: (expiry_seconds > 0).then_some(entry.count),
        expiry_seconds,
        expires_ms: disconnected_ms.map(|ms| ms + i64::from(expiry_seconds) * 1000),
        bytes: entry.bytes,
    }
}
