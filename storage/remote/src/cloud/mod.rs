//! What the stores of all clouds share. `object_store` speaks their protocols and signs the requests.
//!
//! `store` implements this crate's trait on its clients. A `transport` sends the requests for one
//! server, `progress` ends the transfers that stall, and `error` explains the failures. `credentials`
//! wraps the providers of temporary credentials.

pub mod credentials;
pub mod error;
mod progress;
pub mod store;
#[cfg(test)]
pub mod test_server;
pub mod transport;

use object_store::{BackoffConfig, RetryConfig};
use std::time::Duration;
use url::Url;

/// The metadata service of a virtual machine, in each of the clouds.
pub const INSTANCE_METADATA_ORIGIN: &str = "http://169.254.169.254";

/// Applies to downloads that break off, and to errors in the body of a 200 response. The transport
/// retries other failures.
pub const RETRY: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(50),
        max_backoff: Duration::from_millis(500),
        base: 4.0,
    },
    max_retries: 2,
    retry_timeout: Duration::from_secs(30),
};

/// `object_store` signs the normalized host name, and panics if there is none.
pub fn origin(setting: &str, url: &str) -> Result<String, String> {
    let parsed = Url::parse(url).map_err(|error| format!("{setting}: {url}: {error}"))?;
    Ok(parsed.origin().ascii_serialization())
}
