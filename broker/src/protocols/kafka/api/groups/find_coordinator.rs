//! FindCoordinator (versions 0 to 6): returns the leader of the partition that a key maps to. The
//! first request creates the internal topic.

use crate::acl::{Operation, ResourceType};
use crate::api_error::Refused;
use crate::coordinator::topic;
use crate::coordinator::topic::partition_for;
use crate::coordinator::{LOOK_EVERY, PATIENCE};
use crate::protocols::kafka::api::context::RequestContext;
use crate::protocols::kafka::api::topics::view::View;
use crate::protocols::kafka::wire::layout::{INT8, Layout, STRING, STRINGS, Shape, shape};
use crate::protocols::kafka::wire::text::text;
use crate::topic_name::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{BrokerId, FindCoordinatorRequest, FindCoordinatorResponse};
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
    let until = Instant::now() + PATIENCE;
    // Log at most one line per request, however many keys it has.
    let mut has_logged = false;
    if version < BATCHED {
        return match find(
            context,
            request.key_type,
            &request.key,
            until,
            &mut has_logged,
        )
        .await
        {
            Ok(Found { id, host, port }) => FindCoordinatorResponse::default()
                .with_error_message(Some(text("NONE")))
                .with_node_id(id)
                .with_host(text(host))
                .with_port(i32::from(port)),
            Err(refused) => FindCoordinatorResponse::default()
                .with_error_code(refused.error.code())
                .with_error_message(Some(text(refused.message)))
                .with_node_id(BrokerId(-1))
                .with_port(-1),
        };
    }
    let mut coordinators = Vec::with_capacity(request.coordinator_keys.len());
    for key in request.coordinator_keys {
        let found = find(context, request.key_type, &key, until, &mut has_logged).await;
        let answer = Coordinator::default().with_key(key);
        coordinators.push(match found {
            Ok(Found { id, host, port }) => answer
                .with_node_id(id)
                .with_host(text(host))
                .with_port(i32::from(port)),
            Err(refused) => answer
                .with_error_code(refused.error.code())
                .with_error_message(Some(text(refused.message)))
                .with_node_id(BrokerId(-1))
                .with_port(-1),
        });
    }
    FindCoordinatorResponse::default().with_coordinators(coordinators)
}

/// A coordinator and its address for this client.
struct Found {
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
    until: Instant,
    has_logged: &mut bool,
) -> Result<Found, Refused> {
    let failed = |error: ResponseError| Refused::new(error, error.to_string());
    let name = match key_type {
        GROUP => {
            context.demand(Operation::Describe, ResourceType::Group, key)?;
            CONSUMER_OFFSETS
        }
        TRANSACTION => {
            context.demand(Operation::Describe, ResourceType::TransactionalId, key)?;
            TRANSACTION_STATE
        }
        _ => return Err(failed(ResponseError::InvalidRequest)),
    };
    loop {
        let refused = match look(context, name, key).await {
            Ok(found) => return Ok(found),
            Err(refused) => refused,
        };
        let may_come = refused.error == ResponseError::CoordinatorNotAvailable;
        if !may_come || Instant::now() >= until {
            if !std::mem::replace(has_logged, true) {
                tracing::info!(topic = name, "no coordinator: {}", refused.message);
            }
            return Err(failed(ResponseError::CoordinatorNotAvailable));
        }
        sleep(LOOK_EVERY).await;
    }
}

async fn look(context: &RequestContext, name: &str, key: &str) -> Result<Found, Refused> {
    let cluster = &context.broker.cluster;
    let topic = topic::ensure(cluster, name).await?;
    let partition = &topic.partitions[partition_for(key, topic.partitions.len())];
    let leader = cluster.node.leader_of(partition.group);
    let image = cluster.metadata.load();
    let found = leader.and_then(|l| View::of(context, &image).broker(l.leader));
    let (broker, host, port) = found.ok_or_else(|| {
        let error = ResponseError::CoordinatorNotAvailable;
        Refused::new(error, "the partition has no leader")
    })?;
    Ok(Found {
        id: BrokerId(broker.id.0),
        host: host.to_owned(),
        port,
    })
}
