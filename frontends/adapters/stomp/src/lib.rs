//! STOMP 1.0 to 1.2, with the destinations of RabbitMQ and ActiveMQ, on top of [`tidelog_messaging`].
//!
//! The specification is that of STOMP 1.2. A `/queue/` is a queue of the catalog, a `/topic/` is a routing
//! key of `amq.topic`, and each subscription to a topic has a queue of its own.
//!
//! One task reads and executes a connection's frames in order, and each subscription has a task that
//! delivers. A receipt follows the commits of its frame and of all earlier ones.

mod commands;
mod connection;
mod destination;
mod error;
pub mod frame;
mod message;
mod subscription;

pub use connection::{serve, serve_websocket};
