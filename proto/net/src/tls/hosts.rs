//! Matches host names against a certificate.

use tidelog_tls::keystore::Certificate;
use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::server::ParsedCertificate;

/// The hosts that a certificate names. Empty if no certificate was presented.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Hosts(pub(super) Option<CertificateDer<'static>>);

impl Hosts {
    /// Whether a client would accept the certificate for a server with this host name or IP
    /// address.
    pub fn include(&self, host: &str) -> bool {
        let parsed = self.0.as_ref().map(ParsedCertificate::try_from);
        let (Some(Ok(certificate)), Ok(name)) = (parsed, ServerName::try_from(host)) else {
            return false;
        };
        verify_server_name(&certificate, &name).is_ok()
    }

    /// Whether the certificate is valid for `host` or, if `host` is `*.DOMAIN`, names a host
    /// directly below that domain.
    pub fn matches_pattern(&self, host: &str) -> bool {
        let Some(domain) = host.strip_prefix('*') else {
            return self.include(host);
        };
        let is_below = |name: &String| {
            let below = name.strip_suffix(&domain.to_lowercase());
            below.is_some_and(|first| !first.is_empty() && !first.contains('.'))
        };
        domain.starts_with('.') && self.names().iter().any(is_below)
    }

    /// The host names, in lower case, and IP addresses.
    pub fn names(&self) -> Vec<String> {
        let certificate = self.0.as_ref().and_then(|der| Certificate::read(der));
        certificate.map_or_else(Vec::new, |c| c.hosts())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_test_certificates::TestCa;
    use tokio_rustls::rustls::pki_types::pem::PemObject;

    #[test]
    fn a_certificate_matches_the_hosts_that_it_names() {
        let ca = TestCa::new("CA").expect("a CA");
        let hosts = |names: &[&str]| {
            let certified = ca.certify_hosts("broker", 2020..2090, names);
            let pem = certified.expect("a certificate").certificate;
            Hosts(Some(
                CertificateDer::from_pem_slice(pem.as_bytes()).expect("PEM"),
            ))
        };
        let one = hosts(&["B1.example.com", "10.0.0.1", "::1"]);
        assert_eq!(one.names(), ["b1.example.com", "10.0.0.1", "::1"]);
        for host in ["b1.example.com", "B1.EXAMPLE.com", "10.0.0.1", "::1"] {
            assert!(one.include(host) && one.matches_pattern(host), "{host}");
        }
        for host in ["b2.example.com", "example.com", "10.0.0.2", "", "*"] {
            assert!(!one.include(host) && !one.matches_pattern(host), "{host}");
        }
        let all = hosts(&["*.example.com"]);
        assert!(all.include("b7.example.com") && !all.include("example.com"));
        for (domain, expected) in [
            ("*.example.com", true),
            ("*.Example.COM", true),
            ("*.com", false),
            ("*example.com", false),
            ("*", false),
            ("*.", false),
        ] {
            assert_eq!(one.matches_pattern(domain), expected, "{domain}");
            assert_eq!(all.matches_pattern(domain), expected, "{domain}");
        }
        // No corruption causes a panic.
        let whole = one.0.as_ref().expect("a certificate");
        for at in 0..whole.len() {
            let mut corrupted = whole.to_vec();
            corrupted[at] ^= 0x55;
            let corrupted = Hosts(Some(corrupted.into()));
            let _ = (corrupted.names(), corrupted.include("b1.example.com"));
        }
        for empty in [hosts(&[]), Hosts::default()] {
            assert!(empty.names().is_empty());
            assert!(!empty.matches_pattern("*.example.com") && !empty.include("b1.example.com"));
        }
    }
}
