//! Opens and maintains the connections to one peer.

use super::{AddressSource, Connection, HELLO_RESPONSE_TIMEOUT, Peer};
use crate::lineage::fence::Pass;
use crate::lineage::verdict::Direction;
use crate::tasks;
use crate::transport::outbox::Outbox;
use crate::transport::{Handler, MESSAGE_BYTES_MAX, Transport, WINDOW_BYTES, bulk};
use futures_util::StreamExt;
use prost::Message as _;
use std::error::Error as _;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tidelog_proto_peer::peer::peer_client::PeerClient;
use tidelog_proto_peer::peer::refused::Kind;
use tidelog_proto_peer::peer::{self as wire, Message, message::Body};
use tidelog_values::backoff::Backoff;
use tokio::io::AsyncWriteExt;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tonic::transport::Endpoint;

const RECONNECT_MIN: Duration = Duration::from_millis(20);
const RECONNECT_MAX: Duration = Duration::from_millis(250);

/// Maintains one stream to the peer until the transport is closed or dropped.
pub(super) async fn keep_connected(
    peer: Arc<Peer>,
    transport: Weak<Transport>,
    handler: Arc<dyn Handler>,
) {
    // An attempt that has panicked leaves its connection behind.
    peer.disconnect();
    let mut backoff = Backoff::new(RECONNECT_MIN, RECONNECT_MAX);
    while !peer.closed.load(Ordering::Acquire) {
        let Some(transport) = transport.upgrade() else {
            return;
        };
        if peer.addresses().is_empty() {
            tokio::time::sleep(backoff.next_delay()).await;
            continue;
        }
        let error = match try_addresses(&peer, &transport, &handler).await {
            Ok(()) => {
                backoff.reset();
                "the stream ended".to_owned()
            }
            Err(reasons) => reasons,
        };
        peer.has_been_tried.store(true, Ordering::Release);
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

/// Tries the peer's addresses until the peer is found, and runs that stream until it ends. Every
/// attempt resolves the host name again.
async fn try_addresses(
    peer: &Arc<Peer>,
    transport: &Arc<Transport>,
    handler: &Arc<dyn Handler>,
) -> Result<(), String> {
    let mut reasons = Vec::new();
    for (position, address) in peer.addresses().iter().enumerate() {
        let mut attempt = Attempt {
            address,
            has_found_peer: false,
        };
        let ended = run_stream(peer, &mut attempt, transport, handler).await;
        let is_refusing = ended.as_ref().is_err_and(|e| e.is_connection_refused);
        if position == 0 || attempt.has_found_peer {
            peer.is_refusing.store(is_refusing, Ordering::Release);
            // Connection refused means that the process is gone, so do not wait for the suspicion
            // timeout.
            if is_refusing && peer.suspect() {
                handler.suspected(peer.id);
            }
        }
        if attempt.has_found_peer {
            return ended.map_err(|error| error.reason);
        }
        reasons.extend(ended.err().map(|error| error.reason));
    }
    *peer.id_in_use.lock() = None;
    Err(reasons.join("; "))
}

/// The attempt to reach a peer at one of its addresses.
struct Attempt<'a> {
    address: &'a str,
    /// The peer has responded there, so its other addresses need not be tried.
    has_found_peer: bool,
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
    attempt: &mut Attempt<'_>,
    transport: &Arc<Transport>,
    handler: &Arc<dyn Handler>,
) -> Result<(), StreamError> {
    let address = attempt.address;
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|e| format!("address {address}: {e}"))?
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES * 2);
    let stream = transport.connect(address).await.map_err(|e| StreamError {
        is_connection_refused: e.kind() == std::io::ErrorKind::ConnectionRefused,
        reason: format!("connect to {address}: {e}"),
    })?;
    let channel = timeout(HELLO_RESPONSE_TIMEOUT, stream.grpc(endpoint)).await;
    let channel = channel.map_err(|_| format!("connect to {address}: timed out"))?;
    let channel = channel.map_err(|e| format!("connect to {address}: {}", root_cause(&e)))?;
    let mut client = PeerClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);

    let outbox = Outbox::of(&transport.timelines);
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
        let pass = check_peer_hello(peer, attempt, (transport, handler), first).await?;
        peer.has_been_tried.store(true, Ordering::Release);
        let bulk = timeout(
            HELLO_RESPONSE_TIMEOUT,
            Bulk::open(peer, attempt, transport, handler),
        )
        .await
        .map_err(|_| "bulk connection: timed out".to_owned())??;
        let connection = Connection::new(outbox.clone(), bulk.outbox.clone(), pass.clone());
        *peer.connection.lock() = Some(connection);
        peer.addresses.lock().set_working(address);
        peer.disconnect_if_invalid();
        peer.on_connect.notify_waiters();
        handler.connected(peer.id);
        loop {
            let envelope = tokio::select! {
                envelope = replies.message() => envelope,
                () = peer.interrupt.notified() => return Ok(()),
            };
            match envelope {
                Ok(Some(envelope)) => {
                    transport.count_in(Some(peer.id), envelope.encoded_len());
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
    attempt: &mut Attempt<'_>,
    (transport, handler): (&Arc<Transport>, &Arc<dyn Handler>),
    envelope: Option<wire::Envelope>,
) -> Result<Pass, String> {
    let expected = peer.id;
    let other_broker = |id| {
        Err(format!(
            "found broker {id} at the address of broker {expected}"
        ))
    };
    // Another cluster may have been given an address that this one has left.
    let configured = peer.address_from(AddressSource::Configured);
    let is_outdated = !configured.is_empty() && configured != attempt.address;
    let first = envelope.and_then(|e| e.messages.into_iter().next());
    match first.and_then(|m| m.body) {
        Some(Body::Hello(hello)) if hello.broker != expected.0 => other_broker(hello.broker),
        Some(Body::Hello(hello)) => {
            let accepted = transport.accept_hello(&hello, Direction::Outgoing).await;
            let (_, pass) = accepted.map_err(|refused| {
                if !is_outdated {
                    let rejections = &transport.rejections;
                    rejections.record_rejecting(expected, refused.kind, &refused.reason);
                }
                refused.reason
            })?;
            attempt.has_found_peer = true;
            *peer.id_in_use.lock() = None;
            transport.learn_addresses(&hello, handler);
            peer.record_contact(transport.now_ms());
            Ok(pass)
        }
        Some(Body::Refused(refused)) => {
            let responder = refused.hello.as_ref().map(|hello| hello.broker);
            if let Some(other) = responder.filter(|id| *id != expected.0) {
                return other_broker(other);
            }
            if refused.kind() == Kind::IdInUse {
                attempt.has_found_peer = true;
                *peer.id_in_use.lock() = Some(refused.reason.clone());
            }
            if !(is_outdated && refused.kind() == Kind::OtherCluster) {
                transport.on_refused(expected, &refused).await;
            }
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
    transport
        .timelines
        .observe(&pass.claim, envelope.journal_end);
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
        attempt: &mut Attempt<'_>,
        transport: &Arc<Transport>,
        handler: &Arc<dyn Handler>,
    ) -> Result<Bulk, String> {
        let address = attempt.address;
        let failed = |e: std::io::Error| format!("bulk connection to {address}: {e}");
        let stream = transport.connect(address).await.map_err(failed)?;
        let (from, mut to) = stream.into_split();
        let mut from = bulk::buffered(from);
        to.write_all(bulk::MAGIC).await.map_err(failed)?;
        let hello = bulk::single_message(Body::Hello(transport.hello()));
        bulk::write_frame(&mut to, hello).await.map_err(failed)?;
        let response = bulk::read_frame(&mut from).await.map_err(failed)?;
        let response = response.map(|(envelope, _)| envelope);
        let pass = check_peer_hello(peer, attempt, (transport, handler), response).await?;

        let outbox = Outbox::of(&transport.timelines);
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
                            transport.count_in(Some(peer.id), bytes);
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
