//! The client side of TLS handshakes.

use super::errors::reason;
use super::server::{TlsOptions, provider, versions};
use super::{LARGE_WRITE_BYTES, READ_AHEAD_BYTES};
use crate::Stream;
use std::sync::Arc;
use tokio::io::BufReader;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::sign::SingleCertAndKey;

/// Opens encrypted connections to servers that request a client certificate.
#[derive(Clone)]
pub struct Connector(Arc<ClientConfig>);

impl Connector {
    /// Creates a connector that presents the identity of `options`, and verifies servers with its
    /// truststore for clients.
    ///
    /// # Errors
    /// Fails if no protocol version is compatible with any of the cipher suites.
    pub fn new(options: &TlsOptions) -> Result<Connector, String> {
        let trusted = options.client_auth.as_ref();
        let trusted = trusted.map(|auth| auth.truststore.clone());
        let key = SingleCertAndKey::from(options.identity.key.clone());
        let mut config = ClientConfig::builder_with_provider(provider(&options.cipher_suites))
            .with_protocol_versions(&versions(&options.versions))
            .map_err(|error| error.to_string())?
            .dangerous()
            .with_custom_certificate_verifier(trusted.unwrap_or_default().server_verifier())
            .with_client_cert_resolver(Arc::new(key));
        // A resumed session presents no certificate.
        config.resumption = Resumption::disabled();
        Ok(Connector(Arc::new(config)))
    }

    /// Performs the handshake with the server of that host name or IP address. With TLS 1.3 this
    /// returns before the server has verified the client certificate, so a rejection shows only in
    /// the next read.
    ///
    /// # Errors
    /// Returns the reason why the handshake failed.
    pub async fn connect(&self, host: &str, stream: Stream) -> Result<Stream, String> {
        let name = ServerName::try_from(host.to_owned());
        let name = name.map_err(|_| format!("{host} is not a valid TLS server name"))?;
        let stream = BufReader::with_capacity(READ_AHEAD_BYTES, stream);
        let handshake = TlsConnector::from(self.0.clone())
            .connect_with(name, stream, |session| {
                session.set_buffer_limit(Some(LARGE_WRITE_BYTES));
            })
            .await;
        match handshake {
            Ok(stream) => Ok(Stream::Tls(Box::new(stream.into()))),
            Err(error) => Err(reason(&error)),
        }
    }
}
