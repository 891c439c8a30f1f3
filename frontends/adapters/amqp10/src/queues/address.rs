//! Parses the address of a terminus or a message, and creates dynamic nodes.

use crate::codec::Item;
use crate::error::Result;
use crate::node::{ADDRESS, Attach};
use percent_encoding::percent_decode_str;
use tidelog_amqp_base::activemq::Member;
use tidelog_amqp_base::arguments::{QueueDeclaration, generated_name};
use tidelog_amqp_base::destination::Caller;
use tidelog_messaging::Value;
use tidelog_messaging::catalog::DEFAULT_PRIORITY_ARGUMENT;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Address {
    /// A queue that is created on first use.
    Queue(String),
    ExistingQueue(String),
    Topic(String),
    Exchange {
        name: String,
        key: String,
    },
}

pub fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

pub fn is_topic(capabilities: &Item) -> bool {
    capabilities.contains("topic") || capabilities.contains("temporary-topic")
}

impl Address {
    /// Parses an address. Returns the members of a composite destination, and otherwise the single
    /// address.
    pub fn parse_all(text: &str, is_topic: bool, caller: &Caller) -> Result<Vec<Address>> {
        let address = Address::parse(text, is_topic);
        let members = match &address {
            Address::Queue(name) => caller.members(name, false)?,
            Address::Topic(name) => caller.members(name, true)?,
            Address::ExistingQueue(_) | Address::Exchange { .. } => None,
        };
        let of_member = |member| match member {
            Member::Queue(name) => Address::Queue(name.to_owned()),
            Member::Topic(name) => Address::Topic(name.to_owned()),
        };
        let members = members.map(|members| members.into_iter().map(of_member).collect());
        Ok(members.unwrap_or_else(|| vec![address]))
    }

    /// Parses a single address. `is_topic` says whether a name without a prefix is a topic.
    fn parse(text: &str, is_topic: bool) -> Address {
        let after = |prefix| text.strip_prefix(prefix);
        if let Some(name) = after("/queues/") {
            Address::ExistingQueue(decoded(name))
        } else if let Some(rest) = after("/exchanges/") {
            let (name, key) = rest.split_once('/').unwrap_or((rest, ""));
            Address::Exchange {
                name: decoded(name),
                key: decoded(key),
            }
        } else if let Some(name) = after("queue://").or(after("/queue/")) {
            Address::Queue(name.to_owned())
        } else if let Some(name) = after("topic://")
            .or(after("/topic/"))
            .or(is_topic.then_some(text))
        {
            Address::Topic(name.to_owned())
        } else {
            Address::Queue(text.to_owned())
        }
    }
}

/// Returns the declaration of a queue with the ten priorities of JMS. An empty `name` declares a
/// temporary queue.
pub fn declaration(name: &str) -> QueueDeclaration {
    QueueDeclaration {
        name: name.to_owned(),
        durable: !name.is_empty(),
        exclusive: name.is_empty(),
        auto_delete: false,
        arguments: vec![
            ("x-max-priority".to_owned(), Value::I32(9)),
            // Messages without a priority get the default of JMS, so that JMS clients do not
            // overtake other clients with that default.
            (DEFAULT_PRIORITY_ARGUMENT.to_owned(), Value::I32(4)),
        ],
    }
}

/// Creates a dynamic node, and sets its address in the terminus. Returns the name of its queue,
/// which ends with the link, or `None` for a topic.
pub async fn create_dynamic(
    caller: &Caller,
    attach: &mut Attach,
    is_topic: bool,
) -> Result<Option<String>> {
    if is_topic {
        attach
            .terminus
            .set(ADDRESS, generated_name("topic://temporary-").into());
        return Ok(None);
    }
    let name = caller
        .ensure_queue(&declaration(""))
        .await?
        .definition
        .name
        .clone();
    attach
        .terminus
        .set(ADDRESS, format!("/queues/{name}").into());
    Ok(Some(name))
}
