//! Decides whether a partition is read from its leader, or from the replica that the leader has named
//! for the consumer's rack (KIP-392).

use crate::metadata::PartitionInfo;
use std::time::Duration;
use tokio::time::Instant;

/// How long the leader is read after a replica has failed. It would name the same one again, because it
/// cannot know that the consumer does not reach it.
pub(super) const LEADER_TIME: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, Default)]
pub(super) enum Source {
    /// The leader, which may name a replica.
    #[default]
    Leader,
    Replica {
        broker: i32,
        /// The epoch of the leader that has named it.
        leader_epoch: i32,
        until: Instant,
    },
    /// The leader. Requests omit the rack, so that it names no replica.
    OnlyLeader { until: Instant },
}

impl Source {
    /// The replica to read instead of the leader, if the choice still holds.
    pub(super) fn replica(&mut self, partition: &PartitionInfo) -> Option<i32> {
        match *self {
            Source::Replica {
                broker,
                leader_epoch,
                until,
            } if leader_epoch == partition.leader_epoch && Instant::now() < until => {
                return Some(broker);
            }
            Source::OnlyLeader { until } if Instant::now() < until => {}
            _ => *self = Source::Leader,
        }
        None
    }

    /// Returns to the leader if `failed` is the chosen replica, and says whether it was.
    pub(super) fn leave(&mut self, failed: i32) -> bool {
        let is_chosen = matches!(*self, Source::Replica { broker, .. } if broker == failed);
        if is_chosen {
            let until = Instant::now() + LEADER_TIME;
            *self = Source::OnlyLeader { until };
        }
        is_chosen
    }
}
