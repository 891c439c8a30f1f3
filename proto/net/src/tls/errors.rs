//! Turns handshake failures into actionable messages.

use std::io;
use tokio_rustls::rustls::{AlertDescription, CertificateError, Error};

/// The [`reason`] for a peer that responds in plaintext.
pub const NOT_TLS: &str = "the peer does not use TLS";

const SUPPORTED_KEYS: &str =
    "supported keys are RSA from 2048 bits, ECDSA with P-256 or P-384 (not P-521), and Ed25519";

/// Describes a handshake failure in terms of the peer.
pub fn reason(error: &io::Error) -> String {
    let inner = error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<Error>());
    match inner {
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            "the peer closed the connection during the TLS handshake".to_owned()
        }
        None => error.to_string(),
        // A client withholds a certificate that the server's request rules out.
        Some(Error::NoCertificatesPresented) => format!(
            "the client sent no certificate: it has none, or none with a trusted issuer and a \
             supported key; {SUPPORTED_KEYS}"
        ),
        Some(Error::InvalidMessage(_)) => NOT_TLS.to_owned(),
        Some(Error::InvalidCertificate(error)) => certificate_reason(error),
        Some(Error::AlertReceived(
            alert @ (AlertDescription::UnknownCA
            | AlertDescription::BadCertificate
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::CertificateUnknown
            | AlertDescription::CertificateExpired),
        )) => format!("the peer rejected this broker's certificate ({alert:?})"),
        Some(error) => error.to_string(),
    }
}

/// Joins the names without their type wrappers, such as `DnsName("localhost")`.
fn format_names(names: &[String]) -> String {
    let bare = |name: &String| {
        let inner = name.split_once('(').map_or(&**name, |(_, inner)| inner);
        inner.trim_matches(['"', ')']).to_owned()
    };
    match names {
        [] => "no host".to_owned(),
        names => names.iter().map(bare).collect::<Vec<_>>().join(", "),
    }
}

pub(super) fn certificate_reason(error: &CertificateError) -> String {
    match error {
        CertificateError::ApplicationVerificationFailure => {
            "no principal mapping rule matches the certificate's subject".to_owned()
        }
        CertificateError::UnknownIssuer => {
            "the certificate is not trusted: the truststore contains neither the certificate \
             nor a CA that issued it"
                .to_owned()
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => format!(
            "the certificate chain has an unsupported key or signature algorithm; \
             {SUPPORTED_KEYS}"
        ),
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "the certificate has the wrong extended key usage: servers need serverAuth, \
             clients clientAuth, and brokers both"
                .to_owned()
        }
        CertificateError::NotValidForNameContext {
            expected,
            presented,
        } => format!(
            "the certificate is not valid for {}, only for {}",
            expected.to_str(),
            format_names(presented)
        ),
        // The library's messages include the current time, so they differ on every attempt.
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "the certificate has expired".to_owned()
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "the certificate is not valid yet".to_owned()
        }
        error => Error::InvalidCertificate(error.clone()).to_string(),
    }
}
