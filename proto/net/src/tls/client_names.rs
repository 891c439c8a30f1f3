//! Extracts the subject of a client certificate and checks whether it is admitted.

use std::cell::RefCell;
use std::fmt;
use std::sync::Arc;
use tidelog_tls::keystore::Certificate;
use tidelog_tls::keystore::name;
use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
};

/// Decides whether a client with this subject name is admitted.
pub type SubjectFilter = dyn Fn(&str) -> bool + Send + Sync;

tokio::task_local! {
    /// Describes the certificate that the client presented in this handshake. A failed handshake
    /// does not otherwise reveal it.
    static SHOWN: RefCell<Option<String>>;
}

/// Runs a handshake. Returns its result and the subject of the presented certificate.
pub async fn capture_subject<T>(handshake: impl Future<Output = T>) -> (T, Option<String>) {
    let noted = async {
        let done = handshake.await;
        (done, SHOWN.with(RefCell::take))
    };
    SHOWN.scope(RefCell::default(), noted).await
}

/// The subject name of a certificate.
pub fn of(certificate: &CertificateDer<'_>) -> Option<String> {
    name::text(Certificate::read(certificate)?.subject)
}

/// Delegates certificate verification, then checks the subject name.
pub struct NameCheck {
    pub certificates: Arc<dyn ClientCertVerifier>,
    pub subject_filter: Arc<SubjectFilter>,
}

impl fmt::Debug for NameCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NameCheck({:?})", self.certificates)
    }
}

impl ClientCertVerifier for NameCheck {
    fn offer_client_auth(&self) -> bool {
        self.certificates.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.certificates.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.certificates.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let name = of(end_entity);
        let version = Certificate::read(end_entity).map_or(0, |c| c.version);
        let _ = SHOWN.try_with(|presented| {
            let name = name.as_deref().unwrap_or("an unreadable subject");
            let hint = match version {
                1 => ", in X.509 version 1, which is not accepted: reissue it with extensions",
                _ => "",
            };
            presented.replace(Some(format!("{name}{hint}")))
        });
        let certificates = &self.certificates;
        let verified = certificates.verify_client_cert(end_entity, intermediates, now)?;
        let name = name.ok_or(CertificateError::BadEncoding)?;
        if (self.subject_filter)(&name) {
            Ok(verified)
        } else {
            Err(CertificateError::ApplicationVerificationFailure.into())
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let certificates = &self.certificates;
        certificates.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let certificates = &self.certificates;
        certificates.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.certificates.supported_verify_schemes()
    }
}
