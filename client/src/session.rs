//! How long a broker believes who a connection is for, and proving it again before that ends
//! (KIP-368), so that nothing on its way is lost or sent twice.
//!
//! The connection goes on: its other requests wait until the broker has answered, and keep their
//! order.

use crate::connection::{Connection, WeakConnection};
use crate::error::Result;
use crate::security::{Sasl, authenticate};
use parking_lot::Mutex;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

/// A broker takes no proof more often than once a second.
const APART_MIN: Duration = Duration::from_millis(1_100);
/// How much of a session passes before the name is proved again; Kafka's clients take 0.85 to 0.95.
const PART_BEFORE_RENEWAL: f64 = 0.85;
/// The same for sessions that are too short for that: another connection takes over.
const PART_BEFORE_NEXT: f64 = 0.8;
/// A proof waits for the answers before it, and a member may wait for its whole group.
const ANSWERS_BEFORE_MAX: Duration = Duration::from_secs(900);
/// Before a token is asked for again that could not be had.
const TOKEN_PAUSE: Duration = Duration::from_secs(1);

/// The session of one connection.
#[derive(Debug, Default)]
pub(crate) struct Session {
    /// Nothing new is to be sent after this; None: there is no end.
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

/// When to prove the name again; None: the session is too short for that.
fn renewal_after(lifetime: Duration) -> Option<Duration> {
    let pause = lifetime.mul_f64(PART_BEFORE_RENEWAL);
    (pause >= APART_MIN).then_some(pause)
}

impl Session {
    pub(crate) fn is_over(&self) -> bool {
        self.ends_at.lock().is_some_and(|at| at <= Instant::now())
    }

    fn end_after(&self, time: Option<Duration>) {
        *self.ends_at.lock() = time.map(|time| Instant::now() + time);
    }

    /// Notes how long the broker believes the client, and how long there is until the next proof.
    fn begin(&self, lifetime: Option<Duration>) -> Option<Duration> {
        let pause = lifetime.and_then(renewal_after);
        let is_short = pause.is_none();
        self.end_after(lifetime.map(|time| {
            if is_short {
                time.mul_f64(PART_BEFORE_NEXT)
            } else {
                time
            }
        }));
        pause
    }
}

/// Proves the name on a new connection, and again for as long as it lives. `token` is what
/// [`Sasl::fetch_token`] gave.
///
/// # Errors
/// When the broker does not believe it.
pub(crate) async fn begin(
    connection: &Connection,
    sasl: &Sasl,
    token: Option<String>,
    limit: Duration,
) -> Result<()> {
    let lifetime = authenticate(connection, sasl, token, [limit; 2]).await?;
    if let Some(pause) = connection.session().begin(lifetime) {
        let renewing = renew(connection.downgrade(), sasl.clone(), limit, pause);
        *connection.session().renewal.lock() = Some(tokio::spawn(renewing));
    }
    Ok(())
}

async fn renew(connection: WeakConnection, sasl: Sasl, limit: Duration, mut pause: Duration) {
    loop {
        sleep(pause).await;
        let token = sasl.fetch_token().await;
        let Some(connection) = connection.upgrade() else {
            return;
        };
        let address = connection.address();
        let token = match token {
            Ok(token) => token,
            // The session goes on until its end, and the next connection tells of it.
            Err(error) => {
                tracing::warn!("no token for {address}: {error}");
                pause = TOKEN_PAUSE;
                if connection.session().is_over() {
                    return;
                }
                continue;
            }
        };
        match prove_again(&connection, &sasl, token, limit).await {
            Ok(Some(next)) => pause = next,
            Ok(None) => return,
            Err(error) => {
                tracing::warn!("{address} does not believe the client again: {error}");
                // What comes next is told why by a new connection.
                connection.session().end_after(Some(Duration::ZERO));
                return;
            }
        }
    }
}

/// How long there is until the next proof, if there is to be one.
async fn prove_again(
    connection: &Connection,
    sasl: &Sasl,
    token: Option<String>,
    limit: Duration,
) -> Result<Option<Duration>> {
    let turn = connection.take_turn()?;
    let limits = [ANSWERS_BEFORE_MAX, limit];
    let lifetime = authenticate(&turn, sasl, token, limits).await?;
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
    fn a_name_is_proved_again_before_the_session_ends() {
        let session = Session::default();
        assert!(!session.is_over());
        let hour = Duration::from_secs(3_600);
        assert_eq!(session.begin(Some(hour)), Some(hour.mul_f64(0.85)));
        assert!(!session.is_over());
        // Nobody may prove it more often than once a second.
        assert_eq!(session.begin(Some(Duration::from_secs(1))), None);
        assert_eq!(session.begin(None), None);
        assert!(session.ends_at.lock().is_none());
        session.end_after(Some(Duration::ZERO));
        assert!(session.is_over());
    }

    /// A broker takes nothing else between the two requests of a proof.
    #[tokio::test(start_paused = true)]
    async fn other_requests_wait_while_the_name_is_proved_again() {
        let seen = Arc::new(Mutex::new(String::new()));
        let noted = seen.clone();
        let config = mock::client(move |asked| {
            let note = |sign| noted.lock().push(sign);
            let shaken = asked.with(|_: SaslHandshakeRequest| {
                note('h');
                SaslHandshakeResponse::default()
            });
            let believed = asked.with(|request: SaslAuthenticateRequest| {
                note(if request.auth_bytes.ends_with(b"secret") {
                    'a'
                } else {
                    '!'
                });
                SaslAuthenticateResponse::default().with_session_lifetime_ms(3_600_000)
            });
            let beaten = asked.with(|_: HeartbeatRequest| {
                note('-');
                HeartbeatResponse::default()
            });
            shaken.or(believed).or(beaten)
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
            let again = prove_again(&connection, &sasl, None, limit).await;
            assert_eq!(again.unwrap(), renewal_after(Duration::from_secs(3_600)));
        };
        tokio::join!(beat(), prove(), beat(), beat(), prove(), beat());
        assert_eq!(*seen.lock(), "ha-ha--ha-");
    }

    #[tokio::test(start_paused = true)]
    async fn who_is_not_believed_again_gets_another_connection() {
        let proofs = Arc::new(Mutex::new(0));
        let config = mock::client(move |asked| {
            let shaken = asked.with(|_: SaslHandshakeRequest| SaslHandshakeResponse::default());
            let believed = asked.with(|_: SaslAuthenticateRequest| {
                let mut proofs = proofs.lock();
                *proofs += 1;
                SaslAuthenticateResponse::default()
                    .with_error_code(if *proofs > 1 { 58 } else { 0 })
                    .with_session_lifetime_ms(3_600_000)
            });
            shaken.or(believed)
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
