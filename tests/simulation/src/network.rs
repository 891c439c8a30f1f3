//! The network between the hosts: turmoil connections that a fault can block in one direction.
//!
//! Data in flight on a cut link is delayed, as with TCP retransmission. New connections wait until
//! both directions are open. A link between brokers can also be impaired, which [`crate::flow`] models.

use crate::entropy::Random;
use crate::flow::{Arrival, Flow, Impairment};
use crate::world::{CLIENTS, host_of};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use tidelog_client::{ByteStream, Connector};
use tidelog_net::{SimulatedListener, SimulatedStream, TcpCounters};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};
use turmoil::net::{TcpListener, TcpStream};

/// Which links are cut, as `(from, to)`.
#[derive(Debug, Default)]
pub struct Links(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    cut: BTreeSet<(usize, usize)>,
    /// Source addresses of the connections that clients have reset. These deliver no more data.
    reset: BTreeSet<SocketAddr>,
    waiting: Vec<Waker>,
    impaired: BTreeMap<(usize, usize), (Impairment, Random)>,
    /// The connections between brokers, by their opener, their acceptor and their source address.
    flows: BTreeMap<(usize, usize, SocketAddr), Weak<Flows>>,
}

/// The flow from the opener of a connection, and the one to it.
type Flows = [Mutex<Flow>; 2];

impl Links {
    pub fn cut(&self, from: usize, to: usize) {
        self.0.lock().cut.insert((from, to));
    }

    pub fn impair(&self, from: usize, to: usize, impairment: Impairment, random: Random) {
        self.0
            .lock()
            .impaired
            .insert((from, to), (impairment, random));
    }

    /// Drops all further packets of the connections that `from` has opened to `to` with this first byte.
    /// Returns their number.
    pub fn forget(&self, from: usize, to: usize, first_byte: u8) -> usize {
        let state = self.0.lock();
        let opened = state
            .flows
            .iter()
            .filter(|(key, _)| (key.0, key.1) == (from, to));
        let mut open = Vec::from_iter(opened.filter_map(|(_, flows)| flows.upgrade()));
        open.retain(|flows| flows[0].lock().first_byte == Some(first_byte));
        for flow in open.iter().flat_map(|flows| flows.iter()) {
            flow.lock().is_forgotten = true;
        }
        open.len()
    }

    fn flows(&self, opener: usize, acceptor: usize, source: SocketAddr) -> Option<Arc<Flows>> {
        (opener != CLIENTS).then(|| {
            let mut state = self.0.lock();
            let known = state.flows.entry((opener, acceptor, source)).or_default();
            let flows = known.upgrade().unwrap_or_default();
            *known = Arc::downgrade(&flows);
            flows
        })
    }

    fn transmit(&self, from: usize, to: usize) -> Option<Duration> {
        let mut state = self.0.lock();
        let (impairment, random) = state.impaired.get_mut(&(from, to))?;
        Some(impairment.transmit(random).0)
    }

    /// Restores the links that `which` selects.
    pub fn heal(&self, which: impl Fn(usize, usize) -> bool) {
        let woken = {
            let mut state = self.0.lock();
            state.cut.retain(|(from, to)| !which(*from, *to));
            state.impaired.retain(|(from, to), _| !which(*from, *to));
            std::mem::take(&mut state.waiting)
        };
        for waker in woken {
            waker.wake();
        }
    }

    fn is_reset(&self, from: SocketAddr) -> bool {
        self.0.lock().reset.contains(&from)
    }

    fn poll_open(&self, from: usize, to: usize, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.0.lock();
        if state.cut.contains(&(from, to)) {
            state.waiting.push(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(())
    }
}

/// A connection between `me` and `peer`.
#[derive(Debug)]
pub struct Connection {
    stream: TcpStream,
    /// The address of the side that opened the connection.
    from: SocketAddr,
    links: Arc<Links>,
    me: usize,
    peer: usize,
    /// `None` for a client.
    flows: Option<Arc<Flows>>,
    /// The position in `flows` of the flow that this side writes.
    outgoing: usize,
    next_arrival: Option<Pin<Box<Sleep>>>,
}

impl Connection {
    /// The most bytes that may be read now.
    fn poll_arrived(&mut self, cx: &mut Context<'_>) -> Poll<usize> {
        let Some(flows) = &self.flows else {
            return Poll::Ready(usize::MAX);
        };
        let mut links = self.links.0.lock();
        let is_impaired = links.impaired.contains_key(&(self.peer, self.me));
        match flows[1 - self.outgoing].lock().arrival(is_impaired) {
            Arrival::Bytes(bytes) => return Poll::Ready(bytes),
            Arrival::After(time) => {
                let _ = self
                    .next_arrival
                    .insert(Box::pin(sleep(time)))
                    .as_mut()
                    .poll(cx);
            }
            Arrival::NotYet => links.waiting.push(cx.waker().clone()),
        }
        Poll::Pending
    }
}

pub async fn connect(links: Arc<Links>, me: usize, address: String) -> io::Result<Connection> {
    let peer = host_at(&address)?;
    poll_fn(|cx| links.poll_open(me, peer, cx)).await;
    poll_fn(|cx| links.poll_open(peer, me, cx)).await;
    for time in [links.transmit(me, peer), links.transmit(peer, me)]
        .into_iter()
        .flatten()
    {
        sleep(time).await;
    }
    let stream = TcpStream::connect(address).await?;
    let from = stream.local_addr()?;
    links.0.lock().reset.remove(&from);
    Ok(Connection {
        flows: links.flows(me, peer, from),
        outgoing: 0,
        next_arrival: None,
        stream,
        from,
        links,
        me,
        peer,
    })
}

fn host_at(address: &str) -> io::Result<usize> {
    let host = address.rsplit_once(':').and_then(|(name, _)| host_of(name));
    host.ok_or_else(|| io::Error::other(format!("no host at {address}")))
}

pub struct Listener {
    pub listener: TcpListener,
    pub links: Arc<Links>,
    pub me: usize,
}

impl SimulatedListener for Listener {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn SimulatedStream>, SocketAddr)>> {
        Box::pin(async move {
            let (stream, from) = self.listener.accept().await?;
            let name = turmoil::reverse_lookup(from.ip());
            let peer = name.and_then(|name| host_of(&name));
            let peer = peer.ok_or_else(|| io::Error::other("connection from an unknown host"))?;
            let connection: Box<dyn SimulatedStream> = Box::new(Connection {
                from,
                stream,
                links: self.links.clone(),
                me: self.me,
                peer,
                flows: self.links.flows(peer, self.me, from),
                outgoing: 1,
                next_arrival: None,
            });
            Ok((connection, from))
        })
    }
}

impl SimulatedStream for Connection {
    fn counters(&self) -> Box<dyn Fn() -> TcpCounters + Send + Sync> {
        let (flows, outgoing) = (self.flows.clone().unwrap_or_default(), self.outgoing);
        Box::new(move || flows[outgoing].lock().counters)
    }

    fn peek(&mut self) -> BoxFuture<'_, io::Result<Option<u8>>> {
        Box::pin(poll_fn(|cx| {
            ready!(self.links.poll_open(self.peer, self.me, cx));
            let mut first = [0];
            let peeked = ready!(self.stream.poll_peek(cx, &mut ReadBuf::new(&mut first)))?;
            Poll::Ready(Ok((peeked == 1).then_some(first[0])))
        }))
    }
}

/// A client resets a connection that it abandons, as the real client does.
impl Drop for Connection {
    fn drop(&mut self) {
        if self.me == CLIENTS {
            self.links.0.lock().reset.insert(self.from);
        }
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.links.poll_open(self.peer, self.me, cx));
        if self.links.is_reset(self.from) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        let (arrived, before) = (ready!(self.poll_arrived(cx)), buf.filled().len());
        if arrived >= buf.remaining() {
            ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        } else {
            let mut part = ReadBuf::new(buf.initialize_unfilled_to(arrived));
            ready!(Pin::new(&mut self.stream).poll_read(cx, &mut part))?;
            let read = part.filled().len();
            buf.advance(read);
        }
        if let Some(flows) = &self.flows {
            flows[1 - self.outgoing].lock().counters.acknowledged_bytes +=
                (buf.filled().len() - before) as u64;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, buf))?;
        if let Some(flows) = &self.flows {
            let mut links = self.links.0.lock();
            flows[self.outgoing].lock().on_write(
                &buf[..written],
                links.impaired.get_mut(&(self.me, self.peer)),
            );
        }
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Connects a Kafka client on the given host over the simulated network.
#[derive(Debug)]
pub struct SimulatedConnector(pub Arc<Links>, pub usize);

impl Connector for SimulatedConnector {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let connected = connect(self.0.clone(), self.1, address.to_owned());
        Box::pin(async move {
            let stream: Box<dyn ByteStream> = Box::new(connected.await?);
            Ok(stream)
        })
    }
}
