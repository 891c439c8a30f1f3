//! Hands the Raft requests of other replicas to openraft, and sends its responses.
//!
//! openraft asserts that requests are well formed, so they are checked here first.

use super::types::{Convert, Types, snapshot_of};
use super::{MetadataRaft, Openraft};
use crate::messages::{HandOver, Offer, answer_to_wire};
use crate::raft::{Answer, Append, Ballot};
use crate::transport::ReplyTo;
use crate::types::{RaftEntry, Vote, end_of};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, TransferLeaderRequest, VoteRequest,
};

/// In all of these, a `ReplyTo` that is dropped because openraft has stopped rejects the request.
impl MetadataRaft {
    pub(super) fn append(&self, append: Append, to: ReplyTo) {
        let mut indices = append.entries.iter().zip(end_of(append.prev)..);
        if indices.any(|(entry, expected)| entry.log_id.index != expected) {
            return to.refuse("the entries are not consecutive");
        }
        if !self.is_other_leader(append.vote) {
            return to.refuse("the sender is not an elected leader");
        }
        self.status.lock().note_leader(append.vote);
        let log = self.log.clone();
        self.submit(|raft| async move {
            let answer = match raft.append_entries(append_request(&append)).await {
                Ok(AppendEntriesResponse::Success) => Answer::Appended,
                Ok(AppendEntriesResponse::Conflict) => Answer::Conflict(log.last_log_id()),
                Ok(AppendEntriesResponse::HigherVote(vote)) => {
                    Answer::Outvoted(Vote::from_openraft(&vote))
                }
                Ok(AppendEntriesResponse::PartialSuccess(_)) | Err(_) => return,
            };
            to.send(answer_to_wire(answer, false));
        });
    }

    pub(super) fn vote(&self, ballot: Ballot, to: ReplyTo) {
        if ballot.vote.committed || ballot.vote.node == self.me {
            return to.refuse("the sender is not a candidate");
        }
        let request = VoteRequest {
            vote: ballot.vote.to_openraft(),
            last_log_id: ballot.last.to_openraft(),
            leadership_transfer: ballot.as_heir,
        };
        let status = self.status.clone();
        self.submit(|raft| async move {
            let response = match ballot.as_question {
                true => raft.pre_vote(request).await,
                false => raft.vote(request).await,
            };
            let Ok(response) = response else { return };
            if response.vote_granted && !ballot.as_question {
                status.lock().note_vote_granted();
            }
            let answer = Answer::Voted {
                vote: Vote::from_openraft(&response.vote),
                last: Convert::from_openraft(&response.last_log_id),
                granted: response.vote_granted,
            };
            to.send(answer_to_wire(answer, false));
        });
    }

    pub(super) fn install_snapshot(&self, Offer { vote, manifest }: Offer, to: ReplyTo) {
        if !self.is_other_leader(vote) || manifest.last.term > vote.term {
            return to.refuse("the snapshot is not from an elected leader");
        }
        self.status.lock().note_leader(vote);
        self.submit(|raft| async move {
            if let Some(vote) = install(&raft, Offer { vote, manifest }).await {
                to.send(answer_to_wire(Answer::Copied(vote), false));
            }
        });
    }

    pub(super) fn accept_transfer(&self, HandOver { from, to, last }: HandOver, reply_to: ReplyTo) {
        self.status.lock().release_leader(from);
        // openraft waits until the transferee has flushed `last`, and counts only what it has flushed
        // under this leader. Entries that are in the log reach the journal before the vote does.
        let missing = last.filter(|_| self.log.last_log_id() < last);
        let request =
            TransferLeaderRequest::new(from.to_openraft(), to.to_openraft(), missing.to_openraft());
        self.submit(|raft| async move {
            match raft.handle_transfer_leader(request).await {
                Ok(Ok(())) => reply_to.hand_over(true, ""),
                Ok(Err(error)) => reply_to.hand_over(false, &error.to_string()),
                Err(_) => {}
            }
        });
    }

    fn is_other_leader(&self, vote: Vote) -> bool {
        vote.committed && vote.node != self.me
    }
}

/// Installs a snapshot unless its sender is outdated, and returns this replica's vote; `None` if
/// openraft has stopped.
pub(super) async fn install(raft: &Openraft, Offer { vote, manifest }: Offer) -> Option<Vote> {
    // If the log conflicts with the snapshot's last entry, openraft truncates it to the commit index
    // before the snapshot is durable. After a restart that index is only the last checkpoint, so a
    // crash would lose committed entries that this replica has acknowledged. An empty append removes
    // the conflicting entry, and none before it.
    let probe = append_request(&Append {
        vote,
        prev: Some(manifest.last),
        commit: None,
        entries: Vec::new(),
    });
    raft.append_entries(probe).await.ok()?;
    let installed = raft.install_full_snapshot(vote.to_openraft(), snapshot_of(manifest));
    Some(Vote::from_openraft(&installed.await.ok()?.vote))
}

fn append_request(append: &Append) -> AppendEntriesRequest<Types> {
    AppendEntriesRequest {
        vote: append.vote.to_openraft(),
        prev_log_id: append.prev.to_openraft(),
        leader_commit: append.commit.to_openraft(),
        entries: append.entries.iter().map(RaftEntry::to_openraft).collect(),
    }
}
