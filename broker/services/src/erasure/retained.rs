//! Removes MQTT's retained copies of erased records, at the leader of their shard of the keyed store.

use super::Obstacle;
use crate::broker::Broker;
use tidelog_broker_cluster::partitions::find::find_leader;
use tidelog_broker_cluster::rpc::keyed::{EraseCall, KeyedCall, KeyedRequest};
use tidelog_broker_coordinator::keyed::field_prefix;
use tidelog_broker_coordinator::topic::partition_for;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::erasures::Pending;
use tidelog_broker_metadata::topic_name::KEYED_STATE;
use tidelog_messaging::MQTT_RETAINED;
use tidelog_proto_link::erasure::Part;
use tidelog_storage::defect::Defect;

/// Returns `None` unless this broker leads the shard. Otherwise it returns the records of the shard that
/// the brokers must erase, if the order does not have them yet.
pub async fn erase(
    broker: &Broker,
    image: &MetadataImage,
    pending: &Pending,
) -> Result<Option<Option<Part>>, Obstacle> {
    let Some(topic) = image.topic(KEYED_STATE) else {
        return Ok(None);
    };
    let key = format!("{MQTT_RETAINED}/{}", pending.order.topic);
    let partition = partition_for(&key, topic.partitions.len()) as i32;
    let Ok(shard) = find_leader(&broker.cluster, topic, partition, -1) else {
        return Ok(None);
    };
    let Some(erased) = visit(broker, &key, pending, false).await? else {
        return Ok(Some(None));
    };
    if erased == 0 && pending.confirmations.keyed.is_some() || Defect::EraseSkipsRetained.is_on() {
        return Ok(Some(None));
    }
    // This is after the tombstones, whose keys repeat those of the erased records.
    let end = shard.partition.log().log_end_offset();
    if visit(broker, &key, pending, true).await?.is_none() {
        return Err("the retained messages have changed their topic".to_owned());
    }
    Ok(Some(Some(Part {
        partition,
        end,
        key_prefix: Some(field_prefix(&key)),
        group: shard.partition.spec().group.0,
        ..Part::default()
    })))
}

/// Returns the number of removed fields, or `None` if the topic has no view.
async fn visit(
    broker: &Broker,
    key: &str,
    pending: &Pending,
    rewrites: bool,
) -> Result<Option<u64>, Obstacle> {
    let (mut next, mut erased) = (Some(String::new()), 0);
    while let Some(from) = next {
        let order = pending.order.id;
        let request = KeyedRequest {
            key: key.to_owned(),
            call: Some(KeyedCall::Erase(EraseCall {
                order,
                from,
                rewrites,
            })),
        };
        let reply = broker.keyed.handle(request).await;
        let reply = reply.ok_or("the store of the retained messages is loading")?;
        if !reply.is_accepted {
            return Ok(None);
        }
        (next, erased) = (reply.next, erased + reply.erased);
    }
    Ok(Some(erased))
}
