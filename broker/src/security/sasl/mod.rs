//! Logins: how a client proves who it is, by the mechanisms of SASL, whatever protocol carries its
//! messages.
//!
//! An [`Exchange`] takes them one after the other and says what to answer, until it knows whose the
//! connection is or that nobody is let in. What it goes by is [`Knowledge`]: the users of the
//! metadata, delegation tokens, and whoever signs bearer tokens.
//!
//! Whether a user exists is nobody's business who cannot log in: unknown users look like known ones
//! with another password, in what is answered and in the time it takes (`decoy`).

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

use crate::config::Mechanism;
use crate::metadata::access::users::ScramHash;

impl Mechanism {
    /// Of the mechanisms that have one.
    fn hash(self) -> Option<ScramHash> {
        match self {
            Mechanism::ScramSha256 => Some(ScramHash::Sha256),
            Mechanism::ScramSha512 => Some(ScramHash::Sha512),
            Mechanism::Plain | Mechanism::OAuthBearer => None,
        }
    }
}
