//! The network as a broker uses it, for clients and for other brokers: the system's, or a simulated
//! one.
//!
//! [`Network`] listens and connects; a [`Stream`] is one connection, whichever side made it.
//! [`WriteHalf::write_pieces`] sends answers whose records are in files without copying them, and
//! `grpc` is what gRPC needs to run over the same connections. A [`SimulatedNetwork`] takes the
//! system's place in the simulation of whole brokers (`simulation/`).
//!
//! [`tls`] opens encrypted connections, and reads the keystores that takes. A
//! [`ConnectionLimiter`] bounds the number of a port's connections and their idle time.
//!
//! Who may connect, and what is spoken, is decided above. The client (`client/`) does not use this
//! crate: it has connections of its own, which its users can replace.

mod grpc;
mod limiter;
mod network;
mod pieces;
mod simulated;
mod stream;
pub mod tls;

pub use grpc::LimitedStream;
pub use limiter::{Activity, Busy, ConnectionLimiter, Slot};
pub use network::{Listener, Network};
pub use pieces::SendBuffer;
pub use simulated::{SimulatedListener, SimulatedNetwork, SimulatedStream};
pub use stream::{ReadHalf, Stream, WriteHalf};
