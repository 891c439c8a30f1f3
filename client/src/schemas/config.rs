//! How to reach a registry over HTTP.

use super::error::{Error, Result};
use super::url::RegistryUrl;
use crate::durations::capped;
use crate::{RetryPolicy, Sasl};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;
use tidelog_http_client::TrustRoots;

/// The addresses, credentials and time limits of a registry.
#[derive(Debug, Clone)]
pub struct RegistryConfig {
    pub(super) urls: Vec<RegistryUrl>,
    pub(super) credentials: Option<Credentials>,
    pub(super) trust_roots: TrustRoots,
    pub(super) request_timeout: Duration,
    pub(super) retry: RetryPolicy,
}

impl RegistryConfig {
    /// Takes one URL, or several that are separated by commas and serve the same registry. A URL
    /// may include a percent-encoded `USER:PASSWORD@`.
    ///
    /// # Errors
    /// [`Error::Config`] if a URL is invalid.
    pub fn new(urls: &str) -> Result<RegistryConfig> {
        Ok(RegistryConfig {
            urls: RegistryUrl::parse_list(urls)?,
            credentials: None,
            trust_roots: TrustRoots::System,
            request_timeout: Duration::from_secs(10),
            retry: default_retry(),
        })
    }

    /// The URLs, of which there is at least one.
    pub fn urls(&self) -> &[RegistryUrl] {
        &self.urls
    }

    /// Sets the credentials for the URLs that include none. With `http:` they are sent unencrypted.
    #[must_use]
    pub fn with_credentials(mut self, credentials: Credentials) -> RegistryConfig {
        self.credentials = Some(credentials);
        self
    }

    /// Trusts the CA certificates in this PEM file instead of the system's.
    #[must_use]
    pub fn with_ca_file(mut self, path: impl Into<PathBuf>) -> RegistryConfig {
        self.trust_roots = TrustRoots::File(path.into());
        self
    }

    /// Trusts these CA certificates, given as PEM text, instead of the system's.
    #[must_use]
    pub fn with_authorities(mut self, pem: impl Into<Vec<u8>>) -> RegistryConfig {
        self.trust_roots = TrustRoots::Pem(pem.into());
        self
    }

    /// Limits the time of one request to one URL. The default is 10 seconds.
    #[must_use]
    pub fn with_request_timeout(mut self, timeout: Duration) -> RegistryConfig {
        self.request_timeout = capped(timeout);
        self
    }

    /// Sets the retries after connection errors and the statuses 408, 429 and 5xx other than 501.
    /// One attempt tries every URL. By default there are six attempts, of which none starts after
    /// 20 seconds.
    #[must_use]
    pub fn with_retry(mut self, retry: RetryPolicy) -> RegistryConfig {
        self.retry = retry;
        self
    }
}

pub(super) fn default_retry() -> RetryPolicy {
    RetryPolicy::exponential(Duration::from_millis(100), Duration::from_secs(1))
        .with_tries(6)
        .with_time(Duration::from_secs(20))
}

/// A password or a source of bearer tokens. `Debug` omits the secrets.
#[derive(Clone)]
pub struct Credentials(Sasl);

impl Credentials {
    /// HTTP Basic authentication.
    pub fn basic(user: impl Into<String>, password: impl Into<String>) -> Credentials {
        Credentials(Sasl::plain(user, password))
    }

    /// A fixed bearer token. [`Credentials::from_sasl`] supports tokens that are refreshed.
    pub fn bearer(token: impl Into<String>) -> Credentials {
        let token = token.into();
        Credentials(Sasl::oauth_bearer(move || {
            std::future::ready(Ok(token.clone()))
        }))
    }

    /// The password or the tokens of a broker connection, which Tidelog's registry accepts too.
    /// Unlike SCRAM, HTTP sends the password itself. `None` for a delegation token.
    pub fn from_sasl(sasl: &Sasl) -> Option<Credentials> {
        match sasl {
            Sasl::DelegationToken { .. } => None,
            _ => Some(Credentials(sasl.clone())),
        }
    }

    /// The value of the `Authorization` header.
    pub(super) async fn authorization(&self) -> Result<String> {
        if let Sasl::Plain { user, password } | Sasl::Scram { user, password, .. } = &self.0 {
            let encoded = BASE64.encode(format!("{user}:{password}"));
            return Ok(format!("Basic {encoded}"));
        }
        match self.0.fetch_token().await {
            Ok(token) => Ok(format!("Bearer {}", token.unwrap_or_default())),
            Err(error) if error.is_transient() => {
                Err(Error::unreachable(error.to_string(), error.kind()))
            }
            Err(error) => Err(Error::Config(error.to_string())),
        }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Sasl::Plain { user, .. } | Sasl::Scram { user, .. } => write!(f, "Basic as {user:?}"),
            _ => f.write_str("Bearer"),
        }
    }
}
