//! Matches host names against a certificate.

use tidelog_keystore::Certificate;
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
    pub fn fit(&self, host: &str) -> bool {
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
    use tidelog_test_certificates::Authority;
    use tokio_rustls::rustls::pki_types::pem::PemObject;

    #[test]
    fn a_certificate_stands_for_the_hosts_that_it_names() {
        let authority = Authority::new("CA").expect("a CA");
        let hosts = |names: &[&str]| {
            let certified = authority.certify_hosts("broker", 2020..2090, names);
            let pem = certified.expect("a certificate").certificate;
            Hosts(Some(
                CertificateDer::from_pem_slice(pem.as_bytes()).expect("PEM"),
            ))
        };
        let one = hosts(&["B1.example.com", "10.0.0.1", "::1"]);
        assert_eq!(one.names(), ["b1.example.com", "10.0.0.1", "::1"]);
        for host in ["b1.example.com", "B1.EXAMPLE.com", "10.0.0.1", "::1"] {
            assert!(one.include(host) && one.fit(host), "{host}");
        }
        for host in ["b2.example.com", "example.com", "10.0.0.2", "", "*"] {
            assert!(!one.include(host) && !one.fit(host), "{host}");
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
            assert_eq!(one.fit(domain), expected, "{domain}");
            assert_eq!(all.fit(domain), expected, "{domain}");
        }
        // No corruption causes a panic.
        let whole = one.0.as_ref().expect("a certificate");
        for at in 0..whole.len() {
            let mut damaged = whole.to_vec();
            damaged[at] ^= 0x55;
            let damaged = Hosts(Some(damaged.into()));
            let _ = (damaged.names(), damaged.include("b1.example.com"));
        }
        for nobody in [hosts(&[]), Hosts::default()] {
            assert!(nobody.names().is_empty());
            assert!(!nobody.fit("*.example.com") && !nobody.include("b1.example.com"));
        }
    }
}
