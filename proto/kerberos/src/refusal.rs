//! Why a client is not authenticated.

use crate::principal::Principal;

/// The messages are for the server's log, and not for the client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the Kerberos {0} is malformed")]
    Malformed(&'static str),
    #[error("the Kerberos message has {0} bytes, which is more than any ticket needs")]
    TooLarge(usize),
    #[error("the encryption type {0} is not accepted: give the service and the client AES keys")]
    EncryptionType(i32),
    #[error("the ticket is for {0}, which is not this service or not in its keytab")]
    OtherService(Principal),
    #[error("the keytab has no key of version {version} and encryption type {encryption_type}")]
    UnknownKey { version: u32, encryption_type: i32 },
    #[error("the {0} was made with another key, or has been changed")]
    Integrity(&'static str),
    #[error("the name {0} is not UTF-8, or has a / or an @ within a component")]
    AmbiguousName(Principal),
    #[error("the ticket of {0} is not valid yet")]
    NotYetValid(Principal),
    #[error("the ticket of {0} has expired")]
    Expired(Principal),
    #[error("the ticket of {0} comes with the authenticator of another client")]
    OtherClient(Principal),
    #[error("the clock of {0} differs from the broker's by {1} s, which is more than five minutes")]
    ClockSkew(Principal, i64),
    #[error("the authenticator of {0} has been used before")]
    Replay(Principal),
    #[error("the client demands a SASL security layer: use TLS instead")]
    SecurityLayer,
}
