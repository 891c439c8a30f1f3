//! The AMQP 1.0 adapter, which serves JMS clients, RabbitMQ's AMQP 1.0 clients, and the SDKs of
//! Azure Service Bus and Event Hubs.
//!
//! # Specification
//!
//! This crate implements the OASIS standard Advanced Message Queuing Protocol (AMQP) Version 1.0,
//! over TCP or WebSocket. The parts and sections that its comments cite are those of that standard.
//! The standard does not say what an address means, so the adapter follows ActiveMQ Classic,
//! RabbitMQ and Azure in that. `docs/reference/amqp10.md` and `docs/reference/service-bus.md`
//! describe the behaviour.
//!
//! # Concepts
//!
//! | AMQP 1.0 | The messaging core |
//! |---|---|
//! | host name `vhost:NAME` | a namespace of the catalog |
//! | message | a message, whose key is the `group-id` |
//! | queue address | a queue |
//! | JMS topic | a routing key of `amq.topic`, with a queue for each subscription |
//! | link from a queue | a consumer, whose credit follows the link's credit |
//! | unsettled delivery, and its outcome | a consumer lease, and its settlement |
//! | local transaction | messages that are published together, followed by the settlements |
//! | Service Bus entity | the queues and bindings that [`tidelog_amqp_base::service_bus`] defines |
//! | Service Bus message lock | a strict timed lease |
//! | Service Bus session | a session, which is a lock on one key of an ordered queue |
//! | event hub | a plain topic, whose partitions are read by offset |
//!
//! # Modules
//!
//! One task owns the state of a connection, and executes its frames in order. The dialects differ
//! mainly in the nodes that their addresses lead to.
//!
//! | Module | Job |
//! |---|---|
//! | [`codec`] | Decodes and encodes values, frames and performatives. |
//! | `error` | Defines the errors that close a connection or a link, or reject a message. |
//! | [`message`] | Translates messages to the core's model and back. |
//! | `node` | Defines the traits of the nodes that a link can be attached to. |
//! | `queues` | Implements the nodes of JMS and RabbitMQ. |
//! | `azure` | Implements Azure's nodes, their tokens, and the administration API of Service Bus. |
//! | `connection` | Runs the handshake, and handles sessions, links and transactions. |
//! | `http` | Serves WebSocket and the administration API on the port of AMQP. |
//!
//! # Dependencies
//!
//! This crate reaches the broker only through the traits of [`tidelog_messaging`]. It may also use
//! [`tidelog_amqp_base`], `tidelog-websocket` and the crates in `proto/`, but not the broker's
//! implementation or another adapter.

mod azure;
pub mod codec;
mod connection;
mod error;
mod http;
pub mod message;
mod node;
mod queues;

pub use azure::register_forwarder;
pub use connection::{is_protocol_header, serve};
pub use http::{is_http, serve_http};
