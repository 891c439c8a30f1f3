//! A hash of a state that ignores times and request numbers, so that equal states are recognised.

use super::invariants::value_of;
use super::world::{EPOCH_SHIFT, World};
use crate::ids::BrokerId;
use crate::raft::tests::cluster::Packet;
use crate::raft::tests::node::{Node, Record, To};
use crate::raft::types::RaftEntry;
use crate::raft::{Ask, Role, Then};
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
        for id in self.all().iter() {
            let replica = self.replica(id);
            (&replica.recovery, &replica.snapshot).hash(hasher);
            self.hash_core(id, hasher);
            hash_storage(&replica.node, hasher);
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
    fn meaning(&self, (from, to): (BrokerId, BrokerId), request: u64) -> Option<usize> {
        match &self.node(from).raft.role {
            Role::Following => None,
            Role::Standing(standing) => [&standing.question, &standing.election]
                .iter()
                .position(|round| round.as_ref().is_some_and(|r| r.request == request)),
            Role::Leading(_) => {
                let followers = self.node(from).raft.followers();
                let follower = followers.iter().find(|follower| follower.id == to)?;
                follower.under_way.iter().position(|a| a.request == request)
            }
        }
    }

    /// The same for a request that `responder` has yet to respond to.
    fn awaited(&self, responder: BrokerId, (sender, tagged): To) -> Option<(BrokerId, usize)> {
        let request = tagged ^ self.link(sender, responder).epoch << EPOCH_SHIFT;
        Some((sender, self.meaning((sender, responder), request)?))
    }

    fn hash_packet(&self, link: (BrokerId, BrokerId), packet: &Packet, hasher: &mut DefaultHasher) {
        let (Packet::Ask(request, _) | Packet::Offer(request, ..) | Packet::Answer(request, _)) =
            packet;
        (*request > 0, self.meaning(link, *request)).hash(hasher);
        match packet {
            Packet::Ask(_, Ask::Append { append, .. }) => {
                (0, append.vote, append.prev, append.commit).hash(hasher);
                hash_entries(&append.entries, hasher);
            }
            Packet::Ask(_, Ask::Vote(ballot)) => (1, ballot).hash(hasher),
            Packet::Ask(_, Ask::HandOver { from, to, last }) => (2, from, to, last).hash(hasher),
            Packet::Offer(_, vote, snapshot) => (3, vote, snapshot).hash(hasher),
            Packet::Answer(_, answer) => (4, answer).hash(hasher),
        }
    }

    fn hash_core(&self, id: BrokerId, hasher: &mut DefaultHasher) {
        let raft = &self.node(id).raft;
        (raft.vote, &raft.terms, raft.committed, &raft.memberships).hash(hasher);
        (raft.heir_from, raft.vote_write > raft.written).hash(hasher);
        raft.copying.map(|to| self.awaited(id, to)).hash(hasher);
        raft.then.len().hash(hasher);
        for (_, then) in &raft.then {
            match then {
                Then::Answer(to, answer) => (0, self.awaited(id, *to), answer).hash(hasher),
                Then::Stand(term) => (1, term).hash(hasher),
                Then::Reach(end) => (2, end).hash(hasher),
            }
        }
        match &raft.role {
            Role::Following => 0.hash(hasher),
            Role::Standing(standing) => {
                for round in [&standing.question, &standing.election] {
                    let round = round.as_ref().map(|r| (r.term, r.has_voted, &r.voters));
                    (1, round).hash(hasher);
                }
            }
            Role::Leading(lead) => (2, lead.first, raft.reaches(), raft.gives_up()).hash(hasher),
        }
        for f in raft.followers() {
            (f.id, f.matched, f.next, f.pace, f.is_held).hash(hasher);
            (f.untold.is_some(), f.under_way.len()).hash(hasher);
            f.under_way.iter().for_each(|a| a.entries.hash(hasher));
        }
    }
}

fn hash_storage(node: &Node, hasher: &mut DefaultHasher) {
    let hands = &node.hands;
    (hands.applied, hands.durable.vote, &hands.durable.checkpoint).hash(hasher);
    hash_entries(&hands.log, hasher);
    hash_entries(&hands.durable.log, hasher);
    hands.unsynced.len().hash(hasher);
    for (_, record) in &hands.unsynced {
        match record {
            Record::Vote(vote) => (0, vote).hash(hasher),
            Record::Entries(entries) => hash_entries(entries, hasher),
            Record::Truncate(end) => (1, end).hash(hasher),
            Record::Checkpoint(state) => (2, state).hash(hasher),
        }
    }
}
