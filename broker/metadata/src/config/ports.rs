//! TLS settings of the peer port and the HTTP port.

use super::per_listener::{Effective, HTTP};
use super::tls::CLIENT_AUTH;
use super::{Address, BrokerConfig, ConfigError};
use std::fmt;

const PEER_TLS: &str = "peer.tls";
const PEER_PROTOCOL: &str = "security.inter.broker.protocol";

/// The TLS mode between brokers. A running cluster can move through the modes in order, one broker
/// at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PeerTls {
    /// Plaintext only.
    Off,
    /// Accepts both TLS and plaintext; connects with plaintext.
    Accept,
    /// Accepts both TLS and plaintext; connects with TLS.
    Connect,
    /// TLS only.
    Require,
}

/// Formats the mode as a value of `peer.tls`.
impl fmt::Display for PeerTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            PeerTls::Off => "off",
            PeerTls::Accept => "accept",
            PeerTls::Connect => "connect",
            PeerTls::Require => "require",
        })
    }
}

/// The role of client certificates in authenticating requests for `/metrics`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HttpCertificates {
    /// Certificates are not requested.
    Ignored,
    /// Either a certificate or the password is sufficient.
    Sufficient,
    /// A certificate is required, and also the password if one is set.
    Required,
}

impl BrokerConfig {
    pub fn peer_tls(&self) -> PeerTls {
        match &*self.fixed.peer_tls {
            "accept" => PeerTls::Accept,
            "connect" => PeerTls::Connect,
            "require" => PeerTls::Require,
            _ if self.configured(PEER_TLS).is_some() => PeerTls::Off,
            _ if self.fixed.security_inter_broker_protocol == "SSL" => PeerTls::Require,
            _ => PeerTls::Off,
        }
    }

    /// The console's URL for browsers on this machine, if the console is enabled and its port is
    /// known.
    pub fn console_address(&self) -> Option<String> {
        let address = self.http_address().filter(|_| self.fixed.console_enable)?;
        Some(format!("{address}/ui/"))
    }

    /// The URL of the HTTP port for a client on this machine, without a path.
    pub fn http_address(&self) -> Option<String> {
        let fixed = &self.fixed;
        let mut address: Address = fixed.http_listener.parse().ok()?;
        if address.is_unspecified() {
            address.host = "127.0.0.1".to_owned();
        }
        let scheme = if fixed.http_tls { "https" } else { "http" };
        (address.port != 0).then(|| format!("{scheme}://{address}"))
    }

    pub fn http_certificates(&self) -> HttpCertificates {
        match self.listener_override(HTTP, CLIENT_AUTH) {
            Some("requested") => HttpCertificates::Sufficient,
            Some("required") => HttpCertificates::Required,
            _ => HttpCertificates::Ignored,
        }
    }
}

/// Validates the TLS settings of both ports.
///
/// # Errors
/// Fails on the first invalid setting.
pub fn check(config: &BrokerConfig) -> Result<(), ConfigError> {
    let protocol = &config.fixed.security_inter_broker_protocol;
    if protocol.starts_with("SASL") {
        let setting = Effective {
            name: PEER_PROTOCOL.to_owned(),
            value: protocol,
            source: config.source(PEER_PROTOCOL),
        };
        let reason = "brokers authenticate each other with TLS certificates, not SASL: write SSL";
        return Err(config.invalid_setting(&setting, reason.to_owned()));
    }
    if config.peer_tls() != PeerTls::Off {
        config.tls_of_peers()?;
    }
    if config.fixed.http_tls {
        config.tls_of_http()?;
    }
    if config.http_certificates() != HttpCertificates::Ignored && !config.fixed.http_tls {
        let reason = "client certificates require TLS: set http.tls to true";
        return Err(
            config.invalid_setting(&config.effective_for(HTTP, CLIENT_AUTH), reason.to_owned())
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(set: &[&str]) -> Result<BrokerConfig, String> {
        let stores = [
            "ssl.keystore.location=/a.p12",
            "peer.ssl.truststore.location=/b.p12",
        ];
        let set = stores.iter().chain(set).map(|s| (*s).to_owned());
        let set: Vec<String> = set.collect();
        BrokerConfig::load(None, std::iter::empty(), &set).map_err(|e| e.to_string())
    }

    #[test]
    fn inter_broker_protocol_ssl_enables_peer_tls() {
        const SSL: &str = "security.inter.broker.protocol=SSL";
        for (set, expected) in [
            (&[][..], PeerTls::Off),
            (&[SSL], PeerTls::Require),
            (&[SSL, "peer.tls=off"], PeerTls::Off),
            (&[SSL, "peer.tls=accept"], PeerTls::Accept),
            (&["peer.tls=connect"], PeerTls::Connect),
            (&["peer.tls=require"], PeerTls::Require),
        ] {
            assert_eq!(load(set).map(|c| c.peer_tls()), Ok(expected), "{set:?}");
        }
    }

    #[test]
    fn the_console_address_is_usable_by_browsers() {
        for (set, expected) in [
            (&[][..], Some("http://127.0.0.1:9292/ui/")),
            (
                &["http.listener=0.0.0.0:80", "http.tls=true"],
                Some("https://127.0.0.1:80/ui/"),
            ),
            (&["http.listener=[::1]:1"], Some("http://[::1]:1/ui/")),
            (&["http.listener=127.0.0.1:0"], None),
            (&["console.enable=false"], None),
        ] {
            let url = load(set).map(|config| config.console_address());
            assert_eq!(url, Ok(expected.map(str::to_owned)), "{set:?}");
        }
    }

    #[test]
    fn invalid_settings_are_rejected_with_a_remedy() {
        for (set, expected) in [
            (
                &["security.inter.broker.protocol=SASL_SSL"][..],
                "not SASL: write SSL",
            ),
            (
                &["peer.tls=accept", "peer.ssl.truststore.location="],
                "peer.listener uses TLS: specify the file",
            ),
            (
                &["http.tls=true", "ssl.keystore.location="],
                "http.listener uses TLS: specify the file",
            ),
            (&["http.ssl.client.auth=required"], "set http.tls to true"),
            (
                &["http.tls=true", "http.ssl.client.auth=required"],
                "ssl.truststore.location",
            ),
        ] {
            let error = load(set).map(drop).expect_err(expected);
            assert!(error.contains(expected), "{error}");
        }
    }
}
