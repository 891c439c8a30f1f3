//! The MQTT adapter, which lets MQTT clients publish to Tidelog's topics and subscribe to them,
//! over TCP or WebSocket.
//!
//! # Specification
//!
//! This crate implements the OASIS standards MQTT Version 5.0 and MQTT Version 3.1.1, and their
//! predecessor MQTT 3.1. Section numbers and rules such as MQTT-3.1.2-8 in its comments are those
//! of version 5.0. `docs/reference/mqtt.md` describes the behaviour, and decision 0034 gives the
//! reasons for the design.
//!
//! # Concepts
//!
//! | MQTT | The messaging core |
//! |---|---|
//! | application message | one record of a Kafka topic, which the setting `mqtt.routes` chooses |
//! | topic name | the key of the record |
//! | session | an entry of the keyed store, with a cursor for each partition that it reads |
//! | subscription | a filter in the session's entry, without a queue |
//! | shared subscription | a queue on each of its Kafka topics, with a consumer per connection |
//! | retained message | a field in a view of the Kafka topic, which the keyed store holds |
//! | will | a part of the session's entry, which any broker can publish |
//! | QoS 2 publish | an append with a deduplication id that the session has stored beforehand |
//!
//! # Modules
//!
//! One task serves each connection. Start with `connection`, which uses all other modules.
//!
//! | Module | Job |
//! |---|---|
//! | [`codec`] | Decodes and encodes packets. |
//! | `failure` | Defines the error type, which carries a reason code. |
//! | `topic`, `routes` | Match topic names and filters, and map them to Kafka topics. |
//! | `layout` | Records changes of the routes and partitions, to keep each name in order. |
//! | `server` | Holds the state that connections share, and routes publishes. |
//! | `sources` | Decides which records a subscription gets. |
//! | `envelope` | Translates a PUBLISH packet to a record and back. |
//! | `feed` | Reads the newest records of a topic once for all subscribers of this broker. |
//! | `retained` | Derives the retained messages from the log. |
//! | `session` | Stores sessions, passes them between owners, and publishes their wills. |
//! | `system` | Provides the broker's own values under `$SYS`. |
//! | `connection` | Runs the handshake, and handles publishes, subscriptions and deliveries. |
//!
//! # Dependencies
//!
//! This crate reaches the broker only through the traits of [`tidelog_messaging`]. It may also use
//! `tidelog-websocket` and the crates in `proto/`, but not the broker's implementation or another
//! adapter.

pub mod codec;
mod connection;
mod envelope;
mod failure;
mod feed;
mod layout;
mod retained;
mod routes;
mod server;
mod session;
mod sources;
mod system;
mod topic;

pub use connection::{serve, serve_websocket};
pub use routes::Routes;
pub use server::{Core, Server, Settings};
pub use session::reap_sessions;
