//! Checks and stores the orders of clients, and serves those of this cluster to its standbys. The caller
//! authorizes each request.

use super::propose;
use crate::broker::Broker;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use kafka_protocol::error::ResponseError;
use prost::Message as _;
use std::sync::Arc;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::metadata::erasures::{Change, NewOrder, StandbyReport};
use tidelog_broker_metadata::metadata::version::{self, FIRST_WITH_ERASURES};
use tidelog_broker_metadata::metadata::{MetadataImage, Topic};
use tidelog_broker_metadata::topic_name::{KEYED_STATE, is_internal};
use tidelog_budget::Charge;
use tidelog_messaging::{EntryKey, MQTT_RETAINED, Messaging, ViewRecord, record};
use tidelog_proto_link::erasure::{
    Copied, ErasureRequest, ErasureResponse, ORDER_BYTES_MAX, Order, Part, RetainedHeader,
    RetainedMessage,
};

/// The topic of the schema registry, which its brokers replay.
const SCHEMAS: &str = "_schemas";
const CONCURRENT_PARTITIONS: usize = 16;
const CLUSTER_ID_BYTES_MAX: usize = 256;

fn invalid(reason: impl Into<String>) -> ApiError {
    ApiError::new(ResponseError::InvalidRequest, reason.into())
}

fn unavailable(reason: impl ToString) -> ApiError {
    ApiError::new(ResponseError::LeaderNotAvailable, reason.to_string())
}

fn messaging(broker: &Broker) -> Result<Arc<dyn Messaging>, ApiError> {
    broker
        .messaging()
        .ok_or_else(|| unavailable("the broker is stopping"))
}

/// Returns the topic, if its records may be erased.
///
/// # Errors
/// Names the reason and its remedy.
pub fn check(cluster: &Cluster, image: &MetadataImage, name: &str) -> Result<Arc<Topic>, ApiError> {
    let refused = |reason: String| Err(ApiError::new(ResponseError::PolicyViolation, reason));
    if is_internal(name) || name == SCHEMAS {
        return refused(format!(
            "topic {name} is internal, so its records cannot be erased"
        ));
    }
    version::require(image, FIRST_WITH_ERASURES)
        .map_err(|reason| ApiError::new(ResponseError::UnsupportedVersion, reason))?;
    let unknown = || {
        ApiError::new(
            ResponseError::UnknownTopicOrPartition,
            format!("topic {name} does not exist"),
        )
    };
    let topic = image.topic(name).ok_or_else(unknown)?;
    if !cluster.settings().topic(topic).is_erasable {
        return refused(format!(
            "topic {name} forbids erasure with erase.enable=false"
        ));
    }
    if image
        .following_mirror(name)
        .is_some_and(|it| it.is_of_whole_cluster)
    {
        return refused(
            "this cluster is a standby; erase the records in its source, which it follows"
                .to_owned(),
        );
    }
    if topic.is_read_only() {
        return refused(format!(
            "topic {name} is read-only; erase the records in the cluster that owns its objects"
        ));
    }
    Ok(topic.clone())
}

/// The unfinished orders of a topic, even of a deleted one, and what this broker knows of them.
pub fn status(cluster: &Cluster, image: &MetadataImage, name: &str) -> ErasureResponse {
    let mut response = ErasureResponse {
        set_aside: cluster.data_dir.unused_names(),
        standbys: image.erasing_standbys().cloned().collect(),
        ..ErasureResponse::default()
    };
    if let Some(topic) = image.topic(name) {
        let config = cluster.settings().topic(topic);
        response.history = image.history_of(topic);
        response.is_compacted = config.compact;
        response.is_consumed = config.retention_consumed_ms.is_some();
        response.is_tiered = topic.remote.is_some();
    }
    let obstacles = cluster.hiding.obstacles.lock();
    for pending in image
        .erasures
        .pending
        .iter()
        .filter(|it| it.order.topic == name)
    {
        response.unfinished.push(pending.progress(image));
        (response.obstacles).extend(
            obstacles
                .get(&pending.order.id)
                .into_iter()
                .flatten()
                .cloned(),
        );
    }
    response
}

/// Stores an order for a topic that has passed [`check`].
///
/// # Errors
/// Fails if the order names offsets that the topic has not reached, or the cluster has too many orders.
pub async fn order(
    broker: &Broker,
    topic: &Topic,
    order: Order,
    history: u64,
) -> Result<(), ApiError> {
    let is_sorted = order.parts.is_sorted_by(|a, b| a.partition < b.partition);
    let exists =
        |part: &Part| usize::try_from(part.partition).is_ok_and(|it| it < topic.partitions.len());
    if order.topic != topic.name || !is_sorted || !order.parts.iter().all(exists) {
        return Err(invalid(
            "the order names another topic, or its partitions are not in order",
        ));
    }
    let core = messaging(broker)?;
    let found = core
        .find_topic(&topic.name)
        .ok_or_else(|| unavailable("the topic is being deleted"))?;
    let mut checks = Vec::new();
    for part in &order.parts {
        // Otherwise the order would erase the records that arrive next.
        checks.push(async {
            let end = core.log_end((&found, part.partition as usize)).await;
            match end.map_err(unavailable)? >= part.end {
                true => Ok(()),
                false => Err(invalid(format!(
                    "partition {} has not reached offset {}",
                    part.partition, part.end
                ))),
            }
        });
    }
    let checks = stream::iter(checks).buffer_unordered(CONCURRENT_PARTITIONS);
    checks.try_collect::<()>().await?;
    propose(&broker.cluster, Change::Order(NewOrder { order, history })).await
}

/// Stores the order of a standby's source. Its offsets must not exceed those of the mirror.
///
/// # Errors
/// Fails if the topic has been replaced, or the cluster has too many orders.
pub async fn import(cluster: &Cluster, order: Order) -> Result<(), ApiError> {
    let image = cluster.metadata.load_full();
    let history = image
        .topic(&order.topic)
        .map_or(0, |it| image.history_of(it));
    propose(cluster, Change::Order(NewOrder { order, history })).await
}

/// One page of the topic's retained messages.
///
/// # Errors
/// Fails if their store is unavailable.
pub async fn retained(
    broker: &Broker,
    topic: &Topic,
    from: String,
) -> Result<ErasureResponse, ApiError> {
    let mut response = ErasureResponse::default();
    if broker.cluster.metadata.load().topic(KEYED_STATE).is_none() {
        return Ok(response);
    }
    let key = EntryKey {
        table: MQTT_RETAINED,
        name: &topic.name,
    };
    let core = messaging(broker)?;
    let read = core.read_view(
        key,
        topic.id.into_bytes(),
        (from, None),
        None,
        Charge::default(),
    );
    let (page, _) = read.await.map_err(unavailable)?;
    response.next =
        (page.fields.last().filter(|_| page.has_more)).map(|(name, _)| format!("{name}\0"));
    for copy in page
        .fields
        .into_iter()
        .filter_map(|(_, value)| ViewRecord::decode(value).ok())
    {
        let (key, value) = record::key_and_value(&copy.fields);
        let headers = record::headers(&copy.fields).map(|(name, value)| RetainedHeader {
            name: String::from_utf8_lossy(name).into_owned(),
            value: copy.fields.slice_ref(value),
        });
        response.retained.push(RetainedMessage {
            partition: copy.partition as i32,
            offset: copy.offset,
            timestamp_ms: copy.timestamp_ms,
            key: key.map(|key| copy.fields.slice_ref(key)),
            value: copy.fields.slice_ref(value),
            headers: headers.collect(),
        });
    }
    Ok(response)
}

/// Registers a standby, stores its confirmations, and returns the orders that it has not confirmed.
///
/// # Errors
/// Fails without a controller.
pub async fn follow(
    cluster: &Cluster,
    request: &ErasureRequest,
) -> Result<ErasureResponse, ApiError> {
    let (standby, mut response) = (&request.standby, ErasureResponse::default());
    if standby.is_empty()
        || standby.len() > CLUSTER_ID_BYTES_MAX
        || standby.contains(char::is_control)
    {
        return Err(invalid("the request has no valid cluster id"));
    }
    let image = cluster.metadata.load_full();
    if image.metadata_version() < FIRST_WITH_ERASURES {
        return Ok(response);
    }
    let mut confirmed = request.confirmed.clone();
    confirmed.retain(|id| image.erasures.find(*id).is_some());
    if !confirmed.is_empty() || !image.erasures.standbys.contains(standby) {
        let cluster_id = standby.clone();
        propose(
            cluster,
            Change::Standby(StandbyReport {
                cluster_id,
                confirmed,
            }),
        )
        .await?;
    }
    let (image, mut bytes) = (cluster.metadata.load_full(), 0);
    for pending in image.erasures.pending.iter() {
        if !pending.progress(&image).standbys.contains(standby) {
            continue;
        }
        let mut copy = Copied {
            id: pending.order.id,
            is_settled: pending.is_settled(),
            order: None,
        };
        if bytes < ORDER_BYTES_MAX && !request.known.contains(&copy.copy_id()) {
            bytes += pending.order.encoded_len();
            copy.order = Some((*pending.order).clone());
        }
        response.copies.push(copy);
    }
    Ok(response)
}

/// # Errors
/// Fails if the cluster does not know the standby.
pub async fn forget_standby(cluster: &Cluster, id: &str) -> Result<(), ApiError> {
    if !cluster.metadata.load().erasures.standbys.contains(id) {
        return Err(ApiError::new(
            ResponseError::ResourceNotFound,
            "no standby has this cluster id",
        ));
    }
    propose(cluster, Change::ForgetStandby(id.to_owned())).await
}
