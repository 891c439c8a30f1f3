//! SASL authentication, independent of the protocol that carries its messages.
//!
//! An [`Exchange`] processes the client's messages in order and produces the responses, until the
//! client is authenticated or rejected. It consults the [`AuthContext`]: the users in the metadata,
//! delegation tokens and the issuers of bearer tokens.
//!
//! An unauthenticated client must not learn whether a user exists. An unknown user gets the same
//! responses and timing as a known user with a wrong password (`decoy`).

pub mod credential;
mod decoy;
mod exchange;
pub mod imported;
mod oauth;
mod passwords;
mod plain;
mod scram;
#[cfg(test)]
mod tests;

pub use exchange::{AuthContext, AuthFailure, AuthSuccess, Exchange, Step};
pub use passwords::Passwords;
