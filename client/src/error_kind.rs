//! Classifies the failures to connect and to authenticate.

use crate::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;
#[cfg(any(feature = "tls", feature = "schemas"))]
use tokio_rustls::rustls;

/// Why a connection or an authentication has failed. See [`Error::kind`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The source of bearer tokens has failed, so no broker was contacted.
    NoToken,
    /// The listener uses TLS, and the client does not.
    TlsRequired,
    /// The connection was closed when the client began its TLS handshake.
    TlsNotOffered,
    /// The port belongs to a server of another protocol.
    OtherProtocol,
    /// The broker has closed the connection in the way of a listener that requires SASL.
    SaslRequired,
    /// Nothing listens at the address.
    Refused,
    /// The other side has closed or reset the connection.
    Disconnected,
    /// The other side has not responded in time.
    NoResponse,
    /// The server requires a certificate, and the client has none.
    ClientCertificateRequired,
    /// The server has ended the TLS handshake, usually because of the client's certificate.
    HandshakeRejected,
    /// No trusted CA has signed the server's certificate.
    UnknownIssuer,
    /// The server's certificate is for other host names.
    WrongHostName,
    /// The server's certificate has expired, or is not valid yet.
    CertificateExpired,
    /// The server's certificate is unacceptable for another reason.
    InvalidCertificate,
    /// The identity provider has rejected the client's ID or secret.
    ClientRejectedByProvider,
    /// The broker has rejected the bearer token.
    TokenRejected,
    /// The listener does not offer the SASL mechanism.
    UnsupportedMechanism,
    /// The SASL exchange has failed, usually because of a wrong name or password.
    CredentialsRejected,
    /// A secured Tidelog broker serves no clients, because it has reached no majority of its cluster
    /// since its start.
    NoMajority,
}

impl ErrorKind {
    /// Classifies an error of the system or of TLS.
    pub(crate) fn of_io(error: &io::Error) -> Option<ErrorKind> {
        #[cfg(any(feature = "tls", feature = "schemas"))]
        if let Some(error) = error.get_ref().and_then(|inner| inner.downcast_ref()) {
            return ErrorKind::of_tls(error);
        }
        match error.kind() {
            io::ErrorKind::ConnectionRefused => Some(ErrorKind::Refused),
            io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionAborted
            | io::ErrorKind::BrokenPipe
            | io::ErrorKind::UnexpectedEof => Some(ErrorKind::Disconnected),
            _ => None,
        }
    }

    #[cfg(any(feature = "tls", feature = "schemas"))]
    fn of_tls(error: &rustls::Error) -> Option<ErrorKind> {
        use rustls::{AlertDescription, CertificateError};
        Some(match error {
            rustls::Error::AlertReceived(AlertDescription::CertificateRequired) => {
                ErrorKind::ClientCertificateRequired
            }
            rustls::Error::AlertReceived(_) => ErrorKind::HandshakeRejected,
            rustls::Error::InvalidCertificate(problem) => match problem {
                CertificateError::UnknownIssuer => ErrorKind::UnknownIssuer,
                CertificateError::NotValidForName
                | CertificateError::NotValidForNameContext { .. } => ErrorKind::WrongHostName,
                CertificateError::Expired
                | CertificateError::ExpiredContext { .. }
                | CertificateError::NotValidYet
                | CertificateError::NotValidYetContext { .. } => ErrorKind::CertificateExpired,
                _ => ErrorKind::InvalidCertificate,
            },
            rustls::Error::NoCertificatesPresented => ErrorKind::InvalidCertificate,
            rustls::Error::InvalidMessage(_) => ErrorKind::OtherProtocol,
            _ => return None,
        })
    }

    /// Chooses the kind that stands for the failures of several addresses. A server that has
    /// responded says more about the cause than one that is down.
    pub(crate) fn most_informative(failures: &[Failure]) -> Option<ErrorKind> {
        let kinds = failures.iter().filter_map(|failure| failure.kind);
        kinds.min_by_key(|kind| match kind {
            ErrorKind::NoMajority => 0,
            ErrorKind::Refused => 2,
            ErrorKind::Disconnected => 3,
            ErrorKind::NoResponse => 4,
            _ => 1,
        })
    }
}

/// Why a connection has failed, without its address.
#[derive(Debug, Clone)]
pub(crate) struct Failure {
    pub(crate) reason: String,
    pub(crate) kind: Option<ErrorKind>,
}

impl Failure {
    pub(crate) fn new(reason: impl Into<String>, kind: impl Into<Option<ErrorKind>>) -> Failure {
        Failure {
            reason: reason.into(),
            kind: kind.into(),
        }
    }

    /// The failure of a request that has timed out.
    pub(crate) fn no_response_within(limit: Duration) -> Failure {
        let reason = format!("no response within {} ms", limit.as_millis());
        Failure::new(reason, ErrorKind::NoResponse)
    }

    /// The error of the connection to `address`.
    pub(crate) fn at(self, address: impl Into<Arc<str>>) -> Error {
        Error::connection(address, self.reason, self.kind)
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        Failure::new(error.to_string(), ErrorKind::of_io(&error))
    }
}
