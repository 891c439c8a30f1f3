//! The certificates and keys of TLS, in the formats and with the rules that Kafka's users know.
//!
//! [`trust`] verifies certificates against a truststore. The feature `keystores` adds the module
//! `keystore`, which reads PEM, PKCS#12 and JKS files. The client does not need that module, and so
//! does not compile its ciphers.
//!
//! This crate may depend only on other crates in `proto`.

#[cfg(feature = "keystores")]
pub mod keystore;
#[warn(missing_docs)]
pub mod trust;

use tokio_rustls::rustls::crypto::{CryptoProvider, ring};

/// The cryptography of every TLS connection.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but `deny.toml` bans the alternative, aws-lc"
)]
pub fn provider() -> CryptoProvider {
    ring::default_provider()
}
