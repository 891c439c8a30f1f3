//! The outgoing connections to one peer: their queues and pending requests, and the peer's liveness.
//!
//! `connect` maintains the connections, and tries the peer's `addresses` for that.

mod addresses;
mod connect;

pub use addresses::AddressSource;

use super::outbox::Outbox;
use super::{Handler, Transport};
use crate::ids::BrokerId;
use crate::lineage::fence::Pass;
use crate::raft::SendResult;
use crate::tasks;
use addresses::Addresses;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;
use tidelog_proto_peer::peer::{self as wire, Message, message::Body};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout};

/// Connect timeout. It is short because a new attempt notices a recovered network sooner.
pub const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a broker that accepted the connection may take to send its hello. It may be overloaded.
pub const HELLO_RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Heartbeats use the bulk connection once it has been idle for this long. Otherwise they could be
/// delayed behind batches on a slow link.
const BULK_IDLE_TIME: Duration = Duration::from_secs(10);
/// Even then, one in this many heartbeats uses gRPC, so that no middlebox drops that connection as
/// idle.
const GRPC_EVERY: u64 = 32;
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

struct Connection {
    outbox: Arc<Outbox>,
    /// For requests and replies that carry batches.
    bulk: Arc<Outbox>,
    opened: Instant,
    bulk_used: Instant,
    /// Heartbeats sent since `bulk` became idle.
    idle_heartbeats: u64,
    pending: HashMap<u64, oneshot::Sender<Body>>,
    pass: Pass,
}

impl Connection {
    fn new(outbox: Arc<Outbox>, bulk: Arc<Outbox>, pass: Pass) -> Connection {
        Connection {
            pass,
            outbox,
            bulk,
            opened: Instant::now(),
            bulk_used: Instant::now(),
            idle_heartbeats: 0,
            pending: HashMap::new(),
        }
    }

    fn use_bulk(&mut self) -> &Arc<Outbox> {
        self.bulk_used = Instant::now();
        self.idle_heartbeats = 0;
        &self.bulk
    }

    /// The connection for the next heartbeat. A gRPC message costs several times as much as a bulk
    /// frame, and heartbeats are most of the traffic between idle brokers.
    fn for_heartbeat(&mut self) -> &Outbox {
        if self.bulk_used.elapsed() < BULK_IDLE_TIME {
            return &self.outbox;
        }
        self.idle_heartbeats += 1;
        if self.idle_heartbeats.is_multiple_of(GRPC_EVERY) {
            &self.outbox
        } else {
            &self.bulk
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
    last_contact_ms: AtomicU64,
    /// How long the peer has been unresponsive, counting only time in which this process was
    /// running.
    unresponsive_ms: AtomicU64,
    alive: AtomicBool,
    /// The last attempt to connect was refused, so the peer's process is gone.
    is_refusing: AtomicBool,
    /// The peer has announced that it is shutting down.
    stopping: AtomicBool,
    closed: AtomicBool,
    /// Newest `metadata.version` that the peer supports, from its last hello; 0 before the first.
    metadata_version: AtomicU32,
    /// Interrupts the current stream, or the backoff before the next attempt.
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
            last_contact_ms: AtomicU64::new(0),
            unresponsive_ms: AtomicU64::new(0),
            alive: AtomicBool::new(false),
            is_refusing: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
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

    pub fn is_alive(&self) -> bool {
        self.alive.load(Ordering::Acquire)
    }

    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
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

    pub(super) fn record_contact(&self, now_ms: u64) {
        self.last_contact_ms.store(now_ms, Ordering::Release);
        self.alive.store(true, Ordering::Release);
    }

    /// Marks the peer as dead if it has been unresponsive for longer than `suspicion`. `counted` is
    /// the time to add since the last check at `last_ms`. Returns true if the peer is newly
    /// suspected.
    pub(crate) fn check_liveness(
        &self,
        last_ms: u64,
        counted: Duration,
        suspicion: Duration,
    ) -> bool {
        if self.last_contact_ms.load(Ordering::Acquire) >= last_ms {
            self.unresponsive_ms.store(0, Ordering::Release);
            return false;
        }
        let counted_ms = counted.as_millis() as u64;
        let unresponsive_ms =
            self.unresponsive_ms.fetch_add(counted_ms, Ordering::AcqRel) + counted_ms;
        unresponsive_ms > suspicion.as_millis() as u64 && self.suspect()
    }

    fn suspect(&self) -> bool {
        let was_alive = self.alive.swap(false, Ordering::AcqRel);
        if was_alive {
            // In-flight requests to a hung peer would otherwise wait forever.
            self.disconnect();
            self.interrupt.notify_one();
        }
        was_alive
    }

    pub(super) fn close(&self) {
        self.closed.store(true, Ordering::Release);
        self.disconnect();
        self.interrupt.notify_one();
    }

    /// Closes a connection whose pass has ended, with its queued messages.
    pub(super) fn disconnect_if_invalid(&self) {
        let pass = self.connection.lock().as_ref().map(|c| c.pass.clone());
        if pass.is_some_and(|pass| pass.hold().is_none()) {
            self.disconnect();
            self.interrupt.notify_one();
        }
    }

    fn disconnect(&self) {
        if let Some(connection) = self.connection.lock().take() {
            connection.outbox.close();
            connection.bulk.close();
        }
    }

    /// Sends a heartbeat, if there is a connection.
    pub fn send_heartbeat(&self, heartbeat: wire::Heartbeat) {
        if let Some(connection) = &mut *self.connection.lock() {
            connection.for_heartbeat().push(Message {
                group: 0,
                request: 0,
                body: Some(Body::Heartbeat(heartbeat)),
            });
        }
    }

    /// Sends a message without expecting a reply. It is dropped if there is no connection.
    pub fn send(&self, group: u64, body: Body) {
        if let Some(connection) = &*self.connection.lock() {
            connection.outbox.push(Message {
                group,
                request: 0,
                body: Some(body),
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
            connection.outbox.clone()
        };
        Some((request, outbox, receiver))
    }

    fn cancel_request(&self, request: u64) {
        if let Some(connection) = self.connection.lock().as_mut() {
            connection.pending.remove(&request);
        }
    }

    pub(super) fn bulk_outbox(&self) -> Option<Arc<Outbox>> {
        Some(self.connection.lock().as_mut()?.use_bulk().clone())
    }

    /// Sends a Raft message of a group; the reply goes to [`Handler::on_response`]. `request` is an
    /// odd id, or 0 if no reply is expected.
    pub fn send_raft(&self, group: u64, request: u64, body: Body, bytes: usize) -> SendResult {
        let Some(outbox) = self.bulk_outbox() else {
            return SendResult::Disconnected;
        };
        let message = Message {
            group,
            request,
            body: Some(body),
        };
        outbox.try_push(message, bytes)
    }

    /// Sends a request and waits for its reply.
    pub async fn request(
        &self,
        group: u64,
        body: Body,
        limit: Duration,
    ) -> Result<Body, RequestError> {
        let is_large = match &body {
            Body::ReadLog(_) => true,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_pauses_do_not_make_a_peer_suspect() {
        let suspicion = Duration::from_millis(500);
        let interval = Duration::from_millis(100);
        let peer = Peer::new(BrokerId(2));
        peer.record_contact(1_000);
        assert!(!peer.check_liveness(1_000, interval, suspicion));
        // This process was paused for a minute, of which two heartbeat intervals count.
        assert!(!peer.check_liveness(61_000, 2 * interval, suspicion));
        for last_ms in [61_100, 61_200, 61_300] {
            assert!(!peer.check_liveness(last_ms, interval, suspicion));
        }
        peer.record_contact(61_400);
        assert!(!peer.check_liveness(61_400, interval, suspicion) && peer.is_alive());
        let suspected =
            (1..9).position(|n| peer.check_liveness(61_400 + n * 100, interval, suspicion));
        assert_eq!((suspected, peer.is_alive()), (Some(5), false));
    }

    #[tokio::test(start_paused = true)]
    async fn heartbeats_use_the_bulk_connection_only_while_it_is_idle() {
        let claim = crate::copies::Timelines::default().claim((BrokerId(2), ""), None, false);
        let claim = claim.ok().expect("the only process");
        let pass = crate::lineage::fence::Fence::new(1).pass(BrokerId(2), 2, claim);
        let mut connection = Connection::new(Outbox::new(), Outbox::new(), pass);
        let (grpc, bulk) = (connection.outbox.clone(), connection.bulk.clone());
        let count_grpc = |times: u64, connection: &mut Connection| {
            let mut over_grpc = 0;
            for _ in 0..times {
                let outbox = connection.for_heartbeat();
                assert!(std::ptr::eq(outbox, &*grpc) || std::ptr::eq(outbox, &*bulk));
                over_grpc += u64::from(std::ptr::eq(outbox, &*grpc));
            }
            over_grpc
        };
        for _ in 0..2 {
            assert_eq!(count_grpc(3, &mut connection), 3);
            tokio::time::advance(BULK_IDLE_TIME).await;
            assert_eq!(count_grpc(GRPC_EVERY - 1, &mut connection), 0);
            assert_eq!(count_grpc(1 + 2 * GRPC_EVERY, &mut connection), 3);
            connection.use_bulk();
        }
    }
}
