//! Carries the messages of all groups between two brokers: one gRPC stream in each direction, plus
//! a raw connection ([`bulk`]) for messages with batches.
//!
//! [`Peer`] is the outgoing side to one broker: its queues, pending requests, and the task that
//! maintains the connections. [`server`] is the incoming side, and [`tls`] encrypts both kinds of
//! connection. The rest of the crate uses only [`Transport`], [`Handler`] and [`ReplyTo`], so the
//! wire protocol is replaceable. `outbox` coalesces the messages of a connection, and `direct` writes
//! a lone reply without waking its task. The [`relay`] carries batches through an object store.
//! In an outbox, the groups share a `fair_queue` and an `append_window`, and a slow line gets `fragments`.
//! Under load, the `bulk_pool` has extra connections, and `placement` spreads the groups over them.
//!
//! Every connection begins with a [`hello`]. `handshake` gathers the evidence for a
//! [verdict](crate::lineage::verdict) and acts on it, and [`rejections`] detects that the cluster
//! rejects this broker. A new data directory takes part in a [`formation`], or asks for its admission
//! with a [`single_request`]. `discovery` learns and stores where the peers are.
//!
//! `probes` supervise each connection. The brokers share the state of their `paths`, and a `tunnel`
//! bypasses a broken one.
//!
//! `broker_lease` is one lease for all idle partitions of two brokers, `interruptions` detects that
//! this process was paused, and `throttle` limits the rate of transfers. `rpc` is the
//! interface through which the broker serves RPCs.

mod append_window;
pub mod broker_lease;
mod bulk;
mod bulk_pool;
mod direct;
mod discovery;
mod fair_queue;
pub mod form_request;
mod formation;
mod fragments;
mod handshake;
mod hello;
pub mod interruptions;
mod outbox;
mod paths;
mod peer;
mod placement;
mod probes;
mod rejections;
pub mod relay;
mod reply;
mod rpc;
pub mod server;
pub mod single_request;
pub mod throttle;
mod tls;
mod tunnel;

pub use handshake::replaced_message;
pub use hello::incarnation_from_wire;
pub use peer::{AddressSource, Peer, PeerMetrics, RequestError};
use rejections::Rejections;
pub use reply::ReplyTo;
pub use rpc::{Admission, Application, Replaces, RpcHandler};
use tls::PeerSecurity;
pub(crate) use tls::host_of;
pub use tls::{PeerKeys, PeerTls};

use crate::copies::Timelines;
use crate::host::Host;
use crate::ids::BrokerId;
use crate::lineage::conflicts::Conflicts;
use crate::lineage::fence::Fence;
use crate::lineage::history::History;
use crate::status::StatusCell;
use crate::tasks::Tasks;
use arc_swap::ArcSwap;
use broker_lease::BrokerLeases;
use formation::Formation;
use interruptions::Interruptions;
use parking_lot::RwLock;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, UNIX_EPOCH};
use tidelog_proto_peer::peer::message::Body;
use tidelog_resolver::Resolver;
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
    /// The send queue to the peer has space again for this group, which found it full.
    fn on_queue_space(&self, peer: BrokerId, group: u64);
    /// A stream to the peer is open for writing.
    fn connected(&self, peer: BrokerId);
    /// The peer is suspected dead: it has been unresponsive for too long, or refuses connections.
    fn suspected(&self, peer: BrokerId);
    /// Responds to a broker with a new data directory that asks to be admitted. Must not block.
    fn admit(&self, application: Application, to: ReplyTo);
    /// Responds to a query about this broker's part in a forced recovery. Must not block.
    fn describe_recovery(&self, to: ReplyTo);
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
    /// Oldest `metadata.version` at which this build serves. Peers that do not support it are rejected.
    pub metadata_version_min: u32,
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
    pub fence: Arc<Fence>,
    pub formation: Formation,
    pub history: History,
    pub timelines: Arc<Timelines>,
    pub conflicts: Conflicts,
    pub status: Arc<StatusCell>,
    /// The background tasks of the node.
    pub tasks: Tasks,
    /// Brokers that were unregistered, each with its last generation.
    unregistered: RwLock<BTreeMap<BrokerId, u64>>,
    /// The cluster that this broker's data belongs to; empty until it has joined one.
    cluster: RwLock<String>,
    /// The active `metadata.version`.
    required_version: AtomicU32,
    rejections: Rejections,
    security: PeerSecurity,
    follower_memory_bytes: AtomicUsize,
    /// The last resort of repairs, if the broker has remote storage.
    pub remote_reader: std::sync::OnceLock<Arc<dyn crate::remote_reader::RemoteReader>>,
    /// Set if the broker has remote storage.
    pub relay: std::sync::OnceLock<Arc<relay::Relay>>,
    pub in_other_racks: ArcSwap<BTreeSet<BrokerId>>,
    pub paths: paths::Paths,
    resolver: Resolver,
    pub leases: BrokerLeases,
    pub interruptions: Interruptions,
    pub bytes_in: AtomicU64,
    pub cross_rack_bytes_in: AtomicU64,
    pub bytes_out: AtomicU64,
}

impl Transport {
    pub fn new(
        host: Host,
        identity: Identity,
        timing: Timing,
        tls: Option<PeerTls>,
    ) -> Arc<Transport> {
        let started_at = UNIX_EPOCH.elapsed().unwrap_or_default();
        let status = Arc::<StatusCell>::default();
        let tasks = Tasks::default();
        Arc::new(Transport {
            leases: BrokerLeases::new(started_at.as_nanos() as u64),
            interruptions: Interruptions::new(&host, timing.heartbeat),
            rejections: Rejections::new(&identity, status.clone(), tasks.clone()),
            security: PeerSecurity::new(tls),
            fence: Fence::new(identity.incarnation),
            formation: Formation::new(status.clone()),
            history: History::new(status.clone()),
            timelines: Arc::default(),
            conflicts: Conflicts::default(),
            status,
            tasks,
            identity,
            cluster: RwLock::default(),
            required_version: AtomicU32::new(0),
            timing,
            host,
            started: Instant::now(),
            started_at,
            paths: paths::Paths::default(),
            // The handshake shows who is at an address, however old that is.
            resolver: Resolver::new(Duration::MAX),
            follower_memory_bytes: AtomicUsize::new(0),
            remote_reader: std::sync::OnceLock::new(),
            relay: std::sync::OnceLock::new(),
            in_other_racks: ArcSwap::default(),
            peers: RwLock::default(),
            unregistered: RwLock::default(),
            bytes_in: AtomicU64::new(0),
            cross_rack_bytes_in: AtomicU64::new(0),
            bytes_out: AtomicU64::new(0),
        })
    }

    /// See `NodeConfig::follower_memory_bytes`.
    pub fn follower_memory_bytes(&self) -> usize {
        self.follower_memory_bytes.load(Ordering::Relaxed)
    }

    pub fn set_follower_memory_bytes(&self, bytes: usize) {
        self.follower_memory_bytes.store(bytes, Ordering::Relaxed);
    }

    pub fn peer(&self, id: BrokerId) -> Option<Arc<Peer>> {
        self.peers.read().get(&id).cloned()
    }

    pub fn peers(&self) -> Vec<Arc<Peer>> {
        self.peers.read().values().cloned().collect()
    }

    /// Rejects these brokers from now on, up to the generation that each had when it was
    /// unregistered. Their connections are closed, so that their next hellos tell them so.
    pub fn set_unregistered(self: &Arc<Self>, unregistered: BTreeMap<BrokerId, u64>) {
        if *self.unregistered.read() == unregistered {
            return;
        }
        self.unregistered.write().clone_from(&unregistered);
        self.disconnect(|peer| self.is_unregistered(peer));
        for peer in unregistered
            .into_keys()
            .filter(|peer| self.is_unregistered(*peer))
        {
            self.update_addresses(|roster| roster.forget_address(peer.0));
        }
    }

    /// Whether the data directory of `peer` that this broker accepts was unregistered.
    fn is_unregistered(&self, peer: BrokerId) -> bool {
        let last = self.unregistered.read().get(&peer).copied();
        let accepted = self.incarnation_of(peer).unwrap_or_default();
        last.is_some_and(|last| accepted.generation <= last)
    }

    /// Closes the connections from and to the peers that match `is_selected`.
    fn disconnect(&self, is_selected: impl Fn(BrokerId) -> bool) {
        self.timelines.revoke_claims(is_selected);
        for peer in self.peers() {
            peer.disconnect_if_invalid();
        }
    }

    pub fn set_cluster_size(&self, brokers: usize) {
        self.rejections.set_cluster_size(brokers);
    }

    /// Makes the broker exit with this message.
    pub fn fail(&self, message: String) {
        self.rejections.fail(message);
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

    /// The id of the cluster that this broker's data belongs to; empty if there is none.
    pub fn cluster(&self) -> String {
        self.cluster.read().clone()
    }

    /// Whether this broker has not joined a cluster yet.
    pub fn has_no_cluster(&self) -> bool {
        self.cluster.read().is_empty()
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

    /// Whether `id` is this broker, or a peer whose connections work in both directions.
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

    pub fn is_in_other_rack(&self, id: BrokerId) -> bool {
        self.in_other_racks.load().contains(&id)
    }

    /// `from` is `None` before the peer's hello.
    pub(crate) fn count_in(&self, from: Option<BrokerId>, bytes: usize) {
        if from.is_some_and(|from| self.is_in_other_rack(from)) {
            self.cross_rack_bytes_in
                .fetch_add(bytes as u64, Ordering::Relaxed);
        }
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
