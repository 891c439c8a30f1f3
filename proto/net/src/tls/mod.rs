//! TLS handshakes.
//!
//! [`server`] builds an [`Acceptor`] from an [`Identity`] and the client authentication settings.
//! [`client`] builds a [`Connector`] for connections between servers. [`client_names`] checks the
//! subject of a client certificate, [`hosts`] matches host names against a certificate, and
//! [`errors`] explains failed handshakes.
//!
//! Keys and certificates come from a [`Store`], which `tidelog-tls` reads from PEM, PKCS#12 or JKS
//! files. That crate also verifies certificates.

mod client;
mod client_names;
mod errors;
mod hosts;
mod identity;
mod server;
#[cfg(test)]
mod tests;

pub use client::Connector;
pub use errors::{NOT_TLS, reason};
pub use hosts::Hosts;
pub use identity::Identity;
pub use server::{
    Acceptor, Client, ClientAuth, HANDSHAKE, HandshakeError, Load, TlsOptions, Version,
    cipher_suites,
};
pub use tidelog_tls::keystore::{Certificate, Passwords, Store, StoreKind};
pub use tidelog_tls::trust::TrustStore;

/// Read-ahead on high-throughput connections. Without it, TLS issues four reads per record.
const READ_AHEAD_BYTES: usize = 64 * 1024;
/// Bytes encrypted and written at a time on high-throughput connections.
const LARGE_WRITE_BYTES: usize = 256 * 1024;
