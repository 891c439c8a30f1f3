//! The requests that a replica without state sends to the others.

use crate::group::RaftGroup;
use crate::group::survey::ReplicaState;
use crate::ids::BrokerId;
use crate::registry::NodeShared;
use std::time::Duration;
use tidelog_proto_peer::peer::{self as wire, message::Body};
use tidelog_storage::ids::GroupId;
use tokio::time::Instant;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Requests the state of the replica on `broker`. If that replica leads, it discards this replica's
/// acknowledgements and probes it again.
pub async fn request_state(
    shared: &NodeShared,
    group: &RaftGroup,
    broker: BrokerId,
) -> Result<ReplicaState, String> {
    let request = Body::RebuildState(wire::RebuildState { accepts_lost: true });
    match send_request(shared, group, broker, request).await? {
        Body::RebuildStateReply(reply) => Ok(ReplicaState::from_wire(&reply)),
        _ => Err(format!("broker {broker} sent an unexpected response")),
    }
}

/// Finds among `others` the leader, which confirms its leadership with a majority. Returns it with
/// the last index of its log. An idle leader sends nothing unless it is asked.
pub async fn find_leader(
    shared: &NodeShared,
    group: &RaftGroup,
    others: &[BrokerId],
) -> Result<(BrokerId, u64), String> {
    let mut error = "no other replica is known".to_owned();
    for other in others {
        match send_request(shared, group, *other, Body::Barrier(wire::Barrier {})).await {
            Ok(Body::BarrierReply(reply)) => return Ok((*other, reply.index)),
            Ok(_) => {}
            Err(reason) => error = reason,
        }
    }
    Err(error)
}

async fn send_request(
    shared: &NodeShared,
    group: &RaftGroup,
    broker: BrokerId,
    request: Body,
) -> Result<Body, String> {
    let peer = shared.transport.peer(broker);
    let peer = peer.ok_or_else(|| format!("broker {broker} has not connected yet"))?;
    let reply = peer.request(group.id.0, request, REQUEST_TIMEOUT).await;
    reply.map_err(|error| match peer.last_error() {
        Some(cause) => format!("{error} ({cause})"),
        None => error.to_string(),
    })
}

/// Logs why a replica is still waiting, at most once per interval.
pub struct Reporter {
    group: GroupId,
    state: &'static str,
    reported: Instant,
}

impl Reporter {
    pub fn new(group: &RaftGroup, state: &'static str) -> Reporter {
        Reporter {
            group: group.id,
            state,
            reported: Instant::now(),
        }
    }

    pub fn report(&mut self, reason: &str) {
        if self.reported.elapsed() >= REPORT_INTERVAL {
            self.reported = Instant::now();
            tracing::warn!(group = self.group.0, "{}: {reason}", self.state);
        }
    }
}
