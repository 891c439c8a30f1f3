//! Why there was no handshake, in words that help.

use std::io;
use tokio_rustls::rustls::{AlertDescription, CertificateError, Error};

/// What [`reason`] says of who answers in plain text.
pub const NOT_TLS: &str = "it does not speak TLS";

const SUPPORTED_KEYS: &str =
    "supported keys are RSA from 2048 bits, ECDSA with P-256 or P-384 (not P-521), and Ed25519";

/// What has failed, said of the other side.
pub fn reason(error: &io::Error) -> String {
    let inner = error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<Error>());
    match inner {
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            "it left in the middle of the handshake".to_owned()
        }
        None => error.to_string(),
        // A client withholds a certificate that the server's request rules out.
        Some(Error::NoCertificatesPresented) => format!(
            "it sent no certificate: it has none, or none with a trusted issuer and a supported \
             key; {SUPPORTED_KEYS}"
        ),
        Some(Error::InvalidMessage(_)) => NOT_TLS.to_owned(),
        Some(Error::InvalidCertificate(error)) => of_certificate(error),
        Some(Error::AlertReceived(
            alert @ (AlertDescription::UnknownCA
            | AlertDescription::BadCertificate
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::CertificateUnknown
            | AlertDescription::CertificateExpired),
        )) => format!("it does not take the certificate of this broker ({alert:?})"),
        Some(error) => error.to_string(),
    }
}

/// Names without their kinds, which stand around them: `DnsName("localhost")`.
fn shown(names: &[String]) -> String {
    let bare = |name: &String| {
        let inner = name.split_once('(').map_or(&**name, |(_, inner)| inner);
        inner.trim_matches(['"', ')']).to_owned()
    };
    match names {
        [] => "no host".to_owned(),
        names => names.iter().map(bare).collect::<Vec<_>>().join(", "),
    }
}

pub(super) fn of_certificate(error: &CertificateError) -> String {
    match error {
        CertificateError::ApplicationVerificationFailure => {
            "no rule makes a user of its name".to_owned()
        }
        CertificateError::UnknownIssuer => {
            "its certificate is not trusted here: the truststore contains neither the certificate \
             nor a CA that issued it"
                .to_owned()
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => format!(
            "its certificate chain has an unsupported key or signature algorithm; {SUPPORTED_KEYS}"
        ),
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "its certificate is not for this use: servers need the extended key usage serverAuth, \
             clients clientAuth, and brokers both"
                .to_owned()
        }
        CertificateError::NotValidForNameContext {
            expected,
            presented,
        } => format!(
            "its certificate is not for {}, but for {}",
            expected.to_str(),
            shown(presented)
        ),
        // The library's own words have the time in them, and are new each time.
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "its certificate has expired".to_owned()
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "its certificate is not valid yet".to_owned()
        }
        error => Error::InvalidCertificate(error.clone()).to_string(),
    }
}
