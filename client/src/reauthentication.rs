//! Tracks a connection's SASL session and reauthenticates before it expires (KIP-368), so that no
//! in-flight request is lost or sent twice.
//!
//! The connection stays open. Other requests wait until reauthentication has completed, and keep
//! their order.

use crate::connection::{Connection, WeakConnection};
use crate::error::Result;
use crate::security::{Sasl, authenticate};
use parking_lot::Mutex;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

/// A broker allows at most one reauthentication per second.
const INTERVAL_MIN: Duration = Duration::from_millis(1_100);
/// The fraction of the session lifetime after which the client reauthenticates. Kafka's clients use
/// 0.85 to 0.95.
const REAUTHENTICATE_FRACTION: f64 = 0.85;
/// For sessions too short to reauthenticate, the fraction after which a new connection takes over.
const RECONNECT_FRACTION: f64 = 0.8;
/// The timeout for the handshake, which queues behind earlier requests such as a JoinGroup that
/// waits for the whole group.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(900);
/// The delay before retrying a failed token fetch.
const TOKEN_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The SASL session of one connection.
#[derive(Debug, Default)]
pub(crate) struct Session {
    /// The time after which no new requests are sent; `None` if the session does not expire.
    ends_at: Mutex<Option<Instant>>,
    renewal: Mutex<Option<JoinHandle<()>>>,
}

impl Drop for Session {
    fn drop(&mut self) {
        if let Some(renewal) = self.renewal.get_mut() {
            renewal.abort();
        }
    }
}

/// Returns the delay until reauthentication, or `None` if the session is too short for it.
fn renewal_after(lifetime: Duration) -> Option<Duration> {
    let delay = lifetime.mul_f64(REAUTHENTICATE_FRACTION);
    (delay >= INTERVAL_MIN).then_some(delay)
}

impl Session {
    pub(crate) fn is_expired(&self) -> bool {
        self.ends_at.lock().is_some_and(|at| at <= Instant::now())
    }

    fn end_after(&self, time: Option<Duration>) {
        *self.ends_at.lock() = time.map(|time| Instant::now() + time);
    }

    /// Records the session lifetime and returns the delay until reauthentication.
    fn begin(&self, lifetime: Option<Duration>) -> Option<Duration> {
        let delay = lifetime.and_then(renewal_after);
        let is_short = delay.is_none();
        self.end_after(lifetime.map(|time| {
            if is_short {
                time.mul_f64(RECONNECT_FRACTION)
            } else {
                time
            }
        }));
        delay
    }
}

/// Authenticates a new connection and schedules its reauthentication. `token` comes from
/// [`Sasl::fetch_token`].
///
/// # Errors
/// Fails if authentication fails.
pub(crate) async fn begin(
    connection: &Connection,
    sasl: &Sasl,
    token: Option<String>,
    limit: Duration,
) -> Result<()> {
    let lifetime = authenticate(connection, sasl, token, [limit; 2]).await?;
    if let Some(delay) = connection.session().begin(lifetime) {
        let renewing = renew(connection.downgrade(), sasl.clone(), limit, delay);
        *connection.session().renewal.lock() = Some(crate::tasks::spawn(renewing));
    }
    Ok(())
}

async fn renew(connection: WeakConnection, sasl: Sasl, limit: Duration, mut delay: Duration) {
    loop {
        sleep(delay).await;
        let token = sasl.fetch_token().await;
        let Some(connection) = connection.upgrade() else {
            return;
        };
        let address = connection.address();
        let token = match token {
            Ok(token) => token,
            // The session stays usable until it expires; the next connection then reports the
            // error.
            Err(error) => {
                tracing::warn!("cannot get a token to reauthenticate with {address}: {error}");
                delay = TOKEN_RETRY_DELAY;
                if connection.session().is_expired() {
                    return;
                }
                continue;
            }
        };
        match reauthenticate(&connection, &sasl, token, limit).await {
            Ok(Some(next)) => delay = next,
            Ok(None) => return,
            Err(error) => {
                tracing::warn!("reauthentication with {address} failed: {error}");
                // Later requests open a new connection, which reports the error.
                connection.session().end_after(Some(Duration::ZERO));
                return;
            }
        }
    }
}

/// Reauthenticates and returns the delay until the next reauthentication, if any.
async fn reauthenticate(
    connection: &Connection,
    sasl: &Sasl,
    token: Option<String>,
    limit: Duration,
) -> Result<Option<Duration>> {
    let exclusive = connection.lock_exclusive()?;
    let limits = [HANDSHAKE_TIMEOUT, limit];
    let lifetime = authenticate(&exclusive, sasl, token, limits).await?;
    Ok(connection.session().begin(lifetime))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock;
    use kafka_protocol::messages::{
        HeartbeatRequest, HeartbeatResponse, SaslAuthenticateRequest, SaslAuthenticateResponse,
        SaslHandshakeRequest, SaslHandshakeResponse,
    };
    use std::sync::Arc;

    #[test]
    fn reauthentication_is_scheduled_before_the_session_expires() {
        let session = Session::default();
        assert!(!session.is_expired());
        let hour = Duration::from_secs(3_600);
        assert_eq!(session.begin(Some(hour)), Some(hour.mul_f64(0.85)));
        assert!(!session.is_expired());
        // Reauthentication is limited to once per second.
        assert_eq!(session.begin(Some(Duration::from_secs(1))), None);
        assert_eq!(session.begin(None), None);
        assert!(session.ends_at.lock().is_none());
        session.end_after(Some(Duration::ZERO));
        assert!(session.is_expired());
    }

    /// A broker accepts no other request between SaslHandshake and SaslAuthenticate.
    #[tokio::test(start_paused = true)]
    async fn other_requests_wait_during_reauthentication() {
        let seen = Arc::new(Mutex::new(String::new()));
        let recorded = seen.clone();
        let config = mock::client(move |incoming| {
            let note = |sign| recorded.lock().push(sign);
            let handshake = incoming.with(|_: SaslHandshakeRequest| {
                note('h');
                SaslHandshakeResponse::default()
            });
            let authenticated = incoming.with(|request: SaslAuthenticateRequest| {
                note(if request.auth_bytes.ends_with(b"secret") {
                    'a'
                } else {
                    '!'
                });
                SaslAuthenticateResponse::default().with_session_lifetime_ms(3_600_000)
            });
            let heartbeat = incoming.with(|_: HeartbeatRequest| {
                note('-');
                HeartbeatResponse::default()
            });
            handshake.or(authenticated).or(heartbeat)
        });
        let sasl = Sasl::plain("ann", "secret");
        let config = config.with_sasl(sasl.clone());
        let connection = Connection::open("mock:9000", &config).await.unwrap();
        let limit = Duration::from_secs(9);
        let beat = async || {
            let request = HeartbeatRequest::default();
            connection.send(4, &request, limit).await.unwrap()
        };
        let prove = async || {
            let again = reauthenticate(&connection, &sasl, None, limit).await;
            assert_eq!(again.unwrap(), renewal_after(Duration::from_secs(3_600)));
        };
        tokio::join!(beat(), prove(), beat(), beat(), prove(), beat());
        assert_eq!(*seen.lock(), "ha-ha--ha-");
    }

    #[tokio::test(start_paused = true)]
    async fn failed_reauthentication_retires_the_connection() {
        let attempts = Arc::new(Mutex::new(0));
        let config = mock::client(move |incoming| {
            let handshake =
                incoming.with(|_: SaslHandshakeRequest| SaslHandshakeResponse::default());
            let authenticated = incoming.with(|_: SaslAuthenticateRequest| {
                let mut attempts = attempts.lock();
                *attempts += 1;
                SaslAuthenticateResponse::default()
                    .with_error_code(if *attempts > 1 { 58 } else { 0 })
                    .with_session_lifetime_ms(3_600_000)
            });
            handshake.or(authenticated)
        });
        let sasl = Sasl::plain("ann", "secret");
        let config = config.with_sasl(sasl.clone());
        let connection = Connection::open("mock:9000", &config).await.unwrap();
        assert!(!connection.is_closed());
        let limit = Duration::from_secs(9);
        renew(connection.downgrade(), sasl, limit, Duration::ZERO).await;
        assert!(connection.is_closed());
    }
}
