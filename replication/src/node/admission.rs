//! The admission of a new data directory to an existing cluster, as far as replication has a part in
//! it. The broker decides, and records its decision in the metadata.

use super::Node;
use crate::boxed;
use crate::config::PeerAddress;
use crate::error::ReplicationError;
use crate::group::guard::Phase;
use crate::ids::{BrokerId, METADATA_GROUP};
use crate::lineage::history::{self, MetadataRecovery};
use crate::lineage::roster::{Incarnation, Relation, Roster};
use crate::rebuild;
use crate::registry::{NodeShared, rebuild_marker};
use crate::transport::{AddressSource, Admission, Replaces, incarnation_from_wire};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io;
use tidelog_proto_peer::peer::admit_reply::Outcome;
use tidelog_proto_peer::peer::{AdmitReply, Member};

/// A member's response to broker `to`.
pub(super) async fn reply(shared: &NodeShared, to: BrokerId, decision: Admission) -> AdmitReply {
    let refusal = |outcome: Outcome, reason| AdmitReply {
        outcome: outcome.into(),
        reason,
        ..AdmitReply::default()
    };
    let generation = match decision {
        Admission::Admitted { generation } => generation,
        Admission::CanReplace { loss } => {
            return refusal(Outcome::CanReplace, loss.unwrap_or_default());
        }
        Admission::Wait(reason) => return refusal(Outcome::Wait, reason),
        Admission::IdInUse(reason) => return refusal(Outcome::IdInUse, reason),
        Admission::Rejected(reason) => return refusal(Outcome::Rejected, reason),
    };
    let transport = &shared.transport;
    // With two voters, this broker's fence is the only record of the generation so far.
    if generation > 0
        && let Err(error) = transport.fence.sync(&transport.host).await
    {
        let me = transport.identity.broker;
        let reason = format!("broker {me} cannot record the admission: {error}");
        return refusal(Outcome::Wait, reason);
    }
    let metadata = shared.group(METADATA_GROUP);
    let member = |broker: BrokerId, address, incarnation: Option<Incarnation>| Member {
        broker: broker.0,
        incarnation: incarnation.map_or_else(Bytes::new, |i| i.id.to_be_bytes().to_vec().into()),
        generation: incarnation.map_or(0, |incarnation| incarnation.generation),
        address,
        is_voter: metadata
            .as_ref()
            .is_some_and(|group| group.is_voter(broker)),
    };
    let (identity, own) = (&transport.identity, transport.fence.read(|r| r.own));
    let own = member(identity.broker, identity.address.clone(), Some(own));
    let peers = transport.peers().into_iter().filter(|peer| peer.id != to);
    let peers =
        peers.map(|peer| member(peer.id, peer.address(), transport.incarnation_of(peer.id)));
    // An entry without an address tells the applicant that its sponsor has moved.
    let moved = transport
        .fence
        .read(Roster::has_moved)
        .then(|| member(identity.broker, String::new(), None));
    AdmitReply {
        outcome: Outcome::Admitted.into(),
        reason: String::new(),
        generation,
        cluster: transport.cluster(),
        members: peers.chain(moved).chain([own]).collect(),
        recoveries: transport.history.to_wire(),
    }
}

impl Node {
    /// The other seed brokers that have not agreed to form a cluster with this new data directory.
    pub fn missing_seeds(&self) -> Vec<BrokerId> {
        self.shared
            .transport
            .formation
            .missing_seeds()
            .unwrap_or_default()
    }

    /// The id of the cluster that this new data directory has met; empty if it has met none.
    pub fn met_cluster(&self) -> String {
        let fence = &self.shared.transport.fence;
        fence.read(|roster| roster.met_cluster.clone())
    }

    /// The members of a cluster that this new data directory can ask for admission.
    pub fn sponsors(&self) -> Vec<BrokerId> {
        self.shared.transport.formation.sponsors()
    }

    /// Asks `sponsor` to admit this new data directory, and takes part in the cluster if it does.
    ///
    /// # Errors
    /// Fails if the sponsor does not respond, or if the admission cannot be stored. The request can
    /// be repeated.
    #[boxed]
    pub async fn request_admission(
        &self,
        sponsor: BrokerId,
        registration: Bytes,
        replaces: Replaces,
    ) -> Result<Admission, ReplicationError> {
        let reply = self.ask(sponsor, registration, replaces).await?;
        if reply.outcome() == Outcome::Admitted {
            self.enter_cluster(&reply).await.map_err(not_stored)?;
        }
        Ok(decision_of(reply))
    }

    /// Asks `sponsor` whether it would admit the empty directory of `registration` in place of this
    /// one. Nothing is changed.
    ///
    /// # Errors
    /// Fails if the sponsor does not respond.
    #[boxed]
    pub async fn ask_for_replacement(
        &self,
        sponsor: BrokerId,
        registration: Bytes,
    ) -> Result<Admission, ReplicationError> {
        let reply = self.ask(sponsor, registration, Replaces::Nothing).await;
        reply.map(decision_of)
    }

    async fn ask(
        &self,
        sponsor: BrokerId,
        registration: Bytes,
        replaces: Replaces,
    ) -> Result<AdmitReply, ReplicationError> {
        let transport = &self.shared.transport;
        let addresses = transport.peer(sponsor).map(|peer| peer.addresses());
        let mut reasons = Vec::new();
        for address in addresses.unwrap_or_default() {
            let reply = transport.request_admission(&address, registration.clone(), replaces);
            match reply.await {
                Ok(reply) => return Ok(reply),
                Err(reason) => reasons.push(reason),
            }
        }
        if reasons.is_empty() {
            reasons.push("its address is unknown".to_owned());
        }
        let reasons = reasons.join("; ");
        Err(ReplicationError::Rejected(format!(
            "broker {sponsor}: {reasons}"
        )))
    }

    /// Proposes this broker's registration on the ordinary connections of a new data directory.
    /// Returns the command's reply, if it was committed. After a success, call
    /// [`Node::enter_as_registered`].
    ///
    /// An initial voter that may still form the cluster proposes nothing, because the first Raft
    /// request makes it a member. The other seed brokers get no such request before they register.
    #[boxed]
    pub async fn forward_registration(&self, command: Bytes) -> Option<Bytes> {
        if self.facts().may_form && self.is_initial_voter() {
            return None;
        }
        let proposed = self.try_propose_metadata(command, false).await;
        proposed.ok().map(|(_, reply)| reply)
    }

    /// Takes part in the cluster as the first data directory that is registered under this id.
    ///
    /// # Errors
    /// Fails if the data directory cannot be written.
    #[boxed]
    pub async fn enter_as_registered(&self) -> Result<(), ReplicationError> {
        let entered = self.enter_cluster(&AdmitReply::default()).await;
        entered.map_err(not_stored)
    }

    async fn enter_cluster(&self, reply: &AdmitReply) -> io::Result<()> {
        let transport = &self.shared.transport;
        self.store_recoveries(&reply.recoveries).await?;
        let mut voters = BTreeMap::new();
        for member in &reply.members {
            let (broker, address) = (BrokerId(member.broker), member.address.clone());
            if let Some(known) = incarnation_from_wire(&member.incarnation, member.generation) {
                transport.accept_incarnation(broker, known, &address);
            }
            if member.is_voter {
                voters.insert(broker.0, address.clone());
            }
            if address.is_empty() {
                transport
                    .fence
                    .update(|roster| roster.former_addresses.insert(broker.0, address));
            } else if transport.peer(broker).is_none() {
                transport.add_address(broker, (AddressSource::Stored, &address), &self.handler);
            }
        }
        transport.fence.sync(&transport.host).await?;
        // An initial voter may have voted on another directory before it was ever registered.
        if reply.generation == 0 && !self.is_initial_voter() {
            self.metadata.guard.enter(Phase::FIRST_JOIN);
            transport.formation.end();
            return Ok(());
        }
        if reply.generation > 0 {
            // Stored before the marker, because a start with this generation and without a journal
            // writes the marker too.
            transport.fence.update(|roster| {
                roster.own.generation = reply.generation;
                roster.met_cluster.clone_from(&reply.cluster);
                roster.voters_at_admission.clone_from(&voters);
            });
            transport.fence.sync(&transport.host).await?;
        }
        let data_dir = self.config.data_dir.clone();
        let write = move || rebuild_marker::write(&data_dir, "The data directory was empty.");
        let written = transport.host.spawn_blocking(write).await;
        written.map_err(io::Error::other)??;

        self.shared.rebuild.activate();
        if !voters.is_empty() {
            let voters: Vec<BrokerId> = voters.into_keys().map(BrokerId).collect();
            self.metadata.set_replicas(&voters);
        }
        self.metadata.guard.enter(Phase::Lost);
        if reply.generation > 0 {
            transport.set_cluster(&reply.cluster);
        }
        transport.formation.end();
        rebuild::start(&self.shared, &self.metadata);
        Ok(())
    }

    /// Takes over the forced recoveries that the cluster has been through.
    async fn store_recoveries(&self, recoveries: &[Bytes]) -> io::Result<()> {
        let transport = &self.shared.transport;
        if transport.history.to_wire() == recoveries {
            return Ok(());
        }
        let recoveries = Vec::from_iter(recoveries.iter().filter_map(MetadataRecovery::from_wire));
        let (data_dir, stored) = (self.config.data_dir.clone(), recoveries.clone());
        let written = self
            .host()
            .spawn_blocking(move || history::write(&data_dir, &stored));
        written.await.map_err(io::Error::other)??;
        transport.history.set_recoveries(recoveries);
        Ok(())
    }

    /// Whether this broker has run for so long that a peer which it has not heard from is suspect.
    pub fn has_tried_all_peers(&self) -> bool {
        let transport = &self.shared.transport;
        transport.started().elapsed() >= transport.timing.suspicion * 2
    }

    /// The address at which this broker's peers reach it.
    pub fn peer_address(&self) -> &str {
        &self.shared.transport.identity.address
    }

    /// The peer address that a live broker has announced in this run.
    pub fn announced_address(&self, peer: BrokerId) -> Option<String> {
        let transport = &self.shared.transport;
        let peer = transport.peer(peer).filter(|_| transport.is_alive(peer))?;
        Some(peer.address_from(AddressSource::Announced)).filter(|address| !address.is_empty())
    }

    /// The incarnation of this broker's data directory.
    pub fn incarnation(&self) -> Incarnation {
        self.shared.transport.fence.read(|roster| roster.own)
    }

    /// The incarnation of a peer that this broker accepts; `None` if it has heard of none.
    pub fn incarnation_of(&self, peer: BrokerId) -> Option<Incarnation> {
        self.shared.transport.incarnation_of(peer)
    }

    /// Fences every data directory of a peer that is older than `incarnation`, and connects to the
    /// peer at its address. Does nothing if this broker knows of a newer directory.
    pub fn accept_peer(&self, peer: PeerAddress, incarnation: Incarnation) {
        let transport = &self.shared.transport;
        let relation = transport.accept_incarnation(peer.broker, incarnation, &peer.address);
        if relation != Relation::Replaced {
            self.set_peer_address(peer);
        }
    }

    /// Compares this data directory with the one that the metadata has under this broker's id. If
    /// that is a newer one, the broker stops for good.
    #[boxed]
    pub async fn check_own_registration(&self, registered: Incarnation) {
        let (transport, own) = (&self.shared.transport, self.incarnation());
        if registered.generation <= own.generation || transport.status.facts().is_new {
            return;
        }
        if registered.id != own.id {
            return transport.record_replaced().await;
        }
        // The roster has been deleted.
        transport.fence.update(|roster| roster.own = registered);
        transport.sync_fence().await;
    }
}

fn decision_of(reply: AdmitReply) -> Admission {
    match reply.outcome() {
        Outcome::Wait => Admission::Wait(reply.reason),
        Outcome::IdInUse => Admission::IdInUse(reply.reason),
        Outcome::Rejected => Admission::Rejected(reply.reason),
        Outcome::CanReplace => Admission::CanReplace {
            loss: Some(reply.reason).filter(|loss| !loss.is_empty()),
        },
        Outcome::Admitted => Admission::Admitted {
            generation: reply.generation,
        },
    }
}

fn not_stored(source: io::Error) -> ReplicationError {
    let context = "cannot store the admission in the data directory".to_owned();
    ReplicationError::Io { context, source }
}
