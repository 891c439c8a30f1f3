//! Transfers leadership to a given replica on request.

use crate::boxed;
use crate::ids::BrokerId;
use crate::leadership::balance;
use crate::node::Node;
use std::time::Duration;
use tidelog_storage::ids::GroupId;
use tokio::time::Instant;

const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// Why leadership was not transferred.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotElected {
    #[error("this broker does not lead the group")]
    NotLeader,
    /// The target's broker is dead or shutting down, or the target did not catch up in time.
    #[error("the replica is not alive, or has not caught up")]
    NotAvailable,
}

impl Node {
    /// Transfers leadership of a group led by this broker to the replica on `to`, as soon as that
    /// replica has caught up. Returns once the transfer has started; the new leader is announced as
    /// after any election.
    ///
    /// # Errors
    /// [`NotElected::NotAvailable`] if the replica is unavailable or does not catch up within
    /// `timeout`.
    #[boxed]
    pub async fn elect(
        &self,
        group: GroupId,
        to: BrokerId,
        limit: Duration,
    ) -> Result<(), NotElected> {
        let shared = self.shared();
        let deadline = Instant::now() + limit;
        loop {
            let group = shared.group(group).ok_or(NotElected::NotLeader)?;
            let (leader, epoch) = group.leader();
            if leader != Some(self.broker()) {
                return Err(NotElected::NotLeader);
            }
            if to == self.broker() {
                return Ok(());
            }
            if !group.replicas().contains(&to) || !shared.transport.is_staying(to) {
                return Err(NotElected::NotAvailable);
            }
            if group.is_ready_leader() && group.is_voter(to) && balance::is_caught_up(&group, to) {
                balance::hand_to(shared, &group, epoch, to);
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(NotElected::NotAvailable);
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    }
}
