//! Executes the operations of an entity's node `$management`.

use super::entity::*;
use super::rules;
use crate::codec::Item;
use crate::error::{Fault, INVALID_FIELD, NOT_ALLOWED, NOT_IMPLEMENTED, Result, fault};
use crate::message::{Sections, to_table, to_value};
use crate::node::{Receipt, Settlement, throttle};
use bytes::Bytes;
use tidelog_amqp_base::destination::Caller;
use tidelog_messaging::{
    LeaseChange, LeaseToken, MessageState, PeekOptions, Position, SessionChange, SessionLock,
};

struct Request<'a> {
    entity: &'a Entity,
    locks: &'a SessionLocks,
    body: &'a Item,
}

fn single(name: &str, value: Item) -> Item {
    Item::map(vec![(name, value)])
}

fn without_refusal(mut refusals: Vec<(usize, Fault)>) -> Result {
    refusals.pop().map_or(Ok(()), |(_, fault)| Err(fault))
}

pub async fn execute(
    entity: &Entity,
    locks: &SessionLocks,
    operation: &str,
    body: &Item,
) -> Result<Item> {
    let (request, Caller { core, client }) = (
        Request {
            entity,
            locks,
            body,
        },
        &entity.caller,
    );
    let (duration, until) = (
        entity.lock_duration(),
        Item::Timestamp(entity.locked_until_ms()),
    );
    let count = |name| body.get(name).uint().map(|count| count as usize);
    let page = |all: Vec<Item>| {
        all.into_iter()
            .skip(count("skip").unwrap_or(0))
            .take(count("top").unwrap_or(100))
            .collect()
    };
    match operation.strip_prefix("com.microsoft:").unwrap_or_default() {
        "renew-lock" => {
            let tokens = tokens(entity, body)?;
            without_refusal(
                entity
                    .change(&tokens, &[LeaseChange::Extend(duration)])
                    .await?,
            )?;
            return Ok(single(
                "expirations",
                Item::Array(vec![until; tokens.len()]),
            ));
        }
        "peek-message" => return request.peek().await,
        "schedule-message" => return request.schedule().await,
        "cancel-scheduled-message" => {
            core.cancel_delayed(client, entity.name(), &request.positions())
                .await?
        }
        "receive-by-sequence-number" => return request.receive_deferred().await,
        "update-disposition" => without_refusal(
            entity
                .settle(&tokens(entity, body)?, settlement(body)?)
                .await?,
        )?,
        "renew-session-lock" => {
            request
                .change_session(SessionChange::Renew(duration))
                .await?;
            return Ok(single("expiration", until));
        }
        "get-session-state" => {
            let state = request.change_session(SessionChange::None).await?;
            return Ok(single(
                "session-state",
                Some(state)
                    .filter(|state| !state.is_empty())
                    .map(Item::Binary)
                    .into(),
            ));
        }
        "set-session-state" => {
            let state = body
                .get("session-state")
                .bytes()
                .cloned()
                .unwrap_or_default();
            request
                .change_session(SessionChange::SetState(state))
                .await?;
        }
        "get-message-sessions" => {
            let keys = core.sessions(client, entity.name()).await?;
            let ids: Vec<Item> = page(
                keys.iter()
                    .map(|key| Item::from(&*String::from_utf8_lossy(key)))
                    .collect(),
            );
            let next = Item::I32((count("skip").unwrap_or(0) + ids.len()) as i32);
            return Ok(Item::map(vec![
                ("skip", next),
                ("sessions-ids", Item::Array(ids)),
            ]));
        }
        "add-rule" => rules::add(entity, body).await?,
        "remove-rule" => rules::remove(entity, body).await?,
        "enumerate-rules" => {
            return Ok(single("rules", Item::List(page(rules::describe(entity)?))));
        }
        _ => {
            return Err(fault(
                NOT_IMPLEMENTED,
                format!("the operation '{operation}' is not supported"),
            ));
        }
    }
    Ok(Item::Null)
}

fn tokens(entity: &Entity, body: &Item) -> Result<Vec<LeaseToken>> {
    let tokens = body.get("lock-tokens").items().iter();
    let tokens: Option<_> = tokens
        .map(|token| Some(entity.lease_token(token.as_uuid()?)))
        .collect();
    tokens.ok_or_else(|| fault(INVALID_FIELD, "a lock token must be a UUID"))
}

fn settlement(body: &Item) -> Result<Settlement> {
    let mut annotations = to_table(body.get("properties-to-modify"));
    for (field, name) in [
        ("deadletter-reason", DEAD_LETTER_REASON),
        ("deadletter-description", "DeadLetterErrorDescription"),
    ] {
        annotations.push((name.to_owned(), to_value(body.get(field))));
    }
    // The misspelling `defered` is Azure's.
    Ok(match body.get("disposition-status").text() {
        Some("completed") => Settlement::Accept,
        Some("suspended") => Settlement::Reject(annotations),
        Some(status @ ("abandoned" | "defered")) => Settlement::Modify {
            has_failed: true,
            is_undeliverable: status == "defered",
            annotations,
        },
        _ => return Err(fault(INVALID_FIELD, "unknown disposition-status")),
    })
}

/// Returns the messages that an `update-disposition` request names, and how it settles them.
pub fn disposition(entity: &Entity, body: &Item) -> Result<(Vec<Receipt>, Settlement)> {
    let receipt = |token: LeaseToken| match token.queue == entity.queue.id {
        true => Ok(Receipt {
            id: token.delivery,
            generation: token.generation,
        }),
        false => Err(entity.lock_lost()),
    };
    let receipts = tokens(entity, body)?.into_iter().map(receipt);
    Ok((receipts.collect::<Result<_>>()?, settlement(body)?))
}

impl Request<'_> {
    fn positions(&self) -> Vec<Position> {
        let numbers = self.body.get("sequence-numbers").items().iter();
        numbers.filter_map(Item::integer).map(position).collect()
    }

    fn session_id(&self) -> Option<Bytes> {
        Some(self.body.get("session-id").text()?.to_owned().into())
    }

    fn session(&self) -> Result<SessionLock> {
        let id = self
            .session_id()
            .ok_or_else(|| fault(NOT_ALLOWED, "the request needs a session id"))?;
        let lock = self.locks.lock().get(&(self.entity.queue.id, id)).cloned();
        lock.ok_or_else(|| {
            fault(
                SESSION_LOCK_LOST,
                "this connection does not hold the session",
            )
        })
    }

    async fn change_session(&self, change: SessionChange) -> Result<Bytes> {
        let Caller { core, client } = &self.entity.caller;
        core.change_session(client, self.entity.name(), &self.session()?, change)
            .await
            .map_err(session_fault)
    }

    async fn peek(&self) -> Result<Item> {
        let (entity, Caller { core, client }) = (self.entity, &self.entity.caller);
        let options = PeekOptions {
            from: position(self.body.get("from-sequence-number").integer().unwrap_or(0)),
            messages: self.body.get("message-count").uint().unwrap_or(1),
            key: self.session_id(),
        };
        let peeked = core.peek(client, entity.name(), options).await?.into_iter();
        let all = peeked.map(|(delivery, state)| {
            single(
                "message",
                Item::Binary(entity.render(delivery, state, false).encode()),
            )
        });
        Ok(single("messages", Item::List(all.collect())))
    }

    async fn schedule(&self) -> Result<Item> {
        let missing = || fault(INVALID_FIELD, "a scheduled message must be a binary");
        let messages = self.body.get("messages").items().iter();
        let messages: Result<_> = messages
            .map(|entry| Sections::decode(entry.get("message").bytes().ok_or_else(missing)?))
            .collect();
        let positions = self.entity.append(messages?).await?.into_iter();
        let numbers = positions.map(|at| Item::I64(sequence_number(at.partition, at.offset)));
        Ok(single("sequence-numbers", Item::Array(numbers.collect())))
    }

    async fn receive_deferred(&self) -> Result<Item> {
        let (entity, Caller { core, client }) = (self.entity, &self.entity.caller);
        entity.check_status(RECEIVE_DISABLED)?;
        let (positions, session) = (
            self.positions(),
            entity
                .requires_session()
                .then(|| self.session())
                .transpose()?,
        );
        let lease = (entity.lock_duration(), session.as_ref());
        let received = core
            .receive_deferred(client, entity.name(), &positions, lease)
            .await
            .map_err(session_fault)?;
        throttle(received.throttle).await;
        let tokens: Vec<_> = received.messages.iter().map(|(token, _)| *token).collect();
        if tokens.len() < positions.len() {
            entity.settle(&tokens, Settlement::Unsent).await?;
            return Err(fault(
                MESSAGE_NOT_FOUND,
                "a message is locked or not deferred, or together they exceed 4 MiB",
            ));
        }
        let is_locking = self.body.get("receiver-settle-mode").uint() != Some(0);
        if !is_locking {
            without_refusal(entity.settle(&tokens, Settlement::Accept).await?)?;
        }
        let all = received.messages.into_iter().map(|(token, delivery)| {
            let (mut sections, token) = (
                entity.render(delivery, MessageState::Deferred, is_locking),
                Item::uuid(lock_token(token)),
            );
            sections.delivery_annotations = Item::fields(vec![("x-opt-lock-token", token.clone())]);
            Item::map(vec![
                ("message", Item::Binary(sections.encode())),
                ("lock-token", token),
            ])
        });
        Ok(single("messages", Item::List(all.collect())))
    }
}
