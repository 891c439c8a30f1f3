//! The configuration shared by all clients: bootstrap servers, timeouts and security.

use crate::connector::Connector;
use crate::durations::cap_all;
use crate::error::{Error, Result};
use crate::metrics::MetricsHook;
use crate::retry::RetryPolicy;
use crate::security::Sasl;
use crate::waits::WaitHook;
use std::sync::Arc;
use std::time::Duration;
use tidelog_values::address::Address;

/// How to reach a cluster.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ClientConfig {
    /// The bootstrap servers, as `host:port` or Kafka's `PLAINTEXT://host:port`. One reachable
    /// server is enough.
    pub bootstrap: Vec<String>,
    /// The client ID, which brokers show in their logs.
    pub client_id: String,
    /// The timeout for opening a connection, including the TLS handshake, the negotiation of API
    /// versions and authentication.
    pub connect_timeout: Duration,
    /// The timeout for one request, after which its connection is closed. A fetch gets its maximum
    /// wait in addition, and a request of a producer up to five more seconds. The time of a fetch
    /// starts again whenever a part of its response arrives.
    pub request_timeout: Duration,
    /// The timeout for a metadata request, after which another broker is tried. When any response
    /// is overdue by half of this, the client also checks whether the leader has changed.
    pub metadata_timeout: Duration,
    /// The timeout for one operation, including all retries. A call that consists of several
    /// operations, such as one per broker, has this time for each. Opening a connection and
    /// fetching metadata have their own timeouts, and can exceed it. It does not limit the wait for
    /// new records, or for deliveries.
    pub call_timeout: Duration,
    /// How long to retry an unknown topic, since a new topic takes a moment to reach every broker.
    pub unknown_topic_timeout: Duration,
    /// The backoff after retriable errors. The policy's limits apply to each call in addition to
    /// the call timeout. Background work such as producing and fetching uses its delays but not its
    /// limits.
    pub retry: RetryPolicy,
    /// The age after which a topic's cached metadata is fetched again when it is needed. A producer
    /// notices added partitions within this time.
    pub metadata_age_max: Duration,
    /// The maximum size of a response. It also bounds the decoded form: a response may have one field
    /// for every 8 of these bytes, and an array one element for every 64.
    pub response_bytes_max: usize,
    /// The TLS configuration. `None` uses plaintext.
    #[cfg(feature = "tls")]
    pub tls: Option<crate::security::TlsConfig>,
    /// The SASL credentials. `None` connects without authentication.
    pub sasl: Option<Sasl>,
    /// A custom transport. `None` uses TCP.
    pub connector: Option<Arc<dyn Connector>>,
    /// An optional hook that is notified of the reason when a call is slow.
    pub wait_hook: Option<Arc<dyn WaitHook>>,
    /// An optional hook that receives latencies, retries and the sizes of queues.
    pub metrics_hook: Option<Arc<dyn MetricsHook>>,
}

impl ClientConfig {
    /// Creates the default configuration for bootstrap servers given as `host:port[,host:port...]`.
    pub fn new(bootstrap: &str) -> ClientConfig {
        ClientConfig {
            bootstrap: bootstrap
                .split(',')
                .map(|address| address.trim().to_owned())
                .filter(|address| !address.is_empty())
                .collect(),
            client_id: "tidelog".to_owned(),
            connect_timeout: Duration::from_secs(5),
            request_timeout: Duration::from_secs(30),
            metadata_timeout: Duration::from_secs(3),
            call_timeout: Duration::from_secs(60),
            unknown_topic_timeout: Duration::from_secs(3),
            retry: RetryPolicy::exponential(Duration::from_millis(50), Duration::from_secs(1)),
            metadata_age_max: Duration::from_secs(300),
            response_bytes_max: 128 << 20,
            #[cfg(feature = "tls")]
            tls: None,
            sasl: None,
            connector: None,
            wait_hook: None,
            metrics_hook: None,
        }
    }

    /// Sets [`ClientConfig::client_id`].
    #[must_use]
    pub fn with_client_id(mut self, id: impl Into<String>) -> ClientConfig {
        self.client_id = id.into();
        self
    }

    /// Sets [`ClientConfig::retry`].
    #[must_use]
    pub fn with_retry(mut self, policy: RetryPolicy) -> ClientConfig {
        self.retry = policy;
        self
    }

    /// Sets [`ClientConfig::call_timeout`].
    #[must_use]
    pub fn with_call_timeout(mut self, timeout: Duration) -> ClientConfig {
        self.call_timeout = timeout;
        self
    }

    /// Sets [`ClientConfig::request_timeout`].
    #[must_use]
    pub fn with_request_timeout(mut self, timeout: Duration) -> ClientConfig {
        self.request_timeout = timeout;
        self
    }

    /// Sets [`ClientConfig::unknown_topic_timeout`].
    #[must_use]
    pub fn with_unknown_topic_timeout(mut self, timeout: Duration) -> ClientConfig {
        self.unknown_topic_timeout = timeout;
        self
    }

    /// Sets [`ClientConfig::tls`].
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn with_tls(mut self, tls: crate::security::TlsConfig) -> ClientConfig {
        self.tls = Some(tls);
        self
    }

    /// Sets [`ClientConfig::connector`].
    #[must_use]
    pub fn with_connector(mut self, connector: Arc<dyn Connector>) -> ClientConfig {
        self.connector = Some(connector);
        self
    }

    /// Sets [`ClientConfig::wait_hook`].
    #[must_use]
    pub fn with_wait_hook(mut self, hook: Arc<dyn WaitHook>) -> ClientConfig {
        self.wait_hook = Some(hook);
        self
    }

    /// Sets [`ClientConfig::metrics_hook`].
    #[must_use]
    pub fn with_metrics_hook(mut self, hook: Arc<dyn MetricsHook>) -> ClientConfig {
        self.metrics_hook = Some(hook);
        self
    }

    /// Sets [`ClientConfig::sasl`].
    #[must_use]
    pub fn with_sasl(mut self, sasl: Sasl) -> ClientConfig {
        self.sasl = Some(sasl);
        self
    }

    /// Validates the configuration.
    ///
    /// # Errors
    /// [`Error::Config`] if there is no bootstrap address or an address is not `host:port`.
    pub fn check(&self) -> Result<()> {
        let bad = |reason: String| {
            Err(Error::Config {
                setting: "bootstrap",
                reason,
            })
        };
        if self.bootstrap.is_empty() {
            return bad("no address given; specify host:port".to_owned());
        }
        for address in &self.bootstrap {
            match address.parse::<Address>() {
                Ok(parsed) if parsed.port > 0 => {}
                Ok(_) => {
                    return bad(format!(
                        "{address:?} is not host:port: cannot connect to port 0"
                    ));
                }
                Err(error) => return bad(format!("{address:?} is not host:port: {error}")),
            }
        }
        Ok(())
    }

    /// Validates the configuration, caps its durations, and normalizes the addresses to `host:port`.
    ///
    /// # Errors
    /// As [`ClientConfig::check`].
    pub(crate) fn checked(mut self) -> Result<ClientConfig> {
        self.check()?;
        cap_all([
            &mut self.connect_timeout,
            &mut self.request_timeout,
            &mut self.metadata_timeout,
            &mut self.call_timeout,
            &mut self.unknown_topic_timeout,
            &mut self.metadata_age_max,
        ]);
        for address in &mut self.bootstrap {
            if let Ok(parsed) = address.parse::<Address>() {
                *address = parsed.to_string();
            }
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_kafka_style_addresses() {
        let config = ClientConfig::new("PLAINTEXT://a:9092, b:1,::1:7").checked();
        assert_eq!(config.unwrap().bootstrap, ["a:9092", "b:1", "[::1]:7"]);
        for (wrong, remedy) in [
            ("a", "\"a:PORT\""),
            ("a:0", "port 0"),
            ("a:1,SSL://b:2", "\"b:2\""),
        ] {
            let message = ClientConfig::new(wrong).checked().unwrap_err().to_string();
            assert!(message.contains(remedy), "{message}");
        }
    }
}
