//! Certificate verification for `https:` servers.

use std::path::PathBuf;
use std::sync::Arc;
use tidelog_tls::trust::TrustStore;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};

/// The CAs that sign trusted server certificates. They are reloaded for each connection, because
/// they change and connections are rare.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TrustRoots {
    /// The system's trust store; `SSL_CERT_FILE` and `SSL_CERT_DIR` override it.
    System,
    /// The certificates in a PEM file.
    File(PathBuf),
    /// The certificates in PEM text.
    Pem(Vec<u8>),
}

impl TrustRoots {
    /// Checks that there is a CA to trust. This reads files, and so blocks.
    ///
    /// # Errors
    /// Returns the reason for which every `https:` request would fail.
    pub fn check(&self) -> Result<(), String> {
        self.read().map(drop)
    }

    pub(crate) async fn connector(&self) -> Result<TlsConnector, String> {
        let trust_roots = self.clone();
        let read = tokio::task::spawn_blocking(move || trust_roots.read()).await;
        let roots = read.map_err(|error| error.to_string())??;
        let provider = Arc::new(tidelog_tls::provider());
        let builder = ClientConfig::builder_with_provider(provider);
        let builder = builder.with_safe_default_protocol_versions();
        let builder = builder.map_err(|error| error.to_string())?;
        let config = builder
            .dangerous()
            .with_custom_certificate_verifier(roots.server_verifier())
            .with_no_client_auth();
        Ok(TlsConnector::from(Arc::new(config)))
    }

    fn read(&self) -> Result<TrustStore, String> {
        match self {
            TrustRoots::System => {
                let found = rustls_native_certs::load_native_certs();
                let roots = TrustStore::of_parsable(found.certs);
                if roots.is_empty() {
                    let errors = found.errors.iter().map(|error| format!(": {error}"));
                    let errors: String = errors.collect();
                    return Err(format!(
                        "no CA certificates found in the system trust store (install \
                         ca-certificates, or specify a PEM file){errors}"
                    ));
                }
                Ok(roots)
            }
            TrustRoots::File(path) => {
                let shown = path.display();
                let pem = std::fs::read(path).map_err(|error| format!("{shown}: {error}"))?;
                parse_pem(&pem, &shown.to_string())
            }
            TrustRoots::Pem(pem) => parse_pem(pem, "the CA setting"),
        }
    }
}

/// `origin` names the text in errors.
fn parse_pem(pem: &[u8], origin: &str) -> Result<TrustStore, String> {
    let pem = tidelog_values::text::normalize_pem(pem);
    let pem = pem.map_err(|error| format!("{origin}: {error}"))?;
    let mut roots = TrustStore::default();
    for certificate in CertificateDer::pem_slice_iter(&pem) {
        let certificate = certificate.map_err(|error| format!("{origin}: {error}"))?;
        let added = roots.add(certificate);
        added.map_err(|error| format!("{origin}: {error}"))?;
    }
    if roots.is_empty() {
        return Err(format!("{origin} contains no PEM certificate"));
    }
    Ok(roots)
}

pub async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
    connector: &TlsConnector,
    host: &str,
    stream: S,
) -> std::io::Result<TlsStream<S>> {
    let name = ServerName::try_from(host.to_owned()).map_err(std::io::Error::other)?;
    connector.connect(name, stream).await
}
