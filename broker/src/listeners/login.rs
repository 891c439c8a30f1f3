//! SASL listeners: their settings, and the authentication state of each connection.
//!
//! A session can have a limited lifetime. Before it expires, the client re-authenticates on the
//! same connection (KIP-368), as the same user and with the same mechanism.

use crate::acl::Principal;
use crate::config::Mechanism;
use crate::config::login::LoginSettings;
use crate::config::{BrokerConfig, ConfigError};
use crate::security::bearer::Bearers;
use crate::security::sasl::{Exchange, Proof};
use parking_lot::Mutex;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The minimum interval between re-authentications, as in Kafka.
const RENEWAL_PAUSE: Duration = Duration::from_secs(1);
/// [`AuthState::expires_after_ms`] of a session that never expires.
const NEVER: u64 = u64::MAX;

/// The SASL settings and authentication counters of one listener.
#[derive(Debug)]
pub struct Gate {
    pub listener: String,
    pub settings: LoginSettings,
    /// Validates OAUTHBEARER tokens, if the listener accepts them.
    pub bearers: Option<Bearers>,
    pub accepted: AtomicU64,
    pub renewed: AtomicU64,
    pub refused: AtomicU64,
    /// Connections that were used after their session had expired.
    pub expired: AtomicU64,
}

impl Gate {
    /// Builds the SASL state from a listener's settings. Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// Returns the first invalid setting.
    pub fn of(config: &BrokerConfig, listener: &str) -> Result<Gate, ConfigError> {
        let settings = config.login_of(listener)?;
        let takes_tokens = settings.mechanisms.contains(&Mechanism::OAuthBearer);
        let bearers = takes_tokens.then(|| Bearers::of(config, listener));
        Ok(Gate {
            listener: listener.to_owned(),
            settings,
            bearers: bearers.transpose()?.flatten(),
            accepted: AtomicU64::new(0),
            renewed: AtomicU64::new(0),
            refused: AtomicU64::new(0),
            expired: AtomicU64::new(0),
        })
    }

    /// Finds an enabled mechanism by name.
    pub fn find(&self, mechanism: &str) -> Option<Mechanism> {
        let mut all = self.settings.mechanisms.iter().copied();
        all.find(|offered| offered.name() == mechanism)
    }
}

/// The authentication state of one connection.
#[derive(Debug)]
pub struct Login {
    began: Instant,
    under_way: Mutex<UnderWay>,
    /// Does not change on re-authentication.
    proven: OnceLock<Proven>,
    ends_after_ms: AtomicU64,
    is_refused: AtomicBool,
    is_outdated: AtomicBool,
}

#[derive(Debug, Default)]
struct UnderWay {
    exchange: Option<Exchange>,
    /// Whether the client sends raw SASL tokens, without request headers.
    is_bare: bool,
    last: Option<Instant>,
}

#[derive(Debug)]
struct Proven {
    principal: Principal,
    mechanism: Mechanism,
    by_token: bool,
}

impl Default for Login {
    fn default() -> Self {
        Login {
            began: Instant::now(),
            under_way: Mutex::default(),
            proven: OnceLock::new(),
            ends_after_ms: AtomicU64::new(NEVER),
            is_refused: AtomicBool::new(false),
            is_outdated: AtomicBool::new(false),
        }
    }
}

impl Login {
    /// Begins an exchange. Returns false if none is allowed in the current state.
    pub fn begin(&self, mechanism: Mechanism, is_bare: bool) -> bool {
        let mut under_way = self.under_way.lock();
        let is_renewal = self.proven.get().is_some();
        let may_be_renewed = || {
            let has_end = self.ends_after_ms.load(Ordering::Relaxed) != NEVER;
            let last = under_way.last;
            has_end && !is_bare && last.is_some_and(|last| last.elapsed() >= RENEWAL_PAUSE)
        };
        if under_way.exchange.is_some() || (is_renewal && !may_be_renewed()) {
            return false;
        }
        under_way.exchange = Some(Exchange::new(mechanism));
        under_way.is_bare = is_bare;
        true
    }

    /// Takes the exchange in progress, to process the client's next message.
    pub fn take(&self) -> Option<Exchange> {
        self.under_way.lock().exchange.take()
    }

    /// Stores the exchange until the client's next message.
    pub fn go_on(&self, exchange: Exchange) {
        self.under_way.lock().exchange = Some(exchange);
    }

    /// Whether the next message is a raw SASL token without a header.
    pub fn is_bare(&self) -> bool {
        let under_way = self.under_way.lock();
        under_way.is_bare && under_way.exchange.is_some()
    }

    /// Records the authenticated user. Returns the session lifetime, or `None` if it is unlimited.
    ///
    /// # Errors
    /// Fails if the connection was authenticated as another user.
    pub fn prove(
        &self,
        mechanism: Mechanism,
        proof: &Proof,
        (session_max, now_ms): (Option<Duration>, i64),
    ) -> Result<Option<Duration>, String> {
        let principal = Principal::named(&proof.user);
        let proven = self.proven.get_or_init(|| Proven {
            principal: principal.clone(),
            mechanism,
            by_token: proof.by_token,
        });
        if proven.principal != principal {
            return Err(format!(
                "Cannot change principals during re-authentication from {}: {}",
                kafkas(&proven.principal),
                kafkas(&principal)
            ));
        }
        let left = |ends_at: i64| u64::try_from(ends_at.saturating_sub(now_ms)).unwrap_or(0);
        let of_proof = proof.ends_at_ms.map(left).map(Duration::from_millis);
        let lasts = session_max.into_iter().chain(of_proof).min();
        let now = self.began.elapsed();
        let ends = lasts.map_or(NEVER, |lasts| {
            u64::try_from((now + lasts).as_millis()).unwrap_or(NEVER)
        });
        self.ends_after_ms.store(ends, Ordering::Relaxed);
        self.under_way.lock().last = Some(Instant::now());
        Ok(lasts)
    }

    /// Returns an error message if `mechanism` differs from the one that the connection
    /// authenticated with.
    pub fn cannot_change_to(&self, mechanism: Mechanism) -> Option<String> {
        let before = self.proven.get()?.mechanism;
        (before != mechanism).then(|| {
            format!(
                "SASL mechanism '{mechanism}' requested by client is not supported for \
                 re-authentication of mechanism '{before}'"
            )
        })
    }

    /// The authenticated principal.
    pub fn principal(&self) -> Option<&Principal> {
        self.proven.get().map(|proven| &proven.principal)
    }

    /// Whether the client authenticated with a delegation token.
    pub fn is_by_token(&self) -> bool {
        self.proven.get().is_some_and(|proven| proven.by_token)
    }

    /// Whether the session has expired.
    pub fn has_ended(&self) -> bool {
        // Most sessions never expire, so avoid reading the clock for them.
        let ends = self.ends_after_ms.load(Ordering::Relaxed);
        ends != NEVER && self.began.elapsed() > Duration::from_millis(ends)
    }

    /// Marks the connection to be closed after the response is sent.
    pub fn refuse(&self) {
        self.is_refused.store(true, Ordering::Relaxed);
    }

    pub fn is_refused(&self) -> bool {
        self.is_refused.load(Ordering::Relaxed)
    }

    /// Marks the connection to be closed without a response, so that the client retries.
    pub fn forget(&self) {
        self.is_outdated.store(true, Ordering::Relaxed);
    }

    pub fn is_outdated(&self) -> bool {
        self.is_outdated.load(Ordering::Relaxed)
    }
}

/// Formats a principal as in Kafka's error message.
fn kafkas(principal: &Principal) -> String {
    principal.as_text().replacen(':', ".", 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proof(user: &str, ends_at_ms: Option<i64>) -> Proof {
        Proof {
            user: user.to_owned(),
            ends_at_ms,
            by_token: false,
            answer: Vec::new(),
        }
    }

    #[test]
    fn the_earlier_end_counts_and_then_it_has_ended() {
        let login = Login::default();
        let lasts = |session_max: Option<u64>, ends_at| {
            let session_max = session_max.map(Duration::from_millis);
            let proven = login.prove(
                Mechanism::Plain,
                &proof("ann", ends_at),
                (session_max, 1000),
            );
            proven.expect("ann").map(|lasts| lasts.as_millis())
        };
        assert_eq!(lasts(None, None), None);
        assert!(!login.has_ended());
        assert_eq!(lasts(Some(5000), None), Some(5000));
        assert_eq!(lasts(Some(5000), Some(3000)), Some(2000));
        assert_eq!(lasts(Some(500), Some(3000)), Some(500));
        assert!(!login.has_ended());
        assert_eq!(lasts(None, Some(900)), Some(0));
        std::thread::sleep(Duration::from_millis(2));
        assert!(login.has_ended());
    }

    #[test]
    fn a_login_is_renewed_as_the_same_user_and_not_at_once() {
        let login = Login::default();
        assert!(login.begin(Mechanism::Plain, false) && login.take().is_some());
        assert!(login.begin(Mechanism::Plain, false));
        assert!(
            !login.begin(Mechanism::Plain, false),
            "an exchange is in progress"
        );
        login.take();
        let prove =
            |user, session_max| login.prove(Mechanism::Plain, &proof(user, None), (session_max, 0));
        assert_eq!(prove("ann", None), Ok(None));
        assert!(
            !login.begin(Mechanism::Plain, false),
            "the session never expires"
        );
        let hour = Some(Duration::from_secs(3600));
        assert_eq!(prove("ann", hour), Ok(hour));
        assert!(!login.begin(Mechanism::Plain, false), "too soon");
        login.under_way.lock().last = Instant::now().checked_sub(RENEWAL_PAUSE);
        assert!(
            !login.begin(Mechanism::Plain, true),
            "raw tokens cannot re-authenticate"
        );
        assert!(login.begin(Mechanism::Plain, false));
        let refused = prove("bob", hour).expect_err("another user");
        assert!(refused.ends_with("from User.ann: User.bob"), "{refused}");
        assert_eq!(login.cannot_change_to(Mechanism::Plain), None);
        assert!(login.cannot_change_to(Mechanism::ScramSha256).is_some());
    }
}
