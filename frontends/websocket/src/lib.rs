//! The server side of WebSocket (RFC 6455), for protocols that frame their own packets.
//!
//! [`accept`] turns a connection into a [`Reader`] of the payload bytes and a [`Writer`] of messages.
//! The reader never assembles a message, so the protocol's own limits bound the memory, and an idle
//! connection has no buffer. No extension is negotiated.

pub mod frame;
pub mod handshake;
mod origin;
mod stream;
#[cfg(test)]
mod tests;

pub use stream::{Reader, Upgraded, Writer, accept};

/// What a listener serves.
#[derive(Debug, Clone, Copy)]
pub struct Endpoint {
    /// A query string is ignored.
    pub paths: &'static [&'static str],
    /// In the order of preference. A client must offer one of them, or none at all.
    pub subprotocols: &'static [&'static str],
    /// Whether text messages are accepted, and writes that are valid UTF-8 are sent as text. The
    /// protocol validates the text that it receives.
    pub has_text: bool,
}
