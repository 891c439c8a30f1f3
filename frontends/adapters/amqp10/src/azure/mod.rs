//! The nodes of Azure Service Bus and Event Hubs, and the administration API of Service Bus.

pub mod administration;
mod completions;
mod entity;
mod forwarder;
mod hub;
mod hub_reader;
mod operations;
mod receiver;
mod rules;
mod sender;
pub mod tokens;

pub use entity::{SessionLocks, path_of};
pub use forwarder::register_forwarder;

use crate::codec::Item;
use crate::error::*;
use crate::message::Sections;
use crate::node::{Attach, Peer, Receipt, Settlement, Source, Target};
use entity::{Entity, MESSAGE_LOCK_LOST, MESSAGE_NOT_FOUND, SESSION_LOCK_LOST, split_at_word};
use std::sync::Arc;
use tidelog_amqp_base::destination::Caller;

/// Translates an error to Azure's dialect. The result has the condition after which Azure's clients
/// retry, and the texts by which they and their applications recognize an error.
pub fn in_dialect(error: Fault) -> Fault {
    let Fault {
        condition,
        description,
    } = error;
    match condition {
        INTERNAL_ERROR => fault("com.microsoft:server-busy", description),
        NOT_FOUND => {
            let quoted = description
                .split_once('\'')
                .and_then(|(_, rest)| rest.rsplit_once('\''));
            match quoted {
                Some((name, " does not exist")) => fault(condition, not_found_text(name)),
                _ => fault(
                    condition,
                    format!("The messaging entity you named could not be found: {description}"),
                ),
            }
        }
        UNAUTHORIZED => fault(condition, format!("Unauthorized access: {description}")),
        _ => fault(condition, description),
    }
}

/// Returns Azure's text for a missing entity. Microsoft's SDK for Java would retry after any other
/// text.
fn not_found_text(name: &str) -> String {
    format!(
        "The messaging entity '{}' could not be found.",
        &name[..name.floor_char_boundary(300)]
    )
}

/// Opens the node that a client sends to. A name that is not a queue's is taken as that of an event
/// hub. The exact spelling of either has precedence.
pub async fn open_target(peer: &Peer, path: &str) -> Result<Arc<dyn Target>> {
    if let Some((name, partition)) = split_at_word(path, "/partitions/") {
        return hub::open_target(&peer.caller, name, Some(partition)).await;
    }
    let Caller { core, client } = &peer.caller;
    let is_hub = || core.plain_topic(client, path).is_some();
    match Entity::open(&peer.caller, path).await {
        Ok(entity) if entity.name() == path || !is_hub() => {
            match entity.queue.definition.subscription {
                Some(_) => Err(fault(
                    NOT_ALLOWED,
                    format!(
                        "'{}' is a subscription, and only reads its topic",
                        entity.name()
                    ),
                )),
                None => Ok(Arc::new(entity)),
            }
        }
        Err(fault) if ![NOT_FOUND, UNAUTHORIZED].contains(&fault.condition) => Err(fault),
        Err(fault) if fault.condition == UNAUTHORIZED => {
            // The client may still have access to a hub, because the ACLs of a hub apply to the
            // hub's own spelling.
            hub::open_target(&peer.caller, path, None)
                .await
                .or(Err(fault))
        }
        _ => hub::open_target(&peer.caller, path, None).await,
    }
}

pub async fn open_source(
    peer: &Peer,
    locks: &SessionLocks,
    attach: &mut Attach,
) -> Result<Arc<dyn Source>> {
    let path = path_of(attach.address().unwrap_or_default()).to_owned();
    match split_at_word(&path, "/consumergroups/") {
        Some((name, rest)) => hub_reader::open(peer, (name, rest), attach).await,
        None => {
            receiver::open(
                peer,
                Entity::open(&peer.caller, &path).await?,
                locks,
                attach,
            )
            .await
        }
    }
}

/// Executes a request to `PATH/$management`. The node of Event Hubs has no path, so its requests
/// name the hub.
pub async fn manage(
    peer: &Peer,
    locks: &SessionLocks,
    path: &str,
    request: &Sections,
) -> Result<Item> {
    let properties = &request.application_properties;
    match properties.get("operation").text().unwrap_or_default() {
        "READ" => hub::describe(&peer.caller, path, properties.get("partition").text()).await,
        operation => {
            operations::execute(
                &Entity::open(&peer.caller, path).await?,
                locks,
                operation,
                &request.value()?,
            )
            .await
        }
    }
}

/// Returns the settlement that a request to `PATH/$management` adds to a transaction. Returns
/// `None` if the operation changes no messages, in which case it is executed at once.
pub async fn enlist_request(
    peer: &Peer,
    path: &str,
    request: &Sections,
) -> Result<Option<(Arc<dyn Source>, Vec<Receipt>, Settlement)>> {
    let operation = request.application_properties.get("operation").text();
    match operation.and_then(|name| name.strip_prefix("com.microsoft:")) {
        Some("update-disposition") => {
            let entity = Entity::open(&peer.caller, path).await?;
            let (receipts, how) = operations::disposition(&entity, &request.value()?)?;
            Ok(Some((receiver::of_locked_messages(entity), receipts, how)))
        }
        // A sequence number is derived from the message's offset, which the message gets only at
        // the commit.
        Some("schedule-message") => Err(fault(
            NOT_IMPLEMENTED,
            "a transaction cannot return the sequence number of a scheduled message: send the message \
             with a scheduled enqueue time instead",
        )),
        Some("cancel-scheduled-message" | "set-session-state") => Err(fault(
            NOT_IMPLEMENTED,
            "a transaction can only send and settle messages",
        )),
        _ => Ok(None),
    }
}

/// Builds the response to a request. It states the status twice, because Service Bus spells the
/// property names in one way, and Event Hubs and `$cbs` in another.
pub fn response(result: Result<Item>) -> Sections {
    let (status, fault, body) = match result {
        Ok(body) => (200, None, body),
        Err(fault) => {
            let status = match fault.condition {
                UNAUTHORIZED => 401,
                LIMIT_EXCEEDED => 403,
                NOT_FOUND | MESSAGE_NOT_FOUND => 404,
                rules::ALREADY_EXISTS => 409,
                entity::ENTITY_DISABLED => 403,
                MESSAGE_LOCK_LOST | SESSION_LOCK_LOST => 410,
                INTERNAL_ERROR => 503,
                _ => 400,
            };
            (status, Some(in_dialect(fault)), Item::Null)
        }
    };
    let description = fault.as_ref().map_or("OK", |fault| &fault.description);
    let mut properties = Vec::new();
    for names in [
        ["statusCode", "statusDescription", "errorCondition"],
        ["status-code", "status-description", "error-condition"],
    ] {
        let condition = fault.as_ref().map(|fault| Item::symbol(fault.condition));
        properties.extend(
            names.into_iter().zip(
                [Item::I32(status), description.into()]
                    .into_iter()
                    .chain(condition),
            ),
        );
    }
    Sections {
        application_properties: Item::map(properties),
        ..Sections::with_value(body)
    }
}
