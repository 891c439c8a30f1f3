//! The server side of TLS handshakes.

use super::client_names::{self, NameCheck, SubjectFilter};
use super::errors::reason;
use super::{Hosts, Identity, LARGE_WRITE_BYTES, READ_AHEAD_BYTES, Store, TrustStore};
use crate::Stream;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::server::NoServerSessionStorage;
use tokio_rustls::rustls::sign::SingleCertAndKey;
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{ServerConfig, SupportedCipherSuite, SupportedProtocolVersion};

/// The first byte of a TLS handshake. No Kafka or HTTP request starts with it.
pub const HANDSHAKE: u8 = 0x16;
/// How long a rejected client has to read the alert.
const LINGER: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    Tls12,
    Tls13,
}

/// The TLS settings of a listener.
pub struct TlsOptions {
    pub identity: Identity,
    /// `None` if no client certificate is requested.
    pub client_auth: Option<ClientAuth>,
    pub versions: Vec<Version>,
    /// Standard cipher suite names. Empty enables all.
    pub cipher_suites: Vec<String>,
    pub load: Load,
}

/// The expected traffic on the connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Load {
    /// Many connections, mostly with little traffic.
    Clients,
    /// A few high-throughput connections, which get larger buffers.
    Bulk,
}

/// Settings for client certificate authentication.
#[derive(Clone)]
pub struct ClientAuth {
    /// The trusted CAs, and certificates that are trusted directly.
    pub truststore: TrustStore,
    /// Whether clients without a certificate are rejected.
    pub is_required: bool,
    /// Decides which certificate subjects are admitted.
    pub subject_filter: Arc<SubjectFilter>,
}

impl ClientAuth {
    /// Builds a truststore from the certificates in `store`.
    ///
    /// # Errors
    /// Fails if the store has no parsable certificate.
    pub fn truststore(store: Store) -> Result<TrustStore, String> {
        if store.certificates.is_empty() {
            return Err("the truststore contains no certificate".to_owned());
        }
        let trusted = TrustStore::of_parsable(store.certificates);
        if trusted.is_empty() {
            return Err("none of the truststore's certificates can be parsed".to_owned());
        }
        Ok(trusted)
    }
}

/// Accepts encrypted connections.
#[derive(Clone)]
pub struct Acceptor {
    config: Arc<ServerConfig>,
    load: Load,
    /// The earliest expiry in the server's certificate chain, in seconds since the Unix epoch.
    pub expires_at: i64,
}

/// A client that has completed the handshake.
pub struct Client {
    pub stream: Stream,
    /// The subject of the client's certificate, formatted by RFC 2253.
    pub name: Option<String>,
    /// The hosts that the client's certificate names.
    pub hosts: Hosts,
}

/// The reason why a handshake failed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum HandshakeError {
    /// The client sent nothing, as port probes do.
    #[error("no TLS handshake received from client")]
    NoHandshake,
    #[error("the client does not use TLS, which this listener requires")]
    PlainText,
    #[error("{0}")]
    Handshake(String),
}

/// The standard names of all supported cipher suites.
pub fn cipher_suites() -> Vec<String> {
    ring::ALL_CIPHER_SUITES.iter().map(standard_name).collect()
}

fn standard_name(suite: &SupportedCipherSuite) -> String {
    let name = suite.suite().as_str().unwrap_or_default();
    name.replace("TLS13_", "TLS_")
}

pub(super) fn provider(cipher_suites: &[String]) -> Arc<CryptoProvider> {
    let mut provider = tidelog_tls::provider();
    if !cipher_suites.is_empty() {
        let is_enabled = |s: &SupportedCipherSuite| cipher_suites.contains(&standard_name(s));
        provider.cipher_suites.retain(is_enabled);
    }
    Arc::new(provider)
}

pub(super) fn versions(enabled: &[Version]) -> Vec<&'static SupportedProtocolVersion> {
    let versions = enabled.iter().map(|version| match version {
        Version::Tls12 => &TLS12,
        Version::Tls13 => &TLS13,
    });
    versions.collect()
}

impl Acceptor {
    /// An acceptor that negotiates one of these application protocols (ALPN), preferring the first.
    pub fn with_protocols(&self, protocols: &[&str]) -> Acceptor {
        let mut acceptor = self.clone();
        if !protocols.is_empty() {
            Arc::make_mut(&mut acceptor.config).alpn_protocols = protocols
                .iter()
                .map(|name| name.as_bytes().to_vec())
                .collect();
        }
        acceptor
    }

    /// # Errors
    /// Fails if no protocol version is compatible with any of the cipher suites.
    pub fn new(options: TlsOptions) -> Result<Acceptor, String> {
        let provider = provider(&options.cipher_suites);
        let config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&versions(&options.versions))
            .map_err(|error| error.to_string())?;
        let requests_certificate = options.client_auth.is_some();
        let config = match options.client_auth {
            None => config.with_no_client_auth(),
            Some(clients) => config.with_client_cert_verifier(Arc::new(NameCheck {
                certificates: clients.truststore.client_verifier(clients.is_required),
                subject_filter: clients.subject_filter,
            })),
        };
        let expires_at = options.identity.expires_at;
        let key = SingleCertAndKey::from(options.identity.key);
        let mut config = config.with_cert_resolver(Arc::new(key));
        if requests_certificate {
            // Disable resumption: a resumed session presents no certificate, which may have expired
            // since.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
        }
        Ok(Acceptor {
            config: Arc::new(config),
            load: options.load,
            expires_at,
        })
    }

    /// Performs the handshake, without a timeout.
    ///
    /// # Errors
    /// Fails if either side rejects the other. The client has been sent an alert where TLS allows
    /// one.
    pub async fn accept(&self, mut stream: Stream) -> Result<Client, HandshakeError> {
        match stream.peek().await {
            Ok(Some(HANDSHAKE)) => {}
            Ok(Some(_)) => {
                close_gracefully(stream).await;
                return Err(HandshakeError::PlainText);
            }
            Ok(None) | Err(_) => return Err(HandshakeError::NoHandshake),
        }
        let (read_ahead, write) = match self.load {
            // The buffer cannot be empty, but reads larger than it bypass it.
            Load::Clients => (1, None),
            Load::Bulk => (READ_AHEAD_BYTES, Some(LARGE_WRITE_BYTES)),
        };
        let stream = BufReader::with_capacity(read_ahead, stream);
        let acceptor = TlsAcceptor::from(self.config.clone());
        let accept = acceptor.accept_with(stream, |session| {
            if write.is_some() {
                session.set_buffer_limit(write);
            }
        });
        match client_names::capture_subject(accept.into_fallible()).await {
            (Ok(stream), _) => {
                let (_, session) = stream.get_ref();
                let presented = session.peer_certificates().and_then(<[_]>::first);
                Ok(Client {
                    name: presented.and_then(client_names::of),
                    hosts: Hosts(presented.cloned().map(|der| der.into_owned())),
                    stream: Stream::Tls(Box::new(stream.into())),
                })
            }
            (Err((error, stream)), presented) => {
                close_gracefully(stream.into_inner()).await;
                let reason = reason(&error);
                Err(HandshakeError::Handshake(match presented {
                    Some(name) => format!("{reason}; the certificate's subject is {name}"),
                    None => reason,
                }))
            }
        }
    }
}

/// Closes a connection so that the alert arrives. With unread input, the kernel would reset the
/// connection and discard pending data on both sides.
async fn close_gracefully(mut stream: Stream) {
    let rest = async {
        stream.shutdown().await?;
        let mut rest = [0; 1024];
        while stream.read(&mut rest).await? > 0 {}
        io::Result::Ok(())
    };
    let _ = timeout(LINGER, rest).await;
}
