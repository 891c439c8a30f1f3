//! TLS with rustls: the broker shows a certificate for its host name, signed by a known authority.

use crate::error::{Error, Result};
use std::fmt;
use std::sync::Arc;
use tidelog_trust::TrustStore;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};

/// Whom to trust, and optionally a certificate to show to brokers.
#[derive(Clone)]
pub struct TlsConfig {
    config: Arc<ClientConfig>,
}

impl fmt::Debug for TlsConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsConfig")
    }
}

fn bad(reason: impl fmt::Display) -> Error {
    let mut reason = reason.to_string();
    if reason.contains("UnsupportedCertVersion") {
        reason = "a certificate is in version 1 of X.509: make it anew with an extension, such as \
                  extendedKeyUsage=clientAuth"
            .to_owned();
    }
    Error::Config {
        setting: "tls",
        reason,
    }
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>> {
    let pem = tidelog_text::normalize_pem(pem);
    let read: std::result::Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    let read = read.map_err(|e| bad(format!("cannot read a certificate: {e}")))?;
    if read.is_empty() {
        return Err(bad("the PEM text has no certificate in it"));
    }
    Ok(read)
}

fn roots(pem: &[u8]) -> Result<TrustStore> {
    let mut roots = TrustStore::default();
    for certificate in certificates(pem)? {
        roots.add(certificate).map_err(bad)?;
    }
    Ok(roots)
}

/// Has the authorities that the system trusts; `SSL_CERT_FILE` and `SSL_CERT_DIR` stand for others.
fn roots_of_system() -> Result<TrustStore> {
    let found = rustls_native_certs::load_native_certs();
    let roots = TrustStore::of_parsable(found.certs);
    if roots.is_empty() {
        return Err(bad(
            "the system has no certificates of authorities; install its ca-certificates, or name a \
             file with the one that signs for the brokers",
        ));
    }
    Ok(roots)
}

fn read_key(pem: &[u8]) -> Result<PrivateKeyDer<'static>> {
    let pem = &*tidelog_text::normalize_pem(pem);
    if String::from_utf8_lossy(pem).contains("ENCRYPTED") {
        return Err(bad(
            "the key has a password; `openssl pkey -in KEY -out PLAIN` writes it without",
        ));
    }
    PrivateKeyDer::from_pem_slice(pem).map_err(|e| bad(format!("cannot read the key: {e}")))
}

/// What a [`TlsConfig`] is made of; [`TlsConfig::builder`] begins one.
#[derive(Clone, Default)]
pub struct TlsBuilder {
    authorities: Option<Vec<u8>>,
    identity: Option<(Vec<u8>, Vec<u8>)>,
    any_host: bool,
}

/// Without the key.
impl fmt::Debug for TlsBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsBuilder")
    }
}

impl TlsBuilder {
    /// Trusts brokers with certificates signed by one of these authorities, given as PEM text, and
    /// not those that the system trusts.
    #[must_use]
    pub fn authorities(mut self, pem: impl Into<Vec<u8>>) -> TlsBuilder {
        self.authorities = Some(pem.into());
        self
    }

    /// Shows this certificate chain to brokers that ask for one; both are PEM text.
    #[must_use]
    pub fn identity(
        mut self,
        chain_pem: impl Into<Vec<u8>>,
        key_pem: impl Into<Vec<u8>>,
    ) -> TlsBuilder {
        self.identity = Some((chain_pem.into(), key_pem.into()));
        self
    }

    /// Takes a broker's certificate whatever host it is for, as long as a trusted authority has
    /// signed it. Whoever else has one of that authority can then pose as the broker.
    #[must_use]
    pub fn any_host(mut self) -> TlsBuilder {
        self.any_host = true;
        self
    }

    /// # Errors
    /// [`Error::Config`] when certificates or key cannot be used, or nobody is trusted.
    pub fn build(self) -> Result<TlsConfig> {
        let roots = match &self.authorities {
            Some(pem) => roots(pem)?,
            None => roots_of_system()?,
        };
        let provider = Arc::new(ring::default_provider());
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(bad)?;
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
                builder.with_client_auth_cert(chain, key).map_err(bad)?
            }
            None => builder.with_no_client_auth(),
        };
        Ok(TlsConfig {
            config: Arc::new(config),
        })
    }
}

impl TlsConfig {
    /// Begins one that trusts whom the system trusts, and shows no certificate.
    pub fn builder() -> TlsBuilder {
        TlsBuilder::default()
    }

    /// Trusts brokers with certificates signed by one of these authorities, given as PEM text.
    ///
    /// # Errors
    /// [`Error::Config`] when there is no usable certificate in it.
    pub fn trusting(authorities_pem: &[u8]) -> Result<TlsConfig> {
        TlsConfig::builder().authorities(authorities_pem).build()
    }

    /// As [`TlsConfig::trusting`], and shows this certificate chain to brokers that ask for one.
    ///
    /// # Errors
    /// [`Error::Config`] when certificates or key cannot be used.
    pub fn with_identity(
        authorities_pem: &[u8],
        chain_pem: &[u8],
        key_pem: &[u8],
    ) -> Result<TlsConfig> {
        let builder = TlsConfig::builder().authorities(authorities_pem);
        builder.identity(chain_pem, key_pem).build()
    }

    /// Encrypts a connection to `address` (`host:port`).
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
    fn a_key_with_a_password_is_told_how_to_lose_it() {
        let key =
            "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----";
        let told = read_key(key.as_bytes()).unwrap_err().to_string();
        assert!(told.contains("openssl pkey"), "{told}");
    }

    #[test]
    fn text_without_a_certificate_is_refused() {
        for pem in ["", "nonsense", "-----BEGIN CERTIFICATE-----\nAAAA\n"] {
            let error = TlsConfig::trusting(pem.as_bytes()).unwrap_err();
            assert!(
                matches!(error, Error::Config { setting: "tls", .. }),
                "{error}"
            );
        }
    }
}
