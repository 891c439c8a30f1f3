//! Commands and membership changes on the leader.

use super::types::{Convert, Types};
use super::{MetadataRaft, Openraft};
use crate::engine::RaftView;
use crate::ids::BrokerId;
use crate::proposers::Proposer;
use crate::raft::LEASE;
use crate::raft::members::Change;
use crate::types::Command;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::ClientWriteResponse;
use openraft::{EntryPayload, LinearizerOption, Precondition};

type Written = Result<ClientWriteResponse<Types>, RaftError<Types, ClientWriteError<Types>>>;

impl MetadataRaft {
    pub(super) fn propose(&self, command: Command, proposer: Proposer) {
        self.write(
            proposer,
            |raft| async move { raft.client_write(command).await },
        );
    }

    /// Appends the membership that follows from `change`: one half of a joint change at a time, as
    /// the core does. `proposer` is dropped if the change is not possible now.
    pub fn change_members(&self, change: &Change, proposer: Proposer) {
        let current = self.status.lock().membership().clone();
        let Some(next) = current.members.after(change) else {
            return;
        };
        let unchanged = Precondition::LastMembershipLogId {
            last_membership_log_id: current.log_id.to_openraft(),
        };
        self.write(proposer, |raft| async move {
            raft.append_membership(next.to_openraft(), EntryPayload::Blank, [unchanged])
                .await
        });
    }

    fn write<F>(&self, proposer: Proposer, write: impl FnOnce(Openraft) -> F + Send + 'static)
    where
        F: Future<Output = Written> + Send,
    {
        let is_alive = |broker| self.transport.is_alive(broker);
        let (leader, has_majority) =
            self.look(|raft| (raft.leader(), raft.members().majority(is_alive)));
        if leader != Some(self.me) || !has_majority {
            return proposer.tell(Err(leader.filter(|leader| *leader != self.me)));
        }
        self.submit(|raft| async move {
            // openraft rejects writes once the leader's lease has expired, as it has in an idle
            // group. This sends heartbeats to renew a lease that is more than half over.
            let renewal = LinearizerOption::new(Some(LEASE / 2), true);
            if raft.get_read_linearizer(renewal).await.is_err() {
                return proposer.tell(Err(None));
            }
            match write(raft).await {
                Ok(response) => proposer.tell(Ok(response.data)),
                // The only error that says the entry never entered the log.
                Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
                    let leader: Option<BrokerId> = Convert::from_openraft(&forward.leader_id);
                    proposer.tell(Err(leader));
                }
                Err(error) => tracing::debug!("metadata write failed: {error}"),
            }
        });
    }
}
