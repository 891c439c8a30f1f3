//! Translates the declaration of a queue to the catalog's definition and back.

use super::{Arguments, attributes, check_property, declared, find};
use crate::error::{Exception, locked, precondition, resource};
use crate::ineffective;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use std::borrow::Cow;
use tidelog_messaging::catalog::{
    Kind, Overflow, QUORUM_DELIVERY_LIMIT, QUORUM_PRIORITY_MAX, QueueDefinition, QueueKind,
    QueueSettings, age_ms,
};
use tidelog_messaging::{Client, Messaging, Table, Value};
use uuid::Uuid;

/// The attribute of a namespace that names the type of the queues which are declared without one.
pub const DEFAULT_QUEUE_TYPE: &str = "default_queue_type";

const TYPE: &str = "x-queue-type";
const MESSAGE_TTL: &str = "x-message-ttl";
const EXPIRES: &str = "x-expires";
const MAX_LENGTH: &str = "x-max-length";
const MAX_LENGTH_BYTES: &str = "x-max-length-bytes";
const OVERFLOW: &str = "x-overflow";
const DEAD_LETTER_EXCHANGE: &str = "x-dead-letter-exchange";
const DEAD_LETTER_KEY: &str = "x-dead-letter-routing-key";
const MAX_PRIORITY: &str = "x-max-priority";
const SINGLE_ACTIVE: &str = "x-single-active-consumer";
const DELIVERY_LIMIT: &str = "x-delivery-limit";
const RETRY_TYPE: &str = "x-delayed-retry-type";
const RETRY_MIN: &str = "x-delayed-retry-min";
const RETRY_MAX: &str = "x-delayed-retry-max";
const CONSUMER_TIMEOUT: &str = "x-consumer-timeout";
const MAX_AGE: &str = "x-max-age";

/// The arguments that a redeclaration must repeat, in addition to the type. Streams support only
/// the first two.
const COMPARED: [&str; 15] = [
    MAX_AGE,
    MAX_LENGTH_BYTES,
    MESSAGE_TTL,
    EXPIRES,
    MAX_LENGTH,
    OVERFLOW,
    DEAD_LETTER_EXCHANGE,
    DEAD_LETTER_KEY,
    MAX_PRIORITY,
    SINGLE_ACTIVE,
    DELIVERY_LIMIT,
    RETRY_TYPE,
    RETRY_MIN,
    RETRY_MAX,
    CONSUMER_TIMEOUT,
];
const TYPES: [(&str, QueueType); 3] = [
    ("classic", QueueType::Classic),
    ("quorum", QueueType::Quorum),
    ("stream", QueueType::Stream),
];
const OVERFLOWS: [(&str, Overflow); 3] = [
    ("drop-head", Overflow::DropOldest),
    ("reject-publish", Overflow::Refuse),
    ("reject-publish-dlx", Overflow::RefuseAndDeadLetter),
];
const RETRY_TYPES: [(&str, bool); 4] = [
    ("disabled", false),
    ("all", true),
    ("failed", true),
    ("returned", true),
];

/// The longest time that an argument may state, which is ten years, as in RabbitMQ.
const TIME_MAX_MS: i64 = 315_360_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueueType {
    Classic,
    Quorum,
    Stream,
}

impl QueueType {
    pub fn of(definition: &QueueDefinition) -> QueueType {
        let arguments = declared(&definition.attributes).map(|(_, arguments)| arguments);
        let name = arguments.and_then(|arguments| find(arguments, TYPE)?.as_str());
        match (&definition.kind, name) {
            (QueueKind::Stream { .. }, _) => QueueType::Stream,
            (_, Some("quorum")) => QueueType::Quorum,
            _ => QueueType::Classic,
        }
    }

    pub fn named(name: &str) -> Option<QueueType> {
        let found = TYPES.iter().find(|(other, _)| *other == name);
        found.map(|(_, queue_type)| *queue_type)
    }

    /// Returns the default queue type of a namespace with these attributes.
    pub fn default_of(attributes: &Table) -> QueueType {
        let name = find(attributes, DEFAULT_QUEUE_TYPE).and_then(Value::as_str);
        name.and_then(QueueType::named)
            .unwrap_or(QueueType::Classic)
    }

    /// Returns the default queue type of the client's namespace.
    pub fn default_in(core: &dyn Messaging, client: &Client) -> QueueType {
        QueueType::default_of(&core.namespace_attributes(&client.namespace))
    }

    pub fn name(self) -> &'static str {
        TYPES[self as usize].0
    }
}

/// Returns `prefix`, followed by a random text that cannot be guessed.
pub fn generated_name(prefix: &str) -> String {
    format!("{prefix}{}", URL_SAFE_NO_PAD.encode(Uuid::new_v4()))
}

/// A queue as AMQP describes it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct QueueDeclaration {
    /// The name of the queue. If it is empty, the broker generates one.
    pub name: String,
    pub durable: bool,
    pub exclusive: bool,
    pub auto_delete: bool,
    pub arguments: Table,
}

impl QueueDeclaration {
    /// Returns the declaration of any queue, even of one that was not declared through AMQP.
    pub fn of(definition: &QueueDefinition) -> QueueDeclaration {
        let declared = declared(&definition.attributes);
        QueueDeclaration {
            name: definition.name.clone(),
            durable: declared.is_none_or(|(durable, _)| durable),
            exclusive: definition.owner.is_some(),
            auto_delete: definition.auto_delete,
            arguments: declared.map_or_else(|| derived_arguments(definition), |(_, a)| a.clone()),
        }
    }

    /// Returns the declaration with this queue type, unless it already names a type.
    pub fn with_type(&self, queue_type: QueueType) -> QueueDeclaration {
        let mut typed = self.clone();
        if find(&self.arguments, TYPE).is_none() {
            typed
                .arguments
                .push((TYPE.to_owned(), Value::text(queue_type.name())));
        }
        typed
    }

    /// Applies a namespace's default queue type to the declaration. As in RabbitMQ, the default
    /// applies only to the queues that its type can represent.
    pub fn with_default(&self, default: QueueType) -> Cow<'_, QueueDeclaration> {
        let is_lasting = self.durable && !self.exclusive && !self.auto_delete;
        match is_lasting && default != QueueType::Classic {
            true => Cow::Owned(self.with_type(default)),
            false => Cow::Borrowed(self),
        }
    }

    /// Checks like [`QueueDeclaration::check_equivalent`], in a namespace with this default type. A
    /// queue that was created before the default was set can still be declared without a type.
    pub fn check_redeclaration(
        &self,
        existing: &QueueDefinition,
        default: QueueType,
    ) -> Result<(), Exception> {
        match QueueType::of(existing) == default {
            true => self.with_default(default).check_equivalent(existing),
            false => self.check_equivalent(existing),
        }
    }

    /// Returns the catalog's definition for this declaration. Fails with 406 for an invalid
    /// argument.
    pub fn definition(&self, client: &Client) -> Result<QueueDefinition, Exception> {
        let name = match &*self.name {
            "" => generated_name("amq.gen-"),
            name => name.to_owned(),
        };
        let resource = &resource(Kind::Queue, &name, &client.namespace);
        let table = &self.arguments;
        let arguments = Arguments { table, resource };
        let queue_type = arguments.word(TYPE, &TYPES)?;
        ineffective::report_arguments(table);
        let mut settings = queue_settings(table, resource)?;
        if settings.dead_letter_routing_key.is_some() && settings.dead_letter_exchange.is_none() {
            return Err(arguments.invalid(DEAD_LETTER_KEY, "routing_key_but_no_dlx_defined"));
        }
        let mut kind = QueueKind::Queue;
        match queue_type {
            Some(QueueType::Stream) => {
                kind = self.stream(arguments, std::mem::take(&mut settings))?;
            }
            Some(QueueType::Quorum) => {
                settings.max_priority.get_or_insert(QUORUM_PRIORITY_MAX);
                if arguments.get(DELIVERY_LIMIT).is_none() {
                    settings.delivery_limit = Some(QUORUM_DELIVERY_LIMIT);
                }
            }
            Some(QueueType::Classic) | None => {}
        }
        if self.exclusive && client.connection.is_none() {
            return Err(precondition("only a connection can own an exclusive queue"));
        }
        Ok(QueueDefinition {
            namespace: client.namespace.clone(),
            name,
            kind,
            owner: client.connection.filter(|_| self.exclusive),
            auto_delete: self.auto_delete,
            is_temporary: self.exclusive || (self.name.is_empty() && self.auto_delete),
            settings,
            attributes: attributes(self.durable, table),
            ..QueueDefinition::default()
        })
    }

    fn stream(
        &self,
        arguments: Arguments<'_>,
        settings: QueueSettings,
    ) -> Result<QueueKind, Exception> {
        if self.exclusive || self.auto_delete {
            let reason = "a stream cannot be exclusive or auto-delete";
            return Err(arguments.invalid(TYPE, reason));
        }
        if let Some(name) = COMPARED[2..].iter().find(|n| arguments.get(n).is_some()) {
            return Err(arguments.invalid(name, "streams do not support it"));
        }
        let invalid = || arguments.invalid(MAX_AGE, "expected a number and Y, M, D, h, m or s");
        let max_age = arguments.text(MAX_AGE)?;
        Ok(QueueKind::Stream {
            max_age_ms: max_age
                .map(|age| age_ms(age).ok_or_else(invalid))
                .transpose()?,
            max_bytes: settings.max_length_bytes,
        })
    }

    /// Fails with 405 or 406 if a flag or a known argument differs from that of `existing`.
    pub fn check_equivalent(&self, existing: &QueueDefinition) -> Result<(), Exception> {
        let current = QueueDeclaration::of(existing);
        if self.exclusive != current.exclusive {
            return Err(locked(&existing.name, &existing.namespace));
        }
        let resource = &resource(Kind::Queue, &existing.name, &existing.namespace);
        check_property(resource, "durable", self.durable, current.durable)?;
        check_property(
            resource,
            "auto_delete",
            self.auto_delete,
            current.auto_delete,
        )?;
        let table = &self.arguments;
        let arguments = Arguments { table, resource };
        let current_type = QueueType::of(existing);
        // A client that names no type accepts the server's default, which may be a classic or a
        // quorum queue.
        let received_type = arguments.word(TYPE, &TYPES)?.unwrap_or(match current_type {
            QueueType::Stream => QueueType::Classic,
            queue => queue,
        });
        check_property(resource, TYPE, received_type.name(), current_type.name())?;
        arguments.check_same(&current.arguments, &COMPARED)
    }
}

/// Converts queue arguments to settings, without the defaults of a queue type. Unknown arguments
/// are ignored. `resource` names the owner of the arguments in error texts.
pub fn queue_settings(table: &Table, resource: &str) -> Result<QueueSettings, Exception> {
    let arguments = Arguments { table, resource };
    let time_ms = |name, min| arguments.integer(name, (min, TIME_MAX_MS));
    let count = |name| arguments.integer(name, (0, i64::MAX));
    let text = |name| Ok::<_, Exception>(arguments.text(name)?.map(str::to_owned));
    let has_retry_delay = arguments.word(RETRY_TYPE, &RETRY_TYPES)?.unwrap_or(false);
    // A negative value turns the delivery limit off.
    let delivery_limit: Option<i64> = arguments.integer(DELIVERY_LIMIT, (-1, i64::MAX))?;
    let delivery_limit = delivery_limit.filter(|limit| *limit >= 0);
    let max_priority = arguments.integer(MAX_PRIORITY, (0, u8::MAX.into()))?;
    Ok(QueueSettings {
        message_ttl_ms: time_ms(MESSAGE_TTL, 0)?,
        idle_expiry_ms: time_ms(EXPIRES, 1)?,
        max_length: count(MAX_LENGTH)?,
        max_length_bytes: count(MAX_LENGTH_BYTES)?,
        overflow: arguments.word(OVERFLOW, &OVERFLOWS)?,
        dead_letter_exchange: text(DEAD_LETTER_EXCHANGE)?,
        dead_letter_routing_key: text(DEAD_LETTER_KEY)?,
        max_priority: max_priority.filter(|priority| *priority > 0),
        delivery_limit: delivery_limit.map(|limit| limit.try_into().unwrap_or(u16::MAX)),
        retry_delay_ms: time_ms(RETRY_MIN, 0)?.filter(|_| has_retry_delay),
        retry_delay_max_ms: time_ms(RETRY_MAX, 0)?.filter(|_| has_retry_delay),
        consumer_timeout_ms: time_ms(CONSUMER_TIMEOUT, 1)?,
        single_active_consumer: arguments.flag(SINGLE_ACTIVE)?,
        ..QueueSettings::default()
    })
}

/// Returns the arguments with which a client would declare the queue.
fn derived_arguments(definition: &QueueDefinition) -> Table {
    let settings = &definition.settings;
    let number = |value: Option<u64>| value.map(|n| Value::I64(n.try_into().unwrap_or(i64::MAX)));
    let text = |value: &Option<String>| value.clone().map(Value::text);
    let overflow = OVERFLOWS
        .iter()
        .find(|(_, o)| Some(*o) == settings.overflow);
    let all = match definition.kind {
        QueueKind::Stream {
            max_age_ms,
            max_bytes,
        } => vec![
            (TYPE, Some(Value::text("stream"))),
            (
                MAX_AGE,
                text(&max_age_ms.map(|ms| format!("{}s", ms / 1000))),
            ),
            (MAX_LENGTH_BYTES, number(max_bytes)),
        ],
        _ => vec![
            (MESSAGE_TTL, number(settings.message_ttl_ms)),
            (EXPIRES, number(settings.idle_expiry_ms)),
            (MAX_LENGTH, number(settings.max_length)),
            (MAX_LENGTH_BYTES, number(settings.max_length_bytes)),
            (OVERFLOW, overflow.map(|(name, _)| Value::text(*name))),
            (DEAD_LETTER_EXCHANGE, text(&settings.dead_letter_exchange)),
            (DEAD_LETTER_KEY, text(&settings.dead_letter_routing_key)),
            (MAX_PRIORITY, number(settings.max_priority.map(u64::from))),
            (
                DELIVERY_LIMIT,
                number(settings.delivery_limit.map(u64::from)),
            ),
            (
                RETRY_TYPE,
                settings.retry_delay_ms.map(|_| Value::text("all")),
            ),
            (RETRY_MIN, number(settings.retry_delay_ms)),
            (RETRY_MAX, number(settings.retry_delay_max_ms)),
            (CONSUMER_TIMEOUT, number(settings.consumer_timeout_ms)),
            (
                SINGLE_ACTIVE,
                settings.single_active_consumer.then_some(Value::Bool(true)),
            ),
        ],
    };
    let present = all
        .into_iter()
        .filter_map(|(name, v)| Some((name.to_owned(), v?)));
    present.collect()
}
