//! The handshake: what this broker says about itself, and which peers it accepts.

use super::discovery::ADDRESS_BYTES_MAX;
use super::fence::Pass;
use super::formation::PeerStanding;
use super::roster::{self, Incarnation, Relation};
use super::{AddressSource, PROTOCOL_VERSION, Transport};
use crate::ids::BrokerId;
use crate::tasks;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tidelog_proto_peer::peer as wire;
use tidelog_proto_peer::peer::refused::Kind;

/// Which broker has opened a connection. Any process can call this broker, but only one can be at the
/// address of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Incoming,
    Outgoing,
}

/// Why a hello is rejected.
#[derive(Debug)]
pub struct HelloRejection {
    pub kind: Kind,
    pub reason: String,
}

impl HelloRejection {
    pub fn new(kind: Kind, reason: String) -> HelloRejection {
        HelloRejection { kind, reason }
    }
}

/// Whether the list `ID@HOST:PORT,...` includes the broker.
fn is_listed(id: BrokerId, seeds: &str) -> bool {
    let listed = seeds.split(',').filter_map(|seed| seed.split_once('@'));
    listed
        .into_iter()
        .any(|(listed, _)| listed == id.to_string())
}

/// Newest `metadata.version` that a peer supports. The earliest builds do not report it.
fn supported_metadata_version(hello: &wire::Hello) -> u32 {
    hello.metadata_version.max(1)
}

/// Decodes an incarnation as messages carry it; `None` unless its id has 16 bytes.
pub fn incarnation_from_wire(id: &[u8], generation: u64) -> Option<Incarnation> {
    let id = u128::from_be_bytes(id.try_into().ok()?);
    Some(Incarnation { id, generation })
}

fn not_admitted(id: BrokerId) -> HelloRejection {
    let reason = format!("broker {id} has a new data directory, which has not been admitted yet");
    HelloRejection::new(Kind::NotAdmitted, reason)
}

impl Transport {
    pub(crate) fn hello(&self) -> wire::Hello {
        // Read first, because an admission sets the other fields before it clears this one.
        let is_new = self.status.facts().is_new;
        wire::Hello {
            broker: self.identity.broker.0,
            incarnation: self.identity.incarnation.to_be_bytes().to_vec().into(),
            seeds: self.identity.seeds.clone(),
            version: PROTOCOL_VERSION,
            cluster: self.cluster(),
            address: self.identity.address.clone(),
            metadata_version: self.identity.metadata_version,
            generation: self.fence.read(|roster| roster.own.generation),
            is_new,
            forbids_formation: self.formation.forbids_formation(),
            handles_admission: true,
            recoveries: self.history.to_wire(),
            timelines: self.timelines.to_wire(),
            peers: self.announced_addresses(),
            halt: self.halt_reason().unwrap_or_default(),
        }
    }

    /// Checks a peer's hello. If the peer has replaced an earlier data directory, that one is fenced
    /// durably when this returns.
    pub(super) async fn accept_hello(
        self: &Arc<Self>,
        hello: &wire::Hello,
        direction: Direction,
    ) -> Result<(BrokerId, Pass), HelloRejection> {
        let id = self.check_compatible(hello)?;
        let Some(incarnation) = incarnation_from_wire(&hello.incarnation, hello.generation) else {
            let reason = format!("the hello of broker {id} has no incarnation");
            return Err(HelloRejection::new(Kind::Other, reason));
        };
        let standing = match (hello.cluster.is_empty(), hello.forbids_formation) {
            (true, false) => PeerStanding::Willing,
            (true, true) => PeerStanding::Unwilling,
            (false, _) => PeerStanding::Member {
                handles_admission: hello.handles_admission,
            },
        };
        self.record_standing(id, standing, &hello.cluster).await;
        self.check_admitted(id, hello, standing)?;
        self.check_lineage(hello, direction).await?;
        self.check_incarnation(id, incarnation, hello).await?;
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
        Ok((id, self.fence.pass(id, incarnation.id, claim)))
    }

    /// Checks the hello of a request for admission, and returns the applicant's broker id.
    pub(super) fn check_applicant(&self, hello: &wire::Hello) -> Result<BrokerId, HelloRejection> {
        let id = self.check_compatible(hello)?;
        self.check_seeds(hello).map(|()| id)
    }

    /// The lists of seed brokers must agree, or a cluster could be bootstrapped twice, or a directory
    /// could be admitted to a cluster that it was not meant for. A broker that is not in its own list
    /// only joins, so its list may differ.
    fn check_seeds(&self, hello: &wire::Hello) -> Result<(), HelloRejection> {
        let (id, me) = (BrokerId(hello.broker), self.identity.broker);
        let (local_seeds, peer_seeds) = (&self.identity.seeds, &hello.seeds);
        let is_joining = !is_listed(id, peer_seeds) || !is_listed(me, local_seeds);
        if is_joining || peer_seeds == local_seeds {
            return Ok(());
        }
        let reason = format!(
            "seed.brokers differ: broker {id} has \"{peer_seeds}\", broker {me} has \
             \"{local_seeds}\"; give both the same list, or leave a broker that joins an existing \
             cluster out of its own"
        );
        Err(HelloRejection::new(Kind::Other, reason))
    }

    /// Checks that a peer's build and settings fit this broker's, and returns its broker id.
    pub(super) fn check_compatible(&self, hello: &wire::Hello) -> Result<BrokerId, HelloRejection> {
        let (id, me) = (BrokerId(hello.broker), self.identity.broker);
        let other = |reason| Err(HelloRejection::new(Kind::Other, reason));
        if hello.version != PROTOCOL_VERSION {
            return other(format!(
                "broker {id} uses peer protocol version {}, but this broker uses \
                 {PROTOCOL_VERSION}",
                hello.version
            ));
        }
        if id == me {
            return other(format!("two brokers are configured with broker.id = {id}"));
        }
        let cluster = self.cluster();
        if !hello.cluster.is_empty() && !cluster.is_empty() && hello.cluster != cluster {
            let reason = format!(
                "the data of broker {id} belongs to cluster {}, but the data of broker {me} \
                 belongs to cluster {cluster}",
                hello.cluster
            );
            return Err(HelloRejection::new(Kind::OtherCluster, reason));
        }
        // The members of a cluster change their lists one at a time.
        if hello.cluster.is_empty() || cluster.is_empty() {
            self.check_seeds(hello)?;
        }
        if hello.address.len() > ADDRESS_BYTES_MAX {
            return other(format!("the peer address of broker {id} is too long"));
        }
        let known = supported_metadata_version(hello);
        let required = self.required_version.load(Ordering::Acquire);
        if known < required {
            let reason = format!(
                "broker {id} runs a build that supports metadata.version {known} at most, and the \
                 cluster is at {required}: upgrade it to the build of the other brokers"
            );
            return Err(HelloRejection::new(Kind::TooOld, reason));
        }
        Ok(id)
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

    /// A new directory and a member of a cluster exchange nothing but the request for admission.
    /// Through an older build, the new directory registers on an ordinary connection instead.
    fn check_admitted(
        &self,
        id: BrokerId,
        hello: &wire::Hello,
        standing: PeerStanding,
    ) -> Result<(), HelloRejection> {
        let is_member = !self.has_no_cluster() || self.incarnation_of(id).is_some();
        if hello.is_new && is_member {
            return Err(not_admitted(id));
        }
        let handles_admission = true;
        if self.status.facts().is_new && standing == (PeerStanding::Member { handles_admission }) {
            return Err(not_admitted(self.identity.broker));
        }
        let last_generation = self.unregistered.read().get(&id).copied();
        if last_generation.is_some_and(|last| hello.generation <= last) {
            let reason = format!("broker {id} was unregistered");
            return Err(HelloRejection::new(Kind::Unregistered, reason));
        }
        Ok(())
    }

    async fn check_incarnation(
        self: &Arc<Self>,
        id: BrokerId,
        incarnation: Incarnation,
        hello: &wire::Hello,
    ) -> Result<(), HelloRejection> {
        // A directory that belongs to no cluster is not registered yet, and may still be exchanged.
        let relation = match hello.cluster.is_empty() {
            true => incarnation.relation_to(self.incarnation_of(id)),
            false => self.accept_incarnation(id, incarnation, &hello.address),
        };
        match relation {
            Relation::Accepted | Relation::Newer => {}
            Relation::Replaced => {
                let reason = format!("the data directory of broker {id} has been replaced");
                return Err(HelloRejection::new(Kind::Replaced, reason));
            }
            Relation::Conflicting => {
                let reason = format!("broker {id} is registered with another data directory");
                return Err(HelloRejection::new(Kind::LostData, reason));
            }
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
        Ok(())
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
    pub(super) async fn on_refused(&self, peer: BrokerId, refused: &wire::Refused) {
        // The peer's word counts only if its own history gives no reason to doubt it.
        if let Some(hello) = &refused.hello
            && self.check_compatible(hello).is_ok()
            && refused.kind() != Kind::Unregistered
            && (self.check_lineage(hello, Direction::Outgoing).await).is_err()
        {
            return;
        }
        match refused.kind() {
            Kind::Conflict | Kind::IdInUse => {}
            Kind::Unregistered if self.may_be_copy(refused.hello.as_ref()) => {}
            Kind::NotAdmitted if !refused.cluster.is_empty() => {
                let standing = PeerStanding::Member {
                    handles_admission: true,
                };
                self.record_standing(peer, standing, &refused.cluster).await;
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
    fn may_be_copy(&self, hello: Option<&wire::Hello>) -> bool {
        let own = self.history.to_wire();
        let recoveries = hello.into_iter().flat_map(|hello| &hello.recoveries);
        let unknown = recoveries.filter(|recovery| !own.contains(recovery));
        let has_peers = self.peers().iter().any(|peer| peer.is_alive());
        unknown
            .filter_map(super::history::MetadataRecovery::from_wire)
            .any(|recovery| recovery.is_restored || has_peers)
    }

    /// Stops this broker for good, because another data directory has taken its place.
    pub(crate) async fn record_replaced(&self) {
        self.fence.update(|roster| roster.is_replaced = true);
        self.sync_fence().await;
        self.rejections.fail(replaced_message(self.identity.broker));
    }
}

/// Why a broker whose data directory has been replaced does not run.
pub fn replaced_message(broker: BrokerId) -> String {
    format!(
        "the data directory of broker {broker} has been replaced: the cluster has admitted another \
         one under this id, or a forced recovery has declared this one lost. Start the broker with \
         its current data.dir, or with an empty one. `tidelog log dump` can still read the records \
         in this one. If that cluster is not the one to keep, run `tidelog directory reinstate`; see \
         docs/guides/recovery.md"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::Host;
    use crate::transport::{Identity, Timing};
    use std::time::Duration;

    fn transport(broker: i32, metadata_version: u32) -> Arc<Transport> {
        let identity = Identity {
            broker: BrokerId(broker),
            incarnation: broker as u128,
            seeds: "1@a:1,2@b:1".to_owned(),
            address: String::new(),
            metadata_version,
        };
        let timing = Timing {
            heartbeat: Duration::from_millis(100),
            suspicion: Duration::from_millis(500),
        };
        Transport::new(Host::System, identity, timing, None)
    }

    #[test]
    fn builds_without_the_active_metadata_version_are_rejected() {
        let here = transport(1, 3);
        let older = transport(2, 2).hello();
        // A build from before hellos carried the version.
        let oldest = wire::Hello {
            metadata_version: 0,
            ..older.clone()
        };
        for version in 0..=1 {
            here.require_metadata_version(version);
            for hello in [&older, &oldest] {
                assert!(here.check_compatible(hello).is_ok(), "{version}");
            }
        }
        here.require_metadata_version(2);
        assert!(here.check_compatible(&older).is_ok());
        let rejection = here.check_compatible(&oldest).expect_err("too old");
        assert_eq!(rejection.kind, Kind::TooOld);
        here.require_metadata_version(3);
        // The required version never decreases.
        here.require_metadata_version(1);
        let rejection = here.check_compatible(&older).expect_err("too old");
        assert_eq!(rejection.kind, Kind::TooOld);
        assert!(
            rejection.reason.contains("metadata.version 2 at most"),
            "{}",
            rejection.reason
        );
    }

    /// Broker 1 of a cluster, with the roster that `dir` has.
    fn member(dir: &std::path::Path) -> Arc<Transport> {
        let member = transport(1, 8);
        member.set_cluster("c");
        let roster = roster::Roster::read(dir, 1).expect("a roster");
        member.fence.restore(dir.to_owned(), roster);
        member
    }

    /// The hello of broker 2 of that cluster, from the data directory of this generation.
    fn hello_of(generation: u64) -> wire::Hello {
        wire::Hello {
            incarnation: u128::from(70 + generation).to_be_bytes().to_vec().into(),
            generation,
            cluster: "c".to_owned(),
            ..transport(2, 8).hello()
        }
    }

    async fn accept(
        member: &Arc<Transport>,
        hello: &wire::Hello,
    ) -> Result<(BrokerId, Pass), HelloRejection> {
        member.accept_hello(hello, Direction::Incoming).await
    }

    async fn rejection(member: &Arc<Transport>, hello: &wire::Hello) -> Option<Kind> {
        accept(member, hello).await.err().map(|why| why.kind)
    }

    #[tokio::test]
    async fn a_newer_directory_is_accepted_only_after_the_older_one_is_fenced_durably() {
        let dir = tempfile::tempdir().expect("a directory");
        let here = member(dir.path());
        let (_, old) = accept(&here, &hello_of(0)).await.expect("accepted");
        assert!(old.hold().is_some());
        let (_, new) = accept(&here, &hello_of(1)).await.expect("accepted");
        assert!(old.hold().is_none() && new.hold().is_some());
        for here in [member(dir.path()), here] {
            assert_eq!(rejection(&here, &hello_of(0)).await, Some(Kind::Replaced));
            assert_eq!(rejection(&here, &hello_of(1)).await, None);
        }
    }

    #[tokio::test]
    async fn a_newer_directory_is_rejected_while_the_fence_cannot_be_stored() {
        let dir = tempfile::tempdir().expect("a directory");
        let missing = dir.path().join("missing");
        let here = member(&missing);
        assert_eq!(rejection(&here, &hello_of(0)).await, None);
        assert_eq!(rejection(&here, &hello_of(1)).await, Some(Kind::Other));
        std::fs::create_dir(&missing).expect("created");
        assert_eq!(rejection(&here, &hello_of(1)).await, None);
    }

    #[tokio::test]
    async fn only_an_admitted_directory_replaces_another_or_revives_an_unregistered_id() {
        let dir = tempfile::tempdir().expect("a directory");
        let here = member(dir.path());
        assert_eq!(rejection(&here, &hello_of(0)).await, None);
        let wiped = |is_new| wire::Hello {
            is_new,
            ..transport(2, 8).hello()
        };
        assert_eq!(
            rejection(&here, &wiped(true)).await,
            Some(Kind::NotAdmitted)
        );
        // Older builds do not say that their directory is new.
        assert_eq!(rejection(&here, &wiped(false)).await, Some(Kind::LostData));
        here.set_unregistered([(BrokerId(2), 0)].into());
        assert_eq!(
            rejection(&here, &hello_of(0)).await,
            Some(Kind::Unregistered)
        );
        assert_eq!(rejection(&here, &hello_of(1)).await, None);
    }

    #[tokio::test]
    async fn a_restored_copy_cannot_unregister_a_broker_of_its_original() {
        for is_restored in [true, false] {
            let dir = tempfile::tempdir().expect("a directory");
            let here = member(dir.path());
            let recovery = crate::forced::MetadataRecovery {
                is_restored,
                ..Default::default()
            };
            let refused = wire::Refused {
                kind: Kind::Unregistered.into(),
                hello: Some(wire::Hello {
                    recoveries: vec![recovery.to_wire()],
                    ..hello_of(0)
                }),
                ..wire::Refused::default()
            };
            here.on_refused(BrokerId(2), &refused).await;
            assert_eq!(
                here.rejections.fatal_error().borrow().is_none(),
                is_restored
            );
        }
    }

    #[tokio::test]
    async fn a_peer_that_has_halted_is_reported_and_not_accepted() {
        let dir = tempfile::tempdir().expect("a directory");
        let here = member(dir.path());
        let halted = wire::Hello {
            halt: "it is an older copy".to_owned(),
            ..hello_of(0)
        };
        assert_eq!(rejection(&here, &halted).await, Some(Kind::Conflict));
        assert_eq!(here.conflicts.current().len(), 1);
        assert_eq!(rejection(&here, &hello_of(0)).await, None);
        assert_eq!(here.conflicts.current(), []);
    }

    #[tokio::test]
    async fn only_members_may_have_different_seed_brokers() {
        let dir = tempfile::tempdir().expect("a directory");
        let here = member(dir.path());
        let moved = wire::Hello {
            seeds: "1@a:1,2@elsewhere:1".to_owned(),
            ..hello_of(0)
        };
        let (_, pass) = accept(&here, &moved).await.expect("accepted");
        assert!(here.check_applicant(&moved).is_err());
        here.set_unregistered([(BrokerId(2), 0)].into());
        assert!(pass.hold().is_none());
    }

    #[test]
    fn another_protocol_version_is_rejected() {
        let here = transport(1, 1);
        let hello = wire::Hello {
            version: PROTOCOL_VERSION + 1,
            ..transport(2, 1).hello()
        };
        let rejection = here
            .check_compatible(&hello)
            .expect_err("an unknown version");
        assert!(
            rejection.reason.contains("peer protocol"),
            "{}",
            rejection.reason
        );
    }
}
