//! The outgoing connections to one peer.

use super::fence::Pass;
use super::outbox::Outbox;
use super::{Handler, MESSAGE_BYTES_MAX, Transport, WINDOW_BYTES, bulk};
use crate::ids::BrokerId;
use crate::raft::SendResult;
use crate::tasks;
use futures_util::StreamExt;
use parking_lot::Mutex;
use prost::Message as _;
use std::collections::HashMap;
use std::error::Error as _;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tidelog_proto_peer::peer::peer_client::PeerClient;
use tidelog_proto_peer::peer::{self as wire, Message, message::Body};
use tidelog_values::backoff::Backoff;
use tokio::io::AsyncWriteExt;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use tonic::transport::Endpoint;

const RECONNECT_MIN: Duration = Duration::from_millis(20);
const RECONNECT_MAX: Duration = Duration::from_millis(250);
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
    /// Invalid once the data directory at the other end has been replaced.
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
    address: Mutex<String>,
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
    pub(super) fn start(
        id: BrokerId,
        address: &str,
        transport: &Arc<Transport>,
        handler: &Arc<dyn Handler>,
    ) -> Arc<Peer> {
        let peer = Arc::new(Peer {
            id,
            address: Mutex::new(address.to_owned()),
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
        });
        tasks::spawn(keep_connected(
            peer.clone(),
            Arc::downgrade(transport),
            handler.clone(),
        ));
        peer
    }

    /// Whether the peer's port refuses connections.
    pub fn is_refusing(&self) -> bool {
        self.is_refusing.load(Ordering::Acquire) && self.connection.lock().is_none()
    }

    pub fn set_address(&self, address: &str) {
        let mut current = self.address.lock();
        if *current != address {
            *current = address.to_owned();
            drop(current);
            self.interrupt.notify_one();
        }
    }

    /// `HOST:PORT`
    pub fn address(&self) -> String {
        self.address.lock().clone()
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
        if last_error.is_empty() {
            return Some(format!("no response from {} yet", self.address.lock()));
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

    /// Closes a connection to a data directory that has been replaced, with its queued messages.
    pub(super) fn disconnect_if_replaced(&self) {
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

    /// Sends a Raft message of a group; the reply goes to [`Handler::on_response`]. `request` is an
    /// odd id, or 0 if no reply is expected.
    pub fn send_raft(&self, group: u64, request: u64, body: Body, bytes: usize) -> SendResult {
        let outbox = match &mut *self.connection.lock() {
            Some(connection) => connection.use_bulk().clone(),
            None => return SendResult::Disconnected,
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

/// Maintains one stream to the peer until the transport is closed or dropped.
async fn keep_connected(peer: Arc<Peer>, transport: Weak<Transport>, handler: Arc<dyn Handler>) {
    let mut backoff = Backoff::new(RECONNECT_MIN, RECONNECT_MAX);
    while !peer.closed.load(Ordering::Acquire) {
        let Some(transport) = transport.upgrade() else {
            return;
        };
        let ended = run_stream(&peer, &transport, &handler).await;
        let is_refusing = ended.as_ref().is_err_and(|e| e.is_connection_refused);
        peer.is_refusing.store(is_refusing, Ordering::Release);
        let error = match ended {
            Ok(()) => {
                backoff.reset();
                "the stream ended".to_owned()
            }
            Err(error) => {
                // Connection refused means that the process is gone, so do not wait for the
                // suspicion timeout.
                if error.is_connection_refused && peer.suspect() {
                    handler.suspected(peer.id);
                }
                error.reason
            }
        };
        peer.disconnect();
        drop(transport);
        let is_new_error = *peer.last_error.lock() != error;
        if is_new_error {
            tracing::info!(peer = peer.id.0, "peer stream: {error}");
            *peer.last_error.lock() = error;
        }
        tokio::select! {
            () = tokio::time::sleep(backoff.next_delay()) => {}
            () = peer.interrupt.notified() => {}
        }
    }
}

/// Why a stream to a peer failed to open or ended.
struct StreamError {
    reason: String,
    /// The TCP connection was refused.
    is_connection_refused: bool,
}

impl From<String> for StreamError {
    fn from(reason: String) -> StreamError {
        StreamError {
            reason,
            is_connection_refused: false,
        }
    }
}

async fn run_stream(
    peer: &Arc<Peer>,
    transport: &Arc<Transport>,
    handler: &Arc<dyn Handler>,
) -> Result<(), StreamError> {
    let address = peer.address();
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|e| format!("address {address}: {e}"))?
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES * 2);
    let stream = transport.connect(&address).await.map_err(|e| StreamError {
        is_connection_refused: e.kind() == std::io::ErrorKind::ConnectionRefused,
        reason: format!("connect to {address}: {e}"),
    })?;
    let channel = timeout(HELLO_RESPONSE_TIMEOUT, stream.grpc(endpoint)).await;
    let channel = channel.map_err(|_| format!("connect to {address}: timed out"))?;
    let channel = channel.map_err(|e| format!("connect to {address}: {}", root_cause(&e)))?;
    let mut client = PeerClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);

    let outbox = Outbox::new();
    outbox.push(Message {
        group: 0,
        request: 0,
        body: Some(Body::Hello(transport.hello())),
    });
    let counted = {
        let transport = transport.clone();
        outbox
            .stream()
            .inspect(move |e| transport.count_out(e.encoded_len()))
    };
    // A peer that accepts connections but does not serve them must not block this task.
    let response = timeout(HELLO_RESPONSE_TIMEOUT, client.exchange(counted))
        .await
        .map_err(|_| "open stream: timed out".to_owned())?
        .map_err(|e| match e.source() {
            // Omit the cause: it varies between attempts, so each would be logged as a new error.
            Some(_) => format!(
                "{address} has closed the connection{}",
                transport.tls_hint()
            ),
            None => format!("open stream to {address}: {}", e.message()),
        })?;
    let mut replies = response.into_inner();
    let result = async {
        let first = timeout(HELLO_RESPONSE_TIMEOUT, replies.message())
            .await
            .map_err(|_| "hello: timed out".to_owned())?
            .map_err(|e| format!("stream: {}", e.message()))?;
        let pass = check_peer_hello(peer, transport, first).await?;
        let bulk = timeout(
            HELLO_RESPONSE_TIMEOUT,
            Bulk::open(peer, transport, handler, &address),
        )
        .await
        .map_err(|_| "bulk connection: timed out".to_owned())??;
        let connection = Connection::new(outbox.clone(), bulk.outbox.clone(), pass.clone());
        *peer.connection.lock() = Some(connection);
        peer.disconnect_if_replaced();
        peer.on_connect.notify_waiters();
        handler.connected(peer.id);
        loop {
            let envelope = tokio::select! {
                envelope = replies.message() => envelope,
                () = peer.interrupt.notified() => return Ok(()),
            };
            match envelope {
                Ok(Some(envelope)) => {
                    transport.count_in(envelope.encoded_len());
                    dispatch_responses(peer, &pass, transport, &**handler, envelope);
                }
                Ok(None) => return Ok(()),
                Err(status) => return Err(format!("stream: {}", status.message()).into()),
            }
        }
    }
    .await;
    outbox.close();
    result
}

/// Validates the hello that a peer responds with.
async fn check_peer_hello(
    peer: &Peer,
    transport: &Arc<Transport>,
    envelope: Option<wire::Envelope>,
) -> Result<Pass, String> {
    let first = envelope.and_then(|e| e.messages.into_iter().next());
    match first.and_then(|m| m.body) {
        Some(Body::Hello(hello)) => {
            let (id, pass) = transport.accept_hello(&hello).await.map_err(|refused| {
                let rejections = &transport.rejections;
                rejections.record_rejecting(peer.id, refused.kind, &refused.reason);
                refused.reason
            })?;
            if id == peer.id {
                peer.record_contact(transport.now_ms());
                return Ok(pass);
            }
            let expected = peer.id;
            Err(format!(
                "found broker {id} at the address of broker {expected}"
            ))
        }
        Some(Body::Refused(refused)) => {
            transport.on_refused(peer.id, &refused).await;
            Err(refused.reason)
        }
        _ => Err("no hello received".to_owned()),
    }
}

fn dispatch_responses(
    peer: &Peer,
    pass: &Pass,
    transport: &Transport,
    handler: &dyn Handler,
    envelope: wire::Envelope,
) {
    let Some(_held) = pass.hold() else {
        return peer.interrupt.notify_one();
    };
    peer.record_contact(transport.now_ms());
    for message in envelope.messages {
        match message.body {
            Some(Body::Refused(refused)) if message.request == 0 => {
                tracing::debug!(peer = peer.id.0, "rejected: {}", refused.reason);
            }
            Some(body) if message.request % 2 == 1 => {
                handler.on_response(peer.id, message.group, message.request, &body);
            }
            Some(body) => peer.complete(message.request, body),
            None => {}
        }
    }
}

/// The open bulk connection to a peer. Dropping it closes the connection.
struct Bulk {
    outbox: Arc<Outbox>,
    tasks: [JoinHandle<()>; 2],
}

impl Bulk {
    async fn open(
        peer: &Arc<Peer>,
        transport: &Arc<Transport>,
        handler: &Arc<dyn Handler>,
        address: &str,
    ) -> Result<Bulk, String> {
        let failed = |e: std::io::Error| format!("bulk connection to {address}: {e}");
        let stream = transport.connect(address).await.map_err(failed)?;
        let (from, mut to) = stream.into_split();
        let mut from = bulk::buffered(from);
        to.write_all(bulk::MAGIC).await.map_err(failed)?;
        let hello = bulk::single_message(Body::Hello(transport.hello()));
        bulk::write_frame(&mut to, hello).await.map_err(failed)?;
        let response = bulk::read_frame(&mut from).await.map_err(failed)?;
        let response = response.map(|(envelope, _)| envelope);
        let pass = check_peer_hello(peer, transport, response).await?;

        let outbox = Outbox::new();
        let sender = {
            let (outbox, transport, peer) = (outbox.clone(), transport.clone(), peer.clone());
            let handler = handler.clone();
            tasks::spawn(async move {
                let on_queue_space = |groups| handler.on_queue_space(peer.id, groups);
                let sent = bulk::send_all(&mut to, &outbox, &transport, on_queue_space);
                if let Err(error) = sent.await {
                    tracing::debug!(peer = peer.id.0, "bulk connection: {error}");
                }
                peer.interrupt.notify_one();
            })
        };
        let reader = {
            let (transport, peer) = (transport.clone(), peer.clone());
            let handler = handler.clone();
            tasks::spawn(async move {
                loop {
                    match bulk::read_frame(&mut from).await {
                        Ok(Some((envelope, bytes))) => {
                            transport.count_in(bytes);
                            dispatch_responses(&peer, &pass, &transport, &*handler, envelope);
                        }
                        Ok(None) => break,
                        Err(error) => {
                            tracing::debug!(peer = peer.id.0, "bulk connection: {error}");
                            break;
                        }
                    }
                }
                peer.interrupt.notify_one();
            })
        };
        let tasks = [sender, reader];
        Ok(Bulk { outbox, tasks })
    }
}

impl Drop for Bulk {
    fn drop(&mut self) {
        self.outbox.close();
        for task in &self.tasks {
            task.abort();
        }
    }
}

fn root_cause<'a>(
    error: &'a (dyn std::error::Error + 'static),
) -> &'a (dyn std::error::Error + 'static) {
    let mut cause = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    cause
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer() -> Peer {
        Peer {
            id: BrokerId(2),
            address: Mutex::default(),
            connection: Mutex::default(),
            last_error: Mutex::default(),
            next_request: AtomicU64::new(2),
            on_connect: Notify::new(),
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

    #[test]
    fn local_pauses_do_not_make_a_peer_suspect() {
        let suspicion = Duration::from_millis(500);
        let interval = Duration::from_millis(100);
        let peer = peer();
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
        let pass = crate::transport::fence::Fence::new(1).pass(BrokerId(2), 2);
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
