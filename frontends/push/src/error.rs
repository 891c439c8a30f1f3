//! Why an attempt got no response.

use std::time::Duration;

/// Why an attempt got no response. No message contains a query string, a resolved address or the
/// body of a response, so users may see it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PushError {
    /// The URL or a header is invalid, so no attempt can succeed.
    #[error("{0}")]
    Invalid(String),
    /// The allow-list does not have this `HOST:PORT`.
    #[error("{0} is not an allowed target: add it to the broker setting webhook.targets")]
    NotListed(String),
    /// This host has an internal address.
    #[error("{0} has an address that is not public: add its network to webhook.targets")]
    ForbiddenAddress(String),
    /// The cluster is a copy, whose original may be calling the same receivers.
    #[error(
        "the cluster was restored from copies or has moved, and is held until `tidelog cluster release`"
    )]
    Held,
    /// The name has no address, or the connection failed.
    #[error("{0}")]
    Connection(String),
    /// The attempt exceeded this timeout.
    #[error("the receiver did not respond within {0:?}")]
    Timeout(Duration),
}
