//! The SASL authentication phase of a connection. No other request is served before it completes,
//! and its time and memory are limited.
//!
//! The client sends its SASL messages in SaslAuthenticate requests or, after SaslHandshake version
//! 0, as raw length-prefixed frames.

use super::connection::Clients;
use super::dispatch;
use super::frame::{self, FrameError};
use super::wire::reply::Reply;
use crate::acl::Principal;
use crate::broker::Broker;
use crate::config::Mechanism;
use crate::connections::memory::Lease;
use crate::connections::{Connection, Credential};
use crate::listeners::login::Gate;
use crate::listeners::session::Session;
use crate::security::sasl::{Exchange, Knowledge, Proof, Refusal, Step};
use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidelog_net::{ReadHalf, WriteHalf};
use tidelog_values::clock::now_ms;
use tokio::io::AsyncWriteExt;
use tokio::time::{sleep, timeout};

/// A client that has not authenticated by then is deliberately slow or gone.
const LIMIT: Duration = Duration::from_secs(30);
/// More than any client needs: two for versions, one for the mechanism and three to authenticate.
const MESSAGES_MAX: usize = 16;

/// The outcome of one SASL message from a client.
pub enum Heard {
    Answer(Vec<u8>),
    /// The final server message, and the session lifetime if it is limited.
    LoggedIn(Vec<u8>, Option<Duration>),
    /// The error in Kafka's wording, which reveals no secrets.
    Refused(String),
    /// No SASL exchange is in progress.
    OutOfTurn,
}

/// Authenticates a new client and returns its session.
pub async fn log_in(
    halves: (&mut ReadHalf, &mut WriteHalf),
    session: Session,
    connection: &Arc<Connection>,
    gate: &Gate,
    clients: &Clients,
) -> Option<Session> {
    let session = Arc::new(session);
    let limit = LIMIT.min(session.listener.idle_max);
    // Boxed, so that the connection's future does not keep this memory for its whole life.
    let talk = Box::pin(talk(halves, &session, connection, gate, clients));
    let talked = timeout(limit, talk).await;
    let reason = match talked {
        Ok(Ok(Some(principal))) => return Some(session.of(principal)),
        // The client disconnected or was sent an error.
        Ok(Ok(None)) => None,
        Ok(Err(reason)) => Some(reason),
        Err(_) => Some(format!("the client did not authenticate within {limit:?}")),
    };
    // Many clients disconnect as soon as they learn that their token is invalid.
    let left = session.login.as_ref().and_then(|login| login.take());
    let by = left.as_ref().map_or("", |left| left.mechanism().name());
    if let Some(Refusal { user, reason, .. }) = left.and_then(Exchange::into_refusal) {
        note_refusal(&clients.broker, &session, (&user, by), &reason);
    } else if let Some(reason) = reason {
        note_refusal(&clients.broker, &session, ("", by), &reason);
    }
    None
}

async fn talk(
    (read, write): (&mut ReadHalf, &mut WriteHalf),
    session: &Arc<Session>,
    connection: &Arc<Connection>,
    gate: &Gate,
    clients: &Clients,
) -> Result<Option<Principal>, String> {
    let Some(login) = session.login.as_deref() else {
        return Ok(None);
    };
    for _ in 0..MESSAGES_MAX {
        let (frame, _memory) = match read_frame(read, connection, gate, &clients.broker).await {
            Ok(frame) => frame,
            Err(FrameError::Disconnected) => return Ok(None),
            Err(error) => return Err(error.to_string()),
        };
        let written = if login.is_bare() {
            let answer = match hear(&clients.broker, session, connection, &frame).await {
                Heard::Answer(answer) | Heard::LoggedIn(answer, _) => answer,
                // Raw frames cannot carry an error.
                Heard::Refused(_) | Heard::OutOfTurn => return Ok(None),
            };
            let length = u32::try_from(answer.len()).unwrap_or(0).to_be_bytes();
            write.write_all(&[&length, &*answer].concat()).await
        } else {
            let reply = answer(clients, session, connection, frame).await?;
            if login.is_outdated() {
                return Ok(None);
            }
            write.write_pieces(reply.into_buffers()).await
        };
        if written.is_err() || write.flush().await.is_err() || login.is_refused() {
            return Ok(None);
        }
        if let Some(principal) = login.principal() {
            return Ok(Some(principal.clone()));
        }
    }
    Err(format!(
        "the client did not authenticate within {MESSAGES_MAX} messages"
    ))
}

/// Handles one of the few requests that are allowed before authentication.
async fn answer(
    clients: &Clients,
    session: &Arc<Session>,
    connection: &Arc<Connection>,
    frame: Bytes,
) -> Result<Reply, String> {
    let key = frame.first_chunk().copied().map(i16::from_be_bytes);
    let api = key.and_then(|key| ApiKey::try_from(key).ok());
    match api {
        Some(ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate) => {}
        Some(other) => return Err(format!("the client sent {other:?} before authenticating")),
        None => return Err("the client does not use the Kafka protocol".to_owned()),
    }
    let started = dispatch::start(clients, session, connection, dispatch::parse(frame)?)?;
    let reply = started.answer.await.map_err(|error| error.to_string())?;
    let reply = reply.unwrap_or_default();
    let took = started.began.elapsed();
    let metrics = &clients.broker.metrics;
    metrics.request(started.api, took, started.bytes, reply.len());
    Ok(reply)
}

/// Reads one message. It is charged to a separate pool, so that unauthenticated clients cannot
/// delay the requests of others.
async fn read_frame(
    read: &mut ReadHalf,
    connection: &Connection,
    gate: &Gate,
    broker: &Broker,
) -> Result<(Bytes, Lease), FrameError> {
    let max = gate.settings.receive_bytes_max;
    let length = frame::read_length(read, "sasl.server.max.receive.size", max).await?;
    let pool = &broker.request_memory.logins;
    frame::read_body(read, length, pool, &connection.frame_reserve).await
}

/// Processes a client's SASL message, for the initial authentication or a re-authentication. A
/// rejection is delayed.
pub async fn hear(
    broker: &Broker,
    session: &Session,
    connection: &Connection,
    message: &[u8],
) -> Heard {
    let (Some(gate), Some(login)) = (&session.listener.login, &session.login) else {
        return Heard::OutOfTurn;
    };
    let Some(mut exchange) = login.take() else {
        if login.principal().is_none() {
            let reason = "the client sent credentials before selecting a SASL mechanism";
            refuse(broker, session, ("", ""), reason).await;
        }
        return Heard::OutOfTurn;
    };
    let mechanism = exchange.mechanism();
    let is_renewal = login.principal().is_some();
    let refusal = if let Some(reason) = login.cannot_change_to(mechanism) {
        (String::new(), reason.clone(), reason)
    } else {
        let knowledge = Knowledge {
            image: &broker.cluster.metadata.load_full(),
            passwords: &broker.passwords,
            token_secret: broker
                .cluster
                .config
                .fixed
                .delegation_token_secret_key
                .reveal(),
            bearers: gate.bearers.as_ref(),
        };
        match exchange.next(&knowledge, message).await {
            Step::Answer(answer) => {
                if mechanism.is_by_password() {
                    connection.set_scram_name(scram_name(message));
                }
                login.go_on(exchange);
                return Heard::Answer(answer);
            }
            Step::LoggedIn(proof) => {
                let times = (gate.settings.session_max, now_ms());
                match login.prove(mechanism, &proof, times) {
                    Ok(lasts) => {
                        connection.set_credential(credential(connection, mechanism, &proof));
                        let counted = if is_renewal {
                            &gate.renewed
                        } else {
                            &gate.accepted
                        };
                        counted.fetch_add(1, Ordering::Relaxed);
                        let principal = Principal::named(&proof.user);
                        let at = (session.peer, &*session.listener);
                        broker.audit.login(&principal, at, mechanism.name(), Ok(()));
                        return Heard::LoggedIn(proof.answer, lasts);
                    }
                    Err(reason) => (proof.user, reason.clone(), reason),
                }
            }
            Step::Refused(Refusal { user, reason, told }) => {
                let again = if is_renewal { "re-" } else { "" };
                let usual = || {
                    format!(
                        "Authentication failed during {again}authentication due to invalid \
                         credentials with SASL mechanism {mechanism}"
                    )
                };
                (user, reason, told.map_or_else(usual, str::to_owned))
            }
        }
    };
    let (user, reason, told) = refusal;
    refuse(broker, session, (&user, mechanism.name()), &reason).await;
    // A rejected client may give up for good. The password may just have been set through another
    // broker, and reached this one during the delay.
    if exchange.is_outdated(&user, &broker.cluster.metadata.load()) {
        login.forget();
    }
    Heard::Refused(told)
}

/// The name in a valid SCRAM client-first message, `n,,n=NAME,r=NONCE`. It is used only for token
/// IDs, which have no characters that SCRAM escapes.
fn scram_name(first_message: &[u8]) -> String {
    let attribute = first_message.split(|byte| *byte == b',').nth(2);
    let name = attribute.and_then(|attribute| attribute.strip_prefix(b"n="));
    String::from_utf8_lossy(name.unwrap_or_default()).into_owned()
}

/// The metadata entry whose removal ends the connection.
fn credential(connection: &Connection, mechanism: Mechanism, proof: &Proof) -> Option<Credential> {
    let scram_name = connection.take_scram_name();
    match proof.by_token {
        true => Some(Credential::Token(scram_name)),
        false => (mechanism.is_by_password()).then(|| Credential::User(proof.user.clone())),
    }
}

/// Records a failed authentication and delays the response. This slows down guessing without
/// affecting other clients.
pub async fn refuse(broker: &Broker, session: &Session, who: (&str, &str), reason: &str) {
    note_refusal(broker, session, who, reason);
    if let Some(login) = &session.login {
        login.refuse();
    }
    if let Some(gate) = &session.listener.login {
        sleep(gate.settings.refusal_delay).await;
    }
}

fn note_refusal(broker: &Broker, session: &Session, (user, by): (&str, &str), reason: &str) {
    if let Some(gate) = &session.listener.login {
        gate.refused.fetch_add(1, Ordering::Relaxed);
    }
    let principal = match user {
        "" => session.principal.clone(),
        user => Principal::named(user),
    };
    let at = (session.peer, &*session.listener);
    broker.audit.login(&principal, at, by, Err(reason));
}

/// Whether a request arrives after the client's SASL session has expired and is not a
/// re-authentication. The connection is then closed without a response.
pub fn has_ended(session: &Session, request: &[u8]) -> bool {
    let Some(login) = &session.login else {
        return false;
    };
    if login.is_refused() || !login.has_ended() {
        return login.is_refused();
    }
    let renews = [ApiKey::SaslHandshake, ApiKey::SaslAuthenticate];
    let is_renewal = renews.into_iter().any(|api| asks_for(api, request));
    if let Some(gate) = session.listener.login.as_ref().filter(|_| !is_renewal) {
        gate.expired.fetch_add(1, Ordering::Relaxed);
        tracing::debug!(%session, "closing a connection: its SASL session has expired");
    }
    !is_renewal
}

/// Whether this request authenticates the client, so that later requests depend on its outcome.
pub fn is_proof(session: &Session, request: &[u8]) -> bool {
    session.login.is_some() && asks_for(ApiKey::SaslAuthenticate, request)
}

fn asks_for(api: ApiKey, request: &[u8]) -> bool {
    request.starts_with(&(api as i16).to_be_bytes())
}
