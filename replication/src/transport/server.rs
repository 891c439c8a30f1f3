//! The incoming side: one gRPC call and the bulk connections of each peer, all on the peer listener.
//! The messages of each are handled in order, and replies are coalesced.

use super::direct::SharedWriter;
use super::fragments::Reassembly;
use super::hello::HelloRejection;
use super::outbox::Outbox;
use super::probes::{Receipts, notice};
use super::relay::Preloads;
use super::{
    AddressSource, Application, Handler, MESSAGE_BYTES_MAX, Replaces, ReplyTo, Transport,
    WINDOW_BYTES, bulk, tunnel,
};
use crate::error::ReplicationError;
use crate::host::Host;
use crate::ids::BrokerId;
use crate::lineage::fence::Pass;
use crate::lineage::verdict::Direction;
use crate::tasks;
use futures_util::StreamExt;
use prost::Message as _;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tidelog_net::{
    Activity, Busy, ConnectionLimiter, LimitedStream, Listener, Slot, Stream, Watched,
};
use tidelog_proto_peer::peer::peer_server::{Peer as PeerService, PeerServer};
use tidelog_proto_peer::peer::refused::Kind;
use tidelog_proto_peer::peer::{Envelope, Hello, Message, Refused, message::Body};
use tokio::io::AsyncReadExt;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

/// Maximum accepted connections waiting for the gRPC server.
const ACCEPTED_MAX: usize = 16;
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// Time from the start of a connection to an accepted hello, including the TLS handshake.
const HELLO_TIMEOUT: Duration = Duration::from_secs(15);
/// The port accepts this many connections, plus [`CONNECTIONS_PER_PEER`] for each known broker.
const CONNECTIONS_BASE: usize = 128;
/// A broker uses two to five. The others are for its tunnels, and for connections that it has replaced
/// but that are still open.
const CONNECTIONS_PER_PEER: usize = 8;
/// Calls on one gRPC connection. A broker makes one.
const STREAMS_MAX: u32 = 4;
/// The request id in the reply to a connection's single request. 0 would mean that none is expected.
const SINGLE_REQUEST: u64 = 2;

#[derive(Clone)]
struct Service {
    transport: Arc<Transport>,
    handler: Arc<dyn Handler>,
    stop: watch::Receiver<bool>,
}

/// Binds the peer listener. Separate from [`serve`], so that a port conflict is detected first.
pub(crate) async fn bind(host: &Host, address: &str) -> Result<Listener, ReplicationError> {
    host.network()
        .bind(address)
        .await
        .map_err(|source| ReplicationError::Listen {
            address: address.to_owned(),
            source,
        })
}

/// Serves peers until the node stops.
pub(crate) async fn serve(
    listener: Listener,
    transport: Arc<Transport>,
    handler: Arc<dyn Handler>,
) {
    let mut stop = transport.tasks.stop_signal();
    let service = Service {
        transport,
        handler,
        stop: stop.clone(),
    };
    let (grpc, incoming) = mpsc::channel(ACCEPTED_MAX);
    let accepting = accept(listener, service.clone(), grpc);
    service
        .transport
        .tasks
        .essential("peer-listener", accepting);
    let server = tonic::transport::Server::builder()
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES * 2)
        .max_frame_size(Some(256 * 1024))
        .max_concurrent_streams(STREAMS_MAX)
        .add_service(
            PeerServer::new(service)
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
                .max_encoding_message_size(MESSAGE_BYTES_MAX),
        )
        .serve_with_incoming_shutdown(ReceiverStream::new(incoming), async move {
            let _ = stop.wait_for(|stopped| *stopped).await;
        });
    if let Err(error) = server.await {
        tracing::error!("peer listener: {error}");
    }
}

/// Accepts connections, within the limits.
async fn accept(
    listener: Listener,
    service: Service,
    grpc: mpsc::Sender<io::Result<LimitedStream>>,
) {
    let mut limiter = ConnectionLimiter::new("the limit of peer.listener", HELLO_TIMEOUT);
    loop {
        match listener.accept().await {
            Ok((stream, from)) => {
                let peers = service.transport.peers().len();
                let max = CONNECTIONS_BASE + CONNECTIONS_PER_PEER * peers;
                if let Some(slot) = limiter.admit(from.ip(), max).await {
                    tasks::spawn(service.clone().route(stream, from, slot, grpc.clone()));
                }
            }
            Err(error) => {
                // Most likely out of file descriptors: others may become free.
                tracing::warn!("peer listener: {error}");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

impl Service {
    /// Routes a connection to gRPC, the bulk protocol or a tunnel, by its first byte.
    async fn route(
        mut self,
        stream: Stream,
        from: SocketAddr,
        mut slot: Slot,
        grpc: mpsc::Sender<io::Result<LimitedStream>>,
    ) {
        stream.close_when_unresponsive();
        let opened = tokio::select! {
            biased;
            opened = self.transport.open(stream, from) => opened,
            () = slot.expired() => None,
        };
        let Some((first, stream)) = opened else {
            return;
        };
        let activity = slot.activity();
        if first == bulk::MAGIC[0] {
            tokio::select! {
                biased;
                () = self.serve_bulk(stream, activity) => {}
                () = slot.expired() => {}
            }
        } else if first == tunnel::MAGIC[0] {
            tokio::select! {
                biased;
                ended = self.transport.serve_tunnel(stream, activity) => {
                    tracing::debug!("the tunnel from {from} has ended: {ended:?}");
                }
                _ = self.stop.wait_for(|stopped| *stopped) => {}
                () = slot.expired() => {}
            }
        } else {
            let _ = grpc.send(Ok(LimitedStream::new(stream, slot))).await;
        }
    }

    fn session(&self, outbox: Arc<Outbox>, activity: Activity) -> Session {
        Session {
            transport: self.transport.clone(),
            handler: self.handler.clone(),
            receipts: Receipts::new(&outbox),
            outbox,
            from: None,
            activity,
            busy: None,
            has_sent_single_request: false,
            preloads: Preloads::default(),
            reassembly: Reassembly::default(),
        }
    }

    /// Serves one bulk connection until it ends.
    async fn serve_bulk(mut self, stream: Stream, activity: Activity) {
        let (from, to) = stream.into_split();
        let outbox = Outbox::of(&self.transport.timelines);
        let mut session = self.session(outbox.clone(), activity);
        let receipts = session.receipts.clone();
        let mut from = bulk::buffered(Watched::new(from, move || receipts.on_bytes()));
        let mut magic = [0; bulk::MAGIC.len()];
        if from.read_exact(&mut magic).await.is_err() || magic != *bulk::MAGIC {
            tracing::warn!(
                "peer listener: closed a connection that uses neither gRPC nor the bulk protocol"
            );
            return;
        }
        // The set aborts the task, which owns half of the socket, also if this future is dropped.
        let mut replies = JoinSet::new();
        {
            let (outbox, transport) = (outbox.clone(), self.transport.clone());
            let writer = SharedWriter::new(to, transport.clone());
            outbox.set_direct_writer(Arc::downgrade(&writer) as _);
            replies.spawn(async move {
                let mut to = &*writer;
                if let Err(error) = bulk::send_all(&mut to, &outbox, &transport).await {
                    tracing::debug!("cannot send replies to a peer: {error}");
                    outbox.close();
                }
            });
        }
        loop {
            let frame = tokio::select! {
                frame = bulk::read_frame(&mut from) => frame,
                _ = self.stop.wait_for(|stopped| *stopped) => break,
            };
            match frame {
                Ok(Some((envelope, bytes))) => {
                    self.transport.count_in(session.peer(), bytes);
                    if !session.receive_all(envelope).await {
                        // Flush the rejection before closing.
                        outbox.finish();
                        replies.join_next().await;
                        return;
                    }
                }
                Ok(None) => break,
                // A broker resets the connections that it gives up.
                Err(error) if error.kind() == io::ErrorKind::ConnectionReset => break,
                Err(error) => {
                    tracing::warn!("peer listener: {error}");
                    break;
                }
            }
        }
        outbox.close();
    }
}

#[tonic::async_trait]
impl PeerService for Service {
    type ExchangeStream =
        Pin<Box<dyn futures_util::Stream<Item = Result<Envelope, Status>> + Send>>;

    async fn exchange(
        &self,
        request: Request<Streaming<Envelope>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        let activity = request.extensions().get::<Activity>().cloned();
        let activity = activity.expect("every connection is a LimitedStream");
        let incoming = request.into_inner();
        let outbox = Outbox::of(&self.transport.timelines);
        let transport = self.transport.clone();
        let counted = outbox.stream().map(move |envelope| {
            transport.count_out(envelope.encoded_len());
            Ok(envelope)
        });
        let session = self.session(outbox, activity);
        tasks::spawn(session.run(incoming, self.stop.clone()));
        Ok(Response::new(Box::pin(counted)))
    }
}

/// One incoming gRPC call or bulk connection.
struct Session {
    transport: Arc<Transport>,
    handler: Arc<dyn Handler>,
    outbox: Arc<Outbox>,
    /// The peer, once its hello is accepted.
    from: Option<(BrokerId, Pass)>,
    activity: Activity,
    /// Exempts the connection from the hello timeout once the hello is accepted.
    busy: Option<Busy>,
    has_sent_single_request: bool,
    preloads: Preloads,
    reassembly: Reassembly,
    receipts: Arc<Receipts>,
}

impl Session {
    fn peer(&self) -> Option<BrokerId> {
        self.from.as_ref().map(|(id, _)| *id)
    }

    async fn run(mut self, mut incoming: Streaming<Envelope>, mut stop: watch::Receiver<bool>) {
        loop {
            let envelope = tokio::select! {
                envelope = incoming.message() => envelope,
                _ = stop.wait_for(|stopped| *stopped) => break,
            };
            let Ok(Some(envelope)) = envelope else { break };
            self.transport.count_in(self.peer(), envelope.encoded_len());
            if !self.receive_all(envelope).await {
                // Flush the rejection before closing.
                self.outbox.finish();
                return;
            }
            self.receipts.on_bytes();
        }
        self.outbox.close();
    }

    /// Returns false if the peer is rejected, or has been replaced since its hello.
    async fn receive_all(&mut self, envelope: Envelope) -> bool {
        let mut messages = envelope.messages.into_iter();
        let follows_handshake = self.from.is_some();
        if !follows_handshake {
            let Some(first) = messages.find_map(|message| message.body) else {
                return true;
            };
            if !self.receive_first(first).await {
                return false;
            }
        }
        let Some((from, pass)) = &self.from else {
            return true;
        };
        let Some(_held) = pass.hold() else {
            return false;
        };
        if let Some(peer) = self.transport.peer(*from) {
            peer.liveness.record_contact();
            let is_probe = |message: &Message| matches!(message.body, Some(Body::Probe(_)));
            if !messages.as_slice().iter().all(is_probe) {
                peer.liveness.record_request();
            } else if !follows_handshake {
                peer.retry_now();
            }
        }
        if follows_handshake {
            let timelines = &self.transport.timelines;
            timelines.observe(&pass.claim, envelope.journal_end);
        }
        // The replies that this envelope gets at once share one write.
        let _more = self.outbox.expect_reply();
        for message in messages {
            let message = match self.reassembly.receive(message) {
                Ok(whole) => whole.unwrap_or_default(),
                Err(error) => {
                    tracing::warn!("closed a connection from broker {from}: {error}");
                    return false;
                }
            };
            let Some(body) = message.body else { continue };
            let to = ReplyTo::new(&self.outbox, message.group, message.request);
            match body {
                Body::Probe(probe) => self.receipts.on_probe(probe),
                Body::Paths(paths) => self.transport.receive_report(*from, &paths),
                Body::Preload(request) => {
                    self.preloads.begin(self.transport.relay.get(), request, to)
                }
                Body::Relayed(relayed) => {
                    for append in self.preloads.restore(relayed) {
                        let to = ReplyTo::new(&self.outbox, append.group, append.request);
                        match append.body {
                            Some(body) => self.handler.handle(*from, append.group, body, to),
                            None => to.reject("this broker has not downloaded the batches"),
                        }
                    }
                }
                body => self.handler.handle(*from, message.group, body, to),
            }
        }
        true
    }

    /// Returns false if the peer is rejected.
    async fn receive_first(&mut self, body: Body) -> bool {
        let (result, hello) = match body {
            Body::Hello(hello) => (self.receive_hello(&hello).await, hello),
            Body::Admit(mut request)
                if request.hello.is_some() && !self.has_sent_single_request =>
            {
                self.has_sent_single_request = true;
                let hello = request.hello.take().unwrap_or_default();
                let admit = |from| {
                    let application = Application {
                        from,
                        replaces: Replaces::of(&request),
                        registration: request.registration,
                    };
                    let to = ReplyTo::new(&self.outbox, 0, SINGLE_REQUEST);
                    self.handler.admit(application, to);
                };
                (self.transport.check_applicant(&hello).map(admit), hello)
            }
            Body::Form(request) if !self.has_sent_single_request => {
                self.has_sent_single_request = true;
                self.reply(self.transport.respond_to_form(&request));
                return true;
            }
            Body::RecoveryQuery(query) if !self.has_sent_single_request => {
                self.has_sent_single_request = true;
                if let Some(survivor) = query.survivor {
                    self.transport.history.add_asker(survivor);
                }
                let to = ReplyTo::new(&self.outbox, 0, SINGLE_REQUEST);
                self.handler.describe_recovery(to);
                return true;
            }
            _ => {
                let reason = "the first message must be a hello".to_owned();
                let unknown = Hello {
                    broker: -1,
                    ..Hello::default()
                };
                (Err(HelloRejection::new(Kind::Other, reason)), unknown)
            }
        };
        result.map_err(|why| self.reject(&hello, why)).is_ok()
    }

    async fn receive_hello(&mut self, hello: &Hello) -> Result<(), HelloRejection> {
        let (transport, id) = (&self.transport, BrokerId(hello.broker));
        let accepted = transport.accept_hello(hello, Direction::Incoming).await;
        if accepted.is_ok() {
            transport.learn_addresses(hello, &self.handler);
        } else if transport.status.facts().is_new && transport.formation.sponsors().contains(&id) {
            // A new data directory needs the address of a member that can admit it.
            let address = (AddressSource::Announced, hello.address.as_str());
            transport.add_address(id, address, &self.handler);
        }
        self.from = Some(accepted?);
        self.busy = Some(self.activity.busy());
        self.reply(Body::Hello(self.transport.hello()));
        Ok(())
    }

    fn reject(&self, hello: &Hello, HelloRejection { kind, reason }: HelloRejection) {
        let rejections = &self.transport.rejections;
        // Another cluster may be calling an address that one of its brokers used to have, so a
        // broker relies on its own calls. A sole seed that has lost its disk has no peer to call.
        if !self.transport.identity.seeds.contains(',') {
            rejections.record_rejecting(BrokerId(hello.broker), kind, &reason);
        }
        // Every broker that joins is not admitted at first, and conflicts are logged when found.
        let is_quiet = matches!(kind, Kind::NotAdmitted | Kind::Conflict | Kind::IdInUse);
        // The survivors of a forced recovery begin its history at different moments.
        let is_recovering = self.transport.status.facts().awaits_survivors;
        if !is_quiet && !is_recovering && rejections.should_log(hello.broker, &reason) {
            match kind {
                // A running broker may learn of its removal in this way.
                Kind::Unregistered => tracing::warn!("rejected a peer: {reason}"),
                _ => tracing::error!("rejected a peer: {reason}"),
            }
        }
        let cluster = self.transport.cluster();
        let is_member = !cluster.is_empty() && hello.cluster == cluster;
        self.reply(Body::Refused(Refused {
            reason,
            kind: kind.into(),
            cluster,
            hello: is_member.then(|| self.transport.hello()),
        }));
    }

    fn reply(&self, body: Body) {
        self.outbox.push(notice(body));
    }
}
