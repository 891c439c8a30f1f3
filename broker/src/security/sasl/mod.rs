//! SASL authentication, independent of the protocol that carries its messages.
//!
//! An [`Exchange`] processes the client's messages in order and produces the responses, until the
//! client is authenticated or rejected. It consults the [`Knowledge`]: the users in the metadata,
//! delegation tokens and the issuers of bearer tokens.
//!
//! An unauthenticated client must not learn whether a user exists. An unknown user gets the same
//! responses and timing as a known user with a wrong password (`decoy`).

pub mod credential;
mod decoy;
mod exchange;
mod oauth;
mod passwords;
mod plain;
mod scram;
#[cfg(test)]
mod tests;

pub use exchange::{Exchange, Knowledge, Proof, Refusal, Step};
pub use passwords::Passwords;

use crate::metadata::access::users::ScramHash;
use std::fmt;

/// A SASL mechanism.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mechanism {
    /// User name and password in clear text.
    Plain,
    /// RFC 5802 with SHA-256: a proof of knowing the password.
    ScramSha256,
    /// RFC 5802 with SHA-512.
    ScramSha512,
    /// RFC 7628: a token signed by a trusted issuer.
    OAuthBearer,
}

impl Mechanism {
    pub const ALL: [Mechanism; 4] = [
        Mechanism::Plain,
        Mechanism::ScramSha256,
        Mechanism::ScramSha512,
        Mechanism::OAuthBearer,
    ];

    /// Looks up a mechanism by its registered name.
    pub fn find(name: &str) -> Option<Mechanism> {
        Mechanism::ALL.into_iter().find(|m| m.name() == name)
    }

    pub fn name(self) -> &'static str {
        match self {
            Mechanism::Plain => "PLAIN",
            Mechanism::ScramSha256 => "SCRAM-SHA-256",
            Mechanism::ScramSha512 => "SCRAM-SHA-512",
            Mechanism::OAuthBearer => "OAUTHBEARER",
        }
    }

    /// Whether the mechanism verifies the passwords of this cluster's users.
    pub fn is_by_password(self) -> bool {
        self != Mechanism::OAuthBearer
    }

    /// The hash of a SCRAM mechanism.
    fn hash(self) -> Option<ScramHash> {
        match self {
            Mechanism::ScramSha256 => Some(ScramHash::Sha256),
            Mechanism::ScramSha512 => Some(ScramHash::Sha512),
            Mechanism::Plain | Mechanism::OAuthBearer => None,
        }
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
