//! Passes a session from one owner to the next. The keyed store fences the previous owner, so the
//! new owner waits for it only to avoid repeated deliveries.

use super::owned::{RETRY_DELAY, Session, key};
use super::state::State;
use super::{discards, groups};
use crate::codec::Reason;
use crate::failure::{Failure, Result};
use crate::server::Server;
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tidelog_messaging::catalog::ConnectionId;
use tidelog_messaging::{Claim, Claimed, MQTT_SESSIONS, MqttDiscard};
use tokio::time::{Instant, sleep, timeout_at};

/// The call that tells a connection to close. Any other call only checks that the connection
/// exists.
pub const TAKE_OVER: Bytes = Bytes::from_static(b"mqtt-take-over");
/// The time that a connection has to save and release its session when it is taken over.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);
const HANDOVER_POLL_MAX: Duration = Duration::from_millis(100);
const CONCURRENT_REAPS: usize = 256;

/// Makes a new connection the owner of the session, and closes the previous connection.
pub async fn take_over(
    server: &Arc<Server>,
    client_id: &str,
    user: &str,
    owner: ConnectionId,
) -> Result<Session> {
    let mut claim = Claim {
        owner,
        replaces: None,
        user: Some(user),
    };
    let (mut deadline, mut pause) = (None, Duration::from_millis(2));
    loop {
        let holder = match server.core.claim_entry(key(client_id), claim).await? {
            Claimed::Granted(fields) => {
                let is_blank = fields.is_empty() && claim.replaces.is_none();
                let mut session = Session::claimed(server, client_id, owner, fields)?;
                (session.is_blank, session.user) = (is_blank, user.to_owned());
                return Ok(session);
            }
            Claimed::Refused => {
                return Err(Failure::new(
                    Reason::NOT_AUTHORIZED,
                    "the client id belongs to another user",
                ));
            }
            Claimed::Full => return Err(Failure::sessions_full()),
            Claimed::HeldBy(holder) => holder,
        };
        let deadline = *deadline.get_or_insert_with(|| Instant::now() + HANDOVER_TIMEOUT);
        match timeout_at(deadline, server.core.call(holder, TAKE_OVER)).await {
            Ok(Ok(Some(_))) if Instant::now() < deadline => {
                sleep(pause).await;
                pause = HANDOVER_POLL_MAX.min(2 * pause);
                continue;
            }
            Ok(Ok(_)) => {}
            _ => drop(tokio::spawn(close_when_reachable(server.clone(), holder))),
        }
        claim.replaces = Some(holder);
    }
}

/// Repeats the call that closes a connection until the call succeeds. This ends at the latest when
/// the broker session of that connection ends.
async fn close_when_reachable(server: Arc<Server>, connection: ConnectionId) {
    while server.core.call(connection, TAKE_OVER).await.is_err() {
        sleep(RETRY_DELAY).await;
    }
}

/// Publishes delayed wills and the wills of failed brokers' clients, and deletes expired sessions.
/// Every broker must run this future, even if it has no MQTT listeners.
pub fn reap_sessions(server: Arc<Server>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        tokio::join!(reap_due(server.clone()), follow_deletions(server));
    })
}

/// Cleans up after the sessions that the broker has deleted without their owners: it leaves their
/// shared subscriptions, and counts their undelivered messages.
async fn follow_deletions(server: Arc<Server>) {
    let mut deleted = server.core.deleted_entries(MQTT_SESSIONS);
    while let Some((client_id, fields)) = deleted.recv().await {
        let Ok(state) = State::decode(fields) else {
            continue;
        };
        let (user, member) = (
            state.lifetime.user.clone(),
            groups::member(&client_id, None),
        );
        let shared = groups::shared(&state.subscriptions);
        let filters: Vec<String> = shared.map(|(filter, _)| filter.clone()).collect();
        for filter in filters {
            // A failure is ignored, because the shared subscription also ends when it has been idle
            // for long enough.
            let _ = groups::leave(&server, &user, &filter, member).await;
        }
        let names = (client_id.as_str(), user.as_str());
        if let Some(backlog) =
            discards::of_session(&server, names, state, MqttDiscard::SessionDeleted)
        {
            backlog.count(server.clone()).await;
        }
    }
}

fn reap_due(server: Arc<Server>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let (server, mut due) = (&server, server.core.due_entries(MQTT_SESSIONS));
        let (mut running, mut client_ids) = (FuturesUnordered::new(), HashSet::new());
        let attempt = |client_id: String| async move {
            if let Err(failure) = reap(server, &client_id).await {
                tracing::debug!(
                    "cannot settle MQTT session {client_id:?}; will retry: {}",
                    failure.text
                );
            }
            client_id
        };
        loop {
            tokio::select! {
                Some(client_id) = due.recv(), if running.len() < CONCURRENT_REAPS => {
                    if client_ids.insert(client_id.clone()) {
                        running.push(attempt(client_id));
                    }
                }
                Some(client_id) = running.next() => drop(client_ids.remove(&client_id)),
                else => return,
            }
        }
    })
}

async fn reap(server: &Arc<Server>, client_id: &str) -> Result<()> {
    let (core, owner) = (&server.core, server.core.new_owner().await?);
    let mut claim = Claim {
        owner,
        replaces: None,
        user: None,
    };
    loop {
        match core.claim_entry(key(client_id), claim).await? {
            Claimed::Granted(fields) => {
                Session::claimed(server, client_id, owner, fields)?
                    .release()
                    .await;
                return Ok(());
            }
            Claimed::HeldBy(holder) if core.call(holder, Bytes::new()).await?.is_none() => {
                claim.replaces = Some(holder)
            }
            _ => return Ok(()),
        }
    }
}
