//! A hash of a state that ignores times and request numbers, so that equal states are recognised.

use super::copies::Stage;
use super::invariants::value_of;
use super::world::{EPOCH_SHIFT, World};
use crate::ids::BrokerId;
use crate::raft::tests::cluster::Packet;
use crate::raft::tests::node::{Node, Record, ReplyAddress};
use crate::raft::types::RaftEntry;
use crate::raft::{AfterWrite, Request, Role};
use std::hash::{DefaultHasher, Hash, Hasher};

fn hash_entries(entries: &[RaftEntry], hasher: &mut DefaultHasher) {
    entries.len().hash(hasher);
    for entry in entries {
        (entry.log_id, value_of(entry), entry.members()).hash(hasher);
    }
}

impl World {
    pub fn fingerprint(&self) -> u64 {
        let hasher = &mut DefaultHasher::new();
        self.history.hash(hasher);
        if self.has_clock {
            (&self.refusals, self.lease_ages()).hash(hasher);
        }
        if let Some(copy) = &self.copy {
            (copy.broker, copy.is_relied_on).hash(hasher);
            std::mem::discriminant(&copy.stage).hash(hasher);
            match &copy.stage {
                Stage::Taken(saved) => hash_storage(&saved.node, hasher),
                Stage::Forked(fork) => fork.hash(hasher),
                Stage::Starting | Stage::Halted => {}
            }
        }
        for id in self.all().iter() {
            let replica = self.replica(id);
            (&replica.recovery, &replica.snapshot, &replica.directory).hash(hasher);
            if let Some(other) = self.other_processes.get(&id) {
                // It has no connections, so no request of its core is awaited.
                let raft = &other.node.raft;
                (&other.recovery, &other.snapshot, &other.directory).hash(hasher);
                (raft.vote, raft.committed, raft.is_leader()).hash(hasher);
                hash_storage(&other.node, hasher);
            }
            self.hash_core(id, hasher);
            hash_storage(&replica.node, hasher);
            let io = &replica.node.io;
            (io.has_relay, io.relayed.len()).hash(hasher);
            for (to, request, message) in &io.relayed {
                to.hash(hasher);
                self.hash_packet(
                    (id, *to),
                    &Packet::Request(*request, message.clone()),
                    hasher,
                );
            }
            for to in self.all().iter() {
                let link = self.link(id, to);
                (link.requests.len(), link.responses.len()).hash(hasher);
                for packet in link.requests.iter().chain(&link.responses) {
                    self.hash_packet((id, to), packet, hasher);
                }
            }
        }
        hasher.finish()
    }

    /// The round or in-flight slot that `request` occupies at its sender, if the sender still
    /// awaits the response.
    fn request_slot(&self, (from, to): (BrokerId, BrokerId), request: u64) -> Option<usize> {
        match &self.node(from).raft.role {
            Role::Follower => None,
            Role::Candidate(candidate) => [&candidate.pre_vote, &candidate.election]
                .iter()
                .position(|round| round.as_ref().is_some_and(|r| r.request == request)),
            Role::Leader(_) => {
                let followers = self.node(from).raft.followers();
                let follower = followers.iter().find(|follower| follower.id == to)?;
                follower.in_flight.iter().position(|a| a.request == request)
            }
        }
    }

    /// The same for a request that `responder` has yet to respond to.
    fn awaited(
        &self,
        responder: BrokerId,
        (sender, tagged): ReplyAddress,
    ) -> Option<(BrokerId, usize)> {
        let request = tagged ^ self.link(sender, responder).epoch << EPOCH_SHIFT;
        Some((sender, self.request_slot((sender, responder), request)?))
    }

    fn hash_packet(&self, link: (BrokerId, BrokerId), packet: &Packet, hasher: &mut DefaultHasher) {
        let (Packet::Request(request, _)
        | Packet::Snapshot(request, ..)
        | Packet::Response(request, _)) = packet;
        (*request > 0, self.request_slot(link, *request)).hash(hasher);
        match packet {
            Packet::Request(_, Request::Append(append)) => {
                (0, append.vote, append.prev, append.commit).hash(hasher);
                hash_entries(&append.entries, hasher);
            }
            Packet::Request(_, Request::Vote(vote_request)) => (1, vote_request).hash(hasher),
            Packet::Request(_, Request::TransferLeader { from, to, last }) => {
                (2, from, to, last).hash(hasher)
            }
            Packet::Snapshot(_, vote, snapshot) => (3, vote, snapshot).hash(hasher),
            Packet::Response(_, response) => (4, response).hash(hasher),
        }
    }

    fn hash_core(&self, id: BrokerId, hasher: &mut DefaultHasher) {
        let raft = &self.node(id).raft;
        (raft.vote, &raft.terms, raft.committed, &raft.memberships).hash(hasher);
        (raft.transfer_end, raft.vote_write > raft.written).hash(hasher);
        raft.pending_snapshot
            .map(|to| self.awaited(id, to))
            .hash(hasher);
        raft.after_write.len().hash(hasher);
        for (_, after_write) in &raft.after_write {
            match after_write {
                AfterWrite::Response(to, response) => {
                    (0, self.awaited(id, *to), response).hash(hasher)
                }
                AfterWrite::CountOwnVote(term) => (1, term).hash(hasher),
                AfterWrite::LeaderDurable(end) => (2, end).hash(hasher),
            }
        }
        match &raft.role {
            Role::Follower => 0.hash(hasher),
            Role::Candidate(candidate) => {
                for round in [&candidate.pre_vote, &candidate.election] {
                    let round = round.as_ref().map(|r| (r.term, r.has_voted, &r.voters));
                    (1, round).hash(hasher);
                }
            }
            Role::Leader(leader) => {
                (2, leader.first, raft.durable_end(), raft.is_transferring()).hash(hasher)
            }
        }
        for f in raft.followers() {
            (f.id, f.matched, f.next, f.state, f.is_paused).hash(hasher);
            (f.relayed_end, f.is_commit_partial).hash(hasher);
            (f.commit_unsent_since.is_some(), f.in_flight.len()).hash(hasher);
            f.in_flight.iter().for_each(|a| a.entries.hash(hasher));
        }
    }
}

fn hash_storage(node: &Node, hasher: &mut DefaultHasher) {
    let io = &node.io;
    (io.applied, io.durable.vote, &io.durable.checkpoint).hash(hasher);
    hash_entries(&io.log, hasher);
    hash_entries(&io.durable.log, hasher);
    io.unsynced.len().hash(hasher);
    for (_, record) in &io.unsynced {
        match record {
            Record::Vote(vote) => (0, vote).hash(hasher),
            Record::Entries(entries) => hash_entries(entries, hasher),
            Record::Truncate(end) => (1, end).hash(hasher),
            Record::Checkpoint(state) => (2, state).hash(hasher),
        }
    }
}
