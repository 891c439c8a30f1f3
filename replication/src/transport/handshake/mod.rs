//! Accepts or rejects a peer. `evidence` only reads, the [verdict](crate::lineage::verdict) only
//! decides, and this file acts on it. `reasons` explains a rejection.

mod evidence;
mod reasons;
#[cfg(test)]
mod tests;

pub use reasons::replaced_message;

use super::formation::PeerStanding;
use super::hello::{HelloRejection, incarnation_from_wire, supported_metadata_version};
use super::{AddressSource, Transport};
use crate::copies::{self, Claim, Contest};
use crate::ids::BrokerId;
use crate::lineage::conflicts::Halt;
use crate::lineage::fence::Pass;
use crate::lineage::history::MetadataRecovery;
use crate::lineage::roster::{self, Incarnation, Relation};
use crate::lineage::verdict::{Consequence, Direction, Objection, verdict_on_incarnation};
use crate::tasks;
use evidence::own_timeline;
use reasons::two_processes;
use std::sync::Arc;
use std::time::Duration;
use tidelog_proto_peer::peer::refused::Kind;
use tidelog_proto_peer::peer::{Hello, Refused};
use tokio::time::timeout;

/// Shorter than the time for which a peer waits for the response to its hello.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(3);

impl Transport {
    /// Checks a peer's hello. If the peer has replaced an earlier data directory, that one is fenced
    /// durably when this returns.
    pub(super) async fn accept_hello(
        self: &Arc<Self>,
        hello: &Hello,
        direction: Direction,
    ) -> Result<(BrokerId, Pass), HelloRejection> {
        let id = self.check_compatible(hello)?;
        let Some(incarnation) = incarnation_from_wire(&hello.incarnation, hello.generation) else {
            let reason = format!("the hello of broker {id} has no incarnation");
            return Err(HelloRejection::new(Kind::Other, reason));
        };
        let mut verdict = self.evidence(hello).verdict();

        let standing = match (hello.cluster.is_empty(), hello.forbids_formation) {
            (true, false) => PeerStanding::Willing,
            (true, true) => PeerStanding::Unwilling,
            (false, _) => PeerStanding::Member,
        };
        self.record_standing(id, standing, &hello.cluster).await;
        // A directory that belongs to no cluster is not registered yet, and may still be exchanged.
        if verdict.is_ok() && !hello.cluster.is_empty() {
            // Another handshake may have raised the fence since the verdict.
            verdict =
                verdict_on_incarnation(self.accept_incarnation(id, incarnation, &hello.address));
        }
        if let Err(objection) = verdict {
            return Err(self.act_on(objection, hello, direction).await);
        }
        if incarnation.generation > 0
            && let Err(error) = self.fence.sync(&self.host).await
        {
            let reason = format!(
                "broker {} cannot record the new data directory of broker {id} in {}: {error}",
                self.identity.broker,
                roster::FILE_NAME
            );
            return Err(HelloRejection::new(Kind::Other, reason));
        }
        self.timelines.forget_others(id, incarnation.id);
        let claim = self.claim_id(hello)?;
        self.conflicts.resolve(id, &hello.address);
        self.adopt_timelines(hello);
        self.rejections.record_accepted(id);
        if !hello.cluster.is_empty() && !self.has_no_cluster() {
            self.rejections.record_member();
        }
        if let Some(peer) = self.peer(id) {
            peer.set_supported_metadata_version(supported_metadata_version(hello));
        }
        let pass = self.fence.pass(id, incarnation.id, claim);
        self.await_announcement().await?;
        Ok((id, pass))
    }

    /// Rejects the peer before its hello times out, because a timeout would suggest a network fault.
    async fn await_announcement(&self) -> Result<(), HelloRejection> {
        let announced = timeout(ANNOUNCEMENT_TIMEOUT, self.timelines.may_work_with_peer());
        announced.await.map_err(|_| {
            let reason = format!(
                "broker {} cannot record its start in {}, because its disk does not respond",
                self.identity.broker,
                copies::FILE_NAME
            );
            HelloRejection::new(Kind::Other, reason)
        })
    }

    /// Carries out the consequence of an objection, and returns the rejection for the peer.
    async fn act_on(
        &self,
        objection: Objection,
        hello: &Hello,
        direction: Direction,
    ) -> HelloRejection {
        let (id, reason) = (BrokerId(hello.broker), self.explain(objection, hello));
        match objection.consequence(direction) {
            None => {}
            Some(Consequence::Report { is_rival }) => {
                self.conflicts
                    .report((id, &hello.address), &reason, is_rival);
            }
            Some(Consequence::HaltAsOlderCopy) => {
                self.conflicts.add_witness(id);
                self.halt(Halt::OlderCopy);
            }
            Some(Consequence::MarkAsLost) => {
                let lost_by = self.first_missed(&hello.recoveries);
                self.fence
                    .update(|roster| (roster.is_replaced, roster.lost_by) = (true, lost_by));
                self.record_replaced().await;
            }
        }
        HelloRejection::new(objection.kind(), reason)
    }

    /// Makes this broker a witness of what an accepted peer has seen while this one was down.
    fn adopt_timelines(&self, hello: &Hello) {
        for timeline in hello.timelines.iter().filter(|t| t.broker != hello.broker) {
            let accepted = self.incarnation_of(BrokerId(timeline.broker));
            if accepted
                .is_some_and(|accepted| timeline.incarnation[..] == accepted.id.to_be_bytes())
            {
                self.timelines.adopt(timeline);
            }
        }
    }

    /// Gives the peer's id to the process that has sent `hello`, unless another one holds it.
    fn claim_id(&self, hello: &Hello) -> Result<Arc<Claim>, HelloRejection> {
        let process = (BrokerId(hello.broker), hello.address.as_str());
        let is_alive = self.peer(process.0).is_some_and(|peer| peer.is_heard());
        let claim = self.timelines.claim(process, own_timeline(hello), is_alive);
        // A halt revokes only the claims that exist.
        if let Some(reason) = self.halt_reason() {
            return Err(HelloRejection::new(Kind::Conflict, reason));
        }
        claim.map_err(|Contest { address, duration }| {
            let reason = two_processes(hello, &address);
            // The connections of a machine that has just crashed stay open until it is suspected.
            if duration > 2 * self.timing.suspicion {
                self.conflicts.report(process, &reason, false);
            }
            HelloRejection::new(Kind::IdInUse, reason)
        })
    }

    /// Records what a peer has said about itself, while this broker belongs to no cluster.
    async fn record_standing(&self, peer: BrokerId, standing: PeerStanding, cluster: &str) {
        if !self.has_no_cluster() {
            return;
        }
        self.formation.record_peer(peer, standing);
        let is_known = self.fence.read(|roster| roster.met_cluster == cluster);
        if !cluster.is_empty() && !is_known {
            self.fence
                .update(|roster| cluster.clone_into(&mut roster.met_cluster));
            self.sync_fence().await;
        }
    }

    /// The incarnation of a peer that this broker accepts; `None` if it accepts any.
    pub fn incarnation_of(&self, peer: BrokerId) -> Option<Incarnation> {
        self.fence.read(|roster| roster.peer(peer))
    }

    /// Accepts only `incarnation` of `peer` from now on, unless a newer one is accepted already.
    /// The connections to the directory that it replaces are closed, and new ones go to `address`.
    pub fn accept_incarnation(
        self: &Arc<Self>,
        peer: BrokerId,
        incarnation: Incarnation,
        address: &str,
    ) -> Relation {
        let relation = self.fence.raise(peer, incarnation);
        if relation != Relation::Newer {
            return relation;
        }
        self.timelines.forget_others(peer, incarnation.id);
        if let Some(peer) = self.peer(peer) {
            if incarnation.generation > 0 && !address.is_empty() {
                peer.set_address(AddressSource::Announced, address);
            }
            peer.disconnect_if_invalid();
        }
        let transport = self.clone();
        tasks::spawn(async move { transport.sync_fence().await });
        relation
    }

    /// Syncs changes of the roster that no response depends on.
    pub(crate) async fn sync_fence(&self) {
        if let Err(error) = self.fence.sync(&self.host).await {
            tracing::warn!("cannot write {}: {error}", roster::FILE_NAME);
        }
    }

    /// Handles a peer's rejection of this broker's hello.
    pub(super) async fn on_refused(&self, peer: BrokerId, refused: &Refused) {
        // The peer's word counts only if its own history gives no reason to doubt it.
        if let Some(hello) = &refused.hello
            && self.check_compatible(hello).is_ok()
            && refused.kind() != Kind::Unregistered
            && let Err(objection) = self.evidence(hello).verdict_on_history()
        {
            self.act_on(objection, hello, Direction::Outgoing).await;
            return;
        }
        match refused.kind() {
            Kind::Conflict | Kind::IdInUse => {}
            Kind::Unregistered if self.may_be_copy(refused.hello.as_ref()) => {}
            Kind::NotAdmitted if !refused.cluster.is_empty() => {
                self.record_standing(peer, PeerStanding::Member, &refused.cluster)
                    .await;
            }
            Kind::Replaced => self.record_replaced().await,
            kind => self
                .rejections
                .record_rejected_by(peer, kind, &refused.reason),
        }
    }

    /// Whether a peer may belong to a copy of the cluster, whose metadata says nothing about this
    /// broker: it has been through a restore that this broker has not, or through any such recovery
    /// while this broker works with other peers.
    fn may_be_copy(&self, hello: Option<&Hello>) -> bool {
        let own = self.history.to_wire();
        let recoveries = hello.into_iter().flat_map(|hello| &hello.recoveries);
        let unknown = recoveries.filter(|recovery| !own.contains(recovery));
        let has_peers = self.peers().iter().any(|peer| peer.is_heard());
        unknown
            .filter_map(MetadataRecovery::from_wire)
            .any(|recovery| recovery.is_restored || has_peers)
    }

    /// Stops this broker for good, because another data directory has taken its place.
    pub(crate) async fn record_replaced(&self) {
        self.fence.update(|roster| roster.is_replaced = true);
        self.sync_fence().await;
        self.rejections.fail(replaced_message(self.identity.broker));
    }

    /// Ends this broker's part in the cluster until it is restarted. It changes nothing on the disk.
    pub fn halt(&self, halt: Halt) {
        let halt = self.conflicts.halt.get_or_init(|| halt);
        let is_first = self.status.update(|facts| match halt {
            Halt::OlderCopy => facts.is_older_copy = true,
            Halt::Conflict(_) => facts.has_conflict = true,
        });
        if is_first {
            let reason = self.halt_reason().unwrap_or_default();
            tracing::error!(
                "{reason}; this broker serves nothing; see docs/runbooks/conflicting-copies.md"
            );
            self.disconnect(|_| true);
        }
    }
}
