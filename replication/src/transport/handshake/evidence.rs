//! Compares a peer's hello with the state of this broker, and changes nothing.

use crate::copies;
use crate::ids::BrokerId;
use crate::lineage::history::{Lineage, MetadataRecovery};
use crate::lineage::verdict::{Evidence, Fork};
use crate::status::BrokerStatus;
use crate::transport::Transport;
use crate::transport::hello::incarnation_from_wire;
use tidelog_proto_peer::peer::{Hello, Timeline};

/// The sender's timeline of its own directory.
pub fn own_timeline(hello: &Hello) -> Option<&Timeline> {
    let mut timelines = hello.timelines.iter();
    timelines.find(|timeline| timeline.broker == hello.broker)
}

impl Transport {
    pub(super) fn evidence(&self, hello: &Hello) -> Evidence {
        let (id, me) = (BrokerId(hello.broker), self.identity.broker);
        // Read first, because an admission and a recovery change the facts last.
        let facts = self.status.facts();
        let (ours, theirs) = (self.history.to_wire(), &hello.recoveries);
        let recoveries = self.history.compare(me, id, theirs);
        let missed = (ours.iter().skip(theirs.len())).chain(theirs.iter().skip(ours.len()));
        let mut missed = missed.filter_map(MetadataRecovery::from_wire);
        let overruled = self
            .fence
            .read(|roster| roster.lost_by.filter(|_| !roster.is_replaced));
        let last_generation = self.unregistered.read().get(&id).copied();
        let incarnation = incarnation_from_wire(&hello.incarnation, hello.generation);
        let accepted = self.incarnation_of(id);
        Evidence {
            status: BrokerStatus::of(facts),
            is_new: facts.is_new,
            is_peer_new: hello.is_new,
            is_member: !self.has_no_cluster() || accepted.is_some(),
            is_peer_sponsor: !hello.cluster.is_empty(),
            is_peer_unregistered: last_generation.is_some_and(|last| hello.generation <= last),
            has_peer_halted: !hello.halt.is_empty(),
            recoveries,
            is_restore_missed: missed.any(|recovery| recovery.is_restored),
            has_seen_original: recoveries != Lineage::Same && self.has_seen_original_of(hello),
            is_reinstated: overruled.is_some() && overruled == self.first_missed(theirs),
            fork: match copies::compare(me, &self.timelines.all(), id, &hello.timelines) {
                copies::Verdict::Compatible => None,
                copies::Verdict::OlderCopy(copy) if copy == me => Some(Fork::ThisIsCopy),
                copies::Verdict::OlderCopy(_) => Some(Fork::PeerIsCopy),
                copies::Verdict::Conflict(copied) => Some(Fork::Conflict(copied)),
            },
            incarnation: incarnation.unwrap_or_default().relation_to(accepted),
        }
    }

    /// The checksum of the first of a peer's recoveries that this broker has missed.
    pub(super) fn first_missed(&self, theirs: &[bytes::Bytes]) -> Option<u32> {
        let missed = theirs.get(self.history.recoveries().len())?;
        Some(crc32fast::hash(missed))
    }

    /// Whether the sender of `hello` is a copy of a broker that has continued without its recovery.
    fn has_seen_original_of(&self, hello: &Hello) -> bool {
        let announced = own_timeline(hello).map_or(&[][..], std::slice::from_ref);
        let peer = self.peer(BrokerId(hello.broker));
        !copies::are_compatible(&self.timelines.all(), announced)
            || peer.is_some_and(|peer| peer.is_connected() && peer.is_heard())
    }
}
