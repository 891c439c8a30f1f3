//! Verifies the certificates of servers.

use super::{Role, TrustStore, check_usable, handshake_signatures};
use std::sync::Arc;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::crypto::{self, WebPkiSupportedAlgorithms};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{DigitallySignedStruct, Error, SignatureScheme};

impl TrustStore {
    /// Accepts servers with a trusted certificate for the host name that the client connects to.
    pub fn server_verifier(self) -> Arc<dyn ServerCertVerifier> {
        self.verifier_of_servers(true)
    }

    /// Accepts servers with a trusted certificate for any host name.
    pub fn server_verifier_for_any_host(self) -> Arc<dyn ServerCertVerifier> {
        self.verifier_of_servers(false)
    }

    fn verifier_of_servers(self, checks_host: bool) -> Arc<dyn ServerCertVerifier> {
        Arc::new(ServerVerifier {
            store: self,
            checks_host,
            algorithms: crate::provider().signature_verification_algorithms,
        })
    }
}

#[derive(Debug)]
struct ServerVerifier {
    store: TrustStore,
    checks_host: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(end_entity)?;
        if self.store.contains(end_entity) {
            check_usable(end_entity, Role::Server, now)?;
        } else {
            let (roots, all) = (&self.store.authorities, self.algorithms.all);
            verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, all)?;
        }
        if self.checks_host {
            verify_server_name(&parsed, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    handshake_signatures!();
}
