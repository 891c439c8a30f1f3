//! The Redis adapter, which lets Redis clients use Tidelog's topics as Redis Streams.
//!
//! # Specification
//!
//! This crate implements the stream commands of Redis 7.2, and the commands on keys and connections
//! that their clients need, in the protocols RESP2 and RESP3. Redis's command reference and its
//! description of RESP are the specification. `docs/reference/redis.md` lists the commands and the
//! differences.
//!
//! # Concepts
//!
//! | Redis | The messaging core |
//! |---|---|
//! | stream | one partition of a topic |
//! | key | the name of that topic |
//! | database | a prefix of that name |
//! | entry | a record, whose value holds the entry's fields |
//! | entry id | the record's append time, and its offset plus one |
//! | consumer group | a subscription to the topic, with a cursor |
//! | pending entry | a lease without a deadline, which outlives connections and leaders |
//! | consumer | the name that holds such leases |
//!
//! # Modules
//!
//! One task serves each connection. Pipelined `XADD`s are in flight together, and so are pipelined
//! `XACK`s and `XDEL`s. Any other command waits for the earlier ones.
//!
//! | Module | Job |
//! |---|---|
//! | [`request`], `reply`, `error` | Parse requests, and encode replies and errors. |
//! | `arguments`, `glob` | Read the arguments of a command, and match patterns of keys. |
//! | [`entry`] | Stores the fields of an entry as a record, and shows any record as an entry. |
//! | `database` | Maps the keys of the numbered databases to the names of streams. |
//! | `context`, `clients` | Hold the context of commands, and the list of connections. |
//! | `commands` | Has the table of commands, and implements them. |
//! | `session` | Authenticates a connection, and keeps its protocol version and name. |
//! | `transaction` | Queues and executes the commands between `MULTI` and `EXEC`. |
//! | `connection` | Reads requests, and writes their replies in the same order. |
//!
//! # Dependencies
//!
//! This crate reaches the broker only through the traits of [`tidelog_messaging`]. It may also use
//! the crates in `proto/`, but not the broker's implementation or another adapter.

mod arguments;
mod clients;
mod commands;
mod connection;
mod context;
mod creations;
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
