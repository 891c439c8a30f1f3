//! TLS: certificates and keys as people have them, and handshakes.
//!
//! [`server`] makes an [`Acceptor`] of an [`Identity`] and what clients have to show; [`client`]
//! makes a [`Connector`], for servers that connect to each other. What they need comes from a
//! [`store`], which is read from [`pem`], [`pkcs12`] or [`jks`]; [`cipher`] undoes their passwords.
//! [`certificate`] reads what a certificate says, [`name`] writes whose it is, [`hosts`] which
//! machines it is for. [`der`] and [`ber`] decode names, keys and keystores. Certificates are
//! verified by `tidelog-trust`.

mod client;
mod client_names;
mod hosts;
mod identity;
mod reasons;
mod server;
#[cfg(test)]
mod tests;

pub use client::Connector;
pub use hosts::Hosts;
pub use identity::Identity;
pub use reasons::{NOT_TLS, reason};
pub use server::{
    Acceptor, Client, ClientAuth, HANDSHAKE, Load, Offer, Refused, Version, cipher_suites,
};
pub use tidelog_keystore::{Certificate, Passwords, Store, StoreKind};
pub use tidelog_trust::TrustStore;

/// Where connections carry much, so many encrypted bytes are read at a time: by itself TLS reads
/// four times for one of its records.
const READ_AHEAD_BYTES: usize = 64 * 1024;
/// And so many are encrypted and written at a time.
const LARGE_WRITE_BYTES: usize = 256 * 1024;
