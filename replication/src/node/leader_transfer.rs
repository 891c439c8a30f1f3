//! Transfers leadership to a given replica on request.

use crate::boxed;
use crate::connectivity::Fitness;
use crate::ids::BrokerId;
use crate::leadership::balance;
use crate::node::Node;
use std::time::Duration;
use tidelog_storage::ids::GroupId;
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Why leadership was not transferred.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LeaderTransferError {
    #[error("this broker does not lead the group")]
    NotLeader,
    /// The target's broker is dead, is shutting down or is unfit, or the target did not catch up
    /// in time.
    #[error("the replica is not alive, or has not caught up")]
    NotAvailable,
}

impl Node {
    /// Transfers leadership of a group led by this broker to the replica on `to`, as soon as that
    /// replica has caught up. Returns once the transfer has started; the new leader is announced as
    /// after any election.
    ///
    /// # Errors
    /// [`LeaderTransferError::NotAvailable`] if the replica is unavailable or does not catch up within
    /// `timeout`.
    #[boxed]
    pub async fn transfer_leadership(
        &self,
        group: GroupId,
        to: BrokerId,
        timeout: Duration,
    ) -> Result<(), LeaderTransferError> {
        let shared = self.shared();
        let deadline = Instant::now() + timeout;
        loop {
            let group = shared.group(group).ok_or(LeaderTransferError::NotLeader)?;
            let (leader, epoch) = group.leader();
            if leader != Some(self.broker()) {
                return Err(LeaderTransferError::NotLeader);
            }
            if to == self.broker() {
                return Ok(());
            }
            let is_usable =
                shared.transport.is_available(to) && shared.fitness(to, &group) > Fitness::Impaired;
            if !group.replicas().contains(&to) || !is_usable {
                return Err(LeaderTransferError::NotAvailable);
            }
            if group.is_ready_leader() && group.is_voter(to) && balance::is_caught_up(&group, to) {
                balance::start_transfer(shared, &group, epoch, to);
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(LeaderTransferError::NotAvailable);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
