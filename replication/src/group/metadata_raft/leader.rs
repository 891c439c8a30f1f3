//! The leader's inputs: commands, membership changes, heartbeats and surveys.

use super::calls::{Handle, Openraft};
use super::network::REQUEST_TIMEOUT;
use super::types::{Convert, Types};
use crate::group::engine::SurveyRequest;
use crate::group::proposals::Proposer;
use crate::ids::BrokerId;
use crate::raft::RaftView;
use crate::raft::configuration::Change;
use crate::raft::types::Command;
use openraft::errors::{ClientWriteError, ForwardReason, ForwardToLeader, RaftError};
use openraft::raft::ClientWriteResponse;
use openraft::{EntryPayload, Precondition, ReadPolicy};
use tokio::time::{Instant, timeout};

type Written = Result<ClientWriteResponse<Types>, RaftError<Types, ClientWriteError<Types>>>;

impl Handle {
    pub(super) fn propose(&self, command: Command, proposer: Proposer) {
        let status = self.replica.status();
        let is_alive = |broker| self.replica.transport.is_alive(broker);
        // Without a majority the entry would only stay uncommitted in the log.
        let can_write = status.is_leader()
            && (status.has_recent_quorum(Instant::now()) || status.members().majority(is_alive));
        let leader = status.leader().filter(|leader| *leader != self.replica.me);
        drop(status);
        if !can_write {
            return proposer.complete(Err(leader));
        }
        self.write(proposer, move |raft| {
            let command = command.clone();
            async move { raft.client_write(command).await }
        });
    }

    /// Appends the configuration that follows from `change`: one half of a joint change at a time,
    /// as the core does. A leader does not remove itself, since it could then be the only replica
    /// with the entry.
    pub(super) fn change_members(&self, change: &Change, proposer: Proposer) {
        let current = self.replica.status().membership().clone();
        let next = current.members.after(change);
        let Some(next) = next.filter(|next| next.is_voter(self.replica.me)) else {
            return;
        };
        self.write(proposer, move |raft| {
            let unchanged = Precondition::LastMembershipLogId {
                last_membership_log_id: current.log_id.to_openraft(),
            };
            let next = next.to_openraft();
            async move {
                raft.append_membership(next, EntryPayload::Blank, [unchanged])
                    .await
            }
        });
    }

    fn write<F>(&self, proposer: Proposer, write: impl Fn(Openraft) -> F + Send + 'static)
    where
        F: Future<Output = Written> + Send + 'static,
    {
        let (written, raft) = (self.enqueue(&write), self.raft.clone());
        self.spawn(async move {
            let mut written = written.await;
            // openraft writes only if a majority has responded within its long lease. No majority
            // has just after an election, or in a group that has been idle for that long.
            if rejection(&written).is_some_and(|r| r.reason == ForwardReason::LeaseExpired) {
                let heartbeats = raft.get_read_linearizer(ReadPolicy::ReadIndex);
                if let Ok(Ok(_)) = timeout(REQUEST_TIMEOUT, heartbeats).await {
                    written = write(raft).await;
                }
            }
            if let Some(rejection) = rejection(&written) {
                return proposer.complete(Err(Convert::from_openraft(&rejection.leader_id)));
            }
            match written {
                Ok(response) => proposer.complete(Ok(response.data)),
                Err(error) => tracing::debug!("a write to the metadata group failed: {error}"),
            }
        });
    }

    /// Sends every follower a heartbeat. The responses renew the lease, and reveal followers that
    /// have lost their log.
    pub(super) fn send_heartbeats(&self) {
        self.send(|raft| async move { raft.trigger().heartbeat().await });
    }

    /// Resumes replication to a follower that has connected or is being rebuilt.
    pub(super) fn resume(&self, follower: BrokerId) {
        let follower = [follower.to_openraft()];
        self.send(|raft| async move { raft.trigger().reset_backoff(follower).await });
        self.send_heartbeats();
    }

    /// Reports this replica's state to one that has none. See [`super::acknowledgements`].
    pub(super) fn survey(&self, request: SurveyRequest) {
        let (replica, lost) = (&self.replica, request.from);
        let mut status = replica.status();
        let (vote, committed) = (status.vote(), status.committed());
        let is_transferring = status.is_transferring();
        let acknowledgements = status.acknowledgements_of(vote);
        if acknowledgements.is_some_and(|all| all.discard(lost, vote.term, committed)) {
            // The lost replica retries. The other voters can commit those entries meanwhile.
            let reason = "the leader is committing entries that this replica has acknowledged";
            request.to.reject(reason);
        } else {
            request.respond(&*status, replica.me, &replica.machine);
        }
        drop(status);
        if is_transferring {
            // openraft sends no heartbeats during a transfer, so it would never notice the loss, and
            // the transfer may be waiting for the lost replica.
            self.advance_term(vote.term + 1);
        }
        self.resume(lost);
    }
}

/// The only error which says that the entry never entered the log.
fn rejection(written: &Written) -> Option<&ForwardToLeader<Types>> {
    match written {
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => Some(forward),
        _ => None,
    }
}
