//! The floor of a replica that is added to a partition.
//!
//! The broker may have had an earlier replica of the partition, whose votes and entries were deleted
//! with it. A stale leader or candidate may still count that broker as a voter, and would find a
//! majority with an empty replica that accepts everything. So the new replica first learns a *floor*:
//! a log id that is not before its predecessor's removal. It follows no leader of an earlier term, and
//! votes only when its own log has reached the floor.
//!
//! A learner is promoted only after it has caught up. So by the time its vote is needed it is an
//! ordinary member, even if it has missed the entry that promotes it.

use super::requests::{Reporter, find_leader, request_state};
use crate::group::RaftGroup;
use crate::group::guard::Phase;
use crate::group::survey::ReplicaState;
use crate::ids::BrokerId;
use crate::raft::types::{LogId, log_id};
use crate::registry::NodeShared;
use futures_util::future::join_all;
use std::time::Duration;

const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// The floor of the new replica on broker `me`, and its next phase. `states` are those of all other
/// replicas, or that of a leader which has confirmed its leadership since the replica was created.
/// Either includes the entry that removed the predecessor.
pub fn floor_of(me: BrokerId, states: &[ReplicaState]) -> (LogId, Phase) {
    let memberships = states.iter().map(ReplicaState::newest);
    let latest = memberships.max_by_key(|membership| membership.log_id);
    let floor = latest.and_then(|latest| latest.log_id);
    let floor = floor.unwrap_or(log_id(0, 0));
    match latest {
        // The predecessor was deleted while it was still a voter.
        Some(latest) if latest.members.is_voter(me) => (floor, Phase::Lost),
        _ => (floor, Phase::Joining(floor)),
    }
}

/// Learns the floor. Returns early when the replica is stopped.
pub async fn learn_floor(shared: &NodeShared, group: &RaftGroup) {
    let me = shared.transport.identity.broker;
    let mut reporter = Reporter::new(group, "cannot join the Raft group yet");
    while !group.is_stopping() {
        match request_states(shared, group).await {
            Ok(states) => {
                let (floor, phase) = floor_of(me, &states);
                group.log.set_floor(floor);
                return group.guard.enter(phase);
            }
            Err(reason) => reporter.report(&reason),
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
}

async fn request_states(
    shared: &NodeShared,
    group: &RaftGroup,
) -> Result<Vec<ReplicaState>, String> {
    let mut others = group.replicas().to_vec();
    others.retain(|other| *other != shared.transport.identity.broker);
    let states = join_all(
        others
            .iter()
            .map(|other| request_state(shared, group, *other)),
    )
    .await;
    if let Ok(states) = states.into_iter().collect::<Result<Vec<_>, _>>()
        && states.iter().any(|state| !state.is_learner)
        && states.iter().all(|state| !state.is_lost)
    {
        return Ok(states);
    }
    let (leader, _) = find_leader(shared, group, &others).await?;
    Ok(vec![request_state(shared, group, leader).await?])
}
