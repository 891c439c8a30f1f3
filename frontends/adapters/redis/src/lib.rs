//! The stream commands of Redis 7.2, in RESP2 and RESP3, on top of [`tidelog_messaging`]. Redis's
//! command reference is the specification.
//!
//! | Redis | The core |
//! |---|---|
//! | stream | a partition |
//! | database | a prefix of the stream's name |
//! | entry id | the append time, and the offset plus one |
//! | consumer group | a subscription with named leases |
//!
//! One task serves each connection. Pipelined `XADD`s, or `XACK`s and `XDEL`s, are in flight together;
//! any other command waits for the earlier ones.

mod arguments;
mod clients;
mod commands;
mod connection;
mod context;
mod database;
pub mod entry;
mod error;
mod glob;
mod reply;
pub mod request;
mod session;
mod transaction;

pub use connection::serve;
pub use context::{Server, Settings};
