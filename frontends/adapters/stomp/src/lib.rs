//! The STOMP adapter, which lets STOMP clients use Tidelog's queues and exchanges, over TCP or
//! WebSocket.
//!
//! # Specification
//!
//! This crate implements the STOMP Protocol Specification, Version 1.2, and also accepts clients of
//! the versions 1.0 and 1.1. The specification does not say what a destination means, so the
//! adapter follows RabbitMQ and ActiveMQ Classic in that. `docs/reference/stomp.md` describes the
//! behaviour.
//!
//! # Concepts
//!
//! | STOMP | The messaging core |
//! |---|---|
//! | header `host` | the namespace of that name, or else the default namespace |
//! | `/queue/NAME` | a queue that is created on first use |
//! | `/amq/queue/NAME` | an existing queue or stream |
//! | `/topic/KEY` | a routing key of the exchange `amq.topic` |
//! | `/exchange/NAME/KEY` | an exchange and a routing key |
//! | `/temp-queue/NAME` | an exclusive queue, which ends with the connection |
//! | subscription | a consumer, with a queue of its own if it is to a topic or an exchange |
//! | `ACK`, `NACK` | the settlement of a consumer lease |
//! | transaction | messages that are published together, followed by the settlements |
//! | `RECEIPT` | the commit of its frame and of all earlier frames |
//!
//! # Modules
//!
//! One task reads a connection's frames and executes them in order, and each subscription has a
//! task that delivers its messages.
//!
//! | Module | Job |
//! |---|---|
//! | [`frame`] | Parses and encodes frames. |
//! | `error` | Defines the failure that becomes an `ERROR` frame. |
//! | `destination`, `message` | Translate destinations and messages to the core's model and back. |
//! | `subscription` | Delivers the messages of one subscription, and settles them. |
//! | `commands` | Executes the frames of an authenticated client. |
//! | `connection` | Handles `CONNECT`, and sends heart-beats, receipts and errors. |
//!
//! # Dependencies
//!
//! This crate reaches the broker only through the traits of [`tidelog_messaging`]. It may also use
//! [`tidelog_amqp_base`], `tidelog-websocket` and the crates in `proto/`, but not the broker's
//! implementation or another adapter.

mod commands;
mod connection;
mod destination;
mod error;
pub mod frame;
mod message;
mod subscription;

pub use connection::{serve, serve_websocket};
