//! MQTT 3.1, 3.1.1 and 5, on top of [`tidelog_messaging`]. Sections and rules such as MQTT-3.1.2-8 are
//! those of the OASIS standard for version 5.
//!
//! A message is one record of a Kafka topic, whose key is the topic name. A session is its subscriptions
//! and a cursor for each partition. One task serves a connection. Decision 0034 has the design.
//!
//! | Module | Job |
//! |---|---|
//! | [`codec`] | packets, in both directions |
//! | `topic`, `routes` | names and filters, and the Kafka topics that they map to |
//! | `layout` | the history of the routes and partitions, which keeps names in order when they move |
//! | `server`, `sources` | what a user may publish, and what a subscription gets |
//! | `envelope` | translates a PUBLISH to a record and back |
//! | `feed` | reads the tail of a topic once for all subscribers of this broker |
//! | `retained` | derives the retained messages from the log |
//! | `session` | the stored state, its owner, the will, the expiry, and what its end discards |
//! | `system` | the broker's own values under `$SYS` |
//! | `connection` | the handshake, publishes, subscriptions and deliveries |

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
