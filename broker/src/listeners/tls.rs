//! Listeners with TLS, and the ports for other brokers and for HTTP: handshakes, and new
//! certificates while the broker runs.
//!
//! The files are read every few seconds, because nothing else notices every way in which people and
//! programs replace them. What has changed counts once it has stayed the same for two looks: a file
//! that is being written is not half a certificate.

mod reload;
mod stores;

pub use stores::Unusable;

use crate::acl::Principal;
use crate::background::in_background;
use crate::config::ports::PeerTls as Mode;
use crate::config::tls::TlsSettings;
use crate::config::{BrokerConfig, ConfigError, HTTP, PEERS};
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use reload::Reloader;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};
use stores::{Files, Stores, no_suite};
use tidelog_net::Stream;
use tidelog_net::tls::{Acceptor, Client, Connector, Load, Refused};
use tidelog_replication::{PeerKeys, PeerTls};
use tokio::sync::watch;

/// A client that has not shaken hands by then is slow on purpose, or gone.
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(10);
/// New files count after two of these, and at most one more.
const LOOK_EVERY: Duration = Duration::from_secs(3);
const SECONDS_A_DAY: i64 = 86_400;
/// Operators hear of a certificate that expires so soon.
const WARN_DAYS: i64 = 14;

/// The TLS of one listener, or of another port, which has the name of its setting.
pub struct Tls {
    pub listener: String,
    settings: TlsSettings,
    acceptor: ArcSwap<Acceptor>,
    /// Gets what this broker shows others, where that is what the port is for.
    peers: Option<watch::Sender<Arc<PeerKeys>>>,
    reloader: Mutex<Reloader>,
    expiry: Mutex<Expiry>,
    /// New files that could not be used.
    pub failed_reloads: AtomicU64,
    /// Clients with which there was no handshake.
    pub refused: Arc<AtomicU64>,
}

/// What operators were told of a certificate that expires.
#[derive(Default)]
struct Expiry {
    /// How many days were left then; `None`: there was nothing to tell.
    told_days: Option<i64>,
}

impl Expiry {
    /// How many days are left, where that has to be told: soon before the end, once a day.
    fn news(&mut self, expires_at: i64, now: i64) -> Option<i64> {
        let days = (expires_at - now).div_euclid(SECONDS_A_DAY);
        let days = (days < WARN_DAYS).then_some(days);
        let told = std::mem::replace(&mut self.told_days, days);
        days.filter(|_| days != told)
    }
}

/// Why a listener with TLS cannot start.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error(transparent)]
    Setting(#[from] ConfigError),
    #[error(transparent)]
    Unusable(#[from] Unusable),
}

impl Tls {
    /// Reads what the settings name.
    ///
    /// # Errors
    /// The first setting that cannot be used.
    pub fn of(config: &BrokerConfig, listener: &str) -> Result<Tls, TlsError> {
        Tls::for_clients(listener, config.tls_of(listener)?)
    }

    /// As [`Tls::of`], of the port for HTTP.
    ///
    /// # Errors
    /// The first setting that cannot be used.
    pub fn of_http(config: &BrokerConfig) -> Result<Tls, TlsError> {
        Tls::for_clients(HTTP, config.tls_of_http()?)
    }

    /// As [`Tls::of`], of the port for other brokers, with what speaks to them; `None` where that
    /// is plain text.
    ///
    /// # Errors
    /// The first setting that cannot be used.
    pub fn of_peers(config: &BrokerConfig) -> Result<Option<(Tls, PeerTls)>, TlsError> {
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
            calls: mode != Mode::Accept,
            takes_plain_text: mode != Mode::Require,
            keys,
            refused: tls.refused.clone(),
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
            reloader: Mutex::new(Reloader::new(port, settings.clone(), files, stores)),
            settings,
            acceptor: ArcSwap::from_pointee(acceptor),
            peers,
            expiry: Mutex::default(),
            failed_reloads: AtomicU64::new(0),
            refused: Arc::default(),
        };
        tls.tell_of_expiry();
        tls
    }

    /// When the certificate that clients are shown expires, in seconds since 1970.
    pub fn expires_at(&self) -> i64 {
        self.acceptor.load().expires_at
    }

    /// Shakes hands; `None` when that fails, which is logged.
    pub async fn open(&self, stream: Stream, peer: SocketAddr) -> Option<(Stream, Principal)> {
        let acceptor = self.acceptor.load_full();
        let handshake = in_background(async move { acceptor.accept(stream).await });
        let shaken = tokio::time::timeout(HANDSHAKE_LIMIT, handshake).await;
        let refused = match shaken {
            Ok(Ok(Client { stream, name, .. })) => {
                let principal = self.principal(name);
                tracing::debug!("{principal} has connected from {peer} by {}", self.listener);
                return Some((stream, principal));
            }
            Ok(Err(Refused::Silent)) => return None,
            Ok(Err(refused)) => refused.to_string(),
            Err(_) => format!("no handshake within {HANDSHAKE_LIMIT:?}"),
        };
        self.refused.fetch_add(1, Ordering::Relaxed);
        tracing::warn!(
            "refused a connection from {peer} by {}: {refused}",
            self.listener
        );
        None
    }

    fn principal(&self, name: Option<String>) -> Principal {
        let rules = self.settings.clients.as_ref().map(|clients| &clients.rules);
        // A certificate whose name no rule fits has been refused.
        let user = rules.zip(name).and_then(|(rules, name)| rules.user(&name));
        user.map_or_else(Principal::anonymous, |user| Principal::named(&user))
    }

    /// Reads the files again, and takes what is new and usable.
    fn look(&self, now: i64) {
        let mut reloader = self.reloader.lock();
        let Some(new) = reloader.check(now).transpose() else {
            return;
        };
        match new.and_then(|stores| self.renewed(stores)) {
            Ok(acceptor) => {
                tracing::info!("listener {} has new certificates", self.listener);
                self.acceptor.store(Arc::new(acceptor));
            }
            Err(unusable) => {
                self.failed_reloads.fetch_add(1, Ordering::Relaxed);
                tracing::error!(
                    "listener {} keeps its old certificates: {unusable}",
                    self.listener
                );
            }
        }
    }

    fn tell_of_expiry(&self) {
        let listener = &self.listener;
        match self.expiry.lock().news(self.expires_at(), now()) {
            None => {}
            Some(days) if days < 0 => tracing::error!(
                "the certificate of listener {listener} has expired: its clients will refuse it"
            ),
            Some(days) => {
                tracing::warn!("the certificate of listener {listener} expires in {days} days");
            }
        }
    }

    /// What new files make; other brokers are shown it from now on.
    fn renewed(&self, stores: &Stores) -> Result<Acceptor, Unusable> {
        let Some(peers) = &self.peers else {
            return acceptor(&self.settings, stores);
        };
        let keys = peer_keys(&self.settings, stores)?;
        let acceptor = keys.acceptor.clone();
        peers.send_replace(Arc::new(keys));
        Ok(acceptor)
    }
}

/// Follows the files of all listeners until `stop`.
pub async fn follow_files(all: Vec<Arc<Tls>>, mut stop: watch::Receiver<bool>) {
    if all.is_empty() {
        return;
    }
    loop {
        tokio::select! {
            () = tokio::time::sleep(LOOK_EVERY) => {}
            _ = stop.wait_for(|s| *s) => return,
        }
        let all = all.clone();
        let look = |tls: &Arc<Tls>| {
            tls.look(now());
            tls.tell_of_expiry();
        };
        let looks = tokio::task::spawn_blocking(move || all.iter().for_each(look));
        if looks.await.is_err() {
            tracing::error!("looking for new certificates has panicked");
        }
    }
}

/// Seconds since 1970.
fn now() -> i64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    now.map_or(0, |now| now.as_secs() as i64)
}

fn acceptor(settings: &TlsSettings, stores: &Stores) -> Result<Acceptor, Unusable> {
    Acceptor::new(stores.offer(settings, Load::Clients)).map_err(no_suite)
}

fn peer_keys(settings: &TlsSettings, stores: &Stores) -> Result<PeerKeys, Unusable> {
    let offer = stores.offer(settings, Load::Bulk);
    Ok(PeerKeys {
        connector: Connector::new(&offer).map_err(no_suite)?,
        acceptor: Acceptor::new(offer).map_err(no_suite)?,
    })
}

#[cfg(test)]
mod tests;
