//! Streams groups (KIP-1071): the instances of a Kafka Streams application share its tasks.
//!
//! A member reports its topology. The coordinator derives the partition counts of the topology's
//! internal topics and assigns its tasks. A task is one part of the topology (a *subtopology*) for
//! one partition of its source topics. It is *active* on one member, and *standby* on others that
//! keep a copy of its state.
//!
//! | Module | Purpose |
//! |---|---|
//! | `heartbeat` | StreamsGroupHeartbeat, including member admission (`join`) and validation |
//! | `topology`, `topics` | the application's topology, and the topics that it needs |
//! | `target`, `assignor` | the target assignment of tasks |
//! | `reconcile` | moving a member from its current to its target assignment |
//! | `leave`, `timers` | members that leave or time out |
//! | `offsets` | validation of offset commits |
//! | `endpoints` | where other instances find a task's state (interactive queries) |
//! | `group`, `member`, `tasks` | the state, changed only by `StreamsGroup::apply` |
//! | `records` | the stored formats |
//! | `describe` | StreamsGroupDescribe |
//! | `shard`, `protocol` | integration with the group shard |
//!
//! All decisions are made in synchronous functions without I/O. The response lists the missing
//! topics, and the request handler creates them.

pub mod assignor;
pub mod describe;
pub mod endpoints;
pub mod group;
pub mod heartbeat;
mod leave;
pub mod member;
mod offsets;
mod protocol;
mod reconcile;
pub mod records;
pub mod settings;
mod shard;
mod target;
pub mod tasks;
#[cfg(test)]
pub(in crate::group) mod tests;
mod timers;
pub mod topics;
pub mod topology;

/// The protocol type that ListGroups reports.
pub const PROTOCOL_TYPE: &str = "streams";
