//! The metadata quorum as its leader sees it: voters, observers and their progress.
//!
//! KRaft reports the same in DescribeQuorum (`LeaderState.ReplicaState`): when each replica last
//! responded, and when it was last caught up with the leader.

use crate::boxed;
use crate::group::RaftGroup;
use crate::group::lease::CONFIRMATION_TIMEOUT;
use crate::ids::BrokerId;
use crate::node::Node;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidelog_values::clock::now_ms;
use tokio::sync::Notify;
use tokio::time::Instant;

/// One replica of the metadata group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumReplica {
    pub broker: BrokerId,
    /// One past the last log index that the replica is known to have; `None` until it responds to
    /// this leader.
    pub log_end: Option<u64>,
    /// When the replica last responded to this leader, in milliseconds since the Unix epoch.
    pub last_response_ms: Option<i64>,
    /// When the replica was last caught up with the leader, in milliseconds since the Unix epoch.
    pub caught_up_ms: Option<i64>,
}

/// The metadata group at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quorum {
    pub leader: BrokerId,
    pub epoch: i32,
    /// One past the last log index that is committed.
    pub high_watermark: u64,
    /// Sorted by id.
    pub voters: Vec<QuorumReplica>,
    pub observers: Vec<QuorumReplica>,
}

/// The leader's record of one replica.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Progress {
    acked_ms: i64,
    /// The leader's log end at that time.
    leader_end_at_ack: u64,
    caught_up_ms: Option<i64>,
}

impl Progress {
    /// Records a response at `now_ms`. Follows Kafka's
    /// `LeaderState.ReplicaState.updateFollowerState`: a replica that has reached the leader's log
    /// end as of its previous response was caught up at that time.
    fn on_response(&mut self, now_ms: i64, log_end: u64, leader_end: u64) {
        if log_end >= leader_end {
            self.caught_up_ms = Some(now_ms);
        } else if self.leader_end_at_ack > 0 && log_end >= self.leader_end_at_ack {
            self.caught_up_ms = self.caught_up_ms.max(Some(self.acked_ms));
        }
        self.acked_ms = self.acked_ms.max(now_ms);
        self.leader_end_at_ack = leader_end;
    }
}

/// Progress of the replicas while this broker leads the metadata group.
#[derive(Default)]
pub struct QuorumTimes {
    /// The epoch in which the times were recorded.
    epoch: i32,
    replicas: BTreeMap<BrokerId, (Instant, Progress)>,
}

/// A replica's latest acknowledgement.
struct Acknowledged {
    log_end: u64,
    at: Option<Instant>,
}

/// Records the responses of the group's replicas.
pub async fn track_responses(group: Arc<RaftGroup>, times: Arc<Mutex<QuorumTimes>>) {
    let responded = Arc::new(Notify::new());
    loop {
        group.response_waiters.register(&responded);
        record_progress(&group, &times);
        responded.notified().await;
    }
}

fn record_progress(group: &RaftGroup, times: &Mutex<QuorumTimes>) {
    let (_, epoch) = group.leader();
    let (leader_end, now_ms) = (group.log_end(), now_ms());
    let mut times = times.lock();
    if times.epoch != epoch {
        *times = QuorumTimes {
            epoch,
            ..QuorumTimes::default()
        };
    }
    for (broker, acknowledged) in acknowledged(group) {
        let Some(at) = acknowledged.at else {
            continue;
        };
        let known = times.replicas.get(&broker).copied();
        let mut progress = match known {
            Some((last, _)) if last >= at => continue,
            Some((_, progress)) => progress,
            None => Progress::default(),
        };
        let at_ms = now_ms - at.elapsed().as_millis() as i64;
        progress.on_response(at_ms, acknowledged.log_end, leader_end);
        times.replicas.insert(broker, (at, progress));
    }
}

/// The latest acknowledgement of each other replica; empty unless this replica leads.
fn acknowledged(group: &RaftGroup) -> BTreeMap<BrokerId, Acknowledged> {
    group.inspect(|raft| {
        let known = raft.follower_statuses().into_iter().map(|follower| {
            let acknowledged = Acknowledged {
                log_end: follower.matched,
                at: follower.acked_at,
            };
            (follower.id, acknowledged)
        });
        known.collect()
    })
}

impl Node {
    /// Describes the metadata quorum, if this broker leads it and a majority still follows.
    #[boxed]
    pub async fn quorum(&self) -> Option<Quorum> {
        let group = self.metadata_group();
        let (_, epoch) = group.leader();
        // This also makes the replicas of an idle group respond.
        if group.barrier(CONFIRMATION_TIMEOUT).await.is_none() || group.leader().1 != epoch {
            return None;
        }
        record_progress(group, self.quorum_times());
        let seen = acknowledged(group);
        let (me, now_ms) = (self.broker(), now_ms());
        let times = self.quorum_times().lock();
        let replica = |broker: BrokerId| {
            if broker == me {
                return QuorumReplica {
                    broker,
                    log_end: Some(group.log_end()),
                    last_response_ms: Some(now_ms),
                    caught_up_ms: Some(now_ms),
                };
            }
            let progress = times.replicas.get(&broker).map(|(_, progress)| progress);
            let seen = seen.get(&broker).filter(|seen| seen.at.is_some());
            QuorumReplica {
                broker,
                log_end: seen.map(|seen| seen.log_end),
                last_response_ms: progress.map(|p| p.acked_ms),
                caught_up_ms: progress.and_then(|p| p.caught_up_ms),
            }
        };
        let members = group.members();
        let voters: BTreeSet<BrokerId> = members.configs.into_iter().flatten().collect();
        Some(Quorum {
            leader: me,
            epoch,
            high_watermark: group.committed_end(),
            voters: voters.into_iter().map(replica).collect(),
            observers: members.learners.into_iter().map(replica).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caught_up_time_follows_kafkas_rule() {
        let mut progress = Progress::default();
        progress.on_response(1_000, 3, 10);
        assert_eq!(progress.caught_up_ms, None);
        // The replica has the leader's current log.
        progress.on_response(2_000, 10, 10);
        assert_eq!(progress.caught_up_ms, Some(2_000));
        // The replica has the leader's log as of the previous response.
        progress.on_response(3_000, 12, 20);
        assert_eq!(progress.caught_up_ms, Some(2_000));
        progress.on_response(4_000, 20, 30);
        assert_eq!(progress.caught_up_ms, Some(3_000));
        // Neither.
        progress.on_response(5_000, 25, 40);
        assert_eq!(progress.caught_up_ms, Some(3_000));
        assert_eq!(progress.acked_ms, 5_000);
    }
}
