//! The outgoing connections to one peer: their queues and pending requests, and the peer's liveness.
//!
//! `connect` chooses among the peer's `addresses` and tunnels, `open` opens the connections, and `serve`
//! carries their messages. `supervision` checks each of them, and the peer's `liveness`. `extra` adds
//! bulk connections under load.

mod addresses;
mod connect;
mod extra;
mod liveness;
mod open;
mod serve;
mod supervision;

pub use addresses::AddressSource;
pub use supervision::PeerMetrics;

use super::bulk_pool::BulkPool;
use super::outbox::Outbox;
use super::probes::notice;
use super::{Handler, Transport};
use crate::connectivity::{LossHistory, PathState};
use crate::ids::BrokerId;
use crate::lineage::fence::Pass;
use crate::raft::SendResult;
use crate::tasks;
use addresses::Addresses;
use liveness::Liveness;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;
use supervision::Channel;
use tidelog_proto_peer::peer::{self as wire, Message, message::Body};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout};

/// How long a broker that accepted the connection may take to send its hello. It may be overloaded.
pub const HELLO_RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Heartbeats use the bulk connection once it has been idle for this long. Otherwise they could be
/// delayed behind batches on a slow link.
const BULK_IDLE_TIME: Duration = Duration::from_secs(10);
/// Larger RPCs use the bulk connection, where they do not delay heartbeats.
const SMALL_CALL_BYTES_MAX: usize = 64 << 10;

/// Why a request has no reply.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The request was not sent.
    #[error("no connection to broker {0}")]
    Disconnected(BrokerId),
    /// The request may have been executed.
    #[error("the connection to broker {0} was lost before it responded")]
    ConnectionLost(BrokerId),
    #[error("broker {peer} rejected the request: {reason}")]
    Rejected { peer: BrokerId, reason: String },
    #[error("broker {0} did not respond in time")]
    Timeout(BrokerId),
    #[error("broker {0} sent an unexpected response")]
    Unexpected(BrokerId),
}

/// All connections to a peer. Dropping this closes them, and fails their pending requests.
struct Connection {
    /// The gRPC stream.
    control: Channel,
    /// For requests and replies that carry batches.
    bulk: Channel,
    /// Further bulk connections, which carry only Raft messages.
    extra: Vec<Channel>,
    pool: Arc<BulkPool>,
    /// The broker through which the connections are tunnelled.
    via: Option<BrokerId>,
    opened: Instant,
    bulk_used: Instant,
    /// The time since the losses were sampled.
    unsampled: Duration,
    pending: HashMap<u64, oneshot::Sender<Body>>,
    pass: Pass,
    /// Dropping it wakes the task that serves the connections.
    _open: oneshot::Sender<()>,
}

impl Connection {
    fn use_bulk(&mut self) -> &Arc<Outbox> {
        self.bulk_used = Instant::now();
        &self.bulk.outbox
    }

    /// The connection for the next heartbeat. A gRPC message costs several times as much as a bulk
    /// frame, and heartbeats are most of the traffic between idle brokers.
    fn for_heartbeat(&self) -> &Outbox {
        match self.bulk_used.elapsed() < BULK_IDLE_TIME {
            true => &self.control.outbox,
            false => &self.bulk.outbox,
        }
    }
}

/// The connection to another broker, and its liveness.
pub struct Peer {
    pub id: BrokerId,
    addresses: Mutex<Addresses>,
    /// A handshake has ended, or all addresses have failed, since this broker started.
    has_been_tried: AtomicBool,
    /// The peer's last rejection, if that was for another process with this broker's id.
    id_in_use: Mutex<Option<String>>,
    /// `Some` while a stream is up.
    connection: Mutex<Option<Connection>>,
    /// Notified when a connection is established.
    on_connect: Notify,
    /// Why the last stream ended or failed to open.
    last_error: Mutex<String>,
    next_request: AtomicU64,
    pub(super) liveness: Liveness,
    losses: Mutex<LossHistory>,
    /// The current or last connections go through a third broker.
    is_tunnelled: AtomicBool,
    connections: AtomicU64,
    stalls: AtomicU64,
    /// The last attempt to connect was refused, so the peer's process is gone.
    is_refusing: AtomicBool,
    /// The peer has announced that it is shutting down.
    stopping: AtomicBool,
    /// The peer has announced that some of its voters are copying their logs.
    is_catching_up: AtomicBool,
    closed: AtomicBool,
    /// Newest `metadata.version` that the peer supports, from its last hello; 0 before the first.
    metadata_version: AtomicU32,
    /// Interrupts the backoff before the next attempt.
    interrupt: Notify,
}

impl Peer {
    fn new(id: BrokerId) -> Peer {
        Peer {
            id,
            addresses: Mutex::default(),
            has_been_tried: AtomicBool::new(false),
            id_in_use: Mutex::default(),
            connection: Mutex::new(None),
            on_connect: Notify::new(),
            last_error: Mutex::default(),
            next_request: AtomicU64::new(2),
            liveness: Liveness::default(),
            losses: Mutex::default(),
            is_tunnelled: AtomicBool::new(false),
            connections: AtomicU64::new(0),
            stalls: AtomicU64::new(0),
            is_refusing: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            is_catching_up: AtomicBool::new(false),
            closed: AtomicBool::new(false),
            metadata_version: AtomicU32::new(0),
            interrupt: Notify::new(),
        }
    }

    pub(super) fn start(
        id: BrokerId,
        (source, address): (AddressSource, &str),
        transport: &Arc<Transport>,
        handler: &Arc<dyn Handler>,
    ) -> Arc<Peer> {
        let peer = Arc::new(Peer::new(id));
        peer.set_address(source, address);
        let (owner, weak, handler) = (peer.clone(), Arc::downgrade(transport), handler.clone());
        let connect = move || connect::keep_connected(owner.clone(), weak.clone(), handler.clone());
        tasks::spawn(transport.tasks.repeat("peer-connection", connect));
        peer
    }

    /// Whether the peer's port refuses connections.
    pub fn is_refusing(&self) -> bool {
        self.is_refusing.load(Ordering::Acquire) && self.connection.lock().is_none()
    }

    /// The address is used from the next attempt on. A connection that works stays open.
    pub fn set_address(&self, source: AddressSource, address: &str) {
        self.addresses.lock().set(source, address);
    }

    /// The most likely `HOST:PORT`.
    pub fn address(&self) -> String {
        self.addresses().into_iter().next().unwrap_or_default()
    }

    /// All known addresses, the most likely first.
    pub fn addresses(&self) -> Vec<String> {
        self.addresses.lock().candidates()
    }

    /// Empty if the source has named none.
    pub fn address_from(&self, source: AddressSource) -> String {
        self.addresses.lock().get(source).to_owned()
    }

    pub fn has_been_tried(&self) -> bool {
        self.has_been_tried.load(Ordering::Acquire) || self.addresses().is_empty()
    }

    /// Why the peer rejects this process, if it works with another one that has this broker's id.
    pub fn id_in_use(&self) -> Option<String> {
        self.id_in_use.lock().clone()
    }

    /// Whether the connections of both directions work.
    pub fn is_alive(&self) -> bool {
        self.liveness.is_alive()
    }

    /// Whether any message has arrived from the peer within the suspicion timeout.
    pub fn is_heard(&self) -> bool {
        self.liveness.is_heard()
    }

    /// Whether this process has accepted a hello of the peer.
    pub fn has_sent_hello(&self) -> bool {
        self.supported_metadata_version().is_some()
    }

    pub(super) fn is_connected_directly(&self) -> bool {
        self.is_connected() && self.path_state() > PathState::Tunnelled
    }

    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    pub(crate) fn is_catching_up(&self) -> bool {
        self.is_catching_up.load(Ordering::Relaxed)
    }

    pub(crate) fn set_catching_up(&self, is_catching_up: bool) {
        self.is_catching_up.store(is_catching_up, Ordering::Relaxed);
    }

    pub(crate) fn set_stopping(&self, stopping: bool) {
        self.stopping.store(stopping, Ordering::Release);
    }

    /// `None` until the peer has sent a hello.
    pub fn supported_metadata_version(&self) -> Option<u32> {
        let version = self.metadata_version.load(Ordering::Acquire);
        (version > 0).then_some(version)
    }

    pub(super) fn set_supported_metadata_version(&self, version: u32) {
        self.metadata_version.store(version, Ordering::Release);
    }

    pub fn is_connected(&self) -> bool {
        self.connection.lock().is_some()
    }

    /// When the connection was opened; `None` without one, or while the peer is suspected dead.
    pub fn connected_since(&self) -> Option<Instant> {
        let opened = self.connection.lock().as_ref()?.opened;
        self.is_alive().then_some(opened)
    }

    /// Waits until there is a connection.
    pub async fn connected(&self) {
        loop {
            let connected = self.on_connect.notified();
            if self.is_connected() {
                return;
            }
            connected.await;
        }
    }

    /// A human-readable reason why the peer is unreachable; `None` if it is reachable.
    pub fn last_error(&self) -> Option<String> {
        if self.is_alive() && self.is_connected() {
            return None;
        }
        if self.is_connected() {
            return Some("it has not connected to this broker".to_owned());
        }
        let last_error = self.last_error.lock().clone();
        let has = |source| !self.address_from(source).is_empty();
        if has(AddressSource::Former)
            && ![
                AddressSource::Announced,
                AddressSource::Stored,
                AddressSource::Reported,
            ]
            .into_iter()
            .any(has)
        {
            let separator = if last_error.is_empty() { "" } else { "; " };
            return Some(format!(
                "{last_error}{separator}its stored address is not used, because this broker has \
                 moved: unless this is a copy, name a running member in seed.brokers"
            ));
        }
        if last_error.is_empty() {
            return Some(format!("no response from {} yet", self.address()));
        }
        Some(last_error)
    }

    pub(super) fn close(&self) {
        self.closed.store(true, Ordering::Release);
        self.disconnect();
        self.interrupt.notify_one();
    }

    /// Ends the pause before the next attempt to connect, because the peer has shown that it runs.
    pub(super) fn retry_now(&self) {
        self.interrupt.notify_waiters();
    }

    /// Closes a connection whose pass has ended, with its queued messages.
    pub(super) fn disconnect_if_invalid(&self) {
        let pass = self.connection.lock().as_ref().map(|c| c.pass.clone());
        if pass.is_some_and(|pass| pass.hold().is_none()) {
            self.disconnect();
        }
    }

    fn disconnect(&self) {
        *self.connection.lock() = None;
    }

    /// Sends a heartbeat, if there is a connection.
    pub fn send_heartbeat(&self, heartbeat: wire::Heartbeat) {
        if let Some(connection) = &*self.connection.lock() {
            connection
                .for_heartbeat()
                .push(notice(Body::Heartbeat(heartbeat)));
        }
    }

    /// Sends a message without expecting a reply. It is dropped if there is no connection.
    pub fn send(&self, group: u64, body: Body) {
        if let Some(connection) = &*self.connection.lock() {
            connection.control.outbox.push(Message {
                group,
                ..notice(body)
            });
        }
    }

    fn register(&self, bulk: bool) -> Option<(u64, Arc<Outbox>, oneshot::Receiver<Body>)> {
        let mut connection = self.connection.lock();
        let connection = connection.as_mut()?;
        // Odd request ids are used by Raft cores.
        let request = self.next_request.fetch_add(2, Ordering::Relaxed);
        let (reply, receiver) = oneshot::channel();
        connection.pending.insert(request, reply);
        let outbox = if bulk {
            connection.use_bulk().clone()
        } else {
            connection.control.outbox.clone()
        };
        Some((request, outbox, receiver))
    }

    fn cancel_request(&self, request: u64) {
        if let Some(connection) = self.connection.lock().as_mut() {
            connection.pending.remove(&request);
        }
    }

    pub(super) fn bulk_pool(&self) -> Option<Arc<BulkPool>> {
        let mut connection = self.connection.lock();
        let connection = connection.as_mut()?;
        connection.bulk_used = Instant::now();
        Some(connection.pool.clone())
    }

    /// Sends a Raft message of a group; the reply goes to [`Handler::on_response`]. `request` is an
    /// odd id, or 0 if no reply is expected.
    pub fn send_raft(&self, group: u64, request: u64, body: Body, bytes: usize) -> SendResult {
        let Some(pool) = self.bulk_pool() else {
            return SendResult::Disconnected;
        };
        let message = Message {
            group,
            request,
            body: Some(body),
        };
        pool.try_push(message, bytes)
    }

    /// Sends a request and waits for its reply.
    pub async fn request(
        &self,
        group: u64,
        body: Body,
        limit: Duration,
    ) -> Result<Body, RequestError> {
        let is_large = match &body {
            Body::Call(call) => call.request.len() > SMALL_CALL_BYTES_MAX,
            _ => false,
        };
        let sent = self.start_request(group, body, is_large);
        let sent = sent.ok_or(RequestError::Disconnected(self.id))?;
        self.await_reply(sent, limit).await
    }

    /// Queues a request, unless there is no connection. The requests of one connection keep their
    /// order.
    pub fn start_request(
        &self,
        group: u64,
        body: Body,
        bulk: bool,
    ) -> Option<(u64, oneshot::Receiver<Body>)> {
        let (request, outbox, receiver) = self.register(bulk)?;
        outbox.push(Message {
            group,
            request,
            body: Some(body),
        });
        Some((request, receiver))
    }

    /// Waits for the reply to [`Peer::start_request`].
    pub async fn await_reply(
        &self,
        (request, receiver): (u64, oneshot::Receiver<Body>),
        limit: Duration,
    ) -> Result<Body, RequestError> {
        match timeout(limit, receiver).await {
            Ok(Ok(Body::Refused(refused))) => Err(RequestError::Rejected {
                peer: self.id,
                reason: refused.reason,
            }),
            Ok(Ok(body)) => Ok(body),
            Ok(Err(_)) => Err(RequestError::ConnectionLost(self.id)),
            Err(_) => {
                self.cancel_request(request);
                Err(RequestError::Timeout(self.id))
            }
        }
    }

    /// Waits for the reply to a request on the bulk connection, for as long as any bytes arrive on that
    /// connection within each `silence_max`. The wait may be cancelled and repeated.
    pub async fn await_bulk_reply(
        &self,
        receiver: &mut oneshot::Receiver<Body>,
        silence_max: Duration,
    ) -> Result<Body, RequestError> {
        let reads = || self.connection.lock().as_ref().map(|c| c.bulk.reads());
        loop {
            let before = reads();
            match timeout(silence_max, &mut *receiver).await {
                Ok(reply) => return reply.map_err(|_| RequestError::ConnectionLost(self.id)),
                Err(_) if reads() != before => {}
                Err(_) => {
                    // This also makes the peer drop the replies that it has queued.
                    self.disconnect();
                    return Err(RequestError::Timeout(self.id));
                }
            }
        }
    }

    fn complete(&self, request: u64, body: Body) {
        let waiting = self
            .connection
            .lock()
            .as_mut()
            .and_then(|c| c.pending.remove(&request));
        if let Some(waiting) = waiting {
            let _ = waiting.send(body);
        }
    }
}
