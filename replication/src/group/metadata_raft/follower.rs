//! Passes a leader's entries and snapshots to openraft, and sends its responses.
//!
//! openraft asserts that requests are well formed and agree with its committed entries, so they are
//! checked here first.

use super::calls::{Handle, Queued};
use super::types::{Convert, Types, snapshot_of};
use crate::group::messages::{InstallSnapshot, response_to_wire};
use crate::raft::conflict::{self, Conflict};
use crate::raft::types::{RaftEntry, Vote};
use crate::raft::{Append, Response};
use crate::transport::ReplyTo;
use openraft::errors::RaftError;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use tokio::time::Instant;

type Appended = Result<AppendResult<Types>, RaftError<Types>>;

impl Handle {
    pub(super) fn append(&self, append: Append, to: ReplyTo) {
        if !self.is_other_leader(append.vote) {
            return to.reject("the sender is not an elected leader");
        }
        if append.has_gaps() || !has_ordered_terms(&append) {
            return to.reject("the entries are not contiguous, or their terms are out of order");
        }
        let known = self.replica.status().known_history();
        if let Some(conflict) = known.conflict_with_append(&append) {
            return self.refuse(conflict, to);
        }
        let (appended, log) = (self.enqueue_append(&append), self.replica.log.clone());
        self.spawn(async move {
            let response = match appended.await {
                Ok(Ok(_)) => Response::Appended,
                Ok(Err(AppendError::Conflict { .. })) => Response::Conflict(log.last_log_id()),
                Ok(Err(AppendError::HigherVote(vote))) => {
                    Response::HigherTerm(Vote::from_openraft(&vote))
                }
                Err(_) => return,
            };
            to.send(response_to_wire(response, false));
        });
    }

    /// Renews the leader's lease and queues its request in one step, so that no vote that was
    /// admitted before the renewal reaches openraft after the request.
    fn enqueue_append(&self, append: &Append) -> Queued<Appended> {
        let request = AppendEntriesRequest {
            vote: append.vote.to_openraft(),
            prev_log_id: append.prev.to_openraft(),
            leader_commit: append.commit.to_openraft(),
            entries: append.entries.iter().map(RaftEntry::to_openraft).collect(),
        };
        let mut status = self.replica.status();
        status.on_leader_contact(append.vote, append.commit, Instant::now());
        self.enqueue(|raft| async move { raft.append_entries(request).await })
    }

    pub(super) fn install_snapshot(&self, snapshot: InstallSnapshot, to: ReplyTo) {
        if !self.is_other_leader(snapshot.vote) || snapshot.manifest.last.term > snapshot.vote.term
        {
            return to.reject("the snapshot is not from an elected leader");
        }
        let (known, meta) = (
            self.replica.status().known_history(),
            snapshot.manifest.meta(),
        );
        if let Some(conflict) = known.conflict_with_snapshot(snapshot.vote, &meta) {
            return self.refuse(conflict, to);
        }
        let installed = self.install(snapshot);
        self.spawn(async move {
            if let Some(vote) = installed.await {
                to.send(response_to_wire(Response::SnapshotInstalled(vote), false));
            }
        });
    }

    /// Installs a snapshot unless its sender is outdated. Returns this replica's vote, or `None` if
    /// openraft has stopped.
    pub(super) fn install(
        &self,
        InstallSnapshot { vote, manifest }: InstallSnapshot,
    ) -> impl Future<Output = Option<Vote>> + Send + use<> {
        // If the log conflicts with the snapshot's last entry, openraft truncates it to the commit
        // index before the snapshot is durable. After a restart that index is only that of the last
        // checkpoint, so a crash would lose committed entries that this replica has acknowledged. An
        // empty append removes the conflicting entry, and none before it.
        let probe = self.enqueue_append(&Append {
            vote,
            prev: Some(manifest.last),
            commit: None,
            entries: Vec::new(),
        });
        let raft = self.raft.clone();
        async move {
            let _matches = probe.await.ok()?;
            let installed = raft.install_full_snapshot(vote.to_openraft(), snapshot_of(manifest));
            Some(Vote::from_openraft(&installed.await.ok()?.vote))
        }
    }

    fn refuse(&self, conflict: Conflict, to: ReplyTo) {
        if let Some(group) = self.replica.group() {
            group.stop_for_conflict(&conflict.to_string());
        }
        to.reject(conflict::REJECTION);
    }

    fn is_other_leader(&self, vote: Vote) -> bool {
        vote.committed && vote.node != self.replica.me
    }
}

/// Whether the terms never decrease from the preceding entry to the leader's own term.
fn has_ordered_terms(append: &Append) -> bool {
    let entries = append.entries.iter().map(|entry| entry.log_id);
    let terms = append.prev.into_iter().chain(entries).map(|id| id.term);
    terms.chain([append.vote.term]).is_sorted()
}
