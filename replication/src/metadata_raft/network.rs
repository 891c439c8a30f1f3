//! openraft's requests to other replicas, sent over the peer transport in the same wire format as the
//! core's.

use super::pending_votes::PendingVotes;
use super::types::{Convert, Snapshot, Types, manifest_of};
use crate::ids::BrokerId;
use crate::messages::{Offer, answer_from_wire, ask_to_wire, offer_to_wire};
use crate::node::METADATA_GROUP;
use crate::raft::{Answer, Append, Ask, Ballot};
use crate::transport::Transport;
use crate::types::{RaftEntry, Vote};
use bytes::Bytes;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::VoteOf;
use openraft::{EmptyNode, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use std::iter::{repeat, repeat_n};
use std::sync::Arc;
use std::time::Duration;
use tidelog_proto::peer::message::Body;

/// A request in flight keeps its entries from being purged, so it must end. A broker that dies ends
/// it sooner, by the loss of the connection.
const REQUEST_LIMIT: Duration = Duration::from_secs(30);
const SNAPSHOT_LIMIT: Duration = Duration::from_secs(600);
/// A replica that rejects requests or is unreachable is retried quickly at first, then slowly. A new
/// connection ends the pause.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
const QUICK_RETRIES: usize = 10;
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub struct Network {
    pub transport: Arc<Transport>,
    pub pending_votes: PendingVotes,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: u64, _node: &EmptyNode) -> Client {
        Client {
            network: self.clone(),
            target: BrokerId::from_openraft(&target),
        }
    }
}

/// Sends to one replica. One append is in flight at a time: entries that arrive meanwhile are sent
/// together in the next one.
pub struct Client {
    network: Network,
    target: BrokerId,
}

type Failure = Unreachable<Types>;

impl Client {
    async fn request(&self, body: Body, limit: Duration) -> Result<Body, Failure> {
        let peer = self.network.transport.peer(self.target);
        let peer = peer.ok_or_else(|| self.failure("has no known address"))?;
        let response = peer.request(METADATA_GROUP.0, body, limit).await;
        response.map_err(|error| Unreachable::new(&error))
    }

    async fn ask(&self, ask: Ask) -> Result<Answer, Failure> {
        let response = self.request(ask_to_wire(ask).0, REQUEST_LIMIT).await?;
        Ok(answer_from_wire(&response).0)
    }

    async fn request_vote(
        &self,
        request: VoteRequest<Types>,
        pre_vote: bool,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let ballot = Ballot {
            vote: Vote::from_openraft(&request.vote),
            last: Convert::from_openraft(&request.last_log_id),
            as_heir: request.leadership_transfer,
            as_question: pre_vote,
        };
        match self.ask(Ask::Vote(ballot)).await? {
            Answer::Voted {
                vote,
                last,
                granted,
            } => Ok(VoteResponse {
                vote: vote.to_openraft(),
                vote_granted: granted,
                last_log_id: last.to_openraft(),
            }),
            _ => Err(self.failure("rejected the vote request").into()),
        }
    }

    async fn send_snapshot(&self, vote: Vote, snapshot: Snapshot) -> Result<Vote, Failure> {
        if !self.network.transport.is_connected(self.target) {
            // Every attempt serializes the metadata, so there is none until the broker is back.
            self.network.transport.connected(self.target).await;
            return Err(self.failure("has just connected"));
        }
        let manifest = manifest_of(&snapshot.meta, snapshot.snapshot);
        let manifest = manifest.ok_or_else(|| self.failure("cannot use an empty snapshot"))?;
        let offer = offer_to_wire(Offer { vote, manifest });
        match answer_from_wire(&self.request(offer, SNAPSHOT_LIMIT).await?).0 {
            // openraft takes every vote that is not greater than its own for success.
            Answer::Copied(theirs) if theirs == vote || theirs.term > vote.term => Ok(theirs),
            _ => Err(self.failure("rejected the snapshot")),
        }
    }

    fn failure(&self, reason: &str) -> Failure {
        Unreachable::from_string(format!("broker {} {reason}", self.target))
    }
}

impl RaftNetworkV2<Types> for Client {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        let entries = request.entries.iter().map(RaftEntry::from_openraft);
        let append = Append {
            vote: Vote::from_openraft(&request.vote),
            prev: Convert::from_openraft(&request.prev_log_id),
            commit: Convert::from_openraft(&request.leader_commit),
            entries: entries.collect(),
        };
        let learns = false;
        match self.ask(Ask::Append { append, learns }).await? {
            Answer::Appended => Ok(AppendEntriesResponse::Success),
            Answer::Conflict(_) if request.prev_log_id.is_some() => {
                Ok(AppendEntriesResponse::Conflict)
            }
            Answer::Outvoted(vote) => Ok(AppendEntriesResponse::HigherVote(vote.to_openraft())),
            _ => Err(self.failure("rejected the entries").into()),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let _pending = self.network.pending_votes.begin();
        self.request_vote(request, false).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.request_vote(request, true).await
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.send_snapshot(Vote::from_openraft(&vote), snapshot) => {
                Ok(SnapshotResponse::new(sent?.to_openraft()))
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let transfer = Ask::HandOver {
            from: Vote::from_openraft(request.from_leader()),
            to: BrokerId::from_openraft(request.to_node_id()),
            last: Convert::from_openraft(&request.last_log_id().copied()),
        };
        match self.request(ask_to_wire(transfer).0, REQUEST_LIMIT).await? {
            Body::TransferLeaderReply(reply) if reply.accepted => Ok(Ok(())),
            _ => Err(self.failure("rejected the leader transfer").into()),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        let pauses = repeat_n(RETRY_PAUSE, QUICK_RETRIES).chain(repeat(RETRY_PAUSE_MAX));
        Some(Backoff::new(pauses))
    }
}
