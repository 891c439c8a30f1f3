//! Verifies TLS certificates against a truststore, with the same rules as Java and therefore Kafka.
//!
//! A [`TrustStore`] accepts a certificate in two cases:
//!
//! - A path leads from it to a CA in the store. rustls validates the path.
//! - The certificate itself is in the store, byte for byte.
//!
//! rustls alone treats every certificate in a store as a CA, so a client whose certificate is there
//! could issue certificates for any name. All TLS code in Tidelog takes its verifiers from here.

mod client;
mod server;
#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::time::Duration;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::{CertificateError, Error, RootCertStore};
use x509_parser::prelude::{FromDer as _, X509Certificate, X509Version};

/// Trusted certificates.
#[derive(Debug, Clone)]
pub struct TrustStore {
    /// The certificates that may issue others.
    authorities: RootCertStore,
    /// All certificates. Each is trusted to identify its own holder.
    certificates: HashSet<CertificateDer<'static>>,
    /// Encoded names of the issuers whose certificates may be accepted.
    issuers: Vec<Vec<u8>>,
}

/// The side of a connection that presents a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Needs the extended key usage `clientAuth`.
    Client,
    /// Needs the extended key usage `serverAuth`.
    Server,
}

impl Default for TrustStore {
    fn default() -> TrustStore {
        TrustStore {
            authorities: RootCertStore::empty(),
            certificates: HashSet::new(),
            issuers: Vec::new(),
        }
    }
}

impl TrustStore {
    /// A store of those certificates that can be parsed. System stores often contain others.
    pub fn of_parsable(all: impl IntoIterator<Item = CertificateDer<'static>>) -> TrustStore {
        let mut store = TrustStore::default();
        for certificate in all {
            let _ = store.add(certificate);
        }
        store
    }

    /// Trusts a certificate and, if it belongs to a CA, the certificates that it issues.
    ///
    /// # Errors
    /// Fails if the certificate cannot be parsed.
    pub fn add(&mut self, certificate: CertificateDer<'static>) -> Result<(), Error> {
        let parsed = parse(&certificate)?;
        let issuer = if is_ca(&parsed) {
            self.authorities.add(certificate.clone())?;
            parsed.subject().as_raw()
        } else {
            parsed.issuer().as_raw()
        };
        if !self.issuers.iter().any(|known| known == issuer) {
            self.issuers.push(issuer.to_vec());
        }
        self.certificates.insert(certificate);
        Ok(())
    }

    /// Whether the store trusts no certificate at all.
    pub fn is_empty(&self) -> bool {
        self.certificates.is_empty()
    }

    fn contains(&self, certificate: &CertificateDer<'_>) -> bool {
        self.certificates.contains(certificate)
    }
}

/// Checks the validity period and the extended key usage of one certificate, but not whether it is
/// trusted.
///
/// # Errors
/// Fails if the certificate cannot be used in this role at this time.
pub fn check_usable(
    certificate: &CertificateDer<'_>,
    role: Role,
    now: UnixTime,
) -> Result<(), Error> {
    let certificate = parse(certificate)?;
    let unix_time = |seconds: i64| {
        UnixTime::since_unix_epoch(Duration::from_secs(seconds.try_into().unwrap_or(0)))
    };
    let validity = certificate.validity();
    if now < unix_time(validity.not_before.timestamp()) {
        return Err(CertificateError::NotValidYet.into());
    }
    if now > unix_time(validity.not_after.timestamp()) {
        return Err(CertificateError::Expired.into());
    }
    let usage = certificate.extended_key_usage();
    let usage = usage.map_err(|_| CertificateError::BadEncoding)?;
    let is_allowed = usage.is_none_or(|usage| match role {
        Role::Client => usage.value.client_auth || usage.value.any,
        Role::Server => usage.value.server_auth || usage.value.any,
    });
    if !is_allowed {
        return Err(CertificateError::InvalidPurpose.into());
    }
    Ok(())
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    let parsed = X509Certificate::from_der(der).map(|(_, certificate)| certificate);
    parsed.map_err(|_| CertificateError::BadEncoding)
}

/// Whether a certificate may issue others (RFC 5280, sections 4.2.1.3 and 4.2.1.9).
fn is_ca(certificate: &X509Certificate<'_>) -> bool {
    if certificate.version() != X509Version::V3 {
        // Older versions have no extensions, and some root CAs still use them.
        return certificate.subject().as_raw() == certificate.issuer().as_raw();
    }
    let usage = certificate.key_usage();
    certificate.is_ca() && usage.is_ok_and(|usage| usage.is_none_or(|u| u.value.key_cert_sign()))
}

/// Implements the methods that both of rustls' verifier traits have for handshake signatures.
macro_rules! handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            crypto::verify_tls12_signature(message, certificate, signed, &self.algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            crypto::verify_tls13_signature(message, certificate, signed, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}
use handshake_signatures;
