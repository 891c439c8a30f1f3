//! Handshakes with clients.

use super::client_names::{self, Admits, NameCheck};
use super::reasons::reason;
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

/// What a handshake begins with, which no message of Kafka's does, nor one of HTTP.
pub const HANDSHAKE: u8 = 0x16;
/// How long a client that was refused has to read why.
const FAREWELL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    Tls12,
    Tls13,
}

/// What a server offers, and asks.
pub struct Offer {
    pub identity: Identity,
    /// `None`: nobody is asked for a certificate.
    pub client_auth: Option<ClientAuth>,
    pub versions: Vec<Version>,
    /// Their standard names; none: all there are.
    pub cipher_suites: Vec<String>,
    pub load: Load,
}

/// What connections are for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Load {
    /// Many, most of which say little.
    Clients,
    /// Few, that carry much: they have memory of their own for it.
    Bulk,
}

/// Clients that show certificates.
#[derive(Clone)]
pub struct ClientAuth {
    /// The trusted CAs, and certificates that are trusted directly.
    pub authorities: TrustStore,
    /// Whether clients without one are refused.
    pub is_required: bool,
    /// Whose certificates are taken.
    pub admits: Arc<Admits>,
}

impl ClientAuth {
    /// The certificates of a truststore.
    ///
    /// # Errors
    /// When it has no certificate that can be parsed.
    pub fn authorities(store: Store) -> Result<TrustStore, String> {
        if store.certificates.is_empty() {
            return Err("there is no certificate in it".to_owned());
        }
        let trusted = TrustStore::of_parsable(store.certificates);
        if trusted.is_empty() {
            return Err("none of its certificates can be read".to_owned());
        }
        Ok(trusted)
    }
}

/// Opens encrypted connections.
#[derive(Clone)]
pub struct Acceptor {
    config: Arc<ServerConfig>,
    load: Load,
    /// When the first of the certificates that clients are shown expires, in seconds since 1970.
    pub expires_at: i64,
}

/// Who has connected.
pub struct Client {
    pub stream: Stream,
    /// The name in the certificate that it has shown, by RFC 2253.
    pub name: Option<String>,
    /// What else its certificate names.
    pub hosts: Hosts,
}

/// Why there is no connection.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// Whoever looks whether a port is open does so.
    #[error("it left without a word")]
    Silent,
    #[error("it does not speak TLS, which it has to here")]
    PlainText,
    #[error("{0}")]
    Handshake(String),
}

/// The standard names of all cipher suites.
pub fn cipher_suites() -> Vec<String> {
    ring::ALL_CIPHER_SUITES.iter().map(standard_name).collect()
}

fn standard_name(suite: &SupportedCipherSuite) -> String {
    let name = suite.suite().as_str().unwrap_or_default();
    name.replace("TLS13_", "TLS_")
}

pub(super) fn provider(cipher_suites: &[String]) -> Arc<CryptoProvider> {
    let mut provider = ring::default_provider();
    if !cipher_suites.is_empty() {
        let is_wanted = |s: &SupportedCipherSuite| cipher_suites.contains(&standard_name(s));
        provider.cipher_suites.retain(is_wanted);
    }
    Arc::new(provider)
}

pub(super) fn versions(wanted: &[Version]) -> Vec<&'static SupportedProtocolVersion> {
    let versions = wanted.iter().map(|version| match version {
        Version::Tls12 => &TLS12,
        Version::Tls13 => &TLS13,
    });
    versions.collect()
}

impl Acceptor {
    /// # Errors
    /// When no version goes with any of the cipher suites.
    pub fn new(offer: Offer) -> Result<Acceptor, String> {
        let provider = provider(&offer.cipher_suites);
        let config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&versions(&offer.versions))
            .map_err(|error| error.to_string())?;
        let asks = offer.client_auth.is_some();
        let config = match offer.client_auth {
            None => config.with_no_client_auth(),
            Some(clients) => config.with_client_cert_verifier(Arc::new(NameCheck {
                certificates: clients.authorities.client_verifier(clients.is_required),
                admits: clients.admits,
            })),
        };
        let expires_at = offer.identity.expires_at;
        let key = SingleCertAndKey::from(offer.identity.key);
        let mut config = config.with_cert_resolver(Arc::new(key));
        if asks {
            // Who goes on with an older session shows no certificate, and it may have expired.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
        }
        Ok(Acceptor {
            config: Arc::new(config),
            load: offer.load,
            expires_at,
        })
    }

    /// Shakes hands. That takes as long as the client likes.
    ///
    /// # Errors
    /// When the client is refused, or refuses; it has been told why where TLS can.
    pub async fn accept(&self, mut stream: Stream) -> Result<Client, Refused> {
        match stream.peek().await {
            Ok(Some(HANDSHAKE)) => {}
            Ok(Some(_)) => {
                say_farewell(stream).await;
                return Err(Refused::PlainText);
            }
            Ok(None) | Err(_) => return Err(Refused::Silent),
        }
        let (ahead, write) = match self.load {
            // A buffer that is smaller than what is asked for is passed by, and none cannot be.
            Load::Clients => (1, None),
            Load::Bulk => (READ_AHEAD_BYTES, Some(LARGE_WRITE_BYTES)),
        };
        let stream = BufReader::with_capacity(ahead, stream);
        let acceptor = TlsAcceptor::from(self.config.clone());
        let accept = acceptor.accept_with(stream, |session| {
            if write.is_some() {
                session.set_buffer_limit(write);
            }
        });
        match client_names::noting(accept.into_fallible()).await {
            (Ok(stream), _) => {
                let (_, session) = stream.get_ref();
                let shown = session.peer_certificates().and_then(<[_]>::first);
                Ok(Client {
                    name: shown.and_then(client_names::of),
                    hosts: Hosts(shown.cloned().map(|der| der.into_owned())),
                    stream: Stream::Tls(Box::new(stream.into())),
                })
            }
            (Err((error, stream)), shown) => {
                say_farewell(stream.into_inner()).await;
                let reason = reason(&error);
                Err(Refused::Handshake(match shown {
                    Some(name) => format!("{reason}; its certificate is for {name}"),
                    None => reason,
                }))
            }
        }
    }
}

/// Closes a connection so that the last words arrive: where bytes wait to be read, the system would
/// throw them away on both sides.
async fn say_farewell(mut stream: Stream) {
    let rest = async {
        stream.shutdown().await?;
        let mut rest = [0; 1024];
        while stream.read(&mut rest).await? > 0 {}
        io::Result::Ok(())
    };
    let _ = timeout(FAREWELL, rest).await;
}
