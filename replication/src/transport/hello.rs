//! The hello: what this broker says about itself, and whether a peer's build and settings fit its own.

use super::discovery::ADDRESS_BYTES_MAX;
use super::{PROTOCOL_VERSION, Transport};
use crate::ids::BrokerId;
use crate::lineage::roster::Incarnation;
use std::sync::atomic::Ordering;
use tidelog_proto_peer::peer as wire;
use tidelog_proto_peer::peer::refused::Kind;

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
pub fn supported_metadata_version(hello: &wire::Hello) -> u32 {
    hello.metadata_version.max(1)
}

/// Decodes an incarnation as messages carry it; `None` unless its id has 16 bytes.
pub fn incarnation_from_wire(id: &[u8], generation: u64) -> Option<Incarnation> {
    let id = u128::from_be_bytes(id.try_into().ok()?);
    Some(Incarnation { id, generation })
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
        self.check_metadata_version(hello).map(|()| id)
    }

    /// Checks a hello that is part of a rejection or of the reply to a single request.
    ///
    /// # Errors
    /// Returns the reason if the sender does not support the oldest level at which this build serves.
    pub(super) fn check_floor(&self, hello: &wire::Hello) -> Result<(), String> {
        if supported_metadata_version(hello) >= self.identity.metadata_version_min {
            return Ok(());
        }
        self.check_metadata_version(hello).map_err(|why| why.reason)
    }

    /// [`Kind::TooOld`] makes the peer exit. Until the cluster has been migrated to the floor, the
    /// peer may be the one that serves the clients, so it must go on.
    fn check_metadata_version(&self, hello: &wire::Hello) -> Result<(), HelloRejection> {
        let (id, known) = (BrokerId(hello.broker), supported_metadata_version(hello));
        let floor = self.identity.metadata_version_min;
        let required = self.required_version.load(Ordering::Acquire);
        if known < required && required >= floor {
            let reason = format!(
                "broker {id} runs a build that supports metadata.version {known} at most, and the \
                 cluster is at {required}: upgrade it to the build of the other brokers"
            );
            return Err(HelloRejection::new(Kind::TooOld, reason));
        }
        if known < floor {
            let reason = format!(
                "broker {id} supports metadata.version {known} at most: stop all brokers and start \
                 them with this binary, or upgrade through the previous release"
            );
            // Logged here, because the peer may never call this broker.
            if self.rejections.should_log(hello.broker, &reason) {
                tracing::error!("rejected a peer: {reason}");
            }
            return Err(HelloRejection::new(Kind::Other, reason));
        }
        Ok(())
    }
}
