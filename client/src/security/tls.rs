//! TLS with rustls. The broker must present a certificate for its host name, signed by a trusted
//! CA.

use crate::error::{Error, Result};
use std::fmt;
use std::sync::Arc;
use tidelog_tls::trust::TrustStore;
use tidelog_values::text::normalize_pem;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};

/// The trusted CAs and an optional client certificate.
#[derive(Clone)]
pub struct TlsConfig {
    config: Arc<ClientConfig>,
}

impl fmt::Debug for TlsConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsConfig")
    }
}

fn config_error(reason: impl fmt::Display) -> Error {
    let mut reason = reason.to_string();
    if reason.contains("UnsupportedCertVersion") {
        reason = "X.509 version 1 certificates are not supported: reissue the certificate with an \
             extension, such as extendedKeyUsage=clientAuth"
            .to_owned();
    }
    Error::Config {
        setting: "tls",
        reason,
    }
}

/// The parser's own messages quote the text, which may have a private key.
fn pem_error(subject: &str, error: &pem::Error) -> Error {
    let reason = match error {
        pem::Error::NoItemsFound => "no items found",
        pem::Error::MissingSectionEnd { .. } => "the line -----END is missing",
        _ => "the text is not valid PEM",
    };
    config_error(format!("cannot read {subject}: {reason}"))
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>> {
    let pem = normalize_pem(pem).map_err(config_error)?;
    let read: std::result::Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    let read = read.map_err(|e| pem_error("a certificate", &e))?;
    if read.is_empty() {
        return Err(config_error("the PEM text contains no certificate"));
    }
    Ok(read)
}

fn roots(pem: &[u8]) -> Result<TrustStore> {
    let mut roots = TrustStore::default();
    for certificate in certificates(pem)? {
        roots.add(certificate).map_err(config_error)?;
    }
    Ok(roots)
}

/// Loads the system's trusted CAs. `SSL_CERT_FILE` and `SSL_CERT_DIR` override them.
fn system_roots() -> Result<TrustStore> {
    let found = rustls_native_certs::load_native_certs();
    let roots = TrustStore::of_parsable(found.certs);
    if roots.is_empty() {
        return Err(config_error(
            "the system has no CA certificates; install the ca-certificates package, or \
             specify a file with the CA that signs the brokers' certificates",
        ));
    }
    Ok(roots)
}

fn read_key(pem: &[u8]) -> Result<PrivateKeyDer<'static>> {
    let pem = &*normalize_pem(pem).map_err(config_error)?;
    if String::from_utf8_lossy(pem).contains("ENCRYPTED") {
        return Err(config_error(
            "the key is encrypted; decrypt it with `openssl pkey -in KEY -out PLAIN`",
        ));
    }
    PrivateKeyDer::from_pem_slice(pem).map_err(|e| pem_error("the key", &e))
}

/// Builds a [`TlsConfig`]. Created by [`TlsConfig::builder`].
#[derive(Clone, Default)]
pub struct TlsBuilder {
    authorities: Option<Vec<u8>>,
    identity: Option<(Vec<u8>, Vec<u8>)>,
    any_host: bool,
}

/// Omits the key.
impl fmt::Debug for TlsBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsBuilder")
    }
}

impl TlsBuilder {
    /// Trusts these CA certificates, given as PEM text, instead of the system's.
    #[must_use]
    pub fn authorities(mut self, pem: impl Into<Vec<u8>>) -> TlsBuilder {
        self.authorities = Some(pem.into());
        self
    }

    /// Sets the client certificate chain and its key, both as PEM text, for brokers that request
    /// one.
    #[must_use]
    pub fn identity(
        mut self,
        chain_pem: impl Into<Vec<u8>>,
        key_pem: impl Into<Vec<u8>>,
    ) -> TlsBuilder {
        self.identity = Some((chain_pem.into(), key_pem.into()));
        self
    }

    /// Disables host name verification and accepts any certificate signed by a trusted CA. Any
    /// holder of a certificate from that CA can then impersonate the broker.
    #[must_use]
    pub fn any_host(mut self) -> TlsBuilder {
        self.any_host = true;
        self
    }

    /// Builds the configuration.
    ///
    /// # Errors
    /// [`Error::Config`] if a certificate or the key is unusable, or no CA is trusted.
    pub fn build(self) -> Result<TlsConfig> {
        let roots = match &self.authorities {
            Some(pem) => roots(pem)?,
            None => system_roots()?,
        };
        let provider = Arc::new(tidelog_tls::provider());
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(config_error)?;
        let verifier = if self.any_host {
            roots.server_verifier_for_any_host()
        } else {
            roots.server_verifier()
        };
        let builder = builder.dangerous();
        let builder = builder.with_custom_certificate_verifier(verifier);
        let config = match &self.identity {
            Some((chain, key)) => {
                let (chain, key) = (certificates(chain)?, read_key(key)?);
                builder
                    .with_client_auth_cert(chain, key)
                    .map_err(config_error)?
            }
            None => builder.with_no_client_auth(),
        };
        Ok(TlsConfig {
            config: Arc::new(config),
        })
    }
}

impl TlsConfig {
    /// Returns a builder that trusts the system's CAs and has no client certificate.
    pub fn builder() -> TlsBuilder {
        TlsBuilder::default()
    }

    /// Trusts brokers whose certificates are signed by one of these CAs, given as PEM text.
    ///
    /// # Errors
    /// [`Error::Config`] if the text contains no usable certificate.
    pub fn trusting(authorities_pem: &[u8]) -> Result<TlsConfig> {
        TlsConfig::builder().authorities(authorities_pem).build()
    }

    /// Like [`TlsConfig::trusting`], with a client certificate chain for brokers that request one.
    ///
    /// # Errors
    /// [`Error::Config`] if a certificate or the key is unusable.
    pub fn with_identity(
        authorities_pem: &[u8],
        chain_pem: &[u8],
        key_pem: &[u8],
    ) -> Result<TlsConfig> {
        let builder = TlsConfig::builder().authorities(authorities_pem);
        builder.identity(chain_pem, key_pem).build()
    }

    /// Performs the TLS handshake on a connection to `address` (`host:port`).
    pub(crate) async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        address: &str,
        stream: S,
    ) -> std::io::Result<TlsStream<S>> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let name = ServerName::try_from(host.to_owned()).map_err(std::io::Error::other)?;
        let connector = TlsConnector::from(self.config.clone());
        connector.connect(name, stream).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_for_an_encrypted_key_explains_how_to_decrypt_it() {
        let key =
            "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----";
        let message = read_key(key.as_bytes()).unwrap_err().to_string();
        assert!(message.contains("openssl pkey"), "{message}");
    }

    #[test]
    fn text_without_a_certificate_is_rejected() {
        for pem in ["", "nonsense", "-----BEGIN CERTIFICATE-----\nAAAA\n"] {
            let error = TlsConfig::trusting(pem.as_bytes()).unwrap_err();
            assert!(
                matches!(error, Error::Config { setting: "tls", .. }),
                "{error}"
            );
        }
    }

    #[test]
    fn pem_may_be_one_line_and_an_error_never_quotes_it() {
        let key = "-----BEGIN PRIVATE KEY----- AAEC AwQF-----END PRIVATE KEY-----";
        assert_eq!(
            read_key(key.as_bytes()).unwrap().secret_der(),
            [0, 1, 2, 3, 4, 5]
        );
        let chain = key.replace("PRIVATE KEY", "CERTIFICATE").repeat(2);
        assert_eq!(certificates(chain.as_bytes()).unwrap().len(), 2);
        let error = read_key(b"-----BEGIN PRIVATE KEY----- AAEC").unwrap_err();
        assert_eq!(
            error.to_string(),
            "tls: cannot read the key: the line -----END is missing"
        );
    }
}
