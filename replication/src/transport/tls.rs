//! Mutual TLS between brokers, on both gRPC and bulk connections.
//!
//! The CA that signs broker certificates often signs client certificates too. A certificate is
//! therefore accepted only if it names the host of a known broker, or a host configured for joining
//! brokers. The connecting side verifies the server's certificate against the host that it dialled,
//! like any client.
//!
//! After the handshake, the accepting side sends one byte: [`ACCEPTED`], or the length of the
//! rejection reason that follows. With TLS 1.3 the connecting side would otherwise only see the
//! connection close. A rejection continues with a line for each unregistered broker. After a restart,
//! the accepting side no longer knows the hosts of those brokers.

use super::Transport;
use super::peer::HELLO_RESPONSE_TIMEOUT;
use crate::host::Host;
use crate::ids::BrokerId;
use parking_lot::{Mutex, RwLock};
use std::collections::HashSet;
use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tidelog_net::Stream;
use tidelog_net::tls::{
    Acceptor, Client, Connector, HANDSHAKE, HandshakeError, Hosts, NOT_TLS, reason,
};
use tidelog_resolver::Resolver;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::timeout;

const ACCEPTED: u8 = 0;
/// Sent to a TLS caller when TLS is off. No TLS record starts with these bytes.
const PLAIN_TEXT_ONLY: &[u8] = b"plain text only\n";
/// Timeout for the first byte of a connection, including the TLS handshake.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum errors remembered for log deduplication. Bounded because any client that reaches the
/// port can cause more.
const LOGGED_MAX: usize = 1000;
/// Maximum length of untrusted text in the log; names in certificates can be long.
const LOGGED_CHARS_MAX: usize = 500;

/// The TLS identity and trust settings for peer connections.
pub struct PeerKeys {
    pub acceptor: Acceptor,
    pub connector: Connector,
}

/// TLS settings for peer connections.
#[derive(Clone)]
pub struct PeerTls {
    /// Whether outgoing connections use TLS instead of plaintext.
    pub connects_with_tls: bool,
    /// Whether incoming plaintext connections are accepted.
    pub accepts_plaintext: bool,
    /// Updated when certificates are reloaded.
    pub keys: watch::Receiver<Arc<PeerKeys>>,
    /// Number of rejected incoming connections.
    pub rejected_connections: Arc<AtomicU64>,
}

impl fmt::Debug for PeerTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PeerTls {
            connects_with_tls,
            accepts_plaintext,
            ..
        } = self;
        write!(
            f,
            "PeerTls(calls: {connects_with_tls}, takes_plain_text: {accepts_plaintext})"
        )
    }
}

/// Security for incoming and outgoing peer connections.
pub struct PeerSecurity {
    /// `None`: plaintext only.
    tls: Option<PeerTls>,
    /// Hosts whose certificates are accepted although no broker is known there. `*.DOMAIN` matches
    /// the hosts of a domain.
    joining_hosts: RwLock<Vec<String>>,
    /// The rejections already logged, by caller address.
    logged: Mutex<HashSet<(IpAddr, String)>>,
}

impl PeerSecurity {
    pub fn new(tls: Option<PeerTls>) -> PeerSecurity {
        PeerSecurity {
            tls,
            joining_hosts: RwLock::default(),
            logged: Mutex::default(),
        }
    }

    pub fn set_joining_hosts(&self, hosts: Vec<String>) {
        if *self.joining_hosts.read() != hosts {
            *self.joining_hosts.write() = hosts;
        }
    }

    /// Logs why a caller is rejected, only once: it retries several times per second.
    fn log_rejection(&self, from: SocketAddr, reason: &str) {
        let reason = truncated(reason);
        let mut logged = self.logged.lock();
        if logged.len() >= LOGGED_MAX {
            logged.clear();
        }
        if logged.insert((from.ip(), reason.clone())) {
            tracing::warn!("rejected a connection from {from} on the peer listener: {reason}");
        }
    }

    /// Clears the logged rejections of an accepted caller, so that its next failure is logged
    /// again.
    fn clear_logged(&self, from: IpAddr) {
        let mut logged = self.logged.lock();
        if !logged.is_empty() {
            logged.retain(|(address, _)| *address != from);
        }
    }
}

impl Transport {
    /// Connects to the broker at `HOST:PORT`.
    ///
    /// # Errors
    /// Those of [`tidelog_net::Network::connect`], and handshake failures.
    pub(super) async fn connect(&self, address: &str) -> io::Result<Stream> {
        self.connect_within(address, self.connect_timeout_max())
            .await
    }

    /// Like [`Transport::connect`], with a `limit` for TCP's handshake.
    pub(super) async fn connect_within(
        &self,
        address: &str,
        limit: Duration,
    ) -> io::Result<Stream> {
        self.secure(self.connect_plain(address, limit).await?, address)
            .await
    }

    /// A peer whose round trip takes longer could not stay alive anyway.
    pub(super) fn connect_timeout_max(&self) -> Duration {
        self.timing
            .suspicion
            .clamp(Duration::from_secs(1), HELLO_RESPONSE_TIMEOUT)
    }

    pub(super) async fn connect_plain(&self, address: &str, limit: Duration) -> io::Result<Stream> {
        let stream = self
            .host
            .network()
            .connect(address, &self.resolver, limit)
            .await?;
        // Probes supervise only the connections that have completed their handshake.
        stream.close_when_unresponsive();
        Ok(stream)
    }

    /// Performs the TLS handshake with the broker at `address`, if this broker connects with TLS.
    pub(super) async fn secure(&self, stream: Stream, address: &str) -> io::Result<Stream> {
        let Some(tls) = self
            .security
            .tls
            .as_ref()
            .filter(|tls| tls.connects_with_tls)
        else {
            return Ok(stream);
        };
        let keys = tls.keys.borrow().clone();
        let generation = self.fence.read(|roster| roster.own.generation);
        let unregistered = unregistered_notice(self.identity.broker, generation);
        let own_line = self.removal_line(self.identity.broker, generation);
        let handshake = timeout(
            HELLO_RESPONSE_TIMEOUT,
            call(&keys.connector, host_of(address), stream, Some(&own_line)),
        )
        .await;
        let handshake = handshake.unwrap_or_else(|_| Err("the handshake timed out".to_owned()));
        handshake.map_err(|reason| {
            if reason.contains(&unregistered) && !self.status.facts().is_new {
                self.rejections
                    .fail_as_unregistered(&format!("{unregistered} ({address} reports that)"));
            }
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
    pub(super) fn tls_hint(&self) -> &'static str {
        match &self.security.tls {
            Some(tls) if tls.connects_with_tls => "",
            _ => ": if the peer has peer.tls=require, this broker needs at least peer.tls=connect",
        }
    }

    /// Admits an incoming connection, and returns its first byte and the stream to read from.
    /// `None` if the caller disconnected or was rejected; rejections are logged.
    pub(super) async fn open(&self, stream: Stream, from: SocketAddr) -> Option<(u8, Stream)> {
        let opened = timeout(FIRST_BYTE_TIMEOUT, self.negotiate(stream, from)).await;
        opened.unwrap_or_else(|_| {
            self.record_rejection(
                from,
                &format!("no data received within {FIRST_BYTE_TIMEOUT:?}"),
            );
            None
        })
    }

    async fn negotiate(&self, mut stream: Stream, from: SocketAddr) -> Option<(u8, Stream)> {
        let first = stream.peek().await.ok()??;
        let reason = match &self.security.tls {
            None if first == HANDSHAKE => {
                close_with(stream, PLAIN_TEXT_ONLY).await;
                "the caller uses TLS, which is disabled on this broker (peer.tls)".to_owned()
            }
            Some(tls) if first == HANDSHAKE => match self.accept_tls(tls, stream).await {
                Ok(mut stream) => {
                    self.security.clear_logged(from.ip());
                    let first = stream.peek().await.ok()??;
                    return Some((first, stream));
                }
                Err(reason) => reason,
            },
            Some(tls) if !tls.accepts_plaintext => {
                "the caller uses plaintext, but this broker requires TLS (peer.tls)".to_owned()
            }
            _ => return Some((first, stream)),
        };
        self.record_rejection(from, &reason);
        None
    }

    fn record_rejection(&self, from: SocketAddr, reason: &str) {
        if let Some(tls) = &self.security.tls {
            tls.rejected_connections.fetch_add(1, Ordering::Relaxed);
        }
        self.security.log_rejection(from, reason);
    }

    async fn accept_tls(&self, tls: &PeerTls, stream: Stream) -> Result<Stream, String> {
        let keys = tls.keys.borrow().clone();
        let accepted = keys.acceptor.accept(stream).await;
        let Client {
            mut stream,
            name,
            hosts,
        } = accepted.map_err(|rejection: HandshakeError| rejection.to_string())?;
        if self.is_broker_certificate(&hosts) {
            let sent = async {
                stream.write_u8(ACCEPTED).await?;
                stream.flush().await
            };
            sent.await.map_err(|error| reason(&error))?;
            return Ok(stream);
        }
        let names = match hosts.names() {
            none if none.is_empty() => "no host".to_owned(),
            names => names.join(", "),
        };
        let notices = self.unregistered_notices(&hosts);
        let reason = format!(
            "{notices}its certificate names {names}, where no broker is known; add a joining broker to \
             peer.hosts first"
        );
        send_rejection(stream, &reason, &self.removal_lines()).await;
        let name = name.unwrap_or_default();
        Err(format!("{reason}; the certificate is for {name}"))
    }

    /// Names the unregistered brokers on these hosts, which are rejected before they can send a hello.
    fn unregistered_notices(&self, hosts: &Hosts) -> String {
        let mut notices = String::new();
        for peer in self.peers() {
            let generation = self.unregistered.read().get(&peer.id).copied();
            let mut addresses = peer.addresses().into_iter();
            if let Some(generation) = generation
                && addresses.any(|address| hosts.include(host_of(&address)))
            {
                notices += &format!("{}; ", unregistered_notice(peer.id, generation));
            }
        }
        notices
    }

    /// The line names the cluster, because brokers of other clusters have the same ids.
    fn removal_line(&self, broker: BrokerId, generation: u64) -> String {
        let notice = unregistered_notice(broker, generation);
        format!("{notice} from cluster {}\n", self.cluster())
    }

    fn removal_lines(&self) -> String {
        let unregistered = self.unregistered.read().clone();
        unregistered
            .into_iter()
            .map(|(broker, generation)| self.removal_line(broker, generation))
            .collect()
    }

    /// Whether a certificate for these hosts identifies a broker.
    fn is_broker_certificate(&self, hosts: &Hosts) -> bool {
        let is_known = self.peers().iter().any(|peer| {
            let is_unregistered = self.unregistered.read().contains_key(&peer.id);
            let former = peer.address_from(super::AddressSource::Former);
            let former = Some(former).filter(|address| !address.is_empty());
            let mut addresses = peer.addresses().into_iter().chain(former);
            !is_unregistered && addresses.any(|address| hosts.include(host_of(&address)))
        });
        // `tidelog cluster form` may have the certificate of the broker that it calls.
        is_known
            || hosts.include(host_of(&self.identity.address))
            || self
                .security
                .joining_hosts
                .read()
                .iter()
                .any(|host| hosts.matches_pattern(host))
    }
}

/// The caller recognizes this text in a rejection.
fn unregistered_notice(broker: BrokerId, generation: u64) -> String {
    format!("broker {broker} of generation {generation} was unregistered")
}

/// The caller reads this much of the list of unregistered brokers, which is over 10,000 lines.
const REMOVAL_BYTES_MAX: u64 = 1 << 20;

/// Fails with `own_line` if a rejection has that line.
async fn call(
    connector: &Connector,
    host: &str,
    stream: Stream,
    own_line: Option<&str>,
) -> Result<Stream, String> {
    let mut stream = connector.connect(host, stream).await?;
    let verdict = stream.read_u8().await.map_err(|error| reason(&error))?;
    if verdict == ACCEPTED {
        return Ok(stream);
    }
    let mut text = vec![0; usize::from(verdict)];
    let read = stream.read_exact(&mut text).await;
    read.map_err(|error| reason(&error))?;
    let (mut rest, mut lines) = (AsyncReadExt::take(stream, REMOVAL_BYTES_MAX), Vec::new());
    // The reason is still valid if the list is cut short.
    let _ = rest.read_to_end(&mut lines).await;
    if let Some(own_line) = own_line.filter(|own| String::from_utf8_lossy(&lines).contains(own)) {
        return Err(own_line.trim_end().to_owned());
    }
    let text = String::from_utf8_lossy(&text);
    Err(format!(
        "the peer rejected this broker: {}",
        truncated(&text)
    ))
}

/// Connects a command, which has a broker's settings, to the peer port at `address`.
pub(super) async fn connect_as_operator(
    address: &str,
    tls: Option<&PeerTls>,
) -> io::Result<Stream> {
    let (network, resolver) = (Host::System.network(), Resolver::new(Duration::MAX));
    let stream = network
        .connect(address, &resolver, HELLO_RESPONSE_TIMEOUT)
        .await?;
    let Some(tls) = tls.filter(|tls| tls.connects_with_tls) else {
        return Ok(stream);
    };
    let keys = tls.keys.borrow().clone();
    let handshake = call(&keys.connector, host_of(address), stream, None).await;
    handshake.map_err(|reason| io::Error::other(format!("TLS: {reason}")))
}

/// Sends the rejection reason, truncated to fit, and closes the connection.
async fn send_rejection(stream: Stream, reason: &str, removals: &str) {
    let end = reason.floor_char_boundary(usize::from(u8::MAX));
    let mut verdict = vec![end as u8];
    verdict.extend(&reason.as_bytes()[..end]);
    verdict.extend(removals.as_bytes());
    close_with(stream, &verdict).await;
}

/// Sends a final message and drains the connection. Closing with unread input would reset the
/// connection and discard the message.
async fn close_with(mut stream: Stream, message: &[u8]) {
    let sent = async {
        stream.write_all(message).await?;
        stream.shutdown().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    // Errors are irrelevant if the caller has disconnected.
    let _ = timeout(HELLO_RESPONSE_TIMEOUT, sent).await;
}

fn truncated(text: &str) -> String {
    text.chars().take(LOGGED_CHARS_MAX).collect()
}

/// The host of `HOST:PORT`, without the brackets of IPv6.
pub(crate) fn host_of(address: &str) -> &str {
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
    use tidelog_net::tls::{ClientAuth, Load, Passwords, Store, StoreKind, TlsOptions, Version};
    use tidelog_test_certificates::TestCa;

    fn keys(ca: &TestCa, hosts: &[&str]) -> PeerKeys {
        let certified = ca.certify_hosts("broker", 2020..2090, hosts);
        let certified = certified.expect("a certificate");
        let store = |pem: &str| {
            let passwords = Passwords {
                store: "",
                key: None,
            };
            Store::read(StoreKind::Pem, pem.as_bytes(), passwords).expect("PEM")
        };
        let cas = ClientAuth::truststore(store(&ca.pem()));
        let identity = tidelog_net::tls::Identity::of(&store(&certified.keystore()));
        let offer = TlsOptions {
            identity: identity.expect("an identity"),
            client_auth: Some(ClientAuth {
                truststore: cas.expect("a CA"),
                is_required: true,
                subject_filter: Arc::new(|_| true),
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
            metadata_version_min: 1,
        };
        let timing = Timing {
            heartbeat: Duration::from_millis(100),
            suspicion: Duration::from_millis(500),
        };
        let tls = tls.map(|(connects_with_tls, accepts_plaintext, keys)| PeerTls {
            connects_with_tls,
            accepts_plaintext,
            keys: watch::channel(Arc::new(keys)).1,
            rejected_connections: Arc::default(),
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
            let mut stream = from.connect(&address).await.map_err(|e| e.to_string())?;
            let sent = async {
                stream.write_all(b"T").await?;
                stream.flush().await
            };
            sent.await.map_err(|e| e.to_string())?;
            Ok(stream)
        };
        let (received, stream) = tokio::join!(called, calling);
        stream.map(|_| received)
    }

    #[tokio::test]
    async fn only_certificates_of_known_hosts_are_brokers() {
        let ca = TestCa::new("CA").expect("a CA");
        let here = || keys(&ca, &["127.0.0.1"]);
        let to = transport(1, Some((true, false, here())));
        let client = transport(2, Some((true, false, keys(&ca, &["b4.example.com"]))));
        let rejection = call(&client, &to)
            .await
            .expect_err("a client's certificate");
        assert!(
            rejection
                .contains("the peer rejected this broker: its certificate names b4.example.com"),
            "{rejection}"
        );
        to.set_joining_hosts(vec!["*.example.com".to_owned()]);
        assert_eq!(call(&client, &to).await, Ok(Some(b'T')));
        let rejection = to
            .security
            .tls
            .as_ref()
            .map(|t| t.rejected_connections.load(Ordering::Relaxed));
        assert_eq!(rejection, Some(1));
    }

    #[tokio::test]
    async fn an_unregistered_broker_learns_so_from_a_peer_that_has_forgotten_its_host() {
        let ca = TestCa::new("CA").expect("a CA");
        let to = transport(1, Some((true, false, keys(&ca, &["127.0.0.1"]))));
        to.set_cluster("own");
        to.unregistered.write().insert(BrokerId(2), 0);
        for (broker, cluster, is_told) in [(2, "own", true), (3, "own", false), (2, "o", false)] {
            let from = transport(broker, Some((true, false, keys(&ca, &["b.example.com"]))));
            from.set_cluster(cluster);
            let rejection = call(&from, &to).await.expect_err("an unknown host");
            assert_eq!(
                rejection.contains("was unregistered"),
                is_told,
                "{rejection}"
            );
        }
    }

    /// The steps of a migration from plaintext to TLS: off, accept, connect, require.
    #[tokio::test]
    async fn adjacent_tls_migration_steps_interoperate() {
        let ca = TestCa::new("CA").expect("a CA");
        let step = |number| {
            let modes = [
                None,
                Some((false, true)),
                Some((true, true)),
                Some((true, false)),
            ];
            let keys = || keys(&ca, &["127.0.0.1"]);
            let mode: Option<(bool, bool)> = modes[number];
            let transport = transport(
                1,
                mode.map(|(connects_with_tls, plain)| (connects_with_tls, plain, keys())),
            );
            transport.set_joining_hosts(vec!["127.0.0.1".to_owned()]);
            transport
        };
        for from in 0..4 {
            for to in 0..4_usize {
                let received = call(&step(from), &step(to)).await;
                let is_received = received == Ok(Some(b'T'));
                // A TLS caller needs a peer that accepts TLS; a plaintext caller needs one that
                // accepts plaintext.
                let expected = if from < 2 { to < 3 } else { to > 0 };
                assert_eq!(is_received, expected, "{from} to {to}: {received:?}");
                assert!(from.abs_diff(to) > 1 || is_received, "{from} to {to}");
            }
        }
        let rejection = call(&step(2), &step(0)).await.expect_err("no TLS");
        assert!(
            rejection.contains("set peer.tls=accept on the peer before"),
            "{rejection}"
        );
    }

    #[test]
    fn long_reasons_are_truncated() {
        assert_eq!(truncated(&"x".repeat(70_000)).len(), LOGGED_CHARS_MAX);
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
