//! AMQP 1.0 for JMS, RabbitMQ's clients, Azure Service Bus and Event Hubs, on top of
//! [`tidelog_messaging`].
//!
//! One task has the state of a connection, and executes its frames in order. The dialects differ only
//! in the nodes that their addresses lead to.
//!
//! | Module | Job |
//! |---|---|
//! | [`codec`] | values, frames and performatives |
//! | [`message`] | translates messages to the core's model and back |
//! | `node` | what a link can be attached to |
//! | `queues` | the nodes of JMS and RabbitMQ |
//! | `azure` | the nodes of Service Bus and Event Hubs, their tokens, and the administration API |
//! | `connection` | the handshake, sessions, links and transactions |
//! | `http` | WebSocket and the administration API on the same port |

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
