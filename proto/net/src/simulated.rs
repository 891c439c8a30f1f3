//! The traits that a simulation implements to replace the real network.

use crate::TcpCounters;
use futures_util::future::BoxFuture;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

/// The network as one simulated host sees it.
pub trait SimulatedNetwork: Send + Sync {
    /// Listens on `HOST:PORT`.
    fn bind(&self, address: String) -> BoxFuture<'static, io::Result<Box<dyn SimulatedListener>>>;
    /// Connects to `HOST:PORT`.
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Box<dyn SimulatedStream>>>;
    /// How long it takes to resolve a name; `None` if it takes no time.
    fn lookup_delay(&self) -> Option<Duration> {
        None
    }
}

/// Accepts connections of a simulated network.
pub trait SimulatedListener: Send + Sync {
    /// Accepts the next connection and returns it with its peer address.
    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn SimulatedStream>, SocketAddr)>>;
}

/// A connection of a simulated network.
pub trait SimulatedStream: AsyncRead + AsyncWrite + Send + Unpin {
    /// Waits for the first byte without consuming it. Returns `None` at the end of the stream.
    fn peek(&mut self) -> BoxFuture<'_, io::Result<Option<u8>>>;
    /// Returns a function that reads the current counters of this connection.
    fn counters(&self) -> Box<dyn Fn() -> TcpCounters + Send + Sync> {
        Box::new(TcpCounters::default)
    }
}
