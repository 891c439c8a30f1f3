//! The leader role: appends entries, tracks the followers' progress and advances the commit index.

use super::configuration::Change;
use super::follower::Append;
use super::progress::{Progress, ProgressState};
use super::types::{LogId, Payload, RaftEntry, end_of};
use super::{AfterWrite, Raft, RaftIo, Request, Response, Role, SendResult};
use crate::ids::BrokerId;
use std::time::Duration;
use tidelog_storage::defect::Defect;
use tokio::time::Instant;

/// A leader's state.
#[derive(Clone)]
pub(super) struct LeaderState {
    /// End of the leader's own durable log.
    durable_end: u64,
    /// Index of the leader's first entry. Once it is committed, so are all earlier entries.
    pub(super) first: u64,
    /// A leader transfer is in progress, so no more entries are appended.
    is_transferring: bool,
    followers: Vec<Progress>,
}

impl LeaderState {
    fn follower(&self, id: BrokerId) -> Option<&Progress> {
        self.followers.iter().find(|f| f.id == id)
    }
}

/// Why the leader rejects a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProposalRejection {
    #[error("this replica is not the leader")]
    NotLeader,
    #[error("the previous membership change is not committed yet")]
    ChangeInProgress,
    #[error("the membership change is invalid or has no effect")]
    NoChange,
    #[error("the leader must transfer leadership before it is removed")]
    RemovesLeader,
}

impl<A> Raft<A> {
    fn leader_state_mut(&mut self) -> Option<&mut LeaderState> {
        match &mut self.role {
            Role::Leader(leader) => Some(leader),
            Role::Follower | Role::Candidate(_) => None,
        }
    }

    fn leader_state(&self) -> Option<&LeaderState> {
        match &self.role {
            Role::Leader(leader) => Some(leader),
            Role::Follower | Role::Candidate(_) => None,
        }
    }

    /// Becomes the leader after winning an election.
    pub(super) fn become_leader(&mut self, now: Instant, out: &mut impl RaftIo<A>) {
        assert!(
            self.vote.node == self.me && self.written >= self.vote_write,
            "a leader's vote for itself is durable"
        );
        self.vote.committed = true;
        let end = self.end();
        self.role = Role::Leader(Box::new(LeaderState {
            // The vote is durable, and so are all earlier writes.
            durable_end: end,
            first: end,
            is_transferring: false,
            followers: Vec::new(),
        }));
        self.sync_progress();
        self.write(now, vec![Payload::Blank], out);
    }

    /// Tracks the progress of exactly the other current members.
    fn sync_progress(&mut self) {
        let (me, end) = (self.me, self.end());
        let nodes = self.memberships.newest().members.clone();
        let Some(leader) = self.leader_state_mut() else {
            return;
        };
        leader.followers.retain(|f| nodes.nodes.contains(&f.id));
        for node in nodes.nodes.iter().filter(|node| **node != me) {
            if leader.followers.iter().all(|f| f.id != *node) {
                leader.followers.push(Progress::new(*node, end));
            }
        }
    }

    fn write(&mut self, now: Instant, payloads: Vec<Payload>, out: &mut impl RaftIo<A>) {
        assert_eq!(
            self.leader(),
            Some(self.me),
            "only the leader of a term creates its entries"
        );
        let (term, first) = (self.vote.term, self.end());
        let changes_members = matches!(payloads[..], [Payload::Membership(_)]);
        let entry = |(payload, index)| RaftEntry {
            log_id: LogId { term, index },
            payload,
        };
        let entries = payloads.into_iter().zip(first..).map(entry).collect();
        self.append_to_log(entries, out);
        if changes_members {
            // A removed voter must not receive its removal. It would never campaign again, and with
            // its longer log it would deny the replicas that still need its vote.
            self.sync_progress();
        }
        let end = self.end();
        self.once_written(now, AfterWrite::LeaderDurable(end), out);
        self.send_all(now, out);
    }

    /// Appends entries and returns the id of the first.
    ///
    /// # Errors
    /// [`Refused::NotLeader`] unless this replica leads, and during a leader transfer.
    pub fn propose(
        &mut self,
        now: Instant,
        payloads: Vec<Payload>,
        out: &mut impl RaftIo<A>,
    ) -> Result<LogId, ProposalRejection> {
        if self
            .leader_state()
            .is_none_or(|leader| leader.is_transferring)
        {
            return Err(ProposalRejection::NotLeader);
        }
        let (term, index) = (self.vote.term, self.end());
        self.write(now, payloads, out);
        Ok(LogId { term, index })
    }

    /// Appends the next configuration, which takes effect immediately, and returns the entry's id.
    ///
    /// # Errors
    /// Fails until the previous configuration and an entry of this leader are committed, since
    /// another leader may have changed the members. Also fails if the change would remove this
    /// leader, which could then be the only replica with the entry, and unable to campaign.
    pub fn change_members(
        &mut self,
        now: Instant,
        change: &Change,
        out: &mut impl RaftIo<A>,
    ) -> Result<LogId, ProposalRejection> {
        let first = self
            .leader_state()
            .ok_or(ProposalRejection::NotLeader)?
            .first;
        if self.committed <= first || !self.members_are_committed() {
            return Err(ProposalRejection::ChangeInProgress);
        }
        let next = self
            .members()
            .after(change)
            .ok_or(ProposalRejection::NoChange)?;
        if !next.is_voter(self.me) {
            return Err(ProposalRejection::RemovesLeader);
        }
        self.propose(now, vec![Payload::Membership(next.into())], out)
    }

    /// Transfers leadership to `to`. From then on this replica appends nothing and holds no lease.
    pub fn transfer_leadership(&mut self, to: BrokerId, out: &mut impl RaftIo<A>) {
        let (from, last) = (self.vote, self.last());
        let Some(leader) = self.leader_state_mut() else {
            return;
        };
        leader.is_transferring = true;
        for follower in &mut leader.followers {
            follower.flush_relay(out);
            out.send(follower.id, 0, Request::TransferLeader { from, to, last });
        }
    }

    fn send_all(&mut self, now: Instant, out: &mut impl RaftIo<A>) {
        let followers = self
            .leader_state()
            .map_or(0, |leader| leader.followers.len());
        for follower in 0..followers {
            self.send(now, follower, out);
        }
    }

    /// Sends a follower its missing entries, up to the in-flight limit.
    fn send(&mut self, now: Instant, follower: usize, out: &mut impl RaftIo<A>) {
        let end = self.end();
        let commit = self.terms.before(self.committed);
        loop {
            let request = self.next_request();
            let members = &self.memberships.newest().members;
            let Role::Leader(leader) = &mut self.role else {
                return;
            };
            let follower = &mut leader.followers[follower];
            if !follower.can_send(end) {
                return;
            }
            let (from, is_learner) = (follower.next, !members.is_voter(follower.id));
            let prev = self.terms.before(from);
            let entries = match prev.is_none() && from > 0 {
                true => None,
                false if from == end => Some(Vec::new()),
                false if follower.prefers_snapshot(is_learner, || out.applied_bytes(from)) => None,
                false => out.read(from).map(|entries| follower.limit_probe(entries)),
            };
            let Some(entries) = entries else {
                follower.flush_relay(out);
                match out.send_snapshot(follower.id, request, self.vote) {
                    Ok(last) => {
                        follower.become_probe(from);
                        follower.state = ProgressState::Snapshot;
                        follower.on_sent(request, (from, last.index + 1), now);
                    }
                    Err(SendResult::Disconnected) => follower.state = ProgressState::Disconnected,
                    Err(_) => follower.is_paused = true,
                }
                return;
            };
            let until = from + entries.len() as u64;
            let append = Append {
                vote: self.vote,
                prev,
                commit,
                entries,
            };
            debug_assert!(!append.has_gaps(), "the log returns the requested entries");
            let is_steady = follower.state == ProgressState::Replicate && !leader.is_transferring;
            let sent = if is_steady && !is_learner && out.has_relay(follower.id) {
                out.relay(follower.id, request, append)
            } else {
                follower.flush_relay(out);
                out.send(follower.id, request, Request::Append(append))
            };
            match sent {
                SendResult::Disconnected => {
                    follower.state = ProgressState::Disconnected;
                    return;
                }
                SendResult::QueueFull => {
                    follower.is_paused = true;
                    return;
                }
                SendResult::Relayed => follower.relayed_end = until,
                SendResult::Sent => {}
            }
            if sent != SendResult::Relayed {
                follower.on_commit_sent(self.committed, until);
            }
            follower.next = until;
            follower.on_sent(request, (from, until), now);
            if Defect::ApplyBeforeCommit.is_on() {
                follower.matched = follower.matched.max(until);
                self.commit(now);
            }
        }
    }

    /// Resumes sending to a paused follower.
    pub fn resume(&mut self, now: Instant, to: BrokerId, out: &mut impl RaftIo<A>) {
        if let Some(at) = self.position(to) {
            self.followers_mut()[at].is_paused = false;
            self.send(now, at, out);
        }
    }

    /// Handles a new connection to a follower. In-flight requests or their responses are lost.
    pub fn connected(&mut self, now: Instant, to: BrokerId, out: &mut impl RaftIo<A>) {
        if let Some(at) = self.position(to) {
            let follower = &mut self.followers_mut()[at];
            follower.become_probe(follower.next);
            follower.is_paused = false;
            self.send(now, at, out);
        }
    }

    /// Resets the progress of a replica that reports having lost its state.
    pub fn reset_follower(&mut self, now: Instant, id: BrokerId, out: &mut impl RaftIo<A>) {
        let end = self.end();
        if let Some(at) = self.position(id) {
            let follower = &mut self.followers_mut()[at];
            follower.matched = 0;
            follower.become_probe(end);
            self.send(now, at, out);
        }
    }

    fn position(&self, id: BrokerId) -> Option<usize> {
        self.followers().iter().position(|f| f.id == id)
    }

    /// The progress of the other members; empty unless this replica leads.
    pub fn followers(&self) -> &[Progress] {
        self.leader_state().map_or(&[], |leader| &leader.followers)
    }

    pub(super) fn followers_mut(&mut self) -> &mut [Progress] {
        self.leader_state_mut()
            .map_or(&mut [], |leader| &mut leader.followers)
    }

    /// Handles a response. If a follower rejected the request, returns its number of consecutive
    /// rejections; the caller should then call [`Raft::resume`] after a delay.
    pub fn handle_response(
        &mut self,
        now: Instant,
        from: BrokerId,
        request: u64,
        response: Response,
        out: &mut impl RaftIo<A>,
    ) -> Option<u32> {
        match response {
            Response::Voted { vote, granted, .. } => {
                self.handle_vote_response(now, (from, request), (vote, granted), out);
                return None;
            }
            Response::HigherTerm(vote) | Response::SnapshotInstalled(vote)
                if vote.term > self.vote.term =>
            {
                self.observe_term(vote, out);
                return None;
            }
            Response::Rejected(_) => self.record_rejection(),
            _ => {}
        }
        let at = self.position(from)?;
        let (oldest, end) = (self.terms.first_index() + 1, self.end());
        let is_learner = !self.members().is_voter(from);
        let follower = &mut self.followers_mut()[at];
        let acked = follower.take_in_flight(request)?;
        match response {
            Response::Appended => follower.on_ack(&acked),
            Response::SnapshotInstalled(_) => {
                follower.on_snapshot_installed(&acked, now, is_learner)
            }
            Response::Conflict(last) => follower.on_conflict(&acked, last, oldest),
            Response::HigherTerm(_) | Response::Rejected(_) | Response::Voted { .. } => {
                return Some(follower.on_rejection(end));
            }
        }
        self.commit(now);
        self.send(now, at, out);
        None
    }

    pub(super) fn on_leader_durable(&mut self, now: Instant, end: u64) {
        if let Some(leader) = self.leader_state_mut() {
            leader.durable_end = leader.durable_end.max(end);
            self.commit(now);
        }
    }

    /// Commits the entries that a majority has, provided the last is from this leader's term.
    /// Otherwise another leader could still overwrite them (figure 8 of the Raft paper).
    fn commit(&mut self, now: Instant) {
        let Some(leader) = self.leader_state() else {
            return;
        };
        let match_end = |node: BrokerId| match node == self.me {
            true => leader.durable_end,
            false => leader.follower(node).map_or(0, |follower| follower.matched),
        };
        let end = self.members().quorum_value(match_end).unwrap_or(0);
        let is_own = |last: LogId| last.term == self.vote.term;
        if end > self.committed && self.terms.before(end).is_some_and(is_own) {
            self.commit_to(end);
            for follower in self.followers_mut() {
                follower.commit_unsent_since.get_or_insert(now);
            }
        }
    }

    /// `Some` if any follower has not been sent the current commit index, with whether consumers
    /// fetch from such a follower.
    pub fn pending_commit_notification(&self) -> Option<bool> {
        let replicating = self
            .followers()
            .iter()
            .filter(|f| f.state == ProgressState::Replicate);
        let pending_commit_notification = replicating.filter(|f| f.commit_unsent_since.is_some());
        pending_commit_notification.map(|f| f.has_readers).max()
    }

    /// Sends the commit index to followers that have lacked it for at least `after(has_readers)`.
    /// These messages get no response.
    pub fn notify_commit(
        &mut self,
        now: Instant,
        after: impl Fn(bool) -> Duration,
        out: &mut impl RaftIo<A>,
    ) {
        let (vote, committed) = (self.vote, self.committed);
        let commit = self.terms.before(committed);
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        for follower in &mut leader.followers {
            let after = after(follower.has_readers);
            let is_due = follower
                .commit_unsent_since
                .is_some_and(|since| now - since >= after);
            if !is_due || follower.state != ProgressState::Replicate {
                continue;
            }
            let append = Append {
                vote,
                prev: self.terms.before(follower.delivered_end()),
                commit,
                entries: Vec::new(),
            };
            out.send(follower.id, 0, Request::Append(append));
            follower.on_commit_notified(committed);
        }
    }

    /// Sends every follower a message that it must acknowledge.
    pub fn send_heartbeats(&mut self, now: Instant, out: &mut impl RaftIo<A>) {
        let commit = self.terms.before(self.committed);
        for at in 0..self.followers().len() {
            if self.followers()[at].can_send(self.end()) {
                // The missing entries serve as the heartbeat, unless they have to wait.
                self.send(now, at, out);
                if !self.followers()[at].is_relayed() {
                    continue;
                }
            }
            let follower = &self.followers()[at];
            let from = match follower.state {
                ProgressState::Disconnected => continue,
                ProgressState::Replicate => follower.delivered_end(),
                ProgressState::Probe | ProgressState::Snapshot => follower.matched,
            };
            let prev = self.terms.before(from);
            let append = Append {
                vote: self.vote,
                prev,
                commit,
                entries: Vec::new(),
            };
            let request = self.next_request();
            let id = self.followers()[at].id;
            let sent = out.send(id, request, Request::Append(append));
            let committed = self.committed;
            let follower = &mut self.followers_mut()[at];
            if sent == SendResult::Sent {
                follower.on_commit_sent(committed, end_of(prev));
                follower.on_sent(request, (end_of(prev), end_of(prev)), now);
            }
        }
    }

    /// The latest time at which a majority is known to have followed this leader; `None` on other
    /// replicas and during a leader transfer.
    pub fn quorum_ack_time(&self, now: Instant) -> Option<Instant> {
        self.quorum_ack_time_with(now, |_, acked_at| acked_at)
    }

    /// Like [`Raft::quorum_ack_time`], where `extend` moves the time of a follower's last response forward
    /// to the last renewal of a broker lease that covers it.
    pub fn quorum_ack_time_with(
        &self,
        now: Instant,
        extend: impl Fn(BrokerId, Instant) -> Instant,
    ) -> Option<Instant> {
        let leader = self
            .leader_state()
            .filter(|leader| !leader.is_transferring)?;
        let acked_at = |node: BrokerId| match node == self.me {
            true => Some(now),
            false => Some(extend(node, leader.follower(node)?.acked_at?)),
        };
        self.members().quorum_value(acked_at).flatten()
    }

    pub fn has_recent_quorum(&self, now: Instant, within: Duration) -> bool {
        self.quorum_ack_time(now)
            .is_some_and(|at| now - at < within)
    }

    /// Whether a leader transfer is in progress.
    pub fn is_transferring(&self) -> bool {
        self.leader_state()
            .is_some_and(|leader| leader.is_transferring)
    }

    /// End of the leader's own durable log; `None` on other replicas.
    pub fn durable_end(&self) -> Option<u64> {
        self.leader_state().map(|leader| leader.durable_end)
    }

    /// Records whether consumers fetch from a follower.
    pub fn set_has_readers(&mut self, from: BrokerId, has_readers: bool) {
        if let Some(at) = self.position(from) {
            self.followers_mut()[at].has_readers = has_readers;
        }
    }
}
