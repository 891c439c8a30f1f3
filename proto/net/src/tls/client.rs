//! Handshakes with servers.

use super::reasons::reason;
use super::server::{Offer, provider, versions};
use super::{LARGE_WRITE_BYTES, READ_AHEAD_BYTES};
use crate::Stream;
use std::sync::Arc;
use tokio::io::BufReader;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::sign::SingleCertAndKey;

/// Opens encrypted connections to servers that ask for a certificate.
#[derive(Clone)]
pub struct Connector(Arc<ClientConfig>);

impl Connector {
    /// Shows to servers what clients are offered, and trusts them as it trusts clients.
    ///
    /// # Errors
    /// When no version goes with any of the cipher suites.
    pub fn new(offer: &Offer) -> Result<Connector, String> {
        let trusted = offer.client_auth.as_ref();
        let trusted = trusted.map(|auth| auth.authorities.clone());
        let key = SingleCertAndKey::from(offer.identity.key.clone());
        let mut config = ClientConfig::builder_with_provider(provider(&offer.cipher_suites))
            .with_protocol_versions(&versions(&offer.versions))
            .map_err(|error| error.to_string())?
            .dangerous()
            .with_custom_certificate_verifier(trusted.unwrap_or_default().server_verifier())
            .with_client_cert_resolver(Arc::new(key));
        // Who goes on with an older session shows no certificate.
        config.resumption = Resumption::disabled();
        Ok(Connector(Arc::new(config)))
    }

    /// Shakes hands with the server of that name or IP address. With TLS 1.3 this ends before the
    /// server has looked at the certificate: only what it says next tells whether it takes that.
    ///
    /// # Errors
    /// Why there is no connection.
    pub async fn connect(&self, host: &str, stream: Stream) -> Result<Stream, String> {
        let name = ServerName::try_from(host.to_owned());
        let name = name.map_err(|_| format!("{host} cannot stand in a certificate"))?;
        let stream = BufReader::with_capacity(READ_AHEAD_BYTES, stream);
        let shaken = TlsConnector::from(self.0.clone())
            .connect_with(name, stream, |session| {
                session.set_buffer_limit(Some(LARGE_WRITE_BYTES));
            })
            .await;
        match shaken {
            Ok(stream) => Ok(Stream::Tls(Box::new(stream.into()))),
            Err(error) => Err(reason(&error)),
        }
    }
}
