//! A queue, topic or subscription of Service Bus, with its sequence numbers and lock tokens.

use crate::codec::Item;
use crate::error::{Fault, NOT_ALLOWED, NOT_FOUND, Result, fault};
use crate::message::{ABSOLUTE_EXPIRY_TIME, Sections, TTL, to_sections};
use crate::node::Settlement;
use bytes::{Buf as _, Bytes};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidelog_amqp_base::arguments::find;
use tidelog_amqp_base::destination::Caller;
use tidelog_amqp_base::service_bus::{
    DEFAULT_LOCK_MS, LOCK_DURATION, dead_letter_queue, find_queue, provide_dead_letter_queue,
    status_of, subscription_queue,
};
use tidelog_messaging::catalog::{Protocol, Queue, QueueId, QueueKind};
use tidelog_messaging::{
    Client, DeathReason, Delivery, DeliveryId, Error, LEASE_CHANGES_MAX, LeaseChange, LeaseError,
    LeaseToken, MessageState, Outcome, Position, SessionLock, Strictness, Value,
};
use tidelog_values::clock::now_ms;

pub const MESSAGE_LOCK_LOST: &str = "com.microsoft:message-lock-lost";
pub const MESSAGE_NOT_FOUND: &str = "com.microsoft:message-not-found";
pub const SESSION_LOCK_LOST: &str = "com.microsoft:session-lock-lost";
pub const DEAD_LETTER_REASON: &str = tidelog_messaging::catalog::DEAD_LETTER_REASON;
pub const ENTITY_DISABLED: &str = "com.microsoft:entity-disabled";
/// The status of an entity to which clients may not send.
pub const SEND_DISABLED: &str = "SendDisabled";
/// The status of an entity from which clients may not receive.
pub const RECEIVE_DISABLED: &str = "ReceiveDisabled";
const MESSAGE_LOCK_LOST_TEXT: &str = "The lock supplied is invalid. Either the lock expired, or the \
                                      message has already been removed from the queue.";
const SESSION_LOCK_LOST_TEXT: &str =
    "The session lock has expired on the MessageSession. Accept a new MessageSession.";
/// The number of bits of a sequence number that hold the offset. As in Azure, the upper 16 bits are
/// the partition.
const OFFSET_BITS: u32 = 48;

/// The sessions that a connection's links have locked, which its management requests need.
pub type SessionLocks = Arc<Mutex<BTreeMap<(QueueId, Bytes), SessionLock>>>;

/// Returns an address without its scheme and host.
pub fn path_of(address: &str) -> &str {
    let path = address
        .split_once("://")
        .map(|(_, rest)| rest.split_once('/').unwrap_or_default().1);
    path.unwrap_or(address).trim_matches('/')
}

/// Splits a path at the last occurrence of `word`, ignoring case. `word` must be in lower case.
pub fn split_at_word<'a>(path: &'a str, word: &str) -> Option<(&'a str, &'a str)> {
    let at = path.to_ascii_lowercase().rfind(word)?;
    Some((&path[..at], &path[at + word.len()..]))
}

/// Returns the sequence number of the message at a position. Sequence numbers begin with 1.
pub fn sequence_number(partition: i32, offset: i64) -> i64 {
    (i64::from(partition) << OFFSET_BITS) + offset + 1
}

pub fn position(sequence_number: i64) -> Position {
    Position {
        partition: (sequence_number >> OFFSET_BITS) as i32,
        offset: (sequence_number & ((1 << OFFSET_BITS) - 1)) - 1,
    }
}

/// Encodes a lease token as the 16 bytes of a lock token. Only the low 24 bits of the queue's id
/// and of the generation fit.
pub fn lock_token(token: LeaseToken) -> [u8; 16] {
    let id = token.delivery;
    let high = token.queue.0 << 40 | (token.generation & 0xff_ffff) << 16 | u64::from(id.count);
    (u128::from(high) << 64 | sequence_number(id.partition, id.offset) as u128).to_be_bytes()
}

pub fn session_fault(error: Error) -> Fault {
    match error {
        Error::Locked(_) => fault(SESSION_LOCK_LOST, SESSION_LOCK_LOST_TEXT),
        other => other.into(),
    }
}

fn without_dead_letter_queue(name: &str, error: Error) -> Fault {
    let Fault {
        condition,
        description,
    } = error.into();
    fault(
        condition,
        format!("cannot create the dead-letter queue of '{name}': {description}"),
    )
}

/// Opens the queue `NAME.dlq`, and creates it on first use. This function does not follow the
/// dead-letter target in the parent's settings, because a token for one entity must not open
/// another.
async fn open_dead_letter_queue(caller: &Caller, parent: &Arc<Queue>) -> Result<Arc<Queue>> {
    let (Caller { core, client }, name) = (caller, &parent.definition.name);
    let existing = match core.queue(client, &dead_letter_queue(name)).await {
        Err(Error::NotFound { .. }) => None,
        found => Some(found?),
    };
    match existing {
        Some(queue) if parent.settings.dead_letter_exchange.is_some() => Ok(queue),
        existing => match provide_dead_letter_queue(&**core, client, parent).await {
            Ok(queue) => Ok(queue),
            Err(error) => existing.ok_or_else(|| without_dead_letter_queue(name, error)),
        },
    }
}

#[derive(Clone)]
pub struct Entity {
    pub caller: Caller,
    pub queue: Arc<Queue>,
    /// The queue that a dead-letter queue belongs to. For any other entity, this is the entity's
    /// own queue.
    parent: Arc<Queue>,
    /// The name of the topic, if the entity is a subscription.
    pub topic: Option<String>,
    pub is_dead_letter_queue: bool,
}

impl Entity {
    pub async fn open(caller: &Caller, path: &str) -> Result<Entity> {
        let client = Client {
            protocol: Protocol::ServiceBus,
            ..Client::clone(&caller.client)
        };
        let caller = &Caller {
            core: caller.core.clone(),
            client: Arc::new(client),
        };
        let parent = split_at_word(path, "/$deadletterqueue").filter(|(_, rest)| rest.is_empty());
        let path = parent.map_or(path, |(parent, _)| parent);
        let subscription = split_at_word(path, "/subscriptions/");
        let name = subscription.map_or(path.to_owned(), |(topic, name)| {
            subscription_queue(topic, name)
        });
        let named = find_queue(&*caller.core, &caller.client, &name).await?;
        if named.definition.kind != QueueKind::Queue {
            return Err(fault(
                NOT_FOUND,
                format!("'{name}' is a stream, not a queue"),
            ));
        }
        let queue = match parent {
            Some(_) => open_dead_letter_queue(caller, &named).await?,
            None => named.clone(),
        };
        // The topic's name is taken from the queue's, which begins with the topic as the catalog
        // spells it.
        let topic = subscription.map(|(topic, _)| named.definition.name[..topic.len()].to_owned());
        Ok(Entity {
            caller: caller.clone(),
            queue,
            parent: named,
            topic,
            is_dead_letter_queue: parent.is_some(),
        })
    }

    /// Fails if the entity is disabled, or has the status `one_way`, which forbids one direction.
    pub fn check_status(&self, one_way: &str) -> Result {
        let parent = self.caller.core.refreshed(&self.parent);
        let (status, name) = (status_of(&parent.definition), &parent.definition.name);
        match status == "Disabled" || status == one_way {
            true => Err(fault(
                ENTITY_DISABLED,
                format!("Messaging entity '{name}' is currently disabled."),
            )),
            false => Ok(()),
        }
    }

    /// Gives the queue a dead-letter queue if it has none, so that it does not drop its dead
    /// letters.
    pub async fn provide_dead_letter_queue(&self) -> Result {
        if self.is_dead_letter_queue {
            return Err(fault(
                NOT_ALLOWED,
                "a message in a dead-letter queue cannot be dead-lettered again",
            ));
        }
        let Caller { core, client } = &self.caller;
        if core
            .refreshed(&self.queue)
            .settings
            .dead_letter_exchange
            .is_none()
        {
            let provided = provide_dead_letter_queue(&**core, client, &self.queue).await;
            provided.map_err(|error| without_dead_letter_queue(self.name(), error))?;
        }
        Ok(())
    }

    pub fn lock_lost(&self) -> Fault {
        match self.requires_session() {
            true => fault(SESSION_LOCK_LOST, SESSION_LOCK_LOST_TEXT),
            false => fault(MESSAGE_LOCK_LOST, MESSAGE_LOCK_LOST_TEXT),
        }
    }

    pub fn name(&self) -> &str {
        &self.queue.definition.name
    }

    /// Returns a duration from the entity's attributes. It reads the current entry, so that a link
    /// follows the changes of its entity.
    pub fn attribute_ms(&self, name: &str) -> Option<u64> {
        find(
            &self
                .caller
                .core
                .refreshed(&self.parent)
                .definition
                .attributes,
            name,
        )?
        .as_integer()?
        .try_into()
        .ok()
    }

    pub fn lock_duration(&self) -> Duration {
        Duration::from_millis(self.attribute_ms(LOCK_DURATION).unwrap_or(DEFAULT_LOCK_MS))
    }

    /// Returns the time at which a lock ends that begins now.
    pub fn locked_until_ms(&self) -> i64 {
        now_ms() + self.lock_duration().as_millis() as i64
    }

    pub fn requires_session(&self) -> bool {
        self.queue.settings.is_ordered && self.queue.settings.forwarding.is_none()
    }

    /// Decodes a lock token, as the inverse of [`lock_token`].
    pub fn lease_token(&self, uuid: [u8; 16]) -> LeaseToken {
        let mut bytes = &uuid[..];
        let (queue, generation, count) = (bytes.get_uint(3), bytes.get_uint(3), bytes.get_u16());
        let Position { partition, offset } = position(bytes.get_i64());
        LeaseToken {
            queue: QueueId(self.queue.id.0 & !0xff_ffff | queue),
            generation,
            delivery: DeliveryId {
                partition,
                offset,
                count,
            },
        }
    }

    pub fn render(&self, mut delivery: Delivery, state: MessageState, is_locked: bool) -> Sections {
        let (id, message) = (delivery.id, &mut delivery.message);
        // A message from another protocol may have no id. It gets one here, because the JavaScript
        // SDK cannot settle a message without an id.
        message
            .id
            .get_or_insert_with(|| format!("{}-{}-{}", self.queue.id.0, id.partition, id.offset));
        let enqueued_ms = delivery.appended_ms.max(message.due_ms.unwrap_or(0));
        let death = message.deaths.first().cloned();
        let reason = death.as_ref().and_then(|death| match death.reason {
            DeathReason::Expired => Some("TTLExpiredException"),
            DeathReason::DeliveryLimit => Some("MaxDeliveryCountExceeded"),
            _ => None,
        });
        if let Some(reason) = reason {
            message
                .properties
                .push((DEAD_LETTER_REASON.to_owned(), Value::text(reason)));
        }
        let ttl_ms = message
            .ttl_ms
            .into_iter()
            .chain(self.queue.settings.message_ttl_ms)
            .min();
        let expires_ms = ttl_ms.map(|ms| delivery.appended_ms.saturating_add_unsigned(ms));
        let mut sections = to_sections(delivery);
        if let Some(ms) = expires_ms
            && let Ok(ttl_ms) = u32::try_from(ms.saturating_sub(enqueued_ms))
        {
            sections.header.set(TTL, ttl_ms.into());
            sections
                .properties
                .set(ABSOLUTE_EXPIRY_TIME, Item::Timestamp(ms));
        }
        sections.annotate(
            "x-opt-sequence-number",
            Item::I64(sequence_number(id.partition, id.offset)),
        );
        sections.annotate("x-opt-enqueued-time", Item::Timestamp(enqueued_ms));
        let state = match state {
            MessageState::Ready | MessageState::Leased => 0,
            MessageState::Deferred => 1,
            MessageState::Delayed => 2,
        };
        sections.annotate("x-opt-message-state", Item::I32(state));
        if let Some(death) = death {
            sections.annotate("x-opt-deadletter-source", death.queue.into());
        }
        if is_locked {
            sections.annotate(
                "x-opt-locked-until",
                Item::Timestamp(self.locked_until_ms()),
            );
        }
        sections
    }

    /// Settles the messages with these tokens. Returns the settlements that were rejected, each
    /// with the index of its token.
    pub async fn settle(
        &self,
        tokens: &[LeaseToken],
        how: Settlement,
    ) -> Result<Vec<(usize, Fault)>> {
        let (mut annotations, change) = match how {
            Settlement::Accept => (Vec::new(), LeaseChange::Settle(Outcome::Accept)),
            Settlement::Release => (Vec::new(), LeaseChange::Settle(Outcome::Release)),
            Settlement::Unsent => (Vec::new(), LeaseChange::Settle(Outcome::Unsent)),
            Settlement::Modify {
                is_undeliverable: true,
                annotations,
                ..
            } => (annotations, LeaseChange::Defer),
            Settlement::Modify { annotations, .. } => {
                (annotations, LeaseChange::Settle(Outcome::Fail))
            }
            Settlement::Reject(annotations) => {
                if let Err(refusal) = self.provide_dead_letter_queue().await {
                    return Ok(vec![refusal; tokens.len()]
                        .into_iter()
                        .enumerate()
                        .collect());
                }
                (annotations, LeaseChange::Settle(Outcome::Reject))
            }
        };
        annotations.retain(|(_, value)| *value != Value::Null);
        match annotations.is_empty() {
            true => self.change(tokens, &[change]).await,
            false => {
                self.change(tokens, &[LeaseChange::Annotate(annotations), change])
                    .await
            }
        }
    }

    /// Applies all of the changes to each lease. Returns the failures, each with the index of its
    /// token.
    pub async fn change(
        &self,
        tokens: &[LeaseToken],
        changes: &[LeaseChange],
    ) -> Result<Vec<(usize, Fault)>> {
        /// The number of tokens in one call if each token gets a copy of annotations.
        const ANNOTATED_MAX: usize = 128;
        let tokens_max = match changes {
            [LeaseChange::Settle(_)] => LEASE_CHANGES_MAX,
            _ => ANNOTATED_MAX,
        };
        let (Caller { core, client }, mut results) = (&self.caller, Vec::new());
        for tokens in tokens.chunks(tokens_max) {
            let all = tokens
                .iter()
                .flat_map(|token| changes.iter().map(|change| (*token, change.clone())))
                .collect();
            results.extend(
                core.change_leases(client, self.name(), all, Strictness::Strict)
                    .await?,
            );
        }
        let refusals = results
            .chunks(changes.len())
            .enumerate()
            .filter_map(|(index, results)| {
                Some(
                    match results.iter().find_map(|result| result.clone().err())? {
                        LeaseError::Stale => (index, self.lock_lost()),
                        LeaseError::Failed(error) => (index, error.into()),
                    },
                )
            });
        Ok(refusals.collect())
    }
}
