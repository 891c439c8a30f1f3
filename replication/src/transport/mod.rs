//! Carries the messages of all groups between two brokers: one gRPC stream in each direction, plus
//! a raw connection ([`bulk`]) for messages with batches.
//!
//! [`Peer`] is the outgoing side to one broker: its queues, pending requests, and the task that
//! maintains the connections. [`server`] is the incoming side, [`rejections`] detects that the
//! cluster rejects this broker, and [`tls`] encrypts both kinds of connection. The rest of the
//! crate uses only [`Transport`], [`Handler`] and [`ReplyTo`], so the wire protocol is replaceable.
//!
//! `broker_lease` is one lease for all idle partitions of two brokers, `interruptions` detects that
//! this process was paused, and `throttle` limits the replication rate of learners. `rpc` is the
//! interface through which the broker serves RPCs.

pub mod broker_lease;
mod bulk;
pub mod interruptions;
mod outbox;
mod peer;
mod rejections;
mod reply;
mod rpc;
pub mod server;
pub mod throttle;
mod tls;

pub use peer::{Peer, RequestError};
use rejections::Rejections;
pub use reply::ReplyTo;
pub use rpc::RpcHandler;
use tls::PeerSecurity;
pub use tls::{PeerKeys, PeerTls};

use crate::host::Host;
use crate::ids::BrokerId;
use broker_lease::BrokerLeases;
use interruptions::Interruptions;
use parking_lot::RwLock;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};
use throttle::Throttle;
use tidelog_proto_peer::peer::refused::Kind;
use tidelog_proto_peer::peer::{self as wire, message::Body};
use tokio::sync::watch;
use tokio::time::Instant;

/// Version of the peer protocol that this build uses.
pub const PROTOCOL_VERSION: u32 = 1;
/// Maximum envelope size: many small messages, or one large record batch.
const ENVELOPE_BYTES: usize = 1024 * 1024;
const WINDOW_BYTES: u32 = 8 * 1024 * 1024;
/// Larger than any record batch that `message.max.bytes` can allow.
const MESSAGE_BYTES_MAX: usize = 1 << 30;

/// Receives peers' messages and connection events.
pub trait Handler: Send + Sync + 'static {
    /// Called in the order in which the peer sent the messages. Must not block.
    fn handle(&self, from: BrokerId, group: u64, body: Body, to: ReplyTo);
    /// Receives the response to a request sent with [`Peer::send_raft`]. Must not block.
    fn on_response(&self, from: BrokerId, group: u64, request: u64, body: &Body);
    /// The send queue to the peer has space again for these groups, which found it full.
    fn on_queue_space(&self, peer: BrokerId, groups: Vec<u64>);
    /// A stream to the peer is open for writing.
    fn connected(&self, peer: BrokerId);
    /// The peer is suspected dead: it has been unresponsive for too long, or refuses connections.
    fn suspected(&self, peer: BrokerId);
}

/// The identity that this broker presents to peers.
#[derive(Debug, Clone)]
pub struct Identity {
    pub broker: BrokerId,
    pub incarnation: u128,
    pub seeds: String,
    /// `HOST:PORT` advertised to peers.
    pub address: String,
    /// Newest `metadata.version` that this build supports.
    pub metadata_version: u32,
}

/// Why a hello is rejected.
#[derive(Debug)]
pub struct HelloRejection {
    pub kind: Kind,
    pub reason: String,
}

/// Timing of connections and of the failure detector.
#[derive(Debug, Clone, Copy)]
pub struct Timing {
    pub heartbeat: Duration,
    pub suspicion: Duration,
}

/// All peers of this broker.
pub struct Transport {
    pub identity: Identity,
    pub timing: Timing,
    pub host: Host,
    started: Instant,
    /// `started` as time since the Unix epoch.
    started_at: Duration,
    peers: RwLock<HashMap<BrokerId, Arc<Peer>>>,
    expected: RwLock<HashMap<BrokerId, u128>>,
    /// Brokers that were unregistered.
    unregistered: RwLock<BTreeSet<BrokerId>>,
    /// The cluster that this broker's data belongs to; empty until it has joined one.
    cluster: RwLock<String>,
    has_seen_cluster: AtomicBool,
    /// The active `metadata.version`.
    required_version: AtomicU32,
    rejections: Rejections,
    security: PeerSecurity,
    /// Limits the replication rate of learners.
    pub throttle: Throttle,
    /// The last resort of repairs, if the broker has remote storage.
    pub remote_reader: std::sync::OnceLock<Arc<dyn crate::remote_reader::RemoteReader>>,
    pub leases: BrokerLeases,
    pub interruptions: Interruptions,
    pub bytes_in: AtomicU64,
    pub bytes_out: AtomicU64,
}

/// Whether the list `ID@HOST:PORT,...` includes the broker.
fn is_listed(id: BrokerId, seeds: &str) -> bool {
    let listed = seeds.split(',').filter_map(|seed| seed.split_once('@'));
    listed
        .into_iter()
        .any(|(listed, _)| listed == id.to_string())
}

/// Newest `metadata.version` that a peer supports. The earliest builds do not report it.
pub(crate) fn supported_metadata_version(hello: &wire::Hello) -> u32 {
    hello.metadata_version.max(1)
}

impl Transport {
    pub fn new(
        host: Host,
        identity: Identity,
        timing: Timing,
        tls: Option<PeerTls>,
    ) -> Arc<Transport> {
        let started_at = UNIX_EPOCH.elapsed().unwrap_or_default();
        Arc::new(Transport {
            leases: BrokerLeases::new(started_at.as_nanos() as u64),
            interruptions: Interruptions::new(&host, timing.heartbeat),
            rejections: Rejections::new(&identity),
            security: PeerSecurity::new(tls),
            identity,
            cluster: RwLock::default(),
            has_seen_cluster: AtomicBool::new(false),
            required_version: AtomicU32::new(0),
            timing,
            host,
            started: Instant::now(),
            started_at,
            throttle: Throttle::default(),
            remote_reader: std::sync::OnceLock::new(),
            peers: RwLock::default(),
            expected: RwLock::default(),
            unregistered: RwLock::default(),
            bytes_in: AtomicU64::new(0),
            bytes_out: AtomicU64::new(0),
        })
    }

    /// Starts maintaining a connection to the peer at `address`, or updates its address.
    pub fn set_peer(self: &Arc<Self>, id: BrokerId, address: &str, handler: &Arc<dyn Handler>) {
        if id == self.identity.broker {
            return;
        }
        let mut peers = self.peers.write();
        match peers.get(&id) {
            Some(peer) => peer.set_address(address),
            None => {
                let peer = Peer::start(id, address, self, handler);
                peers.insert(id, peer);
            }
        }
    }

    pub fn peer(&self, id: BrokerId) -> Option<Arc<Peer>> {
        self.peers.read().get(&id).cloned()
    }

    pub fn peers(&self) -> Vec<Arc<Peer>> {
        self.peers.read().values().cloned().collect()
    }

    /// Accepts only this incarnation of `id` from now on.
    pub fn expect_incarnation(&self, id: BrokerId, incarnation: u128) {
        self.expected.write().insert(id, incarnation);
    }

    /// Rejects these brokers from now on.
    pub fn set_unregistered(&self, unregistered: &BTreeSet<BrokerId>) {
        if *self.unregistered.read() != *unregistered {
            self.unregistered.write().clone_from(unregistered);
        }
    }

    /// Sets the hosts from which brokers may join. `*.DOMAIN` matches the hosts of a domain.
    pub fn set_joining_hosts(&self, hosts: Vec<String>) {
        self.security.set_joining_hosts(hosts);
    }

    /// Rejects brokers that do not support this `metadata.version` from now on.
    pub fn require_metadata_version(&self, version: u32) {
        self.required_version.fetch_max(version, Ordering::AcqRel);
    }

    /// Sets the id of the cluster that this broker's data belongs to.
    pub fn set_cluster(&self, cluster: &str) {
        cluster.clone_into(&mut self.cluster.write());
    }

    /// Whether this broker has not joined a cluster yet.
    pub fn has_no_cluster(&self) -> bool {
        self.cluster.read().is_empty()
    }

    /// Set once so many peers reject this broker that the fault must be its own.
    pub fn watch_rejection(&self) -> watch::Receiver<Option<String>> {
        self.rejections.fatal_error()
    }

    pub(crate) fn hello(&self) -> wire::Hello {
        wire::Hello {
            broker: self.identity.broker.0,
            incarnation: self.identity.incarnation.to_be_bytes().to_vec().into(),
            seeds: self.identity.seeds.clone(),
            version: PROTOCOL_VERSION,
            cluster: self.cluster.read().clone(),
            address: self.identity.address.clone(),
            metadata_version: self.identity.metadata_version,
        }
    }

    /// Validates a peer's hello and returns its broker id.
    pub(crate) fn check_hello(&self, hello: &wire::Hello) -> Result<BrokerId, HelloRejection> {
        let id = BrokerId(hello.broker);
        let other = |reason: String| HelloRejection {
            kind: Kind::Other,
            reason,
        };
        if hello.version != PROTOCOL_VERSION {
            return Err(other(format!(
                "broker {id} uses peer protocol version {}, but this broker uses \
                 {PROTOCOL_VERSION}",
                hello.version
            )));
        }
        if id == self.identity.broker {
            let reason = format!("two brokers are configured with broker.id = {id}");
            return Err(other(reason));
        }
        let cluster = self.cluster.read();
        if !hello.cluster.is_empty() && !cluster.is_empty() && hello.cluster != *cluster {
            return Err(HelloRejection {
                kind: Kind::OtherCluster,
                reason: format!(
                    "the data of broker {id} belongs to cluster {}, but the data of broker {} \
                     belongs to cluster {cluster}",
                    hello.cluster, self.identity.broker
                ),
            });
        }
        // The lists must agree, or a cluster could be bootstrapped twice. A broker that is not in
        // its own list only joins, so its list may differ.
        let (local_seeds, peer_seeds) = (&self.identity.seeds, &hello.seeds);
        let is_joining =
            !is_listed(id, peer_seeds) || !is_listed(self.identity.broker, local_seeds);
        if !is_joining
            && !peer_seeds.is_empty()
            && !local_seeds.is_empty()
            && peer_seeds != local_seeds
        {
            return Err(other(format!(
                "seed.brokers differ: broker {id} has \"{peer_seeds}\", broker {} has \"{local_seeds}\"; \
                 a broker that joins an existing cluster must not list itself",
                self.identity.broker
            )));
        }
        if self.unregistered.read().contains(&id) {
            return Err(HelloRejection {
                kind: Kind::Unregistered,
                reason: format!("broker {id} was unregistered"),
            });
        }
        let (known, required) = (
            supported_metadata_version(hello),
            self.required_version.load(Ordering::Acquire),
        );
        if known < required {
            return Err(HelloRejection {
                kind: Kind::TooOld,
                reason: format!(
                    "broker {id} runs a build that supports metadata.version {known} at most, \
                     and the cluster is at {required}: upgrade it to the build of the other \
                     brokers"
                ),
            });
        }
        let expected = self.expected.read().get(&id).copied();
        if let Some(expected) = expected
            && hello.incarnation[..] != expected.to_be_bytes()
        {
            return Err(HelloRejection {
                kind: Kind::LostData,
                reason: format!(
                    "broker {id} has lost its data directory since it registered; it cannot \
                     rejoin with the same id"
                ),
            });
        }
        if cluster.is_empty() && !hello.cluster.is_empty() {
            self.has_seen_cluster.store(true, Ordering::Release);
        }
        self.rejections.record_accepted(id);
        if let Some(peer) = self.peer(id) {
            peer.set_supported_metadata_version(supported_metadata_version(hello));
        }
        Ok(id)
    }

    /// Whether a peer already belonged to a cluster while this broker did not, so that it must not
    /// bootstrap one.
    pub fn cluster_exists(&self) -> bool {
        self.has_seen_cluster.load(Ordering::Acquire)
    }

    /// The next tick of a task that runs every `period`. Aligned ticks wake the process only once,
    /// and wake-ups are most of an idle broker's cost. Ticks are aligned to the wall clock, so that
    /// peers' messages arrive while the broker is awake; nothing else depends on that.
    pub(crate) fn next_tick(&self, period: Duration) -> Instant {
        let now = Instant::now();
        let wall_clock = self.started_at + (now - self.started);
        let period = period.as_nanos().max(1);
        let left = period - wall_clock.as_nanos() % period;
        now + Duration::from_nanos(left as u64)
    }

    /// When this transport was created, which is the first step of a broker's startup.
    pub(crate) fn started(&self) -> Instant {
        self.started
    }

    /// Milliseconds since this transport was created.
    pub(crate) fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    /// Records that a message arrived from `id`.
    pub(crate) fn record_contact(&self, id: BrokerId) {
        if let Some(peer) = self.peers.read().get(&id) {
            peer.record_contact(self.now_ms());
        }
    }

    /// Whether `id` is this broker, or a peer heard from within the suspicion timeout.
    pub fn is_alive(&self, id: BrokerId) -> bool {
        id == self.identity.broker || self.peers.read().get(&id).is_some_and(|p| p.is_alive())
    }

    pub fn is_connected(&self, id: BrokerId) -> bool {
        id == self.identity.broker || self.peer(id).is_some_and(|peer| peer.is_connected())
    }

    /// Waits until there is a connection to a broker, which need not be known yet.
    pub async fn connected(&self, id: BrokerId) {
        const POLL_INTERVAL: Duration = Duration::from_secs(1);
        loop {
            if let Some(peer) = self.peer(id) {
                return peer.connected().await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether the broker is alive and not shutting down.
    pub fn is_available(&self, id: BrokerId) -> bool {
        self.is_alive(id) && !self.peers.read().get(&id).is_some_and(|p| p.is_stopping())
    }

    pub(crate) fn count_in(&self, bytes: usize) {
        self.bytes_in.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn count_out(&self, bytes: usize) {
        self.bytes_out.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Closes all connections.
    pub fn close(&self) {
        for peer in self.peers() {
            peer.close();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
                assert!(here.check_hello(hello).is_ok(), "{version}");
            }
        }
        here.require_metadata_version(2);
        assert!(here.check_hello(&older).is_ok());
        let rejection = here.check_hello(&oldest).expect_err("too old");
        assert_eq!(rejection.kind, Kind::TooOld);
        here.require_metadata_version(3);
        // The required version never decreases.
        here.require_metadata_version(1);
        let rejection = here.check_hello(&older).expect_err("too old");
        assert_eq!(rejection.kind, Kind::TooOld);
        assert!(
            rejection.reason.contains("metadata.version 2 at most"),
            "{}",
            rejection.reason
        );
    }

    #[test]
    fn another_protocol_version_is_rejected() {
        let here = transport(1, 1);
        let hello = wire::Hello {
            version: PROTOCOL_VERSION + 1,
            ..transport(2, 1).hello()
        };
        let rejection = here.check_hello(&hello).expect_err("an unknown version");
        assert!(
            rejection.reason.contains("peer protocol"),
            "{}",
            rejection.reason
        );
    }
}
