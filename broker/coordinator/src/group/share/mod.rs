//! Share groups (KIP-932): members consume from the same partitions, and each record is delivered
//! to one of them.
//!
//! The coordinator only assigns partitions; the partition leader tracks the state of each record
//! (`shares` in `broker/services`). A partition may therefore be assigned to several members, and a new
//! assignment takes effect immediately, without revocation.
//!
//! | Module | Purpose |
//! |---|---|
//! | `heartbeat` | ShareGroupHeartbeat, including leaving |
//! | `target`, `assignor` | the target assignment |
//! | `topics` | the topics that the group uses, and operations on them |
//! | `queues` | the deletion of a group with its declared queue |
//! | `remote` | requests from partition leaders to the coordinator |
//! | `group`, `member` | the state, changed only by `ShareGroup::apply` |
//! | `records` | the stored formats |
//! | `describe` | ShareGroupDescribe |
//! | `settings` | the settings of share groups |
//! | `shard`, `protocol` | integration with the group shard |

mod assignor;
mod describe;
pub mod group;
pub mod heartbeat;
pub mod member;
mod protocol;
mod queues;
pub mod records;
pub mod remote;
pub mod settings;
mod shard;
mod target;
#[cfg(test)]
mod tests;
pub mod topics;

pub use remote::starts_at_zero;

/// The protocol type that ListGroups reports.
pub const PROTOCOL_TYPE: &str = "share";
