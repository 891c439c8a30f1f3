//! The AMQP 0-9-1 adapter, which lets RabbitMQ's clients and management tools use Tidelog.
//!
//! # Specification
//!
//! This crate implements the Advanced Message Queuing Protocol, version 0-9-1, with RabbitMQ's
//! errata and extensions. Where the specification leaves a choice, it behaves like the RabbitMQ
//! release in [`RABBITMQ_VERSION`]. It also serves RabbitMQ's management HTTP API.
//! `docs/reference/amqp.md` and `docs/reference/amqp-management.md` list the differences.
//!
//! # Concepts
//!
//! | AMQP 0-9-1 | The messaging core |
//! |---|---|
//! | virtual host | a namespace of the catalog |
//! | classic or quorum queue | a queue, which is a share group with an entry in the catalog |
//! | stream | a plain topic with an entry in the catalog, which is read without leases |
//! | exchange, binding, policy | the catalog entry of the same name |
//! | content | a message, which is stored as one record in the topic of each matching queue |
//! | publisher confirm | the commit of those records |
//! | consumer | a consumer of the core, whose credit follows the prefetch limit |
//! | unacknowledged delivery | a consumer lease |
//! | `basic.ack`, `basic.nack`, `basic.reject` | the settlement of a lease |
//! | transaction | messages that are published together, followed by the settlements |
//! | direct reply-to | a call to the requester's connection, which stores nothing |
//!
//! # Modules
//!
//! A connection has a task that reads, a task that writes, and a task for each channel. The reader
//! passes all commands of one read to a channel together, and the channel responds with one buffer.
//!
//! | Module | Job |
//! |---|---|
//! | [`codec`] | Decodes and encodes frames, methods, tables and content headers. |
//! | [`error`] | Turns an exception into the method that closes a channel or a connection. |
//! | [`arguments`], [`properties`] | Translate declarations and messages to the core's and back. |
//! | `context`, `budgets`, `status` | Hold the state that the tasks of a connection share. |
//! | `output` | Writes the frames of all channels to the socket. |
//! | `reply_to` | Implements direct reply-to. |
//! | `channel` | Executes methods, and sends deliveries and confirms. |
//! | `connection` | Runs the handshake, reads frames, and closes the connection. |
//! | [`management`] | Serves RabbitMQ's management HTTP API. |
//!
//! # Dependencies
//!
//! This crate reaches the broker only through the traits of [`tidelog_messaging`]. It may also use
//! [`tidelog_amqp_base`] and the crates in `proto/`, but not the broker's implementation or another
//! adapter.

mod budgets;
mod channel;
pub mod codec;
mod connection;
mod context;
pub mod error;
pub mod management;
mod output;
pub mod properties;
mod reply_to;
mod status;

pub use connection::serve;
pub use tidelog_amqp_base::{RABBITMQ_VERSION, arguments};
