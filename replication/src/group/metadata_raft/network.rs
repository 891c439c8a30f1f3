//! Sends openraft's requests over the peer transport, in the wire format of the core.

use super::acknowledgements::{Acknowledgement, Sent};
use super::replica::Replica;
use super::types::{Convert, Snapshot, Types, manifest_of};
use crate::group::messages::{
    InstallSnapshot, request_to_wire, response_from_wire, snapshot_to_wire,
};
use crate::ids::{BrokerId, METADATA_GROUP};
use crate::raft::types::{RaftEntry, Vote};
use crate::raft::{self, Append, RaftView, Request, Response};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, Stream, StreamExt};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, ConflictHint, SnapshotResponse,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::VoteOf;
use openraft::{EmptyNode, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use std::iter::{repeat, repeat_n};
use std::sync::Arc;
use std::time::Duration;
use tidelog_proto_peer::peer::message::Body;
use tokio::time::Instant;

/// A request in flight keeps its entries from being purged, so it must end. The death of a broker
/// ends it sooner, because the connection is lost.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum append requests in flight to one follower. Each has about 1 MiB of entries at most.
const IN_FLIGHT_MAX: usize = 8;
/// A replica that rejects requests or is unreachable is retried quickly at first, then slowly. A new
/// connection ends the delay.
const RETRY_DELAY: Duration = Duration::from_millis(50);
const QUICK_RETRIES: usize = 10;
const RETRY_DELAY_MAX: Duration = Duration::from_secs(2);

pub struct Network(pub Arc<Replica>);

impl RaftNetworkFactory<Types> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: u64, _node: &EmptyNode) -> Client {
        Client {
            replica: self.0.clone(),
            target: BrokerId::from_openraft(&target),
        }
    }
}

/// Sends requests to one replica.
pub struct Client {
    replica: Arc<Replica>,
    target: BrokerId,
}

type Failure = Unreachable<Types>;
type Appended = Result<AppendResult<Types>, RPCError<Types>>;

impl Client {
    /// Queues the request at once, so that requests keep their order, and returns its response.
    fn request(
        &self,
        body: Body,
        limit: Duration,
    ) -> impl Future<Output = Result<Body, Failure>> + Send {
        let peer = self.replica.transport.peer(self.target);
        let sent = peer.and_then(|peer| {
            let sent = peer.start_request(METADATA_GROUP.0, body, true)?;
            Some((peer, sent))
        });
        async move {
            let (peer, sent) = sent.ok_or_else(|| self.failure("is not connected"))?;
            let response = peer.await_reply(sent, limit).await;
            response.map_err(|error| Unreachable::new(&error))
        }
    }

    /// Notes that the leader with `vote` is about to send a request.
    fn on_send(&self, vote: Vote) -> Option<Sent> {
        let mut status = self.replica.status();
        let acknowledgements = status.acknowledgements_of(vote)?;
        Some(acknowledgements.on_send(self.target, Instant::now()))
    }

    /// Records the follower's response to the leader with `vote`, or fails if it must not count.
    fn record(
        &self,
        vote: Vote,
        sent: Option<Sent>,
        acknowledgement: Acknowledgement,
    ) -> Result<(), Failure> {
        let counts = match (self.replica.status().acknowledgements_of(vote), sent) {
            (Some(all), Some(sent)) => all.record(sent, acknowledgement),
            _ => false,
        };
        if !counts {
            return Err(self.failure("responded to an outdated request"));
        }
        if let Some(group) = self.replica.group() {
            group.response_waiters.wake();
        }
        Ok(())
    }

    fn append(&self, request: &AppendEntriesRequest<Types>) -> BoxFuture<'_, Appended> {
        let append = Append {
            vote: Vote::from_openraft(&request.vote),
            prev: Convert::from_openraft(&request.prev_log_id),
            commit: Convert::from_openraft(&request.leader_commit),
            entries: request.entries.iter().map(Convert::from_openraft).collect(),
        };
        let (vote, prev) = (append.vote, append.prev);
        let last = append.entries.last().map(|e: &RaftEntry| e.log_id).or(prev);
        let sent = self.on_send(vote);
        let (body, _) = request_to_wire(Request::Append(append));
        let response = self.request(body, REQUEST_TIMEOUT);
        let result = async move {
            match (response_from_wire(&response.await?).0, prev) {
                (Response::Appended, _) => {
                    self.record(vote, sent, Acknowledgement::Matched(last))?;
                    Ok(Ok(last.to_openraft()))
                }
                (Response::Conflict(their_last), Some(prev)) => {
                    self.record(vote, sent, Acknowledgement::Conflict(prev))?;
                    Ok(Err(AppendError::Conflict {
                        log_id: prev.to_openraft(),
                        hint: their_last.map(|last| ConflictHint::new(vec![last.to_openraft()])),
                    }))
                }
                (Response::HigherTerm(theirs), _) if theirs.term > vote.term => {
                    Ok(Err(AppendError::HigherVote(without_committed_flag(theirs))))
                }
                _ => Err(self.failure("rejected the entries").into()),
            }
        };
        result.boxed()
    }

    async fn request_vote(
        &self,
        request: VoteRequest<Types>,
        is_pre_vote: bool,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let (body, _) = request_to_wire(Request::Vote(raft::VoteRequest {
            vote: Vote::from_openraft(&request.vote),
            last: Convert::from_openraft(&request.last_log_id),
            is_transfer: request.leadership_transfer_from.is_some(),
            is_pre_vote,
        }));
        match response_from_wire(&self.request(body, REQUEST_TIMEOUT).await?).0 {
            Response::Voted {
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

    /// Returns the follower's vote.
    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<VoteOf<Types>, Failure> {
        if !self.replica.transport.is_connected(self.target) {
            // Every attempt serializes the metadata, so the leader waits for the connection before
            // it retries.
            drop(snapshot);
            self.replica.transport.connected(self.target).await;
            return Err(self.failure("has just connected"));
        }
        let manifest = manifest_of(&snapshot.meta, snapshot.snapshot);
        let manifest = manifest.ok_or_else(|| self.failure("cannot use an empty snapshot"))?;
        let (last, sent) = (manifest.last, self.on_send(vote));
        let body = snapshot_to_wire(InstallSnapshot { vote, manifest });
        match response_from_wire(&self.request(body, SNAPSHOT_TIMEOUT).await?).0 {
            Response::SnapshotInstalled(theirs) if theirs == vote => {
                self.record(vote, sent, Acknowledgement::Matched(Some(last)))?;
                Ok(vote.to_openraft())
            }
            Response::SnapshotInstalled(theirs) if theirs.term > vote.term => {
                Ok(without_committed_flag(theirs))
            }
            // openraft would take any other vote for a success.
            _ => Err(self.failure("rejected the snapshot")),
        }
    }

    fn failure(&self, reason: &str) -> Failure {
        Unreachable::from_string(format!("broker {} {reason}", self.target))
    }
}

/// Sends the vote requests while the candidate's own vote is still being synced, as the core does.
///
/// openraft sends them only afterwards. With a slow disk, other replicas would meanwhile win their
/// pre-votes and split the vote. The voters repeat their responses to openraft's own requests.
pub fn announce_candidacy(replica: &Replica, vote: Vote) {
    let (last, members) = {
        let status = replica.status();
        (status.last(), status.membership().members.clone())
    };
    let voters = members.nodes.iter().filter(|id| members.is_voter(**id));
    for peer in voters.filter_map(|id| replica.transport.peer(*id)) {
        let (body, _) = request_to_wire(Request::Vote(raft::VoteRequest {
            vote,
            last,
            is_transfer: false,
            is_pre_vote: false,
        }));
        peer.send_raft(METADATA_GROUP.0, 0, body, 0);
    }
}

/// Another replica's vote, as a vote for a candidate. A replica follows a leader only after a request
/// from that leader.
fn without_committed_flag(vote: Vote) -> VoteOf<Types> {
    let committed = false;
    Vote { committed, ..vote }.to_openraft()
}

impl RaftNetworkV2<Types> for Client {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Appended {
        self.append(&request).await
    }

    /// Pipelines the requests, so that new entries do not wait for the response to a commit index.
    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Appended>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        let client: &'s Client = self;
        let responses = requests.map(move |request| client.append(&request));
        std::future::ready(Ok(responses.buffered(IN_FLIGHT_MAX).boxed())).boxed()
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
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
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            vote = self.send_snapshot(Vote::from_openraft(&vote), snapshot) => {
                Ok(SnapshotResponse::new(vote?))
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let (body, _) = request_to_wire(Request::TransferLeader {
            from: Vote::from_openraft(request.from_leader()),
            to: BrokerId::from_openraft(request.to_node_id()),
            last: Convert::from_openraft(&request.last_log_id().copied()),
        });
        match self.request(body, REQUEST_TIMEOUT).await? {
            Body::TransferLeaderReply(reply) if reply.accepted => Ok(Ok(())),
            _ => Err(self.failure("rejected the leader transfer").into()),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        let delays = repeat_n(RETRY_DELAY, QUICK_RETRIES).chain(repeat(RETRY_DELAY_MAX));
        Some(Backoff::new(delays))
    }
}
