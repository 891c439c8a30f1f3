//! TLS and SASL authentication.
//!
//! `sasl` runs the authentication exchange, `scram` implements the SCRAM mechanisms, `tls`
//! configures encryption, and `tokens` obtains and refreshes OAuth bearer tokens.

mod sasl;
mod scram;
#[cfg(feature = "tls")]
mod tls;
#[cfg(feature = "tokens")]
mod tokens;

pub use sasl::{Sasl, ScramHash};
#[cfg(feature = "tls")]
pub use tls::{TlsBuilder, TlsConfig};
#[cfg(feature = "tokens")]
pub use tokens::{ClientCredentials, TokenSource};

pub(crate) use sasl::authenticate;
pub(crate) use scram::salt;
