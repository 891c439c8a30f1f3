//! The server's side of the SASL mechanism GSSAPI with Kerberos 5 (RFC 4752 and RFC 4121).
//!
//! [`Negotiation::accept`] verifies a client's first message with the keys of a [`Keytab`], and records
//! it in a [`ReplayCache`]. The negotiation then agrees with the client that there is no security layer.
//!
//! `kerbcore` provides the ciphers and the DER encoding, and all decisions are made here. This crate
//! opens no file or socket, and reads no clock.

mod keytab;
mod negotiation;
mod principal;
mod refusal;
mod replay;
#[cfg(test)]
mod tests;
mod ticket;

pub use keytab::{Keytab, KeytabError};
pub use negotiation::Negotiation;
pub use principal::Principal;
pub use refusal::Refusal;
pub use replay::ReplayCache;
