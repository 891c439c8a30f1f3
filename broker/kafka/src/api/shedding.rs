//! How a broker with a [`LocalFault`] makes its Kafka clients try other brokers (decision 0058).
//!
//! No error code makes all clients ask another broker, but a closed connection does.

use super::context::RequestContext;
use super::table::Api;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ApiKey;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use std::time::Duration;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::cluster::shedding::LocalFault;
use tidelog_broker_cluster::connections::CloseReason;
use tidelog_broker_cluster::connections::demand::Demand;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::metadata::Topic;
use tokio::time::Instant;

/// The longest poll at a broker that sheds clients. A longer one would count as stuck.
const POLL_MAX: Duration = Duration::from_millis(500);

/// Whether a request that waits for long loses its connection. An administrative request keeps it,
/// because the operator needs its error, and the coordinators end their requests themselves.
pub fn is_wait_limited(api: &Api) -> bool {
    use ApiKey::*;
    matches!(
        ApiKey::try_from(api.key),
        Ok(Produce
            | Fetch
            | ShareFetch
            | ShareAcknowledge
            | Metadata
            | FindCoordinator
            | InitProducerId)
    )
}

/// How long a fetch may wait for records.
pub fn limit_poll(cluster: &Cluster, wait: Duration) -> Duration {
    match wait > POLL_MAX && cluster.shedding().is_some() {
        true => POLL_MAX,
        false => wait,
    }
}

/// Fails for a partition that this broker may lead only in its own view. A ShareFetch needs no lease, and
/// would otherwise stay empty for as long as the fault lasts.
pub fn check_leadership(
    cluster: &Cluster,
    topic: Option<&Topic>,
    index: i32,
) -> Result<(), ApiError> {
    let partition = topic.and_then(|topic| topic.partitions.get(usize::try_from(index).ok()?));
    match cluster.shedding().zip(partition) {
        Some((shedding, partition))
            if !cluster.is_available(partition, &cluster.node.alive_brokers()) =>
        {
            Err(ApiError::new(
                ResponseError::NotLeaderOrFollower,
                shedding.fault.to_string(),
            ))
        }
        _ => Ok(()),
    }
}

/// Whether the client is Tidelog's own. It looks for the majority by itself, and the commands that are
/// built on it expect that a broker in Metadata is alive.
pub fn is_own_client(context: &RequestContext) -> bool {
    let software = context.session.software.get();
    context.is_forwarded || software.is_some_and(|(name, _)| name == "tidelog-client")
}

/// Closes the connection after the response, if the broker sheds clients. This is for a failed request
/// that another broker could handle, and that the client would repeat here.
pub fn close_after_response(context: &RequestContext) {
    if let Some(shedding) = context.broker.cluster.shedding()
        && matches!(context.connection.demand(), Demand::Kafka(_))
    {
        context.connection.close(CloseReason::Shed(shedding.fault));
    }
}

/// Acts on a Metadata response of a broker with a fault, if another broker may have a better one.
pub fn check_metadata(context: &RequestContext, topics: &[MetadataResponseTopic]) {
    let cluster = &context.broker.cluster;
    let Demand::Kafka(demand) = context.connection.demand() else {
        return;
    };
    // Whether a denied topic exists must make no difference.
    let denied = ResponseError::TopicAuthorizationFailed.code();
    let permitted = topics.iter().filter(|topic| topic.error_code != denied);
    let names = permitted.map(|topic| topic.name.as_ref().map_or("", |name| name.as_str()));
    if are_available(cluster, names) {
        return;
    }
    match cluster.shedding() {
        // If the other brokers are down, the client returns on a new connection, and gets a response.
        Some(shedding)
            if shedding.fault != LocalFault::CutOff || demand.opened_at < shedding.detected_at =>
        {
            (context.connection).close(CloseReason::MetadataWithheld(shedding.fault));
        }
        _ if is_own_client(context) => {}
        _ => context.connection.update_demand(|demand| {
            demand.unserved_since.get_or_insert_with(Instant::now);
        }),
    }
}

/// Whether the topics exist, and all their partitions work among the brokers that this one reaches.
fn are_available<'a>(cluster: &Cluster, mut topics: impl Iterator<Item = &'a str>) -> bool {
    let (image, alive) = (cluster.metadata.load(), cluster.node.alive_brokers());
    topics.all(|name| {
        let topic = image.topic(name);
        topic.is_some_and(|t| t.partitions.iter().all(|p| cluster.is_available(p, &alive)))
    })
}
