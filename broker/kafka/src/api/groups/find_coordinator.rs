//! FindCoordinator (versions 0 to 6): returns the leader of the partition that a key maps to. The
//! first request creates the internal topic.

use crate::api::context::RequestContext;
use crate::api::shedding;
use crate::api::topics::view::{ClusterView, wait_after_pause};
use crate::wire::layout::{INT8, Layout, STRING, STRINGS, Shape, shape};
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{BrokerId, FindCoordinatorRequest, FindCoordinatorResponse};
use tidelog_broker_coordinator::topic;
use tidelog_broker_coordinator::topic::partition_for;
use tidelog_broker_coordinator::{ACTIVATION_WAIT, CHECK_INTERVAL};
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::topic_name::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use tokio::time::{Instant, sleep};

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
/// First version with several keys.
const BATCHED: i16 = 4;

impl Layout for FindCoordinatorRequest {
    const LAYOUT: Shape = shape(3, &[STRING.until(3), INT8.since(1), STRINGS.since(4)]);
}

pub async fn handle(
    context: &RequestContext,
    request: FindCoordinatorRequest,
    version: i16,
) -> FindCoordinatorResponse {
    wait_after_pause(&context.broker.cluster).await;
    let deadline = Instant::now() + ACTIVATION_WAIT;
    // Log at most one line per request, however many keys it has.
    let mut has_logged = false;
    if version < BATCHED {
        return match find(
            context,
            request.key_type,
            &request.key,
            deadline,
            &mut has_logged,
        )
        .await
        {
            Ok(CoordinatorAddress { id, host, port }) => FindCoordinatorResponse::default()
                .with_error_message(Some(text("NONE")))
                .with_node_id(id)
                .with_host(text(host))
                .with_port(i32::from(port)),
            Err(rejection) => FindCoordinatorResponse::default()
                .with_error_code(rejection.error.code())
                .with_error_message(Some(text(rejection.message)))
                .with_node_id(BrokerId(-1))
                .with_port(-1),
        };
    }
    let mut coordinators = Vec::with_capacity(request.coordinator_keys.len());
    for key in request.coordinator_keys {
        let found = find(context, request.key_type, &key, deadline, &mut has_logged).await;
        let coordinator = Coordinator::default().with_key(key);
        coordinators.push(match found {
            Ok(CoordinatorAddress { id, host, port }) => coordinator
                .with_node_id(id)
                .with_host(text(host))
                .with_port(i32::from(port)),
            Err(rejection) => coordinator
                .with_error_code(rejection.error.code())
                .with_error_message(Some(text(rejection.message)))
                .with_node_id(BrokerId(-1))
                .with_port(-1),
        });
    }
    FindCoordinatorResponse::default().with_coordinators(coordinators)
}

/// A coordinator and its address for this client.
struct CoordinatorAddress {
    id: BrokerId,
    host: String,
    port: u16,
}

/// Finds the coordinator of a key, retrying until `deadline`. One is elected shortly after the
/// first request, or after the previous coordinator fails.
async fn find(
    context: &RequestContext,
    key_type: i8,
    key: &str,
    deadline: Instant,
    has_logged: &mut bool,
) -> Result<CoordinatorAddress, ApiError> {
    let failed = |error: ResponseError| ApiError::new(error, error.to_string());
    let name = match key_type {
        GROUP => {
            context.authorize(Operation::Describe, ResourceType::Group, key)?;
            CONSUMER_OFFSETS
        }
        TRANSACTION => {
            context.authorize(Operation::Describe, ResourceType::TransactionalId, key)?;
            TRANSACTION_STATE
        }
        _ => return Err(failed(ResponseError::InvalidRequest)),
    };
    loop {
        let rejection = match lookup(context, name, key).await {
            Ok(found) => return Ok(found),
            Err(rejection) => rejection,
        };
        let is_retriable = rejection.error == ResponseError::CoordinatorNotAvailable;
        let is_shedding = context.broker.cluster.shedding().is_some();
        if !is_retriable || is_shedding || Instant::now() >= deadline {
            shedding::close_after_response(context);
            if !std::mem::replace(has_logged, true) {
                tracing::info!(topic = name, "no coordinator: {}", rejection.message);
            }
            return Err(failed(ResponseError::CoordinatorNotAvailable));
        }
        sleep(CHECK_INTERVAL).await;
    }
}

async fn lookup(
    context: &RequestContext,
    name: &str,
    key: &str,
) -> Result<CoordinatorAddress, ApiError> {
    let cluster = &context.broker.cluster;
    let topic = topic::ensure(cluster, name).await?;
    let partition = &topic.partitions[partition_for(key, topic.partitions.len())];
    let mut leader = cluster.node.leader_of(partition.group);
    if cluster.local_fault().is_some()
        && !cluster.is_available(partition, &cluster.node.alive_brokers())
    {
        leader = None;
    }
    let image = cluster.metadata.load();
    let found = leader.and_then(|l| ClusterView::of(context, &image).broker(l.leader));
    let (broker, host, port) = found.ok_or_else(|| {
        let error = ResponseError::CoordinatorNotAvailable;
        ApiError::new(error, "the partition has no leader")
    })?;
    Ok(CoordinatorAddress {
        id: BrokerId(broker.id.0),
        host: host.to_owned(),
        port,
    })
}
