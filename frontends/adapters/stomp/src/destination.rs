//! Parses the header `destination`, and the headers that describe the destination's queue.

use crate::error::{Result, failure};
use crate::frame::Frame;
use percent_encoding::percent_decode_str;
use tidelog_amqp_base::activemq::Member;
use tidelog_amqp_base::arguments::QueueDeclaration;
use tidelog_amqp_base::destination::{Caller, TOPIC_EXCHANGE};
use tidelog_messaging::Value;

const NUMBER_ARGUMENTS: [&str; 7] = [
    "x-message-ttl",
    "x-expires",
    "x-max-length",
    "x-max-length-bytes",
    "x-max-priority",
    "x-delivery-limit",
    "x-consumer-timeout",
];
const TEXT_ARGUMENTS: [&str; 5] = [
    "x-queue-type",
    "x-overflow",
    "x-dead-letter-exchange",
    "x-dead-letter-routing-key",
    "x-max-age",
];
const SINGLE_ACTIVE: &str = "x-single-active-consumer";

#[derive(Debug, PartialEq, Eq)]
pub enum Destination {
    /// A queue that is created on first use.
    Queue(String),
    ExistingQueue(String),
    /// A temporary queue, which only its connection knows by this name.
    Temporary(String),
    Exchange {
        name: String,
        key: String,
    },
}

fn decoded(name: &str) -> String {
    percent_decode_str(name).decode_utf8_lossy().into_owned()
}

/// Returns the name in an ActiveMQ destination, which may be composite, and whether the destination
/// is a topic.
fn activemq_name(text: &str) -> Option<(&str, bool)> {
    let after = |prefixes: [&str; 2]| {
        prefixes
            .into_iter()
            .find_map(|prefix| text.strip_prefix(prefix))
    };
    let found = match (
        after(["/queue/", "queue://"]),
        after(["/topic/", "topic://"]),
    ) {
        (Some(name), _) => Some((name, false)),
        (_, Some(name)) => Some((name, true)),
        // A name with an unknown prefix is not accepted, because the prefix is more likely a
        // mistake than a part of a queue's name.
        _ => (!text.starts_with('/')).then_some((text, false)),
    };
    found.filter(|(name, _)| !name.is_empty())
}

impl Destination {
    fn topic(name: &str) -> Destination {
        Destination::Exchange {
            name: TOPIC_EXCHANGE.to_owned(),
            key: decoded(name),
        }
    }

    /// Parses a destination. Returns the members of a composite destination, and otherwise the
    /// single destination.
    pub fn parse_all(text: &str, caller: &Caller) -> Result<Vec<Destination>> {
        let members = activemq_name(text).map(|(name, is_topic)| caller.members(name, is_topic));
        let Some(members) = members.transpose()?.flatten() else {
            return Ok(vec![Destination::parse(text)?]);
        };
        let destination = |member| match member {
            Member::Queue(name) => Destination::Queue(decoded(name)),
            Member::Topic(name) => Destination::topic(name),
        };
        Ok(members.into_iter().map(destination).collect())
    }

    pub fn parse(text: &str) -> Result<Destination> {
        let after = |prefix| {
            text.strip_prefix(prefix)
                .filter(|rest: &&str| !rest.is_empty())
        };
        if let Some((name, is_topic)) = activemq_name(text) {
            Ok(if is_topic {
                Destination::topic(name)
            } else {
                Destination::Queue(decoded(name))
            })
        } else if let Some(name) = after("/amq/queue/")
            .or(after("/reply-queue/"))
            .or(after("/queues/"))
        {
            Ok(Destination::ExistingQueue(decoded(name)))
        } else if after("/temp-queue/").is_some() {
            Ok(Destination::Temporary(text.to_owned()))
        } else if let Some(rest) = after("/exchange/") {
            let (name, key) = rest.split_once('/').unwrap_or((rest, ""));
            Ok(Destination::Exchange {
                name: decoded(name),
                key: decoded(key),
            })
        } else {
            Err(failure(
                "a destination must be a name after /queue/, /topic/, /exchange/, /amq/queue/ or /temp-queue/",
            ))
        }
    }
}

/// Returns the destination of a message that was published with this exchange and routing key.
pub fn text(exchange: &str, key: &str) -> String {
    match exchange {
        "" => format!("/queue/{key}"),
        TOPIC_EXCHANGE => format!("/topic/{key}"),
        _ if key.is_empty() => format!("/exchange/{exchange}"),
        _ => format!("/exchange/{exchange}/{key}"),
    }
}

/// Returns the declaration of the queue that a frame asks for. An empty `name` declares a temporary
/// queue.
pub fn declaration(frame: &Frame, name: &str) -> Result<QueueDeclaration> {
    let mut arguments = Vec::new();
    for (name, text) in &frame.headers {
        let value = match name.as_str() {
            SINGLE_ACTIVE => frame.parsed(name)?.map(Value::Bool),
            name if NUMBER_ARGUMENTS.contains(&name) => frame.parsed(name)?.map(Value::I64),
            name => TEXT_ARGUMENTS.contains(&name).then(|| Value::text(text)),
        };
        arguments.extend(value.map(|value| (name.clone(), value)));
    }
    Ok(QueueDeclaration {
        name: name.to_owned(),
        durable: frame.parsed("durable")?.unwrap_or(!name.is_empty()),
        exclusive: name.is_empty() || frame.parsed("exclusive")? == Some(true),
        auto_delete: frame.parsed("auto-delete")?.unwrap_or(false),
        arguments,
    })
}
