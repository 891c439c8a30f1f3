//! The broker's network layer for clients and other brokers, backed by the operating system or by a
//! simulation.
//!
//! [`Network`] listens and connects, and a [`Stream`] is one inbound or outbound connection.
//! [`WriteHalf::write_slices`] sends responses without copying the records that are in files.
//! `grpc` runs gRPC over the same connections. A [`SimulatedNetwork`] replaces the operating system
//! in the broker simulation (`tests/simulation`).
//!
//! [`tls`] opens encrypted connections. A
//! [`ConnectionLimiter`] bounds the number of a port's connections and their idle time. A
//! [`Watched`] stream and a [`SocketHandle`] show whether a connection works.
//!
//! Access control and protocols belong to higher layers. The client (`client/`) does not use this
//! crate: it has its own connections, which its users can replace.
//!
//! This crate may depend only on other crates in `proto`.

mod grpc;
mod limiter;
mod network;
mod platform;
mod simulated;
mod socket;
mod stream;
mod tcp_info;
pub mod tls;
mod vectored;
mod watched;

pub use grpc::LimitedStream;
pub use limiter::{Activity, Busy, ConnectionLimiter, Slot, Suspended};
pub use network::{Listener, Network, canonical_peer};
pub use simulated::{SimulatedListener, SimulatedNetwork, SimulatedStream};
pub use socket::SocketHandle;
pub use stream::{ReadHalf, Stream, WriteHalf};
pub use tcp_info::TcpCounters;
pub use vectored::SendBuffer;
pub use watched::Watched;
