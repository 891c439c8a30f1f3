//! The beginning of a connection where clients log in: nothing else is answered before, and it may
//! take little time and memory.
//!
//! What a client proves itself with comes in SaslAuthenticate requests or, after a SaslHandshake of
//! version 0, as it is, behind its length.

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

/// A client that has not logged in by then is slow on purpose, or gone.
const LIMIT: Duration = Duration::from_secs(30);
/// More than any client needs: two for versions, one for the mechanism, three to prove itself.
const MESSAGES_MAX: usize = 16;

/// What a client hears after a message by which it proves who it is.
pub enum Heard {
    Answer(Vec<u8>),
    /// The second: how long the login holds, if not for good.
    LoggedIn(Vec<u8>, Option<Duration>),
    /// In Kafka's words, which tell no secrets.
    Refused(String),
    /// There is no exchange under way.
    OutOfTurn,
}

/// Lets a new client log in; returns the session that is to go on.
pub async fn log_in(
    halves: (&mut ReadHalf, &mut WriteHalf),
    session: Session,
    connection: &Arc<Connection>,
    gate: &Gate,
    clients: &Clients,
) -> Option<Session> {
    let session = Arc::new(session);
    let limit = LIMIT.min(session.listener.idle_max);
    // In a box: the connection would have the room for it as long as it lives.
    let talk = Box::pin(talk(halves, &session, connection, gate, clients));
    let talked = timeout(limit, talk).await;
    let reason = match talked {
        Ok(Ok(Some(principal))) => return Some(session.of(principal)),
        // It has left, or heard why not.
        Ok(Ok(None)) => None,
        Ok(Err(reason)) => Some(reason),
        Err(_) => Some(format!("it has not logged in within {limit:?}")),
    };
    // Many a client leaves as soon as it hears that its token is no good.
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
                // Without headers there is no way to say more.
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
    Err(format!("it has not logged in with {MESSAGES_MAX} messages"))
}

/// Answers one of the few requests that are good for something before a login.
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
        Some(other) => return Err(format!("it asks for {other:?} before it has logged in")),
        None => return Err("it does not speak Kafka's protocol".to_owned()),
    }
    let started = dispatch::start(clients, session, connection, dispatch::parse(frame)?)?;
    let reply = started.answer.await.map_err(|error| error.to_string())?;
    let reply = reply.unwrap_or_default();
    let took = started.began.elapsed();
    let metrics = &clients.broker.metrics;
    metrics.request(started.api, took, started.bytes, reply.len());
    Ok(reply)
}

/// One message. It is charged to a pool of its own, so that unauthenticated clients cannot delay
/// the requests of others.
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

/// Takes what a client says to prove who it is, at the beginning or to renew its login. Whoever is
/// refused waits for a while.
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
            let reason = "it proves itself before it has named a mechanism";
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
    // Whoever is refused may give up for good. Another broker may have taken the password just
    // before, and this one hears of it a moment later.
    if exchange.is_outdated(&user, &broker.cluster.metadata.load()) {
        login.forget();
    }
    Heard::Refused(told)
}

/// The name in a valid first message of SCRAM, `n,,n=NAME,r=NONCE`. Only token ids are used, which
/// have no characters that SCRAM escapes.
fn scram_name(first_message: &[u8]) -> String {
    let attribute = first_message.split(|byte| *byte == b',').nth(2);
    let name = attribute.and_then(|attribute| attribute.strip_prefix(b"n="));
    String::from_utf8_lossy(name.unwrap_or_default()).into_owned()
}

/// The entry of the metadata whose removal ends the connection.
fn credential(connection: &Connection, mechanism: Mechanism, proof: &Proof) -> Option<Credential> {
    let scram_name = connection.take_scram_name();
    match proof.by_token {
        true => Some(Credential::Token(scram_name)),
        false => (mechanism.is_by_password()).then(|| Credential::User(proof.user.clone())),
    }
}

/// Notes that a client is refused, and has it wait: guessing takes time, and nobody else's.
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

/// Whether a request comes after the end of its client's login, and does not renew it: the
/// connection is over then, without an answer.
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
        tracing::debug!(%session, "closing a connection: its login has ended");
    }
    !is_renewal
}

/// Whether a client says by this request who it is, so that what comes next is judged by that.
pub fn is_proof(session: &Session, request: &[u8]) -> bool {
    session.login.is_some() && asks_for(ApiKey::SaslAuthenticate, request)
}

fn asks_for(api: ApiKey, request: &[u8]) -> bool {
    request.starts_with(&(api as i16).to_be_bytes())
}
