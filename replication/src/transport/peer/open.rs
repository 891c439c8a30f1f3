//! Opens both connections to a peer on one route, and shows that they work.

use super::supervision::Channel;
use super::{AddressSource, HELLO_RESPONSE_TIMEOUT, Peer};
use crate::ids::BrokerId;
use crate::lineage::fence::Pass;
use crate::lineage::verdict::Direction;
use crate::transport::outbox::Outbox;
use crate::transport::probes::{large_probe, notice};
use crate::transport::{Handler, MESSAGE_BYTES_MAX, Transport, WINDOW_BYTES, bulk};
use futures_util::StreamExt;
use prost::Message as _;
use std::error::Error as _;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidelog_net::{ReadHalf, Stream, Watched, WriteHalf};
use tidelog_proto_peer::peer::peer_client::PeerClient;
use tidelog_proto_peer::peer::refused::Kind;
use tidelog_proto_peer::peer::{self as wire, message::Body};
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::time::timeout;
use tonic::Streaming;
use tonic::transport::Endpoint;

/// What the tasks of a peer's connections share.
#[derive(Clone)]
pub struct Dialer {
    pub peer: Arc<Peer>,
    pub transport: Arc<Transport>,
    pub handler: Arc<dyn Handler>,
}

/// Both connections, before they carry any message of a group.
pub struct Opened {
    pub address: String,
    pub via: Option<BrokerId>,
    pub control: Control,
    pub bulk: Bulk,
}

pub struct Control {
    pub channel: Channel,
    pub pass: Pass,
    pub replies: Streaming<wire::Envelope>,
    pub client: PeerClient<tonic::transport::Channel>,
}

pub struct Bulk {
    pub channel: Channel,
    pub pass: Pass,
    pub from: BufReader<Watched<ReadHalf>>,
    pub to: WriteHalf,
}

/// The attempt to reach a peer at one of its addresses.
pub struct Attempt<'a> {
    dialer: &'a Dialer,
    address: &'a str,
    connect_timeout: Duration,
    /// The broker that is asked for a tunnel.
    pub via: Option<Arc<Peer>>,
    /// The peer has responded, so its other addresses need not be tried.
    pub has_found_peer: bool,
    /// One of the brokers has rejected the other's hello.
    pub is_rejected: bool,
    /// The peer runs a release that does not reach the floor of `metadata.version`.
    pub is_below_floor: bool,
    pub connect_error: Option<io::ErrorKind>,
}

impl<'a> Attempt<'a> {
    pub fn new(dialer: &'a Dialer, address: &'a str, connect_timeout: Duration) -> Attempt<'a> {
        Attempt {
            dialer,
            address,
            connect_timeout,
            via: None,
            has_found_peer: false,
            is_rejected: false,
            is_below_floor: false,
            connect_error: None,
        }
    }

    /// # Errors
    /// Returns the reason, for the log and the status.
    pub async fn open(&mut self) -> Result<Opened, String> {
        let control = self.open_control().await?;
        self.dialer
            .peer
            .has_been_tried
            .store(true, Ordering::Release);
        let bulk = self.open_probed_bulk().await?;
        // The peer sends receipts only after a first probe.
        control
            .channel
            .outbox
            .push(notice(Body::Probe(wire::Probe::default())));
        Ok(Opened {
            address: self.address.to_owned(),
            via: self.via.as_ref().map(|via| via.id),
            control,
            bulk,
        })
    }

    /// Opens one more bulk connection to a peer that is connected.
    pub async fn open_extra(mut self) -> Result<Bulk, String> {
        self.open_probed_bulk().await
    }

    async fn open_probed_bulk(&mut self) -> Result<Bulk, String> {
        let stream = self.connect().await?;
        let bulk = timeout(HELLO_RESPONSE_TIMEOUT, self.open_bulk(stream)).await;
        let mut bulk = bulk.map_err(|_| "bulk connection: timed out".to_owned())??;
        self.probe(&mut bulk).await?;
        Ok(bulk)
    }

    async fn connect(&mut self) -> Result<Stream, String> {
        let (
            Dialer {
                peer, transport, ..
            },
            address,
        ) = (self.dialer, self.address);
        let stream = match &self.via {
            Some(via) => transport.connect_through(via, peer.id, address).await,
            None => {
                transport
                    .connect_within(address, self.connect_timeout)
                    .await
            }
        };
        self.connect_error = stream.as_ref().err().map(io::Error::kind);
        stream.map_err(|e| format!("connect to {address}: {e}"))
    }

    async fn open_control(&mut self) -> Result<Control, String> {
        let (transport, address) = (&self.dialer.transport, self.address);
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|e| format!("address {address}: {e}"))?
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES * 2);
        let stream = self.connect().await?;
        let channel = Channel::new(&stream, Outbox::of(&transport.timelines));
        let channel = channel.map_err(|e| format!("connect to {address}: {e}"))?;
        let grpc = timeout(HELLO_RESPONSE_TIMEOUT, channel.watch(stream).grpc(endpoint)).await;
        let grpc = grpc.map_err(|_| format!("connect to {address}: timed out"))?;
        let grpc = grpc.map_err(|e| format!("connect to {address}: {}", root_cause(&e)))?;
        let mut client = PeerClient::new(grpc)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);

        channel.outbox.push(notice(Body::Hello(transport.hello())));
        let counted = {
            let transport = transport.clone();
            channel
                .outbox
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
        let first = timeout(HELLO_RESPONSE_TIMEOUT, replies.message())
            .await
            .map_err(|_| "hello: timed out".to_owned())?
            .map_err(|e| format!("stream: {}", e.message()))?;
        let pass = self.check_hello(first).await?;
        Ok(Control {
            channel,
            pass,
            replies,
            client,
        })
    }

    async fn open_bulk(&mut self, stream: Stream) -> Result<Bulk, String> {
        let (transport, address) = (&self.dialer.transport, self.address);
        let failed = |e: io::Error| format!("bulk connection to {address}: {e}");
        let channel = Channel::new(&stream, Outbox::of(&transport.timelines)).map_err(failed)?;
        let (from, mut to) = stream.into_split();
        let mut from = bulk::buffered(channel.watch(from));
        to.write_all(bulk::MAGIC).await.map_err(failed)?;
        let hello = bulk::single_message(Body::Hello(transport.hello()));
        bulk::write_frame(&mut to, hello).await.map_err(failed)?;
        let response = bulk::read_frame(&mut from).await.map_err(failed)?;
        let pass = self
            .check_hello(response.map(|(envelope, _)| envelope))
            .await?;
        Ok(Bulk {
            channel,
            pass,
            from,
            to,
        })
    }

    /// A path that carries hellos but no batches must not count as working.
    async fn probe(&self, Bulk { from, to, .. }: &mut Bulk) -> Result<(), String> {
        let address = self.address;
        let echoed = async {
            bulk::write_frame(to, bulk::single_message(large_probe())).await?;
            bulk::read_frame(from)
                .await?
                .ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))
        };
        match timeout(HELLO_RESPONSE_TIMEOUT, echoed).await {
            Ok(echoed) => echoed
                .map(drop)
                .map_err(|e| format!("bulk connection to {address}: {e}")),
            Err(_) => Err(format!(
                "{address} responds to small messages but not to a large one: check the MTU of the path, \
                 and whether it loses packets"
            )),
        }
    }

    /// Validates the hello that a peer responds with.
    async fn check_hello(&mut self, envelope: Option<wire::Envelope>) -> Result<Pass, String> {
        let Dialer {
            peer,
            transport,
            handler,
        } = self.dialer;
        let expected = peer.id;
        let other_broker = |id| {
            Err(format!(
                "found broker {id} at the address of broker {expected}"
            ))
        };
        // Another cluster may have been given an address that this one has left.
        let configured = peer.address_from(AddressSource::Configured);
        let is_outdated = !configured.is_empty() && configured != self.address;
        let first = envelope.and_then(|e| e.messages.into_iter().next());
        match first.and_then(|m| m.body) {
            Some(Body::Hello(hello)) if hello.broker != expected.0 => other_broker(hello.broker),
            Some(Body::Hello(hello)) => {
                let accepted = transport.accept_hello(&hello, Direction::Outgoing).await;
                let (_, pass) = accepted.map_err(|refused| {
                    self.is_rejected = true;
                    self.is_below_floor = transport.check_floor(&hello).is_err();
                    if !is_outdated {
                        let rejections = &transport.rejections;
                        rejections.record_rejecting(expected, refused.kind, &refused.reason);
                    }
                    refused.reason
                })?;
                self.has_found_peer = true;
                *peer.id_in_use.lock() = None;
                transport.learn_addresses(&hello, handler);
                peer.liveness.record_contact();
                Ok(pass)
            }
            Some(Body::Refused(refused)) => {
                let responder = refused.hello.as_ref().map(|hello| hello.broker);
                if let Some(other) = responder.filter(|id| *id != expected.0) {
                    return other_broker(other);
                }
                self.is_rejected = true;
                // A peer below the floor counts as down, so its rejection has no consequence.
                if let Some(hello) = &refused.hello {
                    let checked = transport.check_floor(hello);
                    self.is_below_floor = checked.is_err();
                    checked?;
                }
                if refused.kind() == Kind::IdInUse {
                    self.has_found_peer = true;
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
