//! Mutual TLS between brokers, on both gRPC and bulk connections.
//!
//! The CA that signs broker certificates often signs client certificates too. A certificate is
//! therefore accepted only if it names the host of a known broker, or a host configured for joining
//! brokers. The connecting side verifies the server's certificate against the host that it dialled,
//! like any client.
//!
//! After the handshake, the accepting side sends one byte: [`ACCEPTED`], or the length of the
//! rejection reason that follows. With TLS 1.3 the connecting side would otherwise only see the
//! connection close.

use super::Transport;
use super::peer::{CONNECT_LIMIT, HELLO_LIMIT};
use parking_lot::{Mutex, RwLock};
use std::collections::HashSet;
use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tidelog_net::Stream;
use tidelog_net::tls::{Acceptor, Client, Connector, HANDSHAKE, Hosts, NOT_TLS, Refused, reason};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::timeout;

const TAKEN: u8 = 0;
/// Sent to a TLS caller when TLS is off. No TLS record starts with these bytes.
const PLAIN_TEXT_ONLY: &[u8] = b"plain text only\n";
/// Timeout for the first byte of a connection, including the TLS handshake.
const FIRST_WORD_LIMIT: Duration = Duration::from_secs(10);
/// Maximum errors remembered for log deduplication. Bounded because any client that reaches the
/// port can cause more.
const TOLD_MAX: usize = 1000;
/// Maximum length of untrusted text in the log; names in certificates can be long.
const TOLD_CHARS_MAX: usize = 500;

/// The TLS identity and trust settings for peer connections.
pub struct PeerKeys {
    pub acceptor: Acceptor,
    pub connector: Connector,
}

/// TLS settings for peer connections.
#[derive(Clone)]
pub struct PeerTls {
    /// Whether outgoing connections use TLS instead of plaintext.
    pub calls: bool,
    /// Whether incoming plaintext connections are accepted.
    pub takes_plain_text: bool,
    /// Updated when certificates are reloaded.
    pub keys: watch::Receiver<Arc<PeerKeys>>,
    /// Number of rejected incoming connections.
    pub refused: Arc<AtomicU64>,
}

impl fmt::Debug for PeerTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PeerTls {
            calls,
            takes_plain_text,
            ..
        } = self;
        write!(
            f,
            "PeerTls(calls: {calls}, takes_plain_text: {takes_plain_text})"
        )
    }
}

/// Security for incoming and outgoing peer connections.
pub struct Door {
    /// `None`: plaintext only.
    tls: Option<PeerTls>,
    /// Hosts whose certificates are accepted although no broker is known there. `*.DOMAIN` matches
    /// the hosts of a domain.
    joining: RwLock<Vec<String>>,
    /// The rejections already logged, by caller address.
    told: Mutex<HashSet<(IpAddr, String)>>,
}

impl Door {
    pub fn new(tls: Option<PeerTls>) -> Door {
        Door {
            tls,
            joining: RwLock::default(),
            told: Mutex::default(),
        }
    }

    pub fn set_joining(&self, hosts: Vec<String>) {
        if *self.joining.read() != hosts {
            *self.joining.write() = hosts;
        }
    }

    /// Logs why a caller is rejected, only once: it retries several times per second.
    fn tell(&self, from: SocketAddr, reason: &str) {
        let reason = truncated(reason);
        let mut told = self.told.lock();
        if told.len() >= TOLD_MAX {
            told.clear();
        }
        if told.insert((from.ip(), reason.clone())) {
            tracing::warn!("rejected a connection from {from} on the peer listener: {reason}");
        }
    }

    /// Clears the logged rejections of an accepted caller, so that its next failure is logged
    /// again.
    fn forget(&self, from: IpAddr) {
        let mut told = self.told.lock();
        if !told.is_empty() {
            told.retain(|(address, _)| *address != from);
        }
    }
}

impl Transport {
    /// Connects to the broker at `HOST:PORT`.
    ///
    /// # Errors
    /// Those of [`tidelog_net::Network::connect`], and handshake failures.
    pub(super) async fn call(&self, address: &str) -> io::Result<Stream> {
        let network = self.host.network();
        let stream = network.connect(address, CONNECT_LIMIT).await?;
        let Some(tls) = self.door.tls.as_ref().filter(|tls| tls.calls) else {
            return Ok(stream);
        };
        let keys = tls.keys.borrow().clone();
        let shaken = timeout(HELLO_LIMIT, call(&keys.connector, host_of(address), stream)).await;
        let shaken = shaken.unwrap_or_else(|_| Err("the handshake timed out".to_owned()));
        shaken.map_err(|reason| {
            let remedy = match &*reason {
                NOT_TLS => {
                    ": set peer.tls=accept on the peer before setting peer.tls=connect on this \
                     broker"
                }
                _ => "",
            };
            io::Error::other(format!("TLS: {reason}{remedy}"))
        })
    }

    /// A hint to append to the error when a peer closes the connection without responding.
    pub(super) fn remedy(&self) -> &'static str {
        match &self.door.tls {
            Some(tls) if tls.calls => "",
            _ => ": if the peer has peer.tls=require, this broker needs at least peer.tls=connect",
        }
    }

    /// Admits an incoming connection, and returns its first byte and the stream to read from.
    /// `None` if the caller disconnected or was rejected; rejections are logged.
    pub(super) async fn open(&self, stream: Stream, from: SocketAddr) -> Option<(u8, Stream)> {
        let opened = timeout(FIRST_WORD_LIMIT, self.hear(stream, from)).await;
        opened.unwrap_or_else(|_| {
            self.refused(
                from,
                &format!("no data received within {FIRST_WORD_LIMIT:?}"),
            );
            None
        })
    }

    async fn hear(&self, mut stream: Stream, from: SocketAddr) -> Option<(u8, Stream)> {
        let first = stream.peek().await.ok()??;
        let reason = match &self.door.tls {
            None if first == HANDSHAKE => {
                say_last(stream, PLAIN_TEXT_ONLY).await;
                "the caller uses TLS, which is disabled on this broker (peer.tls)".to_owned()
            }
            Some(tls) if first == HANDSHAKE => match self.shake_hands(tls, stream).await {
                Ok(mut stream) => {
                    self.door.forget(from.ip());
                    let first = stream.peek().await.ok()??;
                    return Some((first, stream));
                }
                Err(reason) => reason,
            },
            Some(tls) if !tls.takes_plain_text => {
                "the caller uses plaintext, but this broker requires TLS (peer.tls)".to_owned()
            }
            _ => return Some((first, stream)),
        };
        self.refused(from, &reason);
        None
    }

    fn refused(&self, from: SocketAddr, reason: &str) {
        if let Some(tls) = &self.door.tls {
            tls.refused.fetch_add(1, Ordering::Relaxed);
        }
        self.door.tell(from, reason);
    }

    async fn shake_hands(&self, tls: &PeerTls, stream: Stream) -> Result<Stream, String> {
        let keys = tls.keys.borrow().clone();
        let accepted = keys.acceptor.accept(stream).await;
        let Client {
            mut stream,
            name,
            hosts,
        } = accepted.map_err(|refused: Refused| refused.to_string())?;
        if self.is_brokers(&hosts) {
            let said = async {
                stream.write_u8(TAKEN).await?;
                stream.flush().await
            };
            said.await.map_err(|error| reason(&error))?;
            return Ok(stream);
        }
        let names = match hosts.names() {
            none if none.is_empty() => "no host".to_owned(),
            names => names.join(", "),
        };
        let reason = format!(
            "its certificate names {names}, where no broker is known; add a joining broker to \
             peer.hosts first"
        );
        refuse(stream, &reason).await;
        let name = name.unwrap_or_default();
        Err(format!("{reason}; the certificate is for {name}"))
    }

    /// Whether a certificate for these hosts identifies a broker.
    fn is_brokers(&self, hosts: &Hosts) -> bool {
        let is_known = self.peers().iter().any(|peer| {
            let is_gone = self.unregistered.read().contains(&peer.id);
            !is_gone && hosts.include(host_of(&peer.address()))
        });
        is_known || self.door.joining.read().iter().any(|host| hosts.fit(host))
    }
}

async fn call(connector: &Connector, host: &str, stream: Stream) -> Result<Stream, String> {
    let mut stream = connector.connect(host, stream).await?;
    let verdict = stream.read_u8().await.map_err(|error| reason(&error))?;
    if verdict == TAKEN {
        return Ok(stream);
    }
    let mut text = vec![0; usize::from(verdict)];
    let read = stream.read_exact(&mut text).await;
    read.map_err(|error| reason(&error))?;
    let text = String::from_utf8_lossy(&text);
    Err(format!(
        "the peer rejected this broker: {}",
        truncated(&text)
    ))
}

/// Sends the rejection reason, truncated to fit, and closes the connection.
async fn refuse(stream: Stream, reason: &str) {
    let end = reason.floor_char_boundary(usize::from(u8::MAX));
    let mut verdict = vec![end as u8];
    verdict.extend(&reason.as_bytes()[..end]);
    say_last(stream, &verdict).await;
}

/// Sends a final message and drains the connection. Closing with unread input would reset the
/// connection and discard the message.
async fn say_last(mut stream: Stream, words: &[u8]) {
    let said = async {
        stream.write_all(words).await?;
        stream.shutdown().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    // Errors are irrelevant if the caller has disconnected.
    let _ = timeout(HELLO_LIMIT, said).await;
}

fn truncated(text: &str) -> String {
    text.chars().take(TOLD_CHARS_MAX).collect()
}

/// The host of `HOST:PORT`, without the brackets of IPv6.
fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let inner = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
    inner.unwrap_or(host)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::Host;
    use crate::ids::BrokerId;
    use crate::transport::{Identity, Timing};
    use tidelog_net::Network;
    use tidelog_net::tls::{ClientAuth, Load, Offer, Passwords, Store, StoreKind, Version};
    use tidelog_test_certificates::Authority;

    fn keys(authority: &Authority, hosts: &[&str]) -> PeerKeys {
        let certified = authority.certify_hosts("broker", 2020..2090, hosts);
        let certified = certified.expect("a certificate");
        let store = |pem: &str| {
            let passwords = Passwords {
                store: "",
                key: None,
            };
            Store::read(StoreKind::Pem, pem.as_bytes(), passwords).expect("PEM")
        };
        let authorities = ClientAuth::authorities(store(&authority.pem()));
        let identity = tidelog_net::tls::Identity::of(&store(&certified.keystore()));
        let offer = Offer {
            identity: identity.expect("an identity"),
            client_auth: Some(ClientAuth {
                authorities: authorities.expect("a CA"),
                is_required: true,
                admits: Arc::new(|_| true),
            }),
            versions: vec![Version::Tls13],
            cipher_suites: Vec::new(),
            load: Load::Bulk,
        };
        PeerKeys {
            connector: Connector::new(&offer).expect("a connector"),
            acceptor: Acceptor::new(offer).expect("an acceptor"),
        }
    }

    /// `tls` holds whether outgoing connections use TLS, whether plaintext is accepted, and the
    /// keys.
    fn transport(broker: i32, tls: Option<(bool, bool, PeerKeys)>) -> Arc<Transport> {
        let identity = Identity {
            broker: BrokerId(broker),
            incarnation: 1,
            seeds: String::new(),
            address: String::new(),
            metadata_version: 1,
        };
        let timing = Timing {
            heartbeat: Duration::from_millis(100),
            suspicion: Duration::from_millis(500),
        };
        let tls = tls.map(|(calls, takes_plain_text, keys)| PeerTls {
            calls,
            takes_plain_text,
            keys: watch::channel(Arc::new(keys)).1,
            refused: Arc::default(),
        });
        Transport::new(Host::System, identity, timing, tls)
    }

    /// Connects to `to` and sends one byte. Returns the byte received, or the caller's error.
    async fn call(from: &Transport, to: &Transport) -> Result<Option<u8>, String> {
        let listener = Network::System.bind("127.0.0.1:0").await.expect("bound");
        let address = format!("127.0.0.1:{}", listener.port().expect("a port"));
        let called = async {
            let (stream, from) = listener.accept().await.expect("accepted");
            to.open(stream, from).await.map(|(first, _)| first)
        };
        let calling = async {
            let mut stream = from.call(&address).await.map_err(|e| e.to_string())?;
            let said = async {
                stream.write_all(b"T").await?;
                stream.flush().await
            };
            said.await.map_err(|e| e.to_string())?;
            Ok(stream)
        };
        let (heard, stream) = tokio::join!(called, calling);
        stream.map(|_| heard)
    }

    #[tokio::test]
    async fn only_certificates_of_known_hosts_are_brokers() {
        let authority = Authority::new("CA").expect("a CA");
        let here = || keys(&authority, &["127.0.0.1"]);
        let to = transport(1, Some((true, false, here())));
        let client = transport(
            2,
            Some((true, false, keys(&authority, &["b4.example.com"]))),
        );
        let refused = call(&client, &to)
            .await
            .expect_err("a client's certificate");
        assert!(
            refused.contains("the peer rejected this broker: its certificate names b4.example.com"),
            "{refused}"
        );
        to.set_joining(vec!["*.example.com".to_owned()]);
        assert_eq!(call(&client, &to).await, Ok(Some(b'T')));
        let refused = to
            .door
            .tls
            .as_ref()
            .map(|t| t.refused.load(Ordering::Relaxed));
        assert_eq!(refused, Some(1));
    }

    /// The steps of a migration from plaintext to TLS: off, accept, connect, require.
    #[tokio::test]
    async fn neighbouring_steps_understand_each_other() {
        let authority = Authority::new("CA").expect("a CA");
        let step = |number| {
            let modes = [
                None,
                Some((false, true)),
                Some((true, true)),
                Some((true, false)),
            ];
            let keys = || keys(&authority, &["127.0.0.1"]);
            let mode: Option<(bool, bool)> = modes[number];
            let transport = transport(1, mode.map(|(calls, plain)| (calls, plain, keys())));
            transport.set_joining(vec!["127.0.0.1".to_owned()]);
            transport
        };
        for from in 0..4 {
            for to in 0..4_usize {
                let heard = call(&step(from), &step(to)).await;
                let is_heard = heard == Ok(Some(b'T'));
                // A TLS caller needs a peer that accepts TLS; a plaintext caller needs one that
                // accepts plaintext.
                let expected = if from < 2 { to < 3 } else { to > 0 };
                assert_eq!(is_heard, expected, "{from} to {to}: {heard:?}");
                assert!(from.abs_diff(to) > 1 || is_heard, "{from} to {to}");
            }
        }
        let refused = call(&step(2), &step(0)).await.expect_err("no TLS");
        assert!(
            refused.contains("set peer.tls=accept on the peer before"),
            "{refused}"
        );
    }

    #[test]
    fn long_reasons_are_truncated() {
        assert_eq!(truncated(&"x".repeat(70_000)).len(), TOLD_CHARS_MAX);
    }

    #[test]
    fn hosts_are_found_in_addresses() {
        for (address, host) in [
            ("b1.example.com:9192", "b1.example.com"),
            ("10.0.0.1:1", "10.0.0.1"),
            ("[fd00::1]:9192", "fd00::1"),
        ] {
            assert_eq!(host_of(address), host);
        }
    }
}
