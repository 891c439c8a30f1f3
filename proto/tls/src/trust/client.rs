//! Verifies the certificates of clients.

use super::{Role, TrustStore, check_usable, handshake_signatures};
use std::sync::Arc;
use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::crypto::{self, WebPkiSupportedAlgorithms};
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
};

/// Java clients reject handshake messages above 32 KiB. With more issuer names than this the server
/// sends none, which allows the client to present any certificate.
const HINT_BYTES_MAX: usize = 24 * 1024;

impl TrustStore {
    /// Accepts clients with a trusted certificate and, unless one `is_required`, those without any.
    pub fn client_verifier(self, is_required: bool) -> Arc<dyn ClientCertVerifier> {
        let provider = Arc::new(crate::provider());
        let algorithms = provider.signature_verification_algorithms;
        let roots = Arc::new(self.authorities.clone());
        // Without revocation lists, this fails only if there is no CA.
        let paths = WebPkiClientVerifier::builder_with_provider(roots, provider).build();
        let hint_bytes: usize = self.issuers.iter().map(|name| name.len() + 2).sum();
        let hints = self.issuers.iter().filter(|_| hint_bytes <= HINT_BYTES_MAX);
        Arc::new(ClientVerifier {
            hints: hints.cloned().map(DistinguishedName::from).collect(),
            paths: paths.ok(),
            store: self,
            is_required,
            algorithms,
        })
    }
}

#[derive(Debug)]
struct ClientVerifier {
    store: TrustStore,
    /// Validates paths to the CAs; `None` if the store has no CA.
    paths: Option<Arc<dyn ClientCertVerifier>>,
    /// Issuer names by which a client selects its certificate.
    hints: Vec<DistinguishedName>,
    is_required: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if self.store.contains(end_entity) {
            ParsedCertificate::try_from(end_entity)?;
            check_usable(end_entity, Role::Client, now)?;
            return Ok(ClientCertVerified::assertion());
        }
        let paths = self.paths.as_ref().ok_or(CertificateError::UnknownIssuer)?;
        paths.verify_client_cert(end_entity, intermediates, now)
    }

    handshake_signatures!();
}
