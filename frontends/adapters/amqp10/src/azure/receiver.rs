//! Receives from a queue, a subscription or a session of Service Bus. A message lock is a strict
//! timed lease of the core.

use super::completions::Completions;
use super::entity::{Entity, RECEIVE_DISABLED, SessionLocks, lock_token, session_fault};
use crate::codec::Item;
use crate::error::{NOT_ALLOWED, Result, fault};
use crate::node::{Attach, FILTER, Outgoing, Peer, Receipt, Settled, Settlement, Source, throttle};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidelog_amqp_base::destination::Caller;
use tidelog_messaging::record::encode_table;
use tidelog_messaging::{
    ANNOTATION_BYTES_MAX, Error, LeaseChange, LeaseToken, MessageState, ReceiveOptions,
    SessionChange, SessionLock,
};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

const SESSION_FILTER: &str = "com.microsoft:session-filter";
const SESSION_POLL: Duration = Duration::from_millis(200);
const SESSION_WAIT_MAX_MS: u32 = 60_000;
const RECEIVE_WAIT: Duration = Duration::from_secs(60);
const RECEIVE_MESSAGES_MAX: u32 = 1000;
const RECEIVE_BYTES: u64 = 1 << 20;
/// The minimum time for which a lock lasts once its transaction has begun to commit.
const COMMIT_LOCK: Duration = Duration::from_secs(30);
/// The Unix epoch in the ticks of .NET, which last 100 ns.
const EPOCH_TICKS: i64 = 621_355_968_000_000_000;

struct Receiver {
    entity: Entity,
    is_locking: bool,
    session: Option<SessionLock>,
    locks: SessionLocks,
    throttled_until: Mutex<Instant>,
    /// By partition, so that one without a leader does not delay the others.
    completions: Mutex<BTreeMap<i32, Completions<LeaseToken>>>,
}

pub async fn open(
    peer: &Peer,
    entity: Entity,
    locks: &SessionLocks,
    attach: &mut Attach,
) -> Result<Arc<dyn Source>> {
    let (name, filter) = (
        entity.name(),
        attach.terminus.at(FILTER).find(SESSION_FILTER),
    );
    let refused = |reason: &str| {
        Err(fault(
            NOT_ALLOWED,
            format!("{reason} The entity is '{name}'."),
        ))
    };
    entity.check_status(RECEIVE_DISABLED)?;
    let settings = &entity.queue.settings;
    if settings.delivery_limit.is_some()
        && settings.forwarding.is_none()
        && let Err(refusal) = entity.provide_dead_letter_queue().await
    {
        // The link still opens. The queue then drops a message at its delivery limit, as it does
        // for other protocols.
        tracing::debug!("{}", refusal.description);
    }
    let session = match (filter, entity.requires_session()) {
        _ if entity.queue.is_service_bus_topic() => {
            return refused("Cannot open a Topic client for receiving: use a subscription.");
        }
        _ if settings.forwarding.is_some() => {
            return refused(
                "Cannot create a message receiver on an entity with auto-forwarding enabled.",
            );
        }
        (None, true) => {
            return refused(
                "It is not possible for an entity that requires sessions to create a non-sessionful \
                 message receiver.",
            );
        }
        (Some(_), false) => {
            return refused(
                "A sessionful message receiver cannot be created on an entity that does not require \
                 sessions.",
            );
        }
        (None, false) => None,
        (Some(filter), true) => {
            Some(lock_session(peer, &entity, filter.bare().text(), attach).await?)
        }
    };
    if let Some(lock) = &session {
        let id = Item::from(&*String::from_utf8_lossy(&lock.key));
        // A filter is a described value (AMQP 1.0, section 3.5.8), but most SDKs send and expect a
        // bare one, so the response has the form of the request.
        let accepted = match filter {
            Some(Item::Described(requested)) => {
                Item::Described(Box::new((requested.0.clone(), id)))
            }
            _ => id,
        };
        attach
            .terminus
            .set(FILTER, Item::fields(vec![(SESSION_FILTER, accepted)]));
        let ticks = Item::I64(EPOCH_TICKS + entity.locked_until_ms() * 10_000);
        attach.response_properties = Item::fields(vec![("com.microsoft:locked-until-utc", ticks)]);
        locks
            .lock()
            .insert((entity.queue.id, lock.key.clone()), lock.clone());
    }
    Ok(Arc::new(Receiver {
        entity,
        is_locking: !attach.is_presettled,
        session,
        locks: locks.clone(),
        throttled_until: Instant::now().into(),
        completions: Mutex::default(),
    }))
}

/// Returns a source without a link, through which a transaction settles messages by their lock
/// tokens.
pub fn of_locked_messages(entity: Entity) -> Arc<dyn Source> {
    Arc::new(Receiver {
        entity,
        is_locking: true,
        session: None,
        locks: SessionLocks::default(),
        throttled_until: Instant::now().into(),
        completions: Mutex::default(),
    })
}

impl Receiver {
    fn tokens(&self, receipts: &[Receipt]) -> Vec<LeaseToken> {
        let token = |receipt: &Receipt| LeaseToken {
            queue: self.entity.queue.id,
            generation: receipt.generation,
            delivery: receipt.id,
        };
        receipts.iter().map(token).collect()
    }
}

async fn lock_session(
    peer: &Peer,
    entity: &Entity,
    id: Option<&str>,
    attach: &Attach,
) -> Result<SessionLock> {
    let Caller { core, client } = &entity.caller;
    let wait_ms = attach
        .properties
        .get("com.microsoft:timeout")
        .uint()
        .unwrap_or(u32::MAX);
    let deadline = Instant::now() + Duration::from_millis(wait_ms.min(SESSION_WAIT_MAX_MS).into());
    while peer.status.consumers.lock().contains_key(&attach.serial) {
        let key = id.map(|id| Bytes::from(id.to_owned()));
        match (
            core.lock_session(client, entity.name(), key, entity.lock_duration())
                .await?,
            id,
        ) {
            (Some(lock), _) => return Ok(lock),
            (None, Some(id)) => {
                return Err(fault(
                    "com.microsoft:session-cannot-be-locked",
                    format!(
                        "The requested session '{id}' cannot be accepted. It may be locked by another receiver."
                    ),
                ));
            }
            (None, None) if Instant::now() + SESSION_POLL > deadline => break,
            (None, None) => sleep(SESSION_POLL).await,
        }
    }
    Err(fault(
        "com.microsoft:timeout",
        "no session has become available",
    ))
}

impl Source for Receiver {
    fn fetch(&self, messages: u32, waits: bool) -> BoxFuture<'_, Result<Vec<Outgoing>>> {
        Box::pin(async move {
            let pause = *self.throttled_until.lock() - Instant::now();
            throttle(pause).await;
            let (entity, Caller { core, client }) = (&self.entity, &self.entity.caller);
            entity.check_status(RECEIVE_DISABLED)?;
            let options = ReceiveOptions {
                messages: messages.min(RECEIVE_MESSAGES_MAX),
                bytes: RECEIVE_BYTES,
                lease: entity.lock_duration(),
                wait: if waits { RECEIVE_WAIT } else { Duration::ZERO },
                attempt_id: None,
                window: None,
            };
            let received = match &self.session {
                Some(lock) => core
                    .receive_in_session(client, entity.name(), lock, options)
                    .await
                    .map_err(session_fault)?,
                None => core.receive(client, entity.name(), options).await?,
            };
            *self.throttled_until.lock() = Instant::now() + received.throttle;
            let all = received
                .messages
                .into_iter()
                .map(|(token, delivery)| Outgoing {
                    receipt: Some(Receipt {
                        id: token.delivery,
                        generation: token.generation,
                    }),
                    tag: Some(
                        Uuid::from_bytes(lock_token(token))
                            .to_bytes_le()
                            .to_vec()
                            .into(),
                    ),
                    payload: entity
                        .render(delivery, MessageState::Leased, self.is_locking)
                        .encode(),
                });
            Ok(all.collect())
        })
    }

    fn settle(&self, receipts: Vec<Receipt>, how: &Settlement) -> Settled {
        let (entity, tokens, how) = (self.entity.clone(), self.tokens(&receipts), how.clone());
        let is_completion = how == Settlement::Accept;
        let settle = move |tokens: Vec<LeaseToken>| -> Settled {
            Box::pin(async move { entity.settle(&tokens, how).await })
        };
        if is_completion && let [token] = tokens[..] {
            let mut completions = self.completions.lock();
            let of_partition = completions.entry(token.delivery.partition).or_default();
            return of_partition.add(token, settle);
        }
        settle(tokens)
    }

    /// Fails in the cases in which the settlement would fail. It renews the locks, which proves
    /// that the client still holds them.
    fn prepare<'a>(
        &'a self,
        receipts: &'a [Receipt],
        how: &'a Settlement,
    ) -> BoxFuture<'a, Result> {
        Box::pin(async move {
            if let Settlement::Reject(annotations) | Settlement::Modify { annotations, .. } = how
                && encode_table(annotations).len() > ANNOTATION_BYTES_MAX
            {
                let reason =
                    format!("annotations may have {ANNOTATION_BYTES_MAX} bytes for a message");
                return Err(Error::Invalid(reason).into());
            }
            if matches!(how, Settlement::Reject(_)) {
                self.entity.provide_dead_letter_queue().await?;
            }
            let renewal = [LeaseChange::Extend(
                self.entity.lock_duration().max(COMMIT_LOCK),
            )];
            let mut refusals = self.entity.change(&self.tokens(receipts), &renewal).await?;
            refusals.pop().map_or(Ok(()), |(_, fault)| Err(fault))
        })
    }

    fn keeps_locks_after_rollback(&self) -> bool {
        true
    }

    /// Unlocks the link's session, if it has one. The locks of messages outlive the link, unless
    /// they belong to that session.
    fn close(&self, _: Vec<Receipt>, _is_final: bool) -> BoxFuture<'_, Result> {
        Box::pin(async move {
            if let Some(lock) = &self.session {
                self.locks.lock().retain(|_, other| other != lock);
                let Caller { core, client } = &self.entity.caller;
                core.change_session(client, self.entity.name(), lock, SessionChange::Unlock)
                    .await?;
            }
            Ok(())
        })
    }
}
