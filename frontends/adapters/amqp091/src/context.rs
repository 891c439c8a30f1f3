//! The state that the tasks of a connection share, and the events that they send to a channel.

use crate::arguments::find;
use crate::budgets::{Budgets, Room};
use crate::error::Exception;
use crate::output::Output;
use crate::properties::Content;
use crate::status::Status;
use bytes::Bytes;
use std::sync::Arc;
use tidelog_messaging::{Client, Error, Messaging, Table, Value};
use tokio::sync::mpsc;

pub struct Context {
    pub core: Arc<dyn Messaging>,
    pub client: Client,
    pub status: Arc<Status>,
    pub output: Output,
    pub frame_bytes_max: usize,
    pub capabilities: Capabilities,
    pub budgets: Budgets,
}

impl Context {
    pub fn exception(&self, error: Error) -> Exception {
        Exception::of(error, &self.client)
    }
}

/// The capabilities that a client announces in its properties, or that follow from them.
#[derive(Debug, Clone, Copy)]
pub struct Capabilities {
    pub has_cancel_notify: bool,
    pub has_blocked: bool,
    pub has_authentication_failure_close: bool,
    /// Whether `basic.qos` without `global` also applies to running consumers. Celery expects that
    /// of every server that is not named RabbitMQ, and would stall behind tasks with a countdown.
    pub resizes_consumers: bool,
}

impl Capabilities {
    pub fn of(properties: &Table) -> Capabilities {
        let has = |name| match find(properties, "capabilities") {
            Some(Value::Table(table)) => find(table, name) == Some(&Value::Bool(true)),
            _ => false,
        };
        let product = find(properties, "product").and_then(Value::as_str);
        Capabilities {
            has_cancel_notify: has("consumer_cancel_notify"),
            has_blocked: has("connection.blocked"),
            has_authentication_failure_close: has("authentication_failure_close"),
            resizes_consumers: product == Some("py-amqp"),
        }
    }
}

/// The frames of one method. They stay encoded until the channel executes them, so that waiting
/// commands take no more memory than their frames.
#[derive(Debug, PartialEq)]
pub enum Command {
    Method(Bytes),
    Publish {
        method: Bytes,
        /// The encoded properties, which [`crate::codec::Properties::decode`] reads.
        properties: Bytes,
        body: Bytes,
    },
    /// A publish that is too large, with the size of its body. The reader discards the body.
    Oversized(u64),
}

pub enum Event {
    /// The commands of one read, and their share of the connection's budget.
    Commands(Vec<Command>, Room),
    /// The oldest buffer with deliveries has been written to the socket.
    Written,
    /// A direct reply, and its share of the connection's budget.
    Reply(Box<Content>, Room),
    /// The connection is ending.
    Stop,
}

/// The sender of a channel's events. It can be unbounded because the connection's budgets limit the
/// events that wait.
pub type Inbox = mpsc::UnboundedSender<Event>;
