//! TLS for client listeners and for the peer and HTTP ports: handshakes and certificate reloading.
//!
//! The files are polled every few seconds, because only polling notices every way in which they can
//! be replaced. A change applies once two consecutive checks read the same contents, so that a
//! partly written file is never loaded.

mod reload;
mod stores;

pub use stores::InvalidStore;

use arc_swap::ArcSwap;
use async_recursion::async_recursion as boxed;
use parking_lot::Mutex;
use reload::Reloader;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};
use stores::{Files, Stores, invalid_cipher_suites};
use tidelog_broker_metadata::acl::Principal;
use tidelog_broker_metadata::background::in_background;
use tidelog_broker_metadata::config::ports::PeerTls as Mode;
use tidelog_broker_metadata::config::tls::TlsSettings;
use tidelog_broker_metadata::config::{BrokerConfig, ConfigError, HTTP, PEERS};
use tidelog_net::Stream;
use tidelog_net::tls::{Acceptor, Client, Connector, HandshakeError, Load};
use tidelog_replication::{PeerKeys, PeerTls};
use tokio::sync::watch;

/// A client that has not completed the handshake by then is stalling or gone.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// New files take effect after two or three intervals.
const RELOAD_INTERVAL: Duration = Duration::from_secs(3);
const SECONDS_PER_DAY: i64 = 86_400;
/// The broker warns about a certificate that expires within this many days.
const WARN_DAYS: i64 = 14;

/// The TLS state of a listener, or of another port, which is named after its setting.
pub struct Tls {
    pub listener: String,
    settings: TlsSettings,
    acceptor: ArcSwap<Acceptor>,
    /// Publishes this broker's keys for peer connections. Set only for the peer port.
    peers: Option<watch::Sender<Arc<PeerKeys>>>,
    reloader: Mutex<Reloader>,
    expiry: Mutex<Expiry>,
    /// When the CA that issued the certificate expires, if the truststore has it.
    ca_expires_at: Mutex<Option<i64>>,
    /// The number of reloads that failed.
    pub failed_reloads: AtomicU64,
    /// The number of failed handshakes.
    pub failed_handshakes: Arc<AtomicU64>,
}

/// Tracks the warnings about an expiring certificate.
#[derive(Default)]
struct Expiry {
    /// The days left at the last warning. `None` if no warning was due.
    warned_days: Option<i64>,
}

impl Expiry {
    /// Returns the days left if a warning is due: once a day, shortly before expiry.
    fn warning_due(&mut self, expires_at: i64, now: i64) -> Option<i64> {
        let days = (expires_at - now).div_euclid(SECONDS_PER_DAY);
        let days = (days < WARN_DAYS).then_some(days);
        let warned = std::mem::replace(&mut self.warned_days, days);
        days.filter(|_| days != warned)
    }
}

/// The expiry time of the client's certificate, if it presented one.
pub fn certificate_expires_at_ms(stream: &Stream) -> Option<i64> {
    let Stream::Tls(stream) = stream else {
        return None;
    };
    let (_, tls) = stream.get_ref();
    let certificate = tidelog_net::tls::Certificate::read(tls.peer_certificates()?.first()?)?;
    Some(certificate.expires_at.saturating_mul(1000))
}

/// Why a TLS listener cannot start.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error(transparent)]
    Setting(#[from] ConfigError),
    #[error(transparent)]
    Unusable(#[from] InvalidStore),
}

impl Tls {
    /// Loads the stores named in a listener's settings.
    ///
    /// # Errors
    /// Returns the first invalid setting.
    pub fn of(config: &BrokerConfig, listener: &str) -> Result<Tls, TlsError> {
        Tls::for_clients(listener, config.tls_of(listener)?)
    }

    /// As [`Tls::of`], for the HTTP port.
    ///
    /// # Errors
    /// Returns the first invalid setting.
    pub fn for_http(config: &BrokerConfig) -> Result<Tls, TlsError> {
        Tls::for_clients(HTTP, config.tls_of_http()?)
    }

    /// As [`Tls::of`], for the peer port. Also returns the TLS configuration for the peer
    /// transport. `None` if peers use plaintext.
    ///
    /// # Errors
    /// Returns the first invalid setting.
    pub fn for_peers(config: &BrokerConfig) -> Result<Option<(Tls, PeerTls)>, TlsError> {
        let mode = config.peer_tls();
        if mode == Mode::Off {
            return Ok(None);
        }
        let settings = config.tls_of_peers()?;
        let files = Files::read(&settings);
        let stores = Stores::parse(&settings, &files, now())?;
        let keys = peer_keys(&settings, &stores)?;
        let acceptor = keys.acceptor.clone();
        let (sender, keys) = watch::channel(Arc::new(keys));
        let tls = Tls::with(PEERS, settings, (files, stores), acceptor, Some(sender));
        let peers = PeerTls {
            connects_with_tls: mode != Mode::Accept,
            accepts_plaintext: mode != Mode::Require,
            keys,
            rejected_connections: tls.failed_handshakes.clone(),
        };
        Ok(Some((tls, peers)))
    }

    fn for_clients(port: &str, settings: TlsSettings) -> Result<Tls, TlsError> {
        let files = Files::read(&settings);
        let stores = Stores::parse(&settings, &files, now())?;
        let acceptor = acceptor(&settings, &stores)?;
        Ok(Tls::with(port, settings, (files, stores), acceptor, None))
    }

    fn with(
        port: &str,
        settings: TlsSettings,
        (files, stores): (Files, Stores),
        acceptor: Acceptor,
        peers: Option<watch::Sender<Arc<PeerKeys>>>,
    ) -> Tls {
        let tls = Tls {
            listener: port.to_owned(),
            ca_expires_at: Mutex::new(stores.ca_expires_at),
            reloader: Mutex::new(Reloader::new(port, settings.clone(), files, stores)),
            settings,
            acceptor: ArcSwap::from_pointee(acceptor),
            peers,
            expiry: Mutex::default(),
            failed_reloads: AtomicU64::new(0),
            failed_handshakes: Arc::default(),
        };
        tls.warn_if_expiring();
        tls
    }

    /// When the server certificate or a CA that issued it expires, in seconds since the Unix epoch.
    pub fn expires_at(&self) -> i64 {
        let own = self.acceptor.load().expires_at;
        self.ca_expires_at.lock().map_or(own, |ca| ca.min(own))
    }

    /// Describes an expiry that has happened at `now`, or that is near.
    pub fn expiry_problem(&self, now: i64) -> Option<String> {
        let (expires_at, listener) = (self.expires_at(), &self.listener);
        let subject = match expires_at < self.acceptor.load().expires_at {
            true => "the CA that issued the certificate",
            false => "the certificate",
        };
        let problem = match (expires_at - now).div_euclid(SECONDS_PER_DAY) {
            ..0 => "has expired: clients will reject it".to_owned(),
            days @ 0..WARN_DAYS => format!("expires in {days} days"),
            _ => return None,
        };
        Some(format!("{subject} of listener {listener} {problem}"))
    }

    /// Performs the handshake. Logs a failure and returns `None`.
    #[boxed]
    pub async fn open(
        &self,
        stream: Stream,
        peer: SocketAddr,
        protocols: &[&str],
    ) -> Option<(Stream, Principal)> {
        let acceptor = self.acceptor.load().with_protocols(protocols);
        let handshake = in_background(async move { acceptor.accept(stream).await });
        let result = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await;
        let reason = match result {
            Ok(Ok(Client { stream, name, .. })) => {
                let principal = self.principal(name);
                tracing::debug!(
                    "{principal} connected from {peer} on listener {}",
                    self.listener
                );
                return Some((stream, principal));
            }
            Ok(Err(HandshakeError::NoHandshake)) => return None,
            Ok(Err(reason)) => reason.to_string(),
            Err(_) => format!("no TLS handshake within {HANDSHAKE_TIMEOUT:?}"),
        };
        self.failed_handshakes.fetch_add(1, Ordering::Relaxed);
        tracing::warn!(
            "rejected connection from {peer} on listener {}: {reason}",
            self.listener
        );
        None
    }

    fn principal(&self, name: Option<String>) -> Principal {
        let rules = self.settings.clients.as_ref().map(|clients| &clients.rules);
        // The handshake has already rejected certificates that match no principal mapping rule.
        let user = rules.zip(name).and_then(|(rules, name)| rules.map(&name));
        user.map_or_else(Principal::anonymous, |user| Principal::named(&user))
    }

    /// Reads the files again and applies them if they are new and valid.
    fn reload(&self, now: i64) {
        let mut reloader = self.reloader.lock();
        let Some(new) = reloader.check(now).transpose() else {
            return;
        };
        match new.and_then(|stores| self.rebuild_acceptor(stores)) {
            Ok(acceptor) => {
                tracing::info!("listener {} reloaded its certificates", self.listener);
                self.acceptor.store(Arc::new(acceptor));
                *self.ca_expires_at.lock() = reloader.ca_expires_at();
            }
            Err(error) => {
                self.failed_reloads.fetch_add(1, Ordering::Relaxed);
                tracing::error!(
                    "listener {} keeps its old certificates: {error}",
                    self.listener
                );
            }
        }
    }

    fn warn_if_expiring(&self) {
        let now = now();
        let days = self.expiry.lock().warning_due(self.expires_at(), now);
        match days.zip(self.expiry_problem(now)) {
            None => {}
            Some((..0, problem)) => tracing::error!("{problem}"),
            Some((_, problem)) => tracing::warn!("{problem}"),
        }
    }

    /// Builds the acceptor from reloaded stores. For the peer port, also publishes the new keys.
    fn rebuild_acceptor(&self, stores: &Stores) -> Result<Acceptor, InvalidStore> {
        let Some(peers) = &self.peers else {
            return acceptor(&self.settings, stores);
        };
        let keys = peer_keys(&self.settings, stores)?;
        let acceptor = keys.acceptor.clone();
        peers.send_replace(Arc::new(keys));
        Ok(acceptor)
    }
}

/// Watches the files of all listeners.
pub async fn watch_files(all: Vec<Arc<Tls>>) {
    if all.is_empty() {
        return;
    }
    loop {
        tokio::time::sleep(RELOAD_INTERVAL).await;
        let all = all.clone();
        let reload = |tls: &Arc<Tls>| {
            tls.reload(now());
            tls.warn_if_expiring();
        };
        let task = tokio::task::spawn_blocking(move || all.iter().for_each(reload));
        if task.await.is_err() {
            tracing::error!("the certificate reload task panicked");
        }
    }
}

/// Seconds since the Unix epoch.
fn now() -> i64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    now.map_or(0, |now| now.as_secs() as i64)
}

fn acceptor(settings: &TlsSettings, stores: &Stores) -> Result<Acceptor, InvalidStore> {
    Acceptor::new(stores.offer(settings, Load::Clients)).map_err(invalid_cipher_suites)
}

fn peer_keys(settings: &TlsSettings, stores: &Stores) -> Result<PeerKeys, InvalidStore> {
    let offer = stores.offer(settings, Load::Bulk);
    Ok(PeerKeys {
        connector: Connector::new(&offer).map_err(invalid_cipher_suites)?,
        acceptor: Acceptor::new(offer).map_err(invalid_cipher_suites)?,
    })
}

#[cfg(test)]
mod tests;
