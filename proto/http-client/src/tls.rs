//! Certificate verification for `https:` servers.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidelog_tls::trust::TrustStore;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};

/// How long a client that opens many connections uses the CAs that it has loaded.
pub const RELOAD_INTERVAL: Duration = Duration::from_secs(60);

/// The CAs that sign trusted server certificates. Clients reload them, because they change.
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

    pub(crate) async fn load(&self) -> Result<TrustStore, String> {
        let trust_roots = self.clone();
        let read = tokio::task::spawn_blocking(move || trust_roots.read()).await;
        read.map_err(|error| error.to_string())?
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
        // The parser's error quotes the text, which may have a private key.
        let certificate = certificate.map_err(|_| format!("{origin} is not valid PEM"))?;
        let added = roots.add(certificate);
        added.map_err(|error| format!("{origin}: {error}"))?;
    }
    if roots.is_empty() {
        return Err(format!("{origin} contains no PEM certificate"));
    }
    Ok(roots)
}

pub fn config(roots: TrustStore) -> Result<ClientConfig, String> {
    let builder = ClientConfig::builder_with_provider(Arc::new(tidelog_tls::provider()));
    let builder = builder.with_safe_default_protocol_versions();
    Ok(builder
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(roots.server_verifier())
        .with_no_client_auth())
}

/// A TCP connection, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// Encrypts the connections of a client that speaks HTTP itself. It reloads its CAs once a minute at
/// most.
pub struct TlsClient {
    trust_roots: TrustRoots,
    loaded: Mutex<Option<(TlsConnector, Instant)>>,
}

impl TlsClient {
    /// Creates a client, which loads `trust_roots` when it first needs them.
    pub fn new(trust_roots: TrustRoots) -> TlsClient {
        TlsClient {
            trust_roots,
            loaded: Mutex::default(),
        }
    }

    /// Performs the TLS handshake, without a timeout.
    ///
    /// # Errors
    /// Fails if the CAs cannot be loaded, or the server has no valid certificate for `host`.
    pub async fn connect(&self, host: &str, stream: TcpStream) -> io::Result<Box<dyn Stream>> {
        let connector = self.connector().await.map_err(io::Error::other)?;
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        Ok(Box::new(connector.connect(name, stream).await?))
    }

    async fn connector(&self) -> Result<TlsConnector, String> {
        let mut loaded = self.loaded.lock().await;
        if let Some((connector, at)) = &*loaded
            && at.elapsed() < RELOAD_INTERVAL
        {
            return Ok(connector.clone());
        }
        let connector = TlsConnector::from(Arc::new(config(self.trust_roots.load().await?)?));
        *loaded = Some((connector.clone(), Instant::now()));
        Ok(connector)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_never_quotes_the_text() {
        let key = b"-----BEGIN PRIVATE KEY----- AAEC";
        let error = parse_pem(key, "the file").err();
        assert_eq!(error.as_deref(), Some("the file is not valid PEM"));
    }
}
